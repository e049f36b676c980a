//! The main thread: it drops the privileges of the process, applies the commands of the daemon, and
//! replies with the status and the access log. When the proxy is replaced or stopped, the thread
//! waits for open connections and ends the process.

use std::{
    io,
    os::unix::net::{UnixListener, UnixStream},
    sync::{Arc, atomic::Ordering::Relaxed, mpsc},
    thread,
    time::Duration,
};

use nix::{
    errno::Errno,
    sys::{
        prctl,
        resource::{Resource, getrlimit},
    },
    unistd::{geteuid, setgid, setgroups, setuid},
};
use node_os::companion::{self, OWN_PROGRAM};
use protocol::swarm::{ProxyCommand, ProxyReply};
use socket2::SockRef;

use crate::{
    control::{self, PROXY, ProxySockets, WithSockets},
    listeners::ProxyListeners,
    load::RecentLoads,
    routing::Routing,
    state::ProxyState,
    traffic::RecentTraffic,
};

/// How often the proxy checks whether it has been replaced, and then whether connections remain.
const WATCH_INTERVAL: Duration = Duration::from_millis(250);

/// How long a replaced proxy waits for the end of its connections.
const RETIREMENT_TIMEOUT: Duration = Duration::from_secs(60 * 60);

/// How long a replaced proxy takes further requests on its connections.
const OUTDATED_AFTER: Duration = Duration::from_secs(30);

/// The ID of the user `nobody` and of its group.
const NOBODY: u32 = 65_534;

/// How many lines of the access log wait for the daemon.
const LOG_LINES_MAX: usize = 16_384;

/// Returns whether this process has been started as the proxy.
pub fn requested() -> bool {
    companion::process::is_requested(PROXY)
}

/// Runs the proxy to its end. It may be called only if [`requested`] returned true.
pub fn main() -> ! {
    companion::process::run(PROXY, |socket| {
        let mut process = ProxyProcess::start()?;
        process.answer_until_replaced(&socket)?;
        process.retire()
    })
}

/// Gives up the rights of the daemon, because the proxy parses what any client sends.
fn drop_privileges() -> nix::Result<()> {
    if geteuid().is_root() {
        match become_nobody() {
            // In a user namespace, `nobody` may not exist (`EINVAL`), or changing groups may be
            // forbidden (`EPERM`). The proxy then keeps its user.
            Ok(()) | Err(Errno::EINVAL | Errno::EPERM) => {}
            Err(error) => return Err(error),
        }
    }

    prctl::set_no_new_privs()?;
    // Other processes of the same user must not read the TLS keys from the proxy's memory.
    prctl::set_dumpable(false)
}

/// Switches the process to the user and the group `nobody`. The user comes last, because only root
/// may change groups.
fn become_nobody() -> nix::Result<()> {
    setgroups(&[])?;
    setgid(NOBODY.into())?;
    setuid(NOBODY.into())
}

/// What only the main thread uses.
struct ProxyProcess {
    /// The identity of the program, by which an upgraded daemon recognizes an old proxy.
    program: String,
    state: &'static ProxyState,
    log_lines: mpsc::Receiver<String>,
    listeners: ProxyListeners,
    recent_traffic: RecentTraffic,
    recent_loads: RecentLoads,
}

impl ProxyProcess {
    /// Drops the privileges and starts the threads, which wait for sockets from the daemon.
    fn start() -> io::Result<Self> {
        let program = companion::program_identity(OWN_PROGRAM);
        drop_privileges()?;

        let (open_files_max, _hard_limit) = getrlimit(Resource::RLIMIT_NOFILE)?;
        let (log, log_lines) = mpsc::sync_channel(LOG_LINES_MAX);
        let state = &*Box::leak(Box::new(ProxyState::new(open_files_max, log)));

        Ok(Self {
            program,
            state,
            log_lines,
            listeners: ProxyListeners::start(state)?,
            recent_traffic: RecentTraffic::default(),
            recent_loads: RecentLoads::default(),
        })
    }

