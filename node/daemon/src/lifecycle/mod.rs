//! The process of `swarmd`: its node, and the sockets that also answer while that has no cluster. Requests
//! unlock it, and with `--idle` create, join and leave a cluster.

mod force_once;
mod interfaces;
mod probes;
mod service;
mod settings;
mod sockets;
mod surroundings;

use std::{fs, future::pending, io, os::unix::fs::OpenOptionsExt, pin::pin, time::Duration};

use actors_manager::tree;
use actors_runtime::{environment::Clock, supervision::Tree};
use anyhow::{Context, Result, anyhow, ensure};
use node_api::service::audited;
use node_docker_api::NodeState;
use node_os::{
    atomic_file::MODE_PRIVATE,
    audit::AuditLog,
    clock::SystemClock,
    memory::protect_process,
    thread::{ActorThread, stop_all},
};
use node_transport::{
    identity::Identity,
    join::{self, JoinConfig, arguments::without_tokens},
    listen_addresses::ListenAddresses,
};
use protocol::wire::NodeRole;
use tokio::{sync::mpsc, time::timeout};
use tonic::Status;

use self::{
    service::{ClusterChange, ClusterRequest, Reply},
    settings::ClusterSettings,
    sockets::{LOCKED, ProcessSockets},
    surroundings::UsedAddresses,
};
use crate::{
    configuration::Configuration,
    daemon::{
        Daemon, ProcessLinks, Rejected, check_local_addresses, data_path_after_join, removal,
    },
    state_directory::{AUDIT, CERTIFICATES, RAFT},
};

/// How long the answer to `init` or `join` waits until the node is ready in its cluster.
const REGISTRATION_TIMEOUT: Duration = Duration::from_secs(20);

/// How long the end of the process waits for the audit log.
const AUDIT_FLUSH_TIMEOUT: Duration = Duration::from_secs(5);

const HAS_CLUSTER: &str = "this node is already part of a cluster: run `swarmctl cluster leave` \
                           before it joins another one, or `swarmctl cluster reconnect` if its \
                           managers have moved";
const WRONG_KEY: &str = "swarm could not be unlocked: invalid key provided; a manager that was off during a \
                         rotation needs the key from before";
const IS_MANAGER: &str = "You are attempting to leave the swarm on a node that is participating as a \
    manager. The last manager deletes the cluster by leaving, and any other one keeps its vote, which may \
    cost the quorum. Demote the node first, or use `--force` to ignore this message.";

/// Runs the process until `shutdown` resolves or a part fails. Tasks keep running afterwards.
pub async fn run(
    configuration: &Configuration,
    shutdown: impl Future<Output = ()> + Send,
) -> Result<()> {
    let mut links = ProcessLinks::open(configuration)?;
    if let Err(error) = protect_process() {
        tracing::debug!(%error, "daemon is not protected from the OOM killer");
    }

    let force_new_cluster =
        force_once::is_due(links.state.path(), configuration.force_new_cluster)?;
    let flags = Configuration { force_new_cluster, ..configuration.clone() };

    let (sender, requests) = mpsc::channel(1);
    let audit_thread = start_audit_log(configuration, &mut links).await?;
    let probes = probes::start(configuration, &mut links).await?;
    let local_node = audited(service::local_node(sender, configuration.idle), links.audit.clone());
    let mut sockets = ProcessSockets::open(configuration, &mut links, local_node).await?;

    let late_disk = surroundings::late_state_disk(links.state.clone());
    let mut node = NodeLifecycle { flags, links, requests, left: None };
    let mut failure = Ok(());
    let until = async {
        tokio::select! {
            biased;
            () = shutdown => drop(sd_notify::notify(&[sd_notify::NotifyState::Stopping])),
            error = sockets.failure() => failure = Err(error),
            error = late_disk => failure = Err(error),
        }
    };
    let outcome = Box::pin(node.run(until)).await;

    sockets.close().await;
    timeout(AUDIT_FLUSH_TIMEOUT, node.links.audit.flush()).await.ok();
    stop_all(probes.into_iter().chain([audit_thread]).collect(), AUDIT_FLUSH_TIMEOUT).await;
    outcome.and(failure)
}

