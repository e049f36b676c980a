//! The steps of one task's container. The engine keeps all state: each step first looks at what
//! exists, so it can be repeated after any interruption.

mod connections;
mod container_name;
mod creation;
mod early_checks;
mod final_output;
mod follow;
mod hidden_listeners;
mod hooks;
mod image_mounts;
mod image_volumes;
mod journals;
mod linked_sources;
mod liveness;
mod member_ports;
mod mount_sources;
mod name_files;
mod observation;
mod operations;
mod outside_stop;
mod own_stop;
mod place_notes;
mod placeholders;
mod preparation;
mod project_folders;
mod project_volumes;
mod restart;
mod route_target;
mod runs;
mod sent_files;
mod shared_namespaces;
mod shutdown;
mod source_folders;
mod start_failure;
mod steps;
mod stray_writers;
mod streams;
mod superseded_sources;
mod takeover;
mod unattended;
mod unhealthy;
mod volume_fill;

use std::{cell::RefCell, fs, path::PathBuf, rc::Rc};

use actors_agent::agent::traits::{ExecutorError, LogLine, LogOptions, Payloads};
use futures_util::stream::LocalBoxStream;
use network::GATEWAY;
use node_task_inputs::payload_files::{self, FolderAccess, TaskPayloads};
use protocol::wire;

use super::{
    NodeEngine,
    cleanup::{containers_of_task, remove_container},
    engine::EngineError,
    engine::confinement::Confinement,
    engine::events::EventSubscription,
    engine::unfinished_request::UnfinishedRequest,
    mounts::api_socket::SocketMount,
    mounts::cdi,
    mounts::devices::pass_block_volumes,
    mounts::packed_files,
    networks::overlay::TaskOverlays,
    observed_container::ContainerPhase,
    plan::{ContainerPlan, Routers, container_plan},
    stop_guard::StopGuard,
    streams::logs::read_logs,
};

pub use self::mount_sources::create_folder;
use self::steps::Occasion;

/// The container of one task. Each part of its state belongs to the module that declares its type.
pub(super) struct TaskContainer {
    node: Rc<NodeEngine>,
    task: wire::Task,
    payloads: Payloads,

    // What is known of the container.
    observation: observation::Observation,
    runs: runs::ContainerRuns,
    main_process: liveness::MainProcess,
    unfinished: UnfinishedRequest,
    /// How the engine confines the container, once a step has asked.
    confinement: RefCell<Option<Confinement>>,

    // The steps of a start.
    handover: takeover::Handover,
    preparation: preparation::PreparationState,
    slot_volumes: image_volumes::SlotVolumes,
    project_folders: project_folders::ProjectFolders,
    linked_sources: linked_sources::LinkedSources,
    early_checks: early_checks::EarlyChecks,
    last_hooks: hooks::LastHooks,
    target_wait: route_target::TargetWait,
    member_ports: member_ports::MemberPorts,

    // While the container runs.
    /// Collects its events across all steps, also those that fail.
    history: RefCell<Option<EventSubscription>>,
    remarks: follow::StatusRemarks,
    unhealthy: unhealthy::UnhealthyState,
    listener_search: hidden_listeners::ListenerSearch,

    // Its stop, and the time after.
    shutdown: shutdown::ShutdownState,
    own_stop: own_stop::OwnStop,
    boot_policy: outside_stop::BootPolicy,
    placeholder_users: placeholders::PlaceholderUsers,
    unreported_end: journals::UnreportedEnd,
    /// Keeps the container stopped before the start of the task and after its end.
    guard: RefCell<Option<StopGuard>>,
}