    /// Answers the daemon's calls one after the other, until this proxy is replaced or stopped. A
    /// failed call is ignored, because a daemon that dies during a call must not take the proxy
    /// with it.
    fn answer_until_replaced(&mut self, socket: &UnixListener) -> io::Result<()> {
        SockRef::from(socket).set_read_timeout(Some(WATCH_INTERVAL))?;

        while companion::process::is_current()? {
            match socket.accept() {
                Ok((daemon, _)) => {
                    self.answer(daemon).ok();
                }
                // No call has arrived within the timeout.
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                // A lasting error, such as a lack of descriptors, must not cause a busy loop.
                Err(_) => thread::sleep(WATCH_INTERVAL),
            }
        }
        Ok(())
    }

    /// Reads one command and replies to it. A command with `awaits_demand` gets no reply: its
    /// connection is kept, to tell the daemon when a request waits for a service that is scaled to
    /// zero.
    fn answer(&mut self, daemon: UnixStream) -> io::Result<()> {
        companion::limit_silence(&daemon)?;
        let WithSockets { message: command, sockets } =
            control::receive(&daemon, |command: &ProxyCommand| &command.sockets)?;

        if command.awaits_demand {
            daemon.set_nonblocking(true)?;
            self.state.demand.store(Some(Arc::new(daemon)));
            return Ok(());
        }

        self.apply(command, sockets)?;
        let reply = self.reply();
        control::send(&daemon, &reply, &self.listeners.sockets)
    }

    /// Applies a command. The sockets come last, so that the first client finds its route.
    fn apply(&mut self, command: ProxyCommand, sockets: ProxySockets) -> io::Result<()> {
        let state = self.state;
        if let Some(table) = command.table {
            state.routing.store(Arc::new(Routing::new(table, &state.routing.load())));
            // This wakes the requests that wait for a task, and makes the pools close connections
            // to removed tasks.
            state.changes.send_replace(());
        }

        let routing = state.routing.load_full();
        state.relay.update_tasks(command.tasks, |id| routing.has_task(id));
        state.relay.update_callers(command.callers);

        if command.has_sockets {
            self.listeners.replace(sockets)?;
        }
        Ok(())
    }

    /// Samples the counters, and builds the reply to a command.
    fn reply(&mut self) -> ProxyReply {
        let mut status = self.state.routing.load().status(&mut self.recent_loads);
        status.recent = self.recent_traffic.record(status.routes.values());
        status.balancer_without_header =
            self.state.balancer_without_header().map(|ip| ip.to_string()).unwrap_or_default();
        status.untrusted_proxy =
            self.state.untrusted_proxy().map(|ip| ip.to_string()).unwrap_or_default();

        ProxyReply {
            program: self.program.clone(),
            sockets: self.listeners.sockets.keys().cloned().collect(),
            status: Some(status),
            connected_tasks: self.state.relay.connected_tasks(),
            access_log: self.take_access_log().into(),
        }
    }

    /// Returns the waiting lines of the access log, and a line that counts the lines that the full
    /// queue has dropped.
    fn take_access_log(&self) -> String {
        let dropped = self.state.dropped_lines.swap(0, Relaxed);
        let mut lines = String::from_iter(self.log_lines.try_iter().take(LOG_LINES_MAX));
        if dropped > 0 {
            lines += &format!("{{\"dropped_lines\":{dropped}}}\n");
        }
        lines
    }

    /// Stops listening, and waits for the open connections, so that an upgrade cuts none.
    fn retire(mut self) -> io::Result<()> {
        let state = self.state;
        self.listeners.replace(ProxySockets::new())?;
        state.is_retiring.store(true, Relaxed);
        // Closing this connection makes the daemon ask the new proxy for notices about services
        // without tasks.
        state.demand.store(None);

        let mut waited = Duration::ZERO;
        while waited < RETIREMENT_TIMEOUT {
            // This proxy gets no more routes, so after a while it refuses new requests.
            state.is_outdated.store(waited > OUTDATED_AFTER, Relaxed);
            thread::sleep(WATCH_INTERVAL);
            waited += WATCH_INTERVAL;

            if state.connections.get() + state.relay.connections.get() == 0 {
                break;
            }
        }
        Ok(())
    }
}
