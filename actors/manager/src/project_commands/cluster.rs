//! Gives the executor of one command the store and the nodes of the leader.

use std::{
    cell::{Cell, RefCell},
    future::pending,
    slice,
    sync::Arc,
    time::Duration,
};

use actors_placement::lost::is_lost;
use actors_runtime::environment::Environment;
use actors_sessions::{
    exec::{ExecBrokerHandle, check_switch},
    node_calls::NodeCallError,
};
use actors_state::store::{Store, TransactError, Transaction};
use project_plan::{Cluster, Fault};
use protocol::{
    finding::{Finding, FindingCode},
    id::NodeId,
    swarm::{
        CommandStep, DiscardLogsRequest, ExecStart, ProjectCommand, RemoveLocalVolumeRequest,
        StopManner, VolumeCopy,
        command_step::{Action, RemovedKind},
        exec_start::Operation,
        project_command::State,
    },
    wire::Task,
};
use rollout::{
    convergence::ServiceSnapshot,
    manner::{Interruption, TaskAccess, TaskListing},
};
use tokio::time::{Instant, sleep, timeout};

use super::logic::{progress, rights, turns, writes};
use crate::{
    control::{Error, logic::service},
    local_volumes::VolumeCalls,
    stacks::logic::{decide::RECONNECT_TIMEOUT, observe},
};

/// How long a node may take to accept the manner in which to stop a container.
const MANNER_TIMEOUT: Duration = Duration::from_secs(15);

/// How long a node may take to delete a volume.
const DELETION_TIMEOUT: Duration = Duration::from_secs(1800);

/// How long a restart waits for a starting member of a group. It then goes on, because it may be the remedy.
const MEMBER_START_TIMEOUT: Duration = Duration::from_secs(60);

const REPORT_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The leader, as one run of a command sees it.
pub(super) struct LeaderCluster {
    store: Store,
    broker: ExecBrokerHandle,
    environment: Environment,
    /// The command as it was stored when the run began.
    command: Arc<ProjectCommand>,
    began: Instant,
    /// The index of the log up to which `await_change` has reported changes.
    reported_index: Cell<u64>,
    checked_form: RefCell<progress::CheckedForm>,
}

impl LeaderCluster {
    pub(super) fn new(
        store: &Store,
        broker: &ExecBrokerHandle,
        environment: &Environment,
        command: ProjectCommand,
    ) -> Self {
        Self {
            store: store.clone(),
            broker: broker.clone(),
            environment: environment.clone(),
            command: Arc::new(command),
            began: Instant::now(),
            reported_index: Cell::default(),
            checked_form: RefCell::default(),
        }
    }

    /// Executes the rest of the command, and stores its end.
    pub(super) async fn run(&self) -> Result<(), Interruption> {
        let mut command = ProjectCommand::clone(&self.command);
        if command.begun_stages > 0 && injected_bug!(CommandNotContinued) {
            return Ok(());
        }

        if progress::is_abandoned(&command, self.environment.clock.now()) {
            progress::give_up(&mut command);
        } else {
            project_plan::execute(&mut command, self).await?;
        }

        if command.discards_logs && command.state() == State::Completed {
            command.findings.extend(self.discard_logs().await);
        }
        self.store_progress(command).await
    }

    /// Deletes the kept logs of the project. Returns a warning if some nodes may still have them.
    async fn discard_logs(&self) -> Option<Finding> {
        let removal = Some(Action::Remove(RemovedKind::Service.into()));
        let removed = self.command.steps().filter(|step| step.action == removal);
        let request = DiscardLogsRequest {
            project: self.command.project.clone(),
            service_ids: removed.map(|step| step.id.clone()).collect(),
        };

        let view = self.store.view();
        let remaining = self.broker.node_calls().discard_logs(&view, request).await;
        let first = view.node_name(remaining.first()?.as_str());
        let others = if remaining.len() > 1 { " and other nodes" } else { "" };

        Some(FindingCode::CheckIncomplete.general(format!(
            "old logs of the project may remain on {first}{others} for seven days: to delete them, repeat \
             this command when all nodes are ready"
        )))
    }

