//! Carries out the rounds of the keeper: opens sockets, calls, replaces or stops the proxy, and
//! saves the proxy's access log. All of it blocks.
//!
//! The keeper is the actor that keeps the HTTP proxy running. In a round, it sends the proxy the
//! leader's table of routes and the local tasks, and reads the proxy's status. A hold on a task
//! counts as an open connection, and so delays the stop of the task.

use std::{collections::BTreeMap, io, os::unix::net::UnixStream, sync::Arc, time::Duration};

use node_os::companion::{OWN_PROGRAM, ReplacementReason, program_identity};
use node_proxy::control::{ProxyControl, ProxySockets, RELAY, WithSockets};
use protocol::{
    id::TaskId,
    swarm::{HttpTable, ProxyCommand, ProxyReply, ProxyStatus, RelayedTask},
};
use tokio::{net::TcpListener, sync::watch};

use super::{
    HttpProxyConfig, access_log,
    logic::{self, ClientAddresses, DrainFacts, POLL_INTERVAL, ProxyGoal, RoundProblems},
};
use crate::{sockets, state::IngressState};

/// What a round has found.
pub(super) struct RoundOutcome {
    pub(super) status: ProxyStatus,
    pub(super) has_answered: bool,
    /// The time until the next round; `None` without routes.
    pub(super) poll_interval: Option<Duration>,
}

/// What the keeper holds from one round to the next.
pub(super) struct ProxyDriver {
    state: Arc<IngressState>,
    config: HttpProxyConfig,
    /// Counts as changed while the proxy may lack the newest table.
    table: watch::Receiver<Option<HttpTable>>,
    /// The daemon has the listeners too, so that clients queue while the proxy is replaced.
    sockets: ProxySockets,
    /// Each hold counts as a connection to a task, and so delays its stop.
    holds: BTreeMap<TaskId, watch::Receiver<()>>,
    /// The tasks to which a replaced proxy had connections. That proxy cannot be asked again, so
    /// these tasks keep their holds until they end.
    connected_to_replaced: Vec<String>,
}

impl ProxyDriver {
    /// Creates a driver with the sockets of a proxy that already runs, if there is such a proxy.
    /// While that proxy listens, the daemon cannot open the same ports itself.
    pub(super) fn adopt(state: Arc<IngressState>, config: HttpProxyConfig) -> Self {
        // An empty command only fetches the reply, which has the sockets and the waiting log lines.
        let answer = ProxyControl::open(&config.folder)
            .and_then(|control| control.ask(&ProxyCommand::default(), &ProxySockets::new()));
        let WithSockets { message: reply, mut sockets } = answer.unwrap_or_default();

        access_log::append(&config.access_log, &reply.access_log).ok();
        if let Some(relay) = sockets.remove(RELAY) {
            state.http_relay.get_or_init(|| relay);
        }

        let mut table = config.channels.table.subscribe();
        // The running proxy may have an outdated table, so the first round must send the present
        // one.
        table.mark_changed();
        Self {
            state,
            config,
            table,
            sockets,
            holds: BTreeMap::new(),
            connected_to_replaced: Vec::new(),
        }
    }

    /// Opens the connection on which the proxy announces a request for a service that is scaled to
    /// zero, so that the service starts without waiting for the next round.
    pub(super) fn subscribe_to_demand(&self) -> io::Result<UnixStream> {
        self.control()?.subscribe_to_demand()
    }

    fn control(&self) -> io::Result<ProxyControl> {
        ProxyControl::open(&self.config.folder)
    }

    /// Brings the proxy up to date. The table can be large, so it is sent only after a change.
    pub(super) fn run_round(&mut self) -> RoundOutcome {
        let table = self.table.borrow_and_update();
        let goal = logic::goal(table.as_ref(), self.state.config.ip);
        let changed_table = if table.has_changed() { table.clone() } else { None };
        drop(table);

        match goal {
            ProxyGoal::Stop => self.stop(),
            ProxyGoal::Keep => self.update_without_table(),
            ProxyGoal::Serve(addresses) => self.serve(addresses, changed_table),
        }
    }