impl TaskContainer {
    pub(super) fn new(node: Rc<NodeEngine>, task: wire::Task, payloads: Payloads) -> Self {
        Self {
            observation: Default::default(),
            runs: runs::ContainerRuns::new(&task),
            main_process: liveness::MainProcess::load(&node.records.process_path(&task.id)),
            unfinished: Default::default(),
            confinement: Default::default(),

            handover: takeover::Handover::new(&task),
            preparation: Default::default(),
            slot_volumes: image_volumes::SlotVolumes::new(&task),
            project_folders: project_folders::ProjectFolders::new(&task),
            linked_sources: linked_sources::LinkedSources::new(&task),
            early_checks: Default::default(),
            last_hooks: Default::default(),
            target_wait: Default::default(),
            member_ports: member_ports::MemberPorts::new(&task),

            history: Default::default(),
            remarks: Default::default(),
            unhealthy: unhealthy::UnhealthyState::new(&task),
            listener_search: Default::default(),

            shutdown: Default::default(),
            own_stop: Default::default(),
            boot_policy: outside_stop::BootPolicy::new(&task),
            placeholder_users: Default::default(),
            unreported_end: Default::default(),
            guard: Default::default(),

            node,
            task,
            payloads,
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
        self.preparation.is_pulled.set(true);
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

        self.remarks.shown.replace(Some(String::new()));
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
                    let changes =
                        self.remarks.shown.borrow().clone().filter(|text| !text.is_empty());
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
        self.unfinished.finish().await;
        if self.may_have_journals() {
            self.stop().await?;
            self.end();
            self.save_journals().await?;
        }

        self.guard.take();
        self.history.take();

        // If the removal fails, the agent has the rest removed as that of an unknown task.
        self.node.forget(&self.task.id);
        self.node.config.api.set_container(&self.task.id, None);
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
        let files = self.delete_payloads();
        if !records.contains(&creator) {
            return files;
        }

        let attached = self.task.networks.iter().filter_map(|one| one.network.as_ref());
        let attached_ids: Vec<_> =
            attached.map(|network| network.id.as_str()).chain([GATEWAY]).collect();
        let remove = async || {
            for id in containers_of_task(&self.node, &self.task.id).await? {
                remove_container(engine, &id, self.fate_of_anonymous_volumes()).await?;
            }
            networks.remove_unused(engine, &config.node_id, &attached_ids).await
        };
        self.node.persist(remove).await?;

        records.remove(&creator)?;
        files
    }

    /// Deletes the secrets and configs of the container, and its socket of the Docker API.
    fn delete_payloads(&self) -> Result<(), ExecutorError> {
        self.api_socket().remove();

        payload_files::remove(&self.node.config.payload_folder, &self.creator())
    }

    pub(super) fn port_status(&self) -> Option<wire::PortStatus> {
        self.observation.last.borrow().as_ref().and_then(|container| container.ports.clone())
    }

    pub(super) fn logs(
        &self,
        options: LogOptions,
    ) -> LocalBoxStream<'static, Result<LogLine, ExecutorError>> {
        let lines = read_logs(
            self.node.clone(),
            self.task.id.clone(),
            options,
            self.observation.has_started.subscribe(),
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
        packed_files::unpack_all(&self.task, &self.payload_folder(), &files)?;

        self.record_payload_folders();
        Ok(())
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
        let container_id = self.container_status().map(|status| status.container_id);
        self.node.ended_tasks.borrow_mut().insert(task_id.clone(), container_id);
        self.node.config.api.set_container(task_id, None);
        if self.has_successor() {
            return;
        }

        self.record_payload_folders();
        self.delete_own_files(&self.creator());
    }

    /// Deletes the secrets, configs and socket of the container that was created for a task.
    fn delete_own_files(&self, creator: &str) {
        // Without this file, the engine refuses `docker compose start` for the container of an ended task.
        if self.task.is_of_project() {
            fs::remove_file(self.node.records.hosts_path(creator)).ok();
        }

        SocketMount::new(&self.node.config, &self.task, creator).remove();
        if let Err(error) = payload_files::remove(&self.node.config.payload_folder, creator) {
            tracing::warn!(task_id = self.task.id, %error, "deletion of secrets and configs failed");
        }
    }

    /// Takes a container that has ended out of the traffic.
    fn leave_traffic(&self) {
        self.overlays().stop_traffic();
        self.unhealthy.clear();
        self.listener_search.cancel();
        self.history.take();
    }

    /// Takes a container that has ended out of the traffic, and kills it if anything else starts it.
    pub(super) fn keep_stopped(&self) {
        self.leave_traffic();

        let recorded_id = self.main_process.current().map(|known| known.container_id);
        let id = self.container_status().map(|status| status.container_id).or(recorded_id);
        self.guard.replace(
            id.map(|id| StopGuard::new(self.node.clone(), self.task.id.clone(), Some(id))),
        );
    }
}

fn destroyed() -> ExecutorError {
    ExecutorError::Failed("dockerexec: container destroyed".to_owned())
}