    async fn store_progress(&self, command: ProjectCommand) -> Result<(), Interruption> {
        let now = self.environment.clock.now();
        let stored = self.write(move |tx, _| {
            if command.state() == State::Running {
                writes::record_restarts(tx, &command)?;
            }
            progress::store(tx, command, now)
        });

        stored.await.map_err(|fault| Interruption(fault.to_string()))
    }

    /// Runs a transaction, unless a later request has changed the command since this run began.
    async fn write<T: Send + 'static>(
        &self,
        change: impl FnOnce(&mut Transaction, &ProjectCommand) -> Result<T, Error> + Send + 'static,
    ) -> Result<T, Fault> {
        let command = self.command.clone();
        let checked = self.checked_form.borrow().clone();
        let written = self.store.transact(move |tx| {
            let form = checked.check_again(tx, &command)?;
            let value = change(tx, &command).map_err(|error| fault_of(&error))?;
            Ok::<_, Fault>((value, form))
        });

        match written.await {
            Ok((value, form)) => {
                self.checked_form.replace(form);
                Ok(value)
            }
            Err(TransactError::Aborted(fault)) => Err(fault),
            Err(error @ TransactError::TooLarge { .. }) => Err(Fault::Refused(error.to_string())),
            Err(error) => Err(Interruption(error.to_string()).into()),
        }
    }

    /// Waits until a node can be called. After an election, it first has to call this leader.
    async fn await_report(&self, node_id: &NodeId) {
        let is_awaited =
            || self.store.view().node(node_id).is_some_and(|node| observe::has_yet_to_report(node));

        while is_awaited() && self.began.elapsed() < RECONNECT_TIMEOUT {
            sleep(REPORT_POLL_INTERVAL).await;
        }
    }

    fn volume_calls(&self) -> VolumeCalls {
        VolumeCalls {
            store: self.store.clone(),
            broker: self.broker.clone(),
            now: self.environment.clock.now(),
            random: self
                .environment
                .entropy
                .fork(&self.command.id, self.store.view().index())
                .into(),
        }
    }

    /// Whether a node confirms that it lacks a copy, as after a deletion by an earlier leader.
    async fn is_deleted(&self, copy: &VolumeCopy) -> bool {
        let found = self.volume_calls().find(&copy.node_id, slice::from_ref(&copy.name)).await;
        found.is_ok_and(|copies| copies.iter().all(|found| found.executor != copy.executor))
    }

    /// Asks a node to delete its copy of a volume. Succeeds also if the copy is gone already. Fails with `Refused` if the
    /// node does not answer in time, with an interruption if the call breaks off, and otherwise with `Busy`.
    async fn delete_on_node(&self, copy: &VolumeCopy) -> Result<(), Fault> {
        let request = RemoveLocalVolumeRequest {
            node_id: copy.node_id.clone(),
            name: copy.name.clone(),
            executor: copy.executor.clone(),
            ..Default::default()
        };
        let Ok(answer) = timeout(DELETION_TIMEOUT, self.volume_calls().remove(request)).await
        else {
            return Err(Fault::Refused("its node has not answered: check its disk".to_owned()));
        };

        match answer {
            Ok(Ok(_warning)) => Ok(()),
            // The call itself has failed, so the outcome on the node is unknown.
            Ok(Err(NodeCallError::Broker(error))) => Err(Interruption(error.to_string()).into()),
            // The node reports an error also for a copy that an earlier leader has deleted.
            Ok(Err(_)) if self.is_deleted(copy).await => Ok(()),
            // The caller retries `Busy` for a while, because a task that is ending may still use the volume.
            Ok(Err(error)) => Err(Fault::Busy(error.to_string())),
            Err(error) => Err(Fault::Busy(error.to_string())),
        }
    }
}

