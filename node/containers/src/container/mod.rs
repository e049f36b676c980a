//! The steps of one task's container. The engine keeps all state: each step first looks at what
//! exists, so it can be repeated after any interruption.

mod container_name;
mod creation;
mod early_checks;
mod follow;
mod hidden_listeners;
mod hooks;
mod image_mounts;
mod image_volumes;
mod liveness;
mod mount_sources;
mod name_files;
mod operations;
mod own_stop;
mod preparation;
mod project_volumes;
mod restart;
mod route_target;
mod runs;
mod sent_files;
mod shared_network;
mod shutdown;
mod start_failure;
mod steps;
mod stray_writers;
mod streams;
mod takeover;
mod unattended;
mod unhealthy;
mod volume_fill;

use std::{
    cell::{Cell, RefCell},
    fs::File,
    path::PathBuf,
    rc::Rc,
};

use actors_agent::agent::traits::{ExecutorError, LogLine, LogOptions, Payloads};
use futures_util::stream::LocalBoxStream;
use network::GATEWAY;
use node_task_inputs::payload_files::{self, FolderAccess, TaskPayloads};
use protocol::wire;
use tokio::{sync::watch, time::Instant};

use super::{
    NodeEngine,
    api_socket::SocketMount,
    cdi,
    cleanup::{containers_of_task, remove_container},
    confinement::Confinement,
    container_process::ContainerProcess,
    devices::pass_block_volumes,
    engine::EngineError,
    events::EventSubscription,
    logs::read_logs,
    observed_container::{ContainerPhase, ObservedContainer},
    overlay::TaskOverlays,
    packed_files,
    plan::{ContainerPlan, Routers, container_plan},
    stop_guard::StopGuard,
    unfinished_request::UnfinishedRequest,
};

pub use self::mount_sources::create_folder;
use self::steps::Occasion;

/// The container of one task.
pub(super) struct TaskContainer {
    node: Rc<NodeEngine>,
    task: wire::Task,
    payloads: Payloads,
    /// The container at the last look.
    observed: RefCell<Option<ObservedContainer>>,
    /// The ID that the engine has given to the container, until the first look.
    created_id: Rc<Cell<Option<String>>>,
    /// Whether a look has found that the container has started. Followed logs wait for it.
    has_started: watch::Sender<bool>,
    unfinished: UnfinishedRequest,
    /// Whether a shutdown has waited for the connections.
    is_drained: Cell<bool>,
    /// Whether `pull` has succeeded, and the engine has not missed the image since.
    is_pulled: Cell<bool>,
    /// How the engine confines the container, once a step has asked.
    confinement: RefCell<Option<Confinement>>,
    /// The manual changes that the task's status shows. Unknown if an earlier daemon has started it.
    shown: RefCell<Option<String>>,
    /// Says which sent folders have not got the version of this task.
    folder_remarks: RefCell<Vec<String>>,
    /// Keeps the container stopped before the start of the task and after its end.
    guard: RefCell<Option<StopGuard>>,
    handover: takeover::Handover,
    /// The main process of the container, if this daemon can see it.
    process: watch::Sender<Option<ContainerProcess>>,
    /// Collects the events of the running container across all steps, also those that fail.
    history: RefCell<Option<EventSubscription>>,
    /// Until when a dead container that may have completed waits for its exit code.
    completion_deadline: Cell<Option<Instant>>,
    target_wait: route_target::TargetWait,
    runs: runs::ContainerRuns,
    early_checks: early_checks::EarlyChecks,
    last_hooks: hooks::LastHooks,
    requested_stop: shutdown::RequestedStop,
    own_stop: own_stop::OwnStop,
    unhealthy: unhealthy::UnhealthyState,
    listener_search: hidden_listeners::ListenerSearch,
    /// The sources of writable bind mounts that did not exist before this container.
    new_folders: RefCell<Vec<File>>,
}

impl TaskContainer {
    pub(super) fn new(node: Rc<NodeEngine>, task: wire::Task, payloads: Payloads) -> Self {
        let (observed, has_started, unfinished, is_drained, is_pulled, confinement, shown, guard) =
            Default::default();
        let process = ContainerProcess::load(&node.records.process_path(&task.id));
        Self {
            process: watch::Sender::new(process),
            history: RefCell::default(),
            created_id: Rc::default(),
            folder_remarks: RefCell::default(),
            completion_deadline: Cell::default(),
            target_wait: route_target::TargetWait::default(),
            runs: runs::ContainerRuns::new(&task),
            early_checks: early_checks::EarlyChecks::default(),
            last_hooks: hooks::LastHooks::default(),
            requested_stop: shutdown::RequestedStop::default(),
            own_stop: own_stop::OwnStop::default(),
            unhealthy: unhealthy::UnhealthyState::new(&task),
            listener_search: hidden_listeners::ListenerSearch::default(),
            new_folders: RefCell::default(),
            handover: takeover::Handover::new(&task),
            node,
            task,
            payloads,
            observed,
            has_started,
            unfinished,
            is_drained,
            is_pulled,
            confinement,
            shown,
            guard,
        }
    }

