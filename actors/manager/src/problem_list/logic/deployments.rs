//! Services and deployments that have no error, and make no progress either.

use actors_loops::orchestrator::task::{is_serving, is_wanted};
use actors_state::store::View;
use problems::{Draft, explain_remedy, subject};
use protocol::{
    objects::{Task, TaskState},
    reason::without_cause,
    remedy,
    swarm::{
        Problem, ServiceCondition, ServiceSummary, Stack,
        problem::{Cause, Severity},
        stack_revision::State,
    },
    wire::ServiceSpec,
};

use super::{ProblemFacts, problems_of};

/// How long nothing may happen. Large images and databases need minutes for their start.
const PATIENCE_MINUTES: i64 = 5;

/// The conditions in which a service waits for new tasks.
const AWAITS_TASKS: [ServiceCondition; 4] = [
    ServiceCondition::Starting,
    ServiceCondition::Updating,
    ServiceCondition::RollingBack,
    ServiceCondition::JobWaiting,
];

/// The conditions in which a service may rest for as long as its spec or an operator says.
const PACES_ITSELF: [ServiceCondition; 3] =
    [ServiceCondition::Canary, ServiceCondition::Updating, ServiceCondition::RollingBack];

/// Reports the services with a task whose start does not advance.
pub(super) fn stuck_services(facts: &ProblemFacts<'_>, earlier: &[Problem]) -> Vec<Problem> {
    let services = facts.summary.services.iter();
    let waiting = services.filter(|service| AWAITS_TASKS.contains(&service.condition()));

    waiting
        .filter(|service| problems_of(earlier, &service.id).next().is_none())
        .filter_map(|service| stuck_service(facts, service))
        .collect()
}

fn stuck_service(facts: &ProblemFacts<'_>, service: &ServiceSummary) -> Option<Problem> {
    let stored = facts.view.service(&service.id.as_str().into())?;
    let task = facts.view.tasks_of_service(&stored.id).find(|task| has_yet_to_serve(task))?;

    let resting_until =
        last_task_change(facts.view, service).saturating_add(allowed_rest(&stored.spec));
    if !is_long_ago(resting_until, facts) {
        return None;
    }

    let describe = |error: &str| {
        let separator = if error.is_empty() { "" } else { "; " };
        format!("a task has made no progress for {PATIENCE_MINUTES} minutes{separator}{error}")
    };
    let draft = Draft {
        cause: Cause::ServiceHealth,
        severity: if service.running == 0 { Severity::Bad } else { Severity::Warning },
        condition: "stuck",
        reason: describe(without_cause(&task.status.err)),
        remedy: explain_remedy(service),
    };
    Some(Problem {
        full_reason: describe(&task.status.err),
        ..draft.about(subject::service(service))
    })
}

/// Whether a task is wanted, and has neither served nor ended. During an update, it may only be pulling its image.
fn has_yet_to_serve(task: &Task) -> bool {
    is_wanted(task) && task.status.state <= TaskState::RUNNING && !is_serving(task)
}

/// Returns for how many seconds the settings of a service let all its tasks stay as they are.
fn allowed_rest(spec: &ServiceSpec) -> i64 {
    let mut periods = vec![spec.container().and_then(|container| container.stop_grace_period)];

    for settings in [&spec.update, &spec.rollback].into_iter().flatten() {
        periods.extend([settings.delay, settings.monitor]);
    }
    periods.into_iter().flatten().map(|period| period.seconds).fold(0, i64::saturating_add)
}

fn is_long_ago(time: i64, facts: &ProblemFacts<'_>) -> bool {
    facts.now - time > PATIENCE_MINUTES * 60
}

/// Reports the rollouts that stand still although no service has a problem, as behind a migration that hangs.
pub(super) fn stuck_projects(facts: &ProblemFacts<'_>, earlier: &[Problem]) -> Vec<Problem> {
    let mut found = Vec::new();

    for (name, resource) in facts.view.states::<Stack>("") {
        let written_at = resource.meta.updated_at.unwrap_or_default().seconds;
        if !is_long_ago(written_at, facts) {
            continue;
        }

        let stack: Stack = facts.view.state(name).unwrap_or_default();
        let Some(revision) = stack.revisions.first() else { continue };
        if revision.state() != State::RollingOut || !stands_still(facts, name, earlier) {
            continue;
        }

        let draft = Draft {
            cause: Cause::StuckDeployment,
            severity: Severity::Warning,
            condition: "deployment stuck",
            reason: format!(
                "revision {} has made no progress for {PATIENCE_MINUTES} minutes",
                revision.number
            ),
            remedy: format!(
                "see what it waits for with {inspect} and {tasks}",
                inspect = remedy::inspect_stack(name),
                tasks = remedy::stack_tasks(name)
            ),
        };
        found.push(draft.about(subject::project(name)));
    }
    found
}

/// Whether all services of a project are idle, although none has a problem or a reason to rest. The runs of a schedule are
/// no progress of a rollout.
fn stands_still(facts: &ProblemFacts<'_>, project: &str, earlier: &[Problem]) -> bool {
    let mut services = facts.summary.services.iter().filter(|service| service.stack == project);

    services.all(|service| {
        let has_problem = problems_of(earlier, &service.id).next().is_some();
        let paces_itself = PACES_ITSELF.contains(&service.condition());
        let is_scheduled = !service.schedule.is_empty();
        let is_idle = is_scheduled || is_long_ago(last_task_change(facts.view, service), facts);

        is_idle && !has_problem && !paces_itself
    })
}

fn last_task_change(view: &View, service: &ServiceSummary) -> i64 {
    let id = service.id.as_str().into();
    let times = view.tasks_of_service(&id).filter_map(|task| task.meta.updated_at);

    times.map(|time| time.seconds).max().unwrap_or_default()
}