async fn start_audit_log(
    configuration: &Configuration,
    links: &mut ProcessLinks,
) -> Result<ActorThread> {
    if let Some(path) = &configuration.audit_log {
        // The file is renamed when it is full.
        let is_file = fs::symlink_metadata(path).map_or(true, |found| found.is_file());
        ensure!(is_file, "--audit-log {} must be a regular file", path.display());
        let opened = fs::File::options().append(true).create(true).mode(MODE_PRIVATE).open(path);
        opened.with_context(|| format!("cannot write --audit-log {}", path.display()))?;
    }
    let path = configuration.audit_log.clone().unwrap_or_else(|| links.state.path().join(AUDIT));
    let registry = links.registry.clone();
    let started = ActorThread::start("audit", async move || {
        let lost = |error| tracing::error!(%error, "audit log not written");
        let tree = Tree::root("audit", tree::AGENT, registry, lost);
        let log = AuditLog::start(&tree, path);
        (tree, log)
    });
    let (thread, log) = started.await.context("cannot start audit thread")?;
    links.audit = log;
    Ok(thread)
}

struct NodeLifecycle {
    flags: Configuration,
    links: ProcessLinks,
    requests: mpsc::Receiver<ClusterRequest>,
    /// The client that waits until the node has left.
    left: Option<Reply>,
}

fn refusal(error: &anyhow::Error) -> String {
    without_tokens(&format!("{error:#}"))
}

impl NodeLifecycle {
    async fn run(&mut self, shutdown: impl Future<Output = ()> + Send) -> Result<()> {
        let mut shutdown = pin!(shutdown);
        let mut restart = None;
        loop {
            let started = tokio::select! {
                biased;
                () = &mut shutdown => return Ok(()),
                started = Box::pin(self.start(restart.take())) => started,
            };
            let (daemon, reply) = match started {
                Ok(started) => started,
                Err(error) => {
                    self.continue_if_removed(error)?;
                    continue;
                }
            };

            let was_forced = std::mem::take(&mut self.flags.force_new_cluster);
            if was_forced && daemon.has_started_raft().await {
                force_once::mark_done(self.links.state.path())?;
            }

            let mut has_moved = false;
            let moved = Box::pin(self.watch_addresses(&daemon)?);
            let served = self.serve(&daemon, reply);
            let until = async {
                tokio::select! {
                    biased;
                    () = &mut shutdown => {}
                    request = served => restart = Some(request),
                    () = moved => has_moved = true,
                }
            };
            match Box::pin(daemon.run(until)).await {
                Ok(()) if restart.is_some() || has_moved => {}
                Ok(()) => return Ok(()),
                Err(error) => self.continue_if_removed(error)?,
            }
        }
    }

    /// Saves the interfaces of the addresses with which the node has started. The future resolves when they have others.
    fn watch_addresses(&self, daemon: &Daemon) -> Result<impl Future<Output = ()> + use<>> {
        let state = self.links.state.path();
        let saved = ClusterSettings::load(state)?.unwrap_or_default();

        let settings = saved.clone().with_interfaces();
        if settings != saved {
            // A worker also runs on a full disk, and its next start tries again.
            settings.save(state).ok();
        }

        let used = UsedAddresses::of(daemon.configuration());
        Ok(surroundings::address_change(used, settings, self.flags.clone()))
    }

    /// Decides whether the process goes on after its node has stopped with `error`, and returns the
    /// error if not. A removed node with `--idle` goes on to wait for its next cluster. A node of
    /// which the cluster has no record goes on to join again.
    fn continue_if_removed(&mut self, error: anyhow::Error) -> Result<()> {
        match error.downcast_ref() {
            Some(Rejected::Removed(_)) if !self.flags.idle => {
                if let Some(reply) = self.left.take() {
                    // A client has told a locked manager to leave, and waits for the reply. The state must be
                    // deleted before the process ends, and `prepare` does that for an idle node.
                    let as_idle = Configuration { idle: true, ..self.flags.clone() };
                    removal::prepare(self.links.state.path(), &as_idle)?;
                    reply.send(Ok(Default::default())).ok();
                }
                Err(error)
            }
            Some(Rejected::Removed(_) | Rejected::Forgotten) => {
                removal::abandon(self.links.state.path())
            }
            Some(Rejected::Duplicate(_)) | None => Err(error),
        }
    }

    /// Whether a folder of the state directory has content. What cannot be read may have some.
    fn has_files(&self, folder: &str) -> bool {
        match fs::read_dir(self.links.state.path().join(folder)) {
            Ok(mut files) => files.next().is_some(),
            Err(error) => error.kind() != io::ErrorKind::NotFound,
        }
    }