    /// Ends the proxy of a cluster without routes. The daemon closes its own copies of the
    /// listeners too, or the ports would stay open, and no longer delays the stop of any task.
    fn stop(&mut self) -> RoundOutcome {
        if let Ok(control) = self.control() {
            control.stop();
        }
        self.sockets.clear();
        self.holds.clear();

        RoundOutcome { status: ProxyStatus::default(), has_answered: false, poll_interval: None }
    }

    /// Sends a running proxy only the local tasks and the callers of its relay. The proxy keeps its
    /// routes, because no leader has sent this daemon a table yet.
    fn update_without_table(&mut self) -> RoundOutcome {
        let command = self.prepare_command();

        match self.ask(&command) {
            Ok(reply) => self.conclude_with_reply(&command, reply, RoundProblems::default()),
            Err(_) => {
                // No proxy can start without routes, so the ports are closed: clients then try
                // another node instead of waiting here.
                self.sockets.clear();
                self.conclude_without_reply(RoundProblems::default())
            }
        }
    }

    /// Makes sure that a proxy serves the newest table on these addresses. An address that cannot
    /// be opened is only reported, so that the others still work. `changed_table` is `None` if the
    /// proxy already has the table.
    fn serve(
        &mut self,
        addresses: ClientAddresses,
        changed_table: Option<HttpTable>,
    ) -> RoundOutcome {
        let problems = RoundProblems { listen: self.listen(addresses), ..Default::default() };
        let mut command =
            ProxyCommand { table: changed_table, has_sockets: true, ..self.prepare_command() };

        match self.ask_or_replace(&mut command) {
            Ok(reply) => self.conclude_with_reply(&command, reply, problems),
            Err(error) => {
                self.conclude_without_reply(RoundProblems { start: Some(error), ..problems })
            }
        }
    }

    /// Opens the missing listeners for `wanted`, closes those for other addresses, and adds the
    /// relay's listener. Returns the problem of the first address that cannot be opened; the next
    /// round tries it again.
    fn listen(&mut self, wanted: ClientAddresses) -> Option<String> {
        self.sockets.retain(|name, _| wanted.contains_key(name));
        if let Some(relay) = self.state.http_relay.get()
            && let Ok(copy) = relay.try_clone()
        {
            self.sockets.insert(RELAY.to_owned(), copy);
        }

        let own_ip = self.state.config.ip;
        let mut first_problem = None;
        for (name, address) in wanted {
            if self.sockets.contains_key(&name) {
                continue;
            }

            // An address other than `own_ip` is its IPv6 counterpart, such as `::` for `0.0.0.0`.
            // That socket must leave the IPv4 port to the socket of `own_ip`.
            let is_only_v6 = address.ip() != own_ip;
            match sockets::listen_with(address, is_only_v6).and_then(TcpListener::into_std) {
                Ok(socket) => {
                    self.sockets.insert(name, socket);
                }
                Err(error) => {
                    first_problem =
                        first_problem.or(logic::listen_problem(address, own_ip, &error));
                }
            }
        }
        first_problem
    }

    /// Returns a command with the local tasks and the callers of the relay. It takes a hold on each
    /// serving task, so that the task cannot stop before the proxy has learnt that the task drains.
    fn prepare_command(&mut self) -> ProxyCommand {
        let mut tasks = BTreeMap::new();
        for (id, task) in self.state.tasks.borrow().iter() {
            let addresses = logic::relayed_addresses(&task.ports);
            // No HTTP route leads to this task.
            if addresses.is_empty() {
                continue;
            }

            let is_draining = task.drain_end.is_some();
            if !is_draining {
                self.holds.insert(id.clone(), task.connections.subscribe());
            }
            tasks.insert(id.to_string(), RelayedTask { addresses, is_draining });
        }

        ProxyCommand {
            tasks,
            callers: logic::relay_callers(&self.state.callers.borrow()),
            sockets: self.sockets.keys().cloned().collect(),
            ..Default::default()
        }
    }