    fn overlays(&self) -> TaskOverlays<'_> {
        TaskOverlays { node: &self.node, task: &self.task }
    }

    /// Returns the task for which the container was created. Its labels, its record and its mounted files have that ID.
    fn creator(&self) -> String {
        self.node.takeovers.creator(&self.task.id)
    }

    /// Whether a later task has taken the container over, so that this one must leave it alone.
    fn has_successor(&self) -> bool {
        self.node.takeovers.has_successor(&self.task.id)
    }

    fn api_socket(&self) -> SocketMount {
        SocketMount::new(&self.node.config, &self.task, &self.creator())
    }

    /// Returns the folder with the secrets and configs of the container.
    fn payload_folder(&self) -> PathBuf {
        self.node.config.payload_folder.join(self.creator())
    }

    /// Gets the image. A spec that this node cannot run fails here already.
    pub(super) async fn pull(&self) -> Result<(), ExecutorError> {
        let plan = self.plan(&self.overlays().routers_for_pull().await?).await?;
        self.node.images.ensure(&plan.image, &plan.registry_auth).await?;
        self.mounted_images().await?;
        self.is_pulled.set(true);
        Ok(())
    }

    /// Starts the container, and waits until it is healthy if it has a health check.
    async fn start_on_engine(&self) -> Result<(), ExecutorError> {
        if self.guard.take().is_some_and(|guard| guard.has_killed()) {
            return Err(ExecutorError::Failed(
                "the container was started outside of swarmd".into(),
            ));
        }

        self.finish_announced_stop().await?;

        self.shown.replace(Some(String::new()));
        self.unfinished.finish().await;
        let container = match self.look().await? {
            Some(container) => container,
            None => Box::pin(self.acquire_container()).await?,
        };

        if container.phase == ContainerPhase::Created {
            let is_taken_over = self.node.takeovers.contains(&self.task.id);
            let occasion = if is_taken_over { Occasion::Takeover } else { Occasion::FirstStart };
            Box::pin(self.run_start_steps(occasion, &container)).await?;
        }

        if !self.task.networks.is_empty() {
            self.overlays().complete(&self.look().await?.ok_or_else(destroyed)?).await?;
        }
        self.run_post_start().await?;
        self.listener_search.during(self.follow(true)).await?;

        self.resume_traffic();
        Ok(())
    }

    /// Waits for the end of the container, or for a manual change that the task's status must show.
    /// While the engine is unreachable, the container may run.
    async fn wait_on_engine(&self) -> Result<(), ExecutorError> {
        self.end_on_failure(self.finish_announced_stop().await)?;

        loop {
            match self.listener_search.during(self.follow(false)).await {
                announcement if self.own_stop.is_pending() => return announcement,
                Err(ExecutorError::Temporary(_)) => {
                    self.listener_search.during(self.node.await_engine()).await;
                }
                // The status shows a temporary error until the next report of progress.
                Err(progress @ ExecutorError::InProgress(_)) => {
                    let changes = self.shown.borrow().clone().filter(|text| !text.is_empty());
                    return Err(changes.map_or(progress, ExecutorError::Temporary));
                }
                result => {
                    self.end_run();
                    return result;
                }
            }
        }
    }

    /// Keeps a new container stopped until its task starts, which may be long after this result.
    pub(super) fn after_preparation(
        &self,
        result: Result<(), ExecutorError>,
    ) -> Result<(), ExecutorError> {
        if result.is_ok() && self.may_exist() {
            self.guard.replace(Some(StopGuard::new(self.node.clone(), self.task.id.clone(), None)));
        }
        self.end_on_failure(result)
    }

    /// Calls `end_run` if the result of a step is the end of the container.
    pub(super) fn end_on_failure(
        &self,
        result: Result<(), ExecutorError>,
    ) -> Result<(), ExecutorError> {
        if matches!(result, Err(ExecutorError::Failed(_) | ExecutorError::Exit { .. })) {
            self.end_run();
        }
        result
    }

    /// Removes the container and what only it has used. Named volumes stay.
    pub(super) async fn remove(&self) -> Result<(), ExecutorError> {
        self.guard.take();
        self.history.take();
        self.unfinished.finish().await;

        // If the removal fails, the agent has the rest removed as that of an unknown task.
        self.node.forget(&self.task.id);
        self.forget_process();
        let removed = if self.has_successor() { Ok(()) } else { self.remove_container().await };

        self.node.images.remove_user(&self.task.id).await;
        removed.inspect(|()| self.node.takeovers.forget(&self.task.id))
    }

    async fn remove_container(&self) -> Result<(), ExecutorError> {
        let NodeEngine { engine, networks, config, records, .. } = &*self.node;
        let creator = self.creator();
        if let Some(status) = self.container_status() {
            self.node.health.forget_early_pass(&status.container_id);
        }

        // First, because the engine may need long. A container that still runs keeps its mounts.
        let files = payload_files::remove(&config.payload_folder, &creator);
        self.api_socket().remove();
        if !records.contains(&creator) {
            return files;
        }

        let attached = self.task.networks.iter().filter_map(|one| one.network.as_ref());
        let attached_ids: Vec<_> =
            attached.map(|network| network.id.as_str()).chain([GATEWAY]).collect();
        let remove = async || {
            for id in containers_of_task(&self.node, &self.task.id).await? {
                remove_container(engine, &id).await?;
            }
            networks.remove_unused(engine, &config.node_id, &attached_ids).await
        };
        self.node.persist(remove).await?;

        records.remove(&creator)?;
        files
    }

    pub(super) fn port_status(&self) -> Option<wire::PortStatus> {
        self.observed.borrow().as_ref().and_then(|container| container.ports.clone())
    }

    pub(super) fn logs(
        &self,
        options: LogOptions,
    ) -> LocalBoxStream<'static, Result<LogLine, ExecutorError>> {
        let lines = read_logs(
            self.node.clone(),
            self.task.id.clone(),
            options,
            self.has_started.subscribe(),
        );
        if options.follow { self.runs.with_next_run(lines) } else { lines }
    }

    /// Returns how to create the container. Only creation and start need it, because an earlier
    /// daemon may have started a container that this one would refuse.
    async fn plan(&self, routers: &Routers) -> Result<ContainerPlan, ExecutorError> {
        let node = self.node.description().await?;
        let plan = container_plan(&self.task, &node, self.node.engine.version().await?, routers);
        let mut plan = plan.map_err(|error| ExecutorError::Failed(error.to_string()))?;
        pass_block_volumes(&self.task, &mut plan.body, self.confinement()).await?;
        cdi::pass_devices(&self.node.engine, &self.task, &mut plan.body).await?;
        self.api_socket().substitute(&mut plan.body)?;
        self.open_streams(&mut plan.body).await?;
        Ok(plan)
    }

    /// Asks the engine once per task, because a restart of the engine can change the answer.
    async fn confinement(&self) -> Result<Confinement, EngineError> {
        let known = self.confinement.borrow().clone();
        let confinement = match known {
            Some(confinement) => confinement,
            None => Confinement::ask(&self.node.engine).await?,
        };
        self.confinement.replace(Some(confinement.clone()));
        Ok(confinement)
    }

    async fn write_files(&self, plan: &ContainerPlan) -> Result<(), ExecutorError> {
        self.api_socket().provide(&plan.body).await?;
        if plan.payloads.is_empty() {
            return Ok(());
        }

        let files = self.confinement().await?.with_host_owners(&plan.payloads)?;
        let node = &self.node.description().await?;
        let payloads = TaskPayloads { task: &self.task, node, payloads: &self.payloads };
        let parent = &self.node.config.payload_folder;
        payloads.write(parent, &self.creator(), FolderAccess::Daemon, &files)?;
        packed_files::unpack_all(&self.task, &self.payload_folder(), &files)
    }

    /// Keeps the container of a task that has ended stopped, and deletes its secrets and configs.
    /// `remove` repeats the deletion.
    fn end(&self) {
        let task_id = &self.task.id;
        if !self.handover.is_service_stopped() {
            self.node.images.pulled.end_user(task_id);
        }
        self.keep_stopped();
        self.runs.record_end_of_task();
        if self.has_successor() {
            return;
        }

        self.forbid_starts();
        self.api_socket().remove();
        if let Err(error) = payload_files::remove(&self.node.config.payload_folder, &self.creator())
        {
            tracing::warn!(task_id, %error, "deletion of secrets and configs failed");
        }
    }

    /// Takes a container that has ended out of the traffic, and kills it if anything else starts it.
    pub(super) fn keep_stopped(&self) {
        self.overlays().stop_traffic();
        self.unhealthy.clear();
        self.listener_search.cancel();
        self.history.take();

        let recorded_id = self.process.borrow().as_ref().map(|known| known.container_id.clone());
        let id = self.container_status().map(|status| status.container_id).or(recorded_id);
        self.guard.replace(
            id.map(|id| StopGuard::new(self.node.clone(), self.task.id.clone(), Some(id))),
        );
    }

    /// Looks at the container. One whose ID is unknown is found by its labels, since its name may be
    /// that of another version of this daemon.
    async fn look(&self) -> Result<Option<ObservedContainer>, EngineError> {
        let known = self.observed.borrow().as_ref().map(|seen| seen.status.container_id.clone());
        let id = match known.or(self.created_id.take()) {
            Some(id) => Some(id),
            None => containers_of_task(&self.node, &self.task.id).await?.pop(),
        };
        let Some(id) = id else { return Ok(None) };
        let container = ObservedContainer::look(&self.node.engine, &id).await?;
        if self.has_successor() {
            return Ok(None);
        }

        let container =
            container.map(|found| self.after_takeover(self.node.health.with_early_pass(found)));
        if container.is_some() {
            self.observed.borrow_mut().clone_from(&container);
        }
        if let Some(running) = container.as_ref().filter(|found| found.is_running()) {
            self.record_process(running);
        }
        if container.as_ref().is_some_and(|found| found.phase != ContainerPhase::Created) {
            self.has_started.send_if_modified(|had| !std::mem::replace(had, true));
        }
        Ok(container)
    }
}

fn destroyed() -> ExecutorError {
    ExecutorError::Failed("dockerexec: container destroyed".to_owned())
}