    /// Starts the node in the cluster that it has, or waits until it gets one.
    async fn start(
        &mut self,
        mut request: Option<ClusterRequest>,
    ) -> Result<(Daemon, Option<Reply>)> {
        let state = self.links.state.clone();
        loop {
            removal::prepare(state.path(), &self.flags)?;
            if self.links.is_locked() && !removal::is_leaving(state.path()) {
                self.wait_for_key().await?;
            }
            // The wait also ends if a client tells the node to leave without its key.
            if removal::is_leaving(state.path()) && self.links.is_locked() {
                Identity::discard_locked(&state.path().join(CERTIFICATES), &SystemClock.now())?;
            }

            let has_cluster =
                Identity::may_exist(&state.path().join(CERTIFICATES)) || self.has_files(RAFT);
            let saved = if has_cluster { ClusterSettings::load(state.path())? } else { None };
            let saved = saved.unwrap_or_default();
            if request.is_none() && (has_cluster || !self.flags.idle) {
                if self.has_files(RAFT) {
                    surroundings::await_listen_address(&saved, &self.flags).await;
                }
                return Ok((self.start_daemon(&saved, saved.apply(&self.flags)).await?, None));
            }

            let ClusterRequest { change, reply } = match request.take() {
                Some(request) => request,
                None => self.wait_idle().await?,
            };
            let is_join = matches!(change, ClusterChange::Join(_));
            match Box::pin(self.enter(change, saved.clone())).await {
                Ok(daemon) => return Ok((daemon, Some(reply))),
                Err(status) => {
                    tracing::warn!(
                        error = status.message(),
                        "node did not create or join a cluster"
                    );
                    // The other managers count the vote of one that they have accepted.
                    let is_accepted = is_join && self.has_files(RAFT);
                    if has_cluster {
                        saved.save(state.path())?;
                    } else if !is_accepted && !removal::is_leaving(state.path()) {
                        removal::abandon(state.path())?;
                        // The log of a failed attempt has no writes worth keeping. With this mark,
                        // it is deleted and not set aside.
                        removal::mark_leaving(state.path())?;
                    }
                    reply.send(Err(status)).ok();
                }
            }
        }
    }

    async fn start_daemon(
        &self,
        settings: &ClusterSettings,
        configuration: Configuration,
    ) -> Result<Daemon> {
        check_local_addresses(&configuration)?;
        Box::pin(Daemon::start_with(
            &configuration,
            self.links.clone(),
            settings.initial_settings(),
        ))
        .await
    }

    /// Returns when a client has unlocked the node or told it to leave. Nothing else runs until
    /// then, so its tasks stay as they are.
    async fn wait_for_key(&mut self) -> Result<()> {
        let ProcessLinks { state, key_access, node_state, .. } = &self.links;
        self.announce(NodeState::Locked)?;
        tracing::warn!("manager is locked, waiting for `swarmctl cluster unlock`");
        loop {
            let request =
                self.requests.recv().await.context("the service of the node has ended")?;
            let refusal = match request.change {
                ClusterChange::Unlock(key) => {
                    if key_access.unlock(&state.path().join(CERTIFICATES), vec![key]) {
                        tracing::info!("manager unlocked");
                        node_state.send_replace(NodeState::Changing);
                        request.reply.send(Ok(Default::default())).ok();
                        return Ok(());
                    }
                    tracing::warn!("wrong unlock key refused");
                    Status::unauthenticated(WRONG_KEY)
                }
                ClusterChange::Leave { force: true } => {
                    removal::mark_leaving(state.path())?;
                    node_state.send_replace(NodeState::Changing);
                    self.left = Some(request.reply);
                    return Ok(());
                }
                ClusterChange::Leave { force: false } => {
                    Status::unavailable(format!("{LOCKED}, or leave with --force"))
                }
                ClusterChange::Init(_)
                | ClusterChange::Join(_)
                | ClusterChange::AddManagerAddress(_) => Status::unavailable(LOCKED),
            };
            request.reply.send(Err(refusal)).ok();
        }
    }

    /// Says why the node does not run, and where its control socket is.
    fn announce(&self, reason: NodeState) -> Result<()> {
        let control_api = self.links.control.as_ref().map(|control| control.path.clone());
        ListenAddresses { control_api, metrics: self.links.metrics, remote_api: None }
            .write(self.links.state.path())?;
        self.links.node_state.send_replace(reason);
        Ok(())
    }

    /// Returns the next request for a node without a cluster.
    async fn wait_idle(&mut self) -> Result<ClusterRequest> {
        let ProcessLinks { executor, node_state, .. } = &self.links;
        executor.sockets.send_replace(Default::default());
        executor.attachments.send_replace(Default::default());
        self.announce(NodeState::Idle)?;
        if self.flags.join_addr.take().is_some() {
            tracing::warn!("--join-addr ignored, because this idle node has no cluster");
        }
        tracing::info!("node has no cluster, waiting for init or join");
        if let Some(reply) = self.left.take() {
            reply.send(Ok(Default::default())).ok();
        }
        let request = self.requests.recv().await.context("the service of the node has ended")?;
        node_state.send_replace(NodeState::Changing);
        Ok(request)
    }

