//! Finds what the tasks of a deployment report: their failures with their last output, and names that their containers
//! could not get.

use protocol::{
    finding::{Finding, FindingCode},
    objects::unix_nanos,
    reason::describe_taken_name,
    wire::{Service, Task, TaskState},
};
use rollout::{
    health::{ObstacleKind, TaskCondition},
    second_writer::continuously_written,
};
use swarm_client::{
    Client,
    object::task::{failure, is_wanted, service_name, state},
};

use crate::logs;

/// How many lines of a task are shown, and of how many services.
const LINES_MAX: u32 = 15;
const SERVICES_WITH_LINES_MAX: usize = 3;

/// Adds a finding for each of the `services` that has failed in a deployment, the first few with the last log lines of a
/// task. Also adds one for each task whose `container_name` is taken by another container.
///
/// `tasks` are sorted with the newest first. `before` has the changed services as they were before the deployment, which
/// began at `since`, in nanoseconds of the leader's clock.
pub(crate) async fn examine_failures(
    client: &mut Client,
    services: &[Service],
    tasks: &[Task],
    before: &[Service],
    since: i64,
    findings: &mut Vec<Finding>,
) {
    findings.extend(tasks.iter().filter_map(taken_name));

    let mut failures = Vec::new();
    for service in services {
        let own = tasks_of_deployment(tasks, service, since);
        let earlier = before.iter().find(|earlier| earlier.id == service.id);
        failures.extend(failure_of(service, earlier, &own));
    }

    // Only the first few services get log lines. Those that are down need them most, so they are sorted to the front
    // (`false` sorts before `true`).
    let serving = Vec::from_iter(tasks.iter().filter(|task| TaskCondition::of(task).is_serving()));
    failures.sort_by_cached_key(|(failed, _)| {
        serving.iter().any(|task| task.service_id == failed.service_id)
    });

    // All findings are added before any log is read. If a node does not answer and the caller stops waiting, only log
    // lines are then missing.
    let first_failure_index = findings.len();
    let (failed_tasks, failure_findings): (Vec<_>, Vec<_>) = failures.into_iter().unzip();
    findings.extend(failure_findings);

    let added = findings[first_failure_index..].iter_mut();
    for (finding, task) in added.zip(failed_tasks).take(SERVICES_WITH_LINES_MAX) {
        Box::pin(add_last_lines(client, task, finding)).await;
    }
}

/// Adds the last log lines of a failed task to the finding about it, if its log can be read.
async fn add_last_lines(client: &mut Client, task: &Task, finding: &mut Finding) {
    // A task that has never started has no log.
    if state(task) < TaskState::Starting || state(task) == TaskState::Rejected {
        return;
    }

    let Ok(lines) = logs::last_lines(client, &task.id, LINES_MAX).await else { return };
    finding.details = lines;
    if finding.remedy.is_empty() {
        let has_lines = !finding.details.is_empty();
        finding.message += if has_lines { "; its last lines:" } else { "; it has printed nothing" };
    }
}

/// Returns the tasks that a deployment has given to a service. If it has given none, it returns those that have crashed
/// meanwhile. Otherwise such a crash is one of the old version, which the deployment may have repaired.
fn tasks_of_deployment<'t>(tasks: &'t [Task], service: &Service, since: i64) -> Vec<&'t Task> {
    let own = tasks.iter().filter(|task| task.service_id == service.id);

    let new = Vec::from_iter(own.clone().filter(|task| is_created_since(task, since)));
    if !new.is_empty() {
        return new;
    }
    own.filter(|task| has_crashed_since(task, since)).collect()
}

/// Names a task whose `container_name` another container has.
fn taken_name(task: &Task) -> Option<Finding> {
    if !TaskCondition::of(task).is_alive() || !task.error_sentence().names_taken_name() {
        return None;
    }

    let remark = describe_taken_name(task.container_name()?);
    Some(FindingCode::NameTaken.of_service(service_name(task), remark))
}

/// Returns the task that best shows what has gone wrong with a service, and the finding about it, or `None` if no task has
/// a problem. `tasks` are its new or restarted ones, the newest first. `earlier` is the service before the deployment.
///
/// The finding normally quotes the failure. If the service has failed on new storage and runs now, it warns instead: a
/// database, for example, may have been interrupted while it set up its volume, and does not repeat that setup.
fn failure_of<'t>(
    service: &Service,
    earlier: Option<&Service>,
    tasks: &[&'t Task],
) -> Option<(&'t Task, Finding)> {
    // The oldest failure is preferred, because it is usually the cause of later ones.
    let first_failed =
        tasks.iter().rfind(|task| state(task) == TaskState::Failed || task.first_crash().is_some());
    let rejected = tasks.iter().find(|task| state(task) == TaskState::Rejected);
    let task = first_failed.or(rejected).or_else(|| tasks.iter().find(|task| is_blocked(task)))?;

    let name = service_name(task);
    let serving = tasks.iter().find(|task| TaskCondition::of(task).is_serving());
    let may_be_half_initialised = first_failed.is_some()
        && serving.is_some_and(|serving| has_new_data(service, earlier, serving));
    if !may_be_half_initialised {
        return Some((task, FindingCode::TaskFailed.of_service(name, first_failure(task))));
    }

    let statement = format!(
        "its first start has failed ({}) and it runs now, so a new volume may be half initialised",
        first_failure(task)
    );
    let remedy = "check its data; if a volume was empty before, correct the cause, and deploy with \
                  another name for that volume";
    Some((task, FindingCode::HalfInitialised.of_service(name, statement).with_remedy(remedy)))
}

/// Whether a task should run, but is not ready or is held up while its node prepares it.
fn is_blocked(task: &Task) -> bool {
    let condition = TaskCondition::of(task);
    let has_obstacle = matches!(condition, TaskCondition::Unready(_))
        || condition.is_held_by(ObstacleKind::Preparation);

    is_wanted(task) && has_obstacle
}

fn first_failure(task: &Task) -> String {
    match task.first_crash() {
        Some(crash) => crash.describe().to_owned(),
        None => failure(task),
    }
}

/// Whether a service writes to data that it did not have before the deployment.
fn has_new_data(service: &Service, earlier: Option<&Service>, task: &Task) -> bool {
    let written =
        |service: &Service| service.spec.as_ref().map(continuously_written).unwrap_or_default();

    match earlier {
        Some(earlier) => !written(service).is_subset(&written(earlier)),
        None => {
            let has_image_volumes =
                task.declared_volumes().is_some_and(|declared| !declared.paths.is_empty());
            has_image_volumes || !written(service).is_empty()
        }
    }
}

fn is_created_since(task: &Task, since: i64) -> bool {
    let created_at = task.meta.and_then(|meta| meta.created_at);
    created_at.is_some_and(|created_at| unix_nanos(&created_at) >= since)
}

fn has_crashed_since(task: &Task, since: i64) -> bool {
    let last_crash = task
        .restarts()
        .filter(|restarts| restarts.quick_crashes > 0)
        .and_then(|restarts| restarts.last_exit.as_ref());
    last_crash.and_then(|exit| exit.at).is_some_and(|at| unix_nanos(&at) >= since)
}