    /// Sends a command with the daemon's sockets to the running proxy.
    fn ask(&self, command: &ProxyCommand) -> io::Result<ProxyReply> {
        Ok(self.control()?.ask(command, &self.sockets)?.message)
    }

    /// The same, but a proxy of another program gets no table with restricted routes. It outlives its daemon, so
    /// it may be of release 0.3, which would serve them to everyone (HTTP-8).
    fn ask_safely(&self, command: &mut ProxyCommand) -> io::Result<ProxyReply> {
        if !has_restrictions(command) {
            return self.ask(command);
        }

        let table = command.table.take();
        let first = self.ask(command);
        command.table = table;

        let first = first?;
        if logic::needs_replacement(&first, &program_identity(OWN_PROGRAM)) {
            return Ok(first);
        }

        let reply = self.ask(command)?;
        let access_log = [&first.access_log[..], &reply.access_log[..]].concat().into();
        Ok(ProxyReply { access_log, ..reply })
    }

    /// Sends a command to the running proxy. If no proxy answers, or the proxy runs another program
    /// than the daemon, as after an upgrade, a new proxy is started and gets the command.
    fn ask_or_replace(&mut self, command: &mut ProxyCommand) -> io::Result<ProxyReply> {
        let reason = match self.ask_safely(command) {
            Ok(reply) if logic::needs_replacement(&reply, &program_identity(OWN_PROGRAM)) => {
                // The old proxy finishes its connections, so the drains of these tasks must wait.
                self.connected_to_replaced = reply.connected_tasks;
                ReplacementReason::OtherProgram
            }
            Ok(reply) => return Ok(reply),
            Err(error) => {
                self.connected_to_replaced.clear();
                ReplacementReason::NoAnswer(error)
            }
        };

        // A new proxy needs the table even if the table has not changed.
        command.table = self.table.borrow().clone();
        let control = self.control()?;
        let replaced = control.replace(reason, command, &self.sockets);
        if replaced.is_err() && has_restrictions(command) {
            // The old proxy may still serve a route that has since been restricted.
            control.stop();
        }

        let reply = replaced?;
        tracing::info!("HTTP proxy started");
        Ok(reply)
    }

    /// Ends a round in which the proxy has answered: saves the reply's access log lines, and lets
    /// tasks without connections stop.
    fn conclude_with_reply(
        &mut self,
        command: &ProxyCommand,
        reply: ProxyReply,
        mut problems: RoundProblems,
    ) -> RoundOutcome {
        problems.access_log = access_log::append(&self.config.access_log, &reply.access_log).err();

        let drains = DrainFacts {
            command,
            connected: &reply.connected_tasks,
            connected_to_replaced: &self.connected_to_replaced,
        };
        self.holds.retain(|id, _| drains.needs_hold(id.as_str()));

        let error = problems.worst().unwrap_or_default();
        RoundOutcome {
            status: ProxyStatus { error, ..reply.status.unwrap_or_default() },
            has_answered: true,
            poll_interval: Some(drains.poll_interval(self.holds.keys().map(TaskId::as_str))),
        }
    }

    /// Ends a round in which no proxy has answered. The table may not have arrived, so it is marked
    /// for the next round.
    fn conclude_without_reply(&mut self, problems: RoundProblems) -> RoundOutcome {
        self.table.mark_changed();

        let error = problems.worst().unwrap_or_default();
        RoundOutcome {
            status: ProxyStatus { error, ..Default::default() },
            has_answered: false,
            poll_interval: Some(POLL_INTERVAL),
        }
    }
}

fn has_restrictions(command: &ProxyCommand) -> bool {
    let services = command.table.iter().flat_map(|table| table.services.values());
    services.flat_map(|service| &service.routes).any(protocol::swarm::HttpRoute::is_restricted)
}