    /// Creates or joins a cluster. The settings are saved first, because the next start continues.
    async fn enter(&self, change: ClusterChange, saved: ClusterSettings) -> Result<Daemon, Status> {
        let state = &self.links.state;
        let failed = |error: anyhow::Error| Status::unknown(refusal(&error));
        let is_join = matches!(change, ClusterChange::Join(_));
        let (settings, is_forced) = match change {
            ClusterChange::Leave { .. }
            | ClusterChange::Unlock(_)
            | ClusterChange::AddManagerAddress(_) => {
                return Err(Status::unavailable("this node is not part of a cluster"));
            }
            ClusterChange::Init(request) => {
                let settings = ClusterSettings::of_init(&request, &self.flags, saved)?;
                settings.save(state.path()).map_err(failed)?;
                (settings, request.force_new_cluster && self.has_files(RAFT))
            }
            ClusterChange::Join(request) => {
                let (settings, mut managers, token) =
                    ClusterSettings::of_join(&request, &self.flags)?;
                join::prefer_reachable(&mut managers, &SystemClock).await;
                let mut joined = Err(anyhow!("no address of a manager is given"));
                for address in managers {
                    let data_path =
                        data_path_after_join(&settings.apply(&self.flags), &address).await;
                    let config = JoinConfig {
                        data_path: Some(data_path),
                        address,
                        token: token.clone(),
                        availability: request.availability,
                    };
                    joined = Box::pin(self.join(settings.clone(), config)).await;
                    if joined.is_ok() {
                        break;
                    }
                }
                (joined.map_err(failed)?, false)
            }
        };

        let configuration =
            Configuration { force_new_cluster: is_forced, ..settings.apply(&self.flags) };
        let started = self.start_daemon(&settings, configuration).await;
        // The agent of a manager runs tasks before the raft group has answered.
        if started.is_err() && is_join && !self.has_files(RAFT) {
            removal::mark_leaving(state.path()).map_err(failed)?;
        }
        started.map_err(failed)
    }

    /// Gets a certificate from one manager.
    async fn join(
        &self,
        mut settings: ClusterSettings,
        config: JoinConfig,
    ) -> Result<ClusterSettings> {
        settings.manager = Some(config.address.clone());
        settings.save(self.links.state.path())?;
        join::join(&self.links.state.folder(CERTIFICATES)?, &config, &SystemClock).await?;
        Ok(settings)
    }

    /// Answers the requests for a node that has a cluster. Returns one for which it has to start again.
    fn serve<'s>(
        &'s mut self,
        daemon: &Daemon,
        reply: Option<Reply>,
    ) -> impl Future<Output = ClusterRequest> + Send + use<'s> {
        let ((node_id, role), agent) = (daemon.subject(), daemon.agent.clone());
        async move {
            if let Some(reply) = reply {
                let mut is_registered = self.links.is_registered.subscribe();
                timeout(REGISTRATION_TIMEOUT, is_registered.wait_for(|is_so| *is_so)).await.ok();
                reply.send(Ok((node_id, *role.borrow()))).ok();
            }
            while let Some(request) = self.requests.recv().await {
                let is_manager = *role.borrow() == NodeRole::Manager;
                let refusal = match &request.change {
                    ClusterChange::Init(init) if init.force_new_cluster && is_manager => {
                        match ClusterSettings::check_forced(init, &self.flags) {
                            Ok(()) => return request,
                            Err(status) => status,
                        }
                    }
                    ClusterChange::Init(_) | ClusterChange::Join(_) => {
                        Status::unavailable(HAS_CLUSTER)
                    }
                    ClusterChange::Unlock(_) => Status::already_exists("swarm is not locked"),
                    ClusterChange::AddManagerAddress(address) => {
                        let answer = match self.links.add_manager_address(address).await {
                            Ok(()) => Ok(Default::default()),
                            Err(error) => Err(Status::unavailable(refusal(&error))),
                        };
                        request.reply.send(answer).ok();
                        continue;
                    }
                    ClusterChange::Leave { .. } if !self.flags.idle => {
                        Status::unimplemented(service::NOT_IDLE)
                    }
                    ClusterChange::Leave { force: false } if is_manager => {
                        Status::unavailable(IS_MANAGER)
                    }
                    ClusterChange::Leave { .. } => {
                        match removal::mark_leaving(self.links.state.path()) {
                            Ok(()) => {
                                self.left = Some(request.reply);
                                match removal::leave(&agent).await {}
                            }
                            Err(error) => Status::unknown(format!("{error:#}")),
                        }
                    }
                };
                request.reply.send(Err(refusal)).ok();
            }
            pending().await
        }
    }
}
