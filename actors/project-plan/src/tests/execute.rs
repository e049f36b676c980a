//! The executor, on a cluster that records its calls.

use std::{
    cell::{Cell, RefCell},
    time::Duration,
};

use protocol::{
    swarm::{
        CommandStage, CommandStep, ProjectCommand, StopManner, StopVerb, VolumeCopy,
        command_request::Verb,
        command_step::{Action, RemovedKind},
        project_command::State,
        remove_verb::Scope,
    },
    wire::Task,
};
use rollout::{
    convergence::ServiceSnapshot,
    manner::{Interruption, TaskAccess, TaskListing},
};
use tokio::{
    sync::Notify,
    time::{Instant, sleep},
};

use super::{remove::removal, request, shop};
use crate::{Cluster, Fault, execute, plan};

/// A cluster in which the tasks of a service end as soon as the service is changed or removed.
#[derive(Default)]
struct RecordingCluster {
    tasks: RefCell<Vec<Task>>,
    /// The service whose task never ends.
    hung_service: Option<&'static str>,
    /// How many deletions of volumes are answered with `Busy`.
    busy_answers: Cell<u32>,
    calls: RefCell<Vec<String>>,
    change: Notify,
}

impl RecordingCluster {
    fn new() -> Self {
        Self { tasks: RefCell::new(shop().tasks), ..Self::default() }
    }

    fn end_tasks(&self, call: &str, step: &CommandStep) {
        self.calls.borrow_mut().push(format!("{call} {}", step.name));

        if self.hung_service != Some(&step.name) {
            self.tasks.borrow_mut().retain(|task| task.service_id != step.id);
        }
    }
}

impl TaskAccess for RecordingCluster {
    async fn tasks(&self, service_ids: &[String]) -> Result<TaskListing, Interruption> {
        let mut tasks = self.tasks.borrow().clone();
        tasks.retain(|task| service_ids.contains(&task.service_id));
        Ok(TaskListing { tasks, ..Default::default() })
    }

    async fn request_manner(&self, task: &Task, _: StopManner) -> Result<(), String> {
        self.calls.borrow_mut().push(format!("manner {}", task.id));
        Ok(())
    }
}

impl Cluster for RecordingCluster {
    async fn begin_stage(&self, _: &ProjectCommand) -> Result<(), Interruption> {
        Ok(())
    }

    async fn change_service(&self, step: &CommandStep) -> Result<u64, Fault> {
        self.end_tasks("change", step);
        Ok(1)
    }

    async fn remove(&self, _: RemovedKind, step: &CommandStep) -> Result<(), Fault> {
        self.end_tasks("remove", step);
        Ok(())
    }

    async fn delete_volume(&self, copy: &VolumeCopy) -> Result<(), Fault> {
        if let Some(remaining) = self.busy_answers.get().checked_sub(1) {
            self.busy_answers.set(remaining);
            return Err(Fault::Busy("it is in use".into()));
        }

        self.calls.borrow_mut().push(format!("delete {}", copy.name));
        Ok(())
    }

    async fn observe(&self, service_id: &str) -> Result<ServiceSnapshot, Fault> {
        Err(Fault::Gone(format!("{service_id} is not found")))
    }

    async fn await_change(&self) {
        self.change.notified().await;
    }

    fn awaits_nodes(&self) -> bool {
        false
    }
}

/// Returns the removal of `web` and `db`, followed by the deletion of a volume.
fn removal_with_volume() -> ProjectCommand {
    let request = request(Verb::Remove(removal(Scope::NamedServices)), &["db", "web"]);
    let copy = VolumeCopy { name: "data".into(), ..Default::default() };
    let step = CommandStep { action: Some(Action::DeleteVolume(copy)), ..Default::default() };

    let mut command = plan(&request, &shop()).unwrap();
    command.stages.push(CommandStage { steps: vec![step], needs_success: true, wait_seconds: 0 });
    command
}

#[tokio::test(start_paused = true)]
async fn volume_is_deleted_once_it_is_released() {
    let cluster = RecordingCluster { busy_answers: Cell::new(3), ..RecordingCluster::new() };
    let mut command = removal_with_volume();

    execute(&mut command, &cluster).await.unwrap();

    assert_eq!(cluster.calls.take(), ["remove web", "remove db", "delete data"]);
    assert_eq!(command.state(), State::Completed);
}

#[tokio::test(start_paused = true)]
async fn task_that_does_not_stop_keeps_no_other_service_but_saves_the_volumes() {
    let cluster = RecordingCluster { hung_service: Some("web"), ..RecordingCluster::new() };
    let mut command = removal_with_volume();

    execute(&mut command, &cluster).await.unwrap();

    assert_eq!(cluster.calls.take(), ["remove web", "remove db"]);
    assert_eq!(command.state(), State::Failed);
    assert!(command.errors[0].starts_with("task web.1 has not stopped"), "{:?}", command.errors);
}

#[tokio::test(start_paused = true)]
async fn stage_ends_with_the_change_that_completes_it() {
    let cluster = RecordingCluster { hung_service: Some("web"), ..RecordingCluster::new() };
    let mut command = plan(&request(Verb::Stop(StopVerb {}), &["web"]), &shop()).unwrap();
    let stop_time = Duration::from_millis(1_111);
    let stop_task = async {
        sleep(stop_time).await;
        cluster.tasks.borrow_mut().clear();
        cluster.change.notify_one();
    };

    let began = Instant::now();
    let (executed, ()) = tokio::join!(execute(&mut command, &cluster), stop_task);

    executed.unwrap();
    assert_eq!(began.elapsed(), stop_time);
}

#[tokio::test(start_paused = true)]
async fn interrupted_command_continues_with_its_last_begun_stage() {
    let cluster = RecordingCluster::new();
    let mut command = ProjectCommand { begun_stages: 2, ..removal_with_volume() };

    execute(&mut command, &cluster).await.unwrap();

    assert_eq!(cluster.calls.take(), ["remove db", "delete data"]);
}

#[tokio::test(start_paused = true)]
async fn nodes_learn_the_manner_only_right_before_each_stop() {
    let cluster = RecordingCluster::new();
    let mut request = request(Verb::Stop(StopVerb {}), &["db", "web"]);
    request.manner = Some(StopManner { grace_seconds: Some(0), is_kill: true });

    execute(&mut plan(&request, &shop()).unwrap(), &cluster).await.unwrap();

    assert_eq!(cluster.calls.take(), ["manner web.1", "change web", "manner db.1", "change db"]);
}
