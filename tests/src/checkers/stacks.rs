//! Checks the rollouts of stacks. A rollout writes only the specs of the newest revision, writes a service only
//! after the jobs on which the service depends, and never recreates a removed service. A rollback runs no job.
//! Rollbacks and rollouts that wait for nothing need not wait for jobs. In the end, no rollout may have services
//! left to write.

use actors::{stacks::logic::content, store::View};
use protocol::{
    objects::{Service, TaskState},
    swarm::{
        DependencyCondition, Stack, StackRevision, StackService, rollout_options::Wait,
        stack_revision::State,
    },
    wire::ServiceSpec,
};
use rollout::NAMESPACE_LABEL;

use crate::{
    counts::Counts,
    replay::Transition,
    services::{is_current, is_job},
};

/// Checks each service that a rollout has created or given a new task spec in a transaction.
pub(super) fn check(Transition { before, after, changes, .. }: &Transition, counts: &Counts) {
    // A rollout writes services and their stack in one transaction, and a stack is stored as a
    // resource. So a transaction that changes no resource is not from a rollout.
    if changes.resources.is_empty() {
        return;
    }

    for change in changes.services.values() {
        let Some(service) = change.after.as_deref() else { continue };
        // Only the task spec shows from which revision a write comes, so other writes are skipped.
        let keeps_task_spec =
            change.before.as_ref().is_some_and(|old| old.spec.task == service.spec.task);
        if keeps_task_spec {
            continue;
        }
        let Some(stack_name) = service.spec.label(NAMESPACE_LABEL) else { continue };
        let Some(stack) = before.state::<Stack>(stack_name) else { continue };
        if is_restart(before, after, stack_name, service) {
            continue;
        }

        check_write_is_allowed(before, &stack, service);
        let declared = declared_service(before, &stack, service.name());
        check_spec(service, &declared);
        check_jobs_have_completed(before, newest(&stack), service.name(), &declared);
        count_check(&stack, counts);
    }
}

/// Whether the command `restart` has written a service. It also changes a resource: the record of the project.
fn is_restart(before: &View, after: &View, project: &str, service: &Service) -> bool {
    let last_restart = |view: &View| {
        let record = view.project_data(project)?;
        record.restarts.get(service.id.as_str()).map(|counters| counters.last)
    };

    last_restart(after).is_some() && last_restart(after) != last_restart(before)
}

/// Returns the newest revision, the only revision that a rollout may write. A stored stack has at
/// least one revision.
fn newest(stack: &Stack) -> &StackRevision {
    &stack.revisions[0]
}

/// Whether a revision is a rollback. `restores` is the number of the restored revision, or else 0.
fn is_rollback(revision: &StackRevision) -> bool {
    revision.restores != 0
}

/// Checks that the rollout has not ended, that a rollback runs no job, and that no removed service
/// is created again.
fn check_write_is_allowed(before: &View, stack: &Stack, service: &Service) {
    let name = service.name();
    let revision = newest(stack);
    assert!(revision.state() == State::RollingOut, "stacks: {name} is written after the rollout");
    if is_rollback(revision) {
        assert!(!is_job(service), "stacks: a rollback runs the job {name}");
    }

    // The rollout has a step for each service, with the service's ID once the service exists.
    let step = stack.steps.iter().find(|step| step.name == name).expect("stacks: it has a step");
    let has_existed = !step.service_id.is_empty();
    if has_existed {
        assert!(before.service(&service.id).is_some(), "stacks: the removal of {name} is undone");
    }
}

/// Returns what the newest revision declares for the service `name`, or an empty declaration if the
/// revision lacks that service.
fn declared_service(view: &View, stack: &Stack, name: &str) -> StackService {
    let content =
        content::load(view, &stack.name, newest(stack)).expect("stacks: a revision has its specs");
    let has_name =
        |service: &StackService| service.spec.as_ref().is_some_and(|spec| spec.name() == name);
    content.services.into_iter().find(has_name).unwrap_or_default()
}

/// Checks that a service gets its declared spec. Comparing the environment variables is enough,
/// because the simulated operator gives each revision its own value, such as `REVISION=3`.
fn check_spec(service: &Service, declared: &StackService) {
    let expected = declared.spec.as_ref().and_then(variables);
    let written = variables(&service.spec);
    assert!(
        expected == written,
        "stacks: {} gets a spec of another revision: [{expected:?}, {written:?}]",
        service.name()
    );
}

fn variables(spec: &ServiceSpec) -> Option<&[String]> {
    Some(&spec.container()?.env)
}

/// Checks that the jobs on which a service depends have completed, unless the rollout waits for
/// nothing or is a rollback, which runs no jobs.
fn check_jobs_have_completed(
    view: &View,
    revision: &StackRevision,
    name: &str,
    declared: &StackService,
) {
    if is_rollback(revision) || revision.options.unwrap_or_default().wait() == Wait::Nothing {
        return;
    }

    for (job, condition) in &declared.depends_on {
        if *condition == DependencyCondition::Completed as i32 {
            assert!(
                has_completed(view, job),
                "stacks: {name} is written before {job} has completed"
            );
        }
    }
}

/// Whether a task of the current run of a job has completed. Tasks of earlier runs stay in the
/// store, and must not satisfy a dependency.
fn has_completed(view: &View, name: &str) -> bool {
    let Some(job) = view.service_named(name) else { return false };
    view.tasks_of_service(&job.id)
        .any(|task| is_current(job, task) && task.status.state == TaskState::COMPLETE)
}

/// Adds a check to the statistics of the run, and notes whether it saw a rollback or a superseded
/// rollout. The statistics show whether the seeds reach these cases at all.
fn count_check(stack: &Stack, counts: &Counts) {
    let previous = stack.revisions.get(1);
    let has_superseded = previous.is_some_and(|revision| revision.state() == State::Superseded);

    counts.count("check: a rollout writes its own revision");
    counts.add("seen: stack rolled back", u64::from(is_rollback(newest(stack))));
    counts.add("seen: rollout superseded", u64::from(has_superseded));
}

/// Returns why the stacks have not converged: the rollout of some stack may still write services.
/// Returns `None` if no rollout can.
pub(super) fn unfit(view: &View) -> Option<String> {
    let any_prefix = "";
    for (name, _) in view.states::<Stack>(any_prefix) {
        if let Some(stack) = view.state::<Stack>(name)
            && can_write_services(newest(&stack))
        {
            return Some(format!("stack {name} is not rolled out"));
        }
    }
    None
}

/// Whether a rollout has services left to write, or would write them again after a failure.
fn can_write_services(revision: &StackRevision) -> bool {
    if revision.state() != State::RollingOut {
        return false;
    }

    let can_roll_back = revision.options.is_some_and(|options| options.rollback_on_failure);
    !revision.is_written || can_roll_back
}