impl TaskAccess for LeaderCluster {
    async fn tasks(&self, service_ids: &[String]) -> Result<TaskListing, Interruption> {
        let view = self.store.view();
        let mut listing = TaskListing::default();

        for service_id in service_ids {
            for task in view.tasks_of_service(&service_id.as_str().into()) {
                if is_lost(&view, task) {
                    listing.lost_nodes.insert(task.node_id.to_string());
                }
                listing.tasks.push(Task::from(&**task));
            }
        }
        Ok(listing)
    }

    async fn request_manner(&self, task: &Task, manner: StopManner) -> Result<(), String> {
        let node_id = NodeId::from(task.node_id.as_str());
        self.await_report(&node_id).await;

        let operation = Some(Operation::StopManner(manner));
        let request = ExecStart { task_id: task.id.clone(), operation, ..Default::default() };
        let view = self.store.view();
        check_switch(&view).map_err(|error| error.to_string())?;

        let nodes = self.broker.node_calls();

        match timeout(MANNER_TIMEOUT, nodes.call(&view, &node_id, request)).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(error)) => Err(error.to_string()),
            Err(_) => Err("its node has not answered".to_owned()),
        }
    }
}

impl Cluster for LeaderCluster {
    async fn begin_stage(&self, command: &ProjectCommand) -> Result<(), Interruption> {
        if command.begun_stages > 1 && injected_bug!(CommandLeftToClient) {
            return pending().await;
        }

        let deadline = Instant::now() + MEMBER_START_TIMEOUT;
        while turns::awaits_starting_member(&self.store.view(), command)
            && Instant::now() < deadline
        {
            sleep(REPORT_POLL_INTERVAL).await;
        }
        self.store_progress(command.clone()).await
    }

    async fn change_service(&self, step: &CommandStep) -> Result<u64, Fault> {
        let step = step.clone();
        let now = self.environment.clock.now();

        self.write(move |tx, command| writes::change_service(tx, command, &step, now)).await
    }

    async fn remove(&self, kind: RemovedKind, step: &CommandStep) -> Result<(), Fault> {
        if kind == RemovedKind::Network {
            writes::check_network_released(&self.store.view(), &step.id)?;
        }

        let step = step.clone();
        self.write(move |tx, command| writes::remove(tx, command, kind, &step)).await
    }

    /// Deletes one copy of a volume on its node, if the author of the command may do so. A copy that is already gone counts
    /// as deleted, because a new leader repeats the step.
    async fn delete_volume(&self, copy: &VolumeCopy) -> Result<(), Fault> {
        self.await_report(&copy.node_id.as_str().into()).await;

        let volume = copy.name.clone();
        let allowed = self.write(move |tx, command| rights::check_deletion(tx, command, &volume));
        match allowed.await {
            // An author with the role `deployer` has a right to a volume only while that exists. If an earlier leader
            // has deleted the volume, the check therefore fails although the step is done.
            Err(Fault::Refused(_)) if self.is_deleted(copy).await => return Ok(()),
            allowed => allowed?,
        }

        self.delete_on_node(copy).await
    }

    async fn observe(&self, service_id: &str) -> Result<ServiceSnapshot, Fault> {
        let view = self.store.view();
        let service = service::get(&view, service_id).map_err(|error| fault_of(&error))?;

        Ok(observe::snapshot(&view, service))
    }

    async fn await_change(&self) {
        self.store.watch_cache().changed(self.reported_index.get()).await;
        self.reported_index.set(self.store.view().index());
    }

    fn awaits_nodes(&self) -> bool {
        self.began.elapsed() < RECONNECT_TIMEOUT
            && self.store.view().nodes().any(|node| observe::has_yet_to_report(node))
    }
}

fn fault_of(error: &Error) -> Fault {
    let is_gone = matches!(error, Error::NotFound(_));
    if is_gone { Fault::Gone(error.to_string()) } else { Fault::Refused(error.to_string()) }
}
