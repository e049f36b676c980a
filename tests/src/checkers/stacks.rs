//! A rollout writes only the specs of the newest revision, and only after the jobs that they wait for. It
//! creates no service again that was removed, and a rollback runs no job.

use actors::{stacks::logic::content, store::View};
use protocol::{
    objects::{Service, TaskState},
    swarm::{DependencyCondition, Stack, rollout_options::Wait, stack_revision::State},
};
use rollout::NAMESPACE_LABEL;

use crate::{
    counts::Counts,
    replay::Transition,
    services::{is_current, is_job},
};

pub(super) fn check(Transition { before, changes, .. }: &Transition, counts: &Counts) {
    // Only a rollout writes services together with a stack.
    for change in changes.services.values().filter(|_| !changes.resources.is_empty()) {
        let is_new = |new: &&Service| {
            change.before.as_ref().is_none_or(|old| old.spec.task != new.spec.task)
        };
        let Some(service) = change.after.as_deref().filter(is_new) else { continue };
        let Some(stack) =
            service.spec.label(NAMESPACE_LABEL).and_then(|it| before.state::<Stack>(it))
        else {
            continue;
        };
        let (name, revision) = (service.name(), &stack.revisions[0]);
        assert!(
            revision.state() == State::RollingOut,
            "stacks: {name} is written after the rollout"
        );
        assert!(
            revision.restores == 0 || !is_job(service),
            "stacks: a rollback runs the job {name}"
        );
        let step = stack.steps.iter().find(|it| it.name == name).expect("stacks: it has a step");
        assert!(
            change.before.is_some() || step.service_id.is_empty(),
            "stacks: the removal of {name} is undone"
        );
        let all = content::load(before, &stack.name, revision)
            .expect("stacks: a revision has its specs")
            .services;
        let wanted = all
            .into_iter()
            .find(|it| it.spec.as_ref().is_some_and(|spec| spec.name() == name))
            .unwrap_or_default();
        let variables =
            [wanted.spec.as_ref(), Some(&service.spec)].map(|spec| Some(&spec?.container()?.env));
        assert!(
            variables[0] == variables[1],
            "stacks: {name} gets a spec of another revision: {variables:?}"
        );
        let waits =
            revision.restores == 0 && revision.options.unwrap_or_default().wait() != Wait::Nothing;
        for (job, _) in wanted
            .depends_on
            .iter()
            .filter(|(_, it)| waits && **it == DependencyCondition::Completed as i32)
        {
            assert!(
                has_completed(before, job),
                "stacks: {name} is written before {job} has completed"
            );
        }
        counts.count("check: a rollout writes its own revision");
        counts.add("seen: stack rolled back", u64::from(revision.restores > 0));
        counts.add(
            "seen: rollout superseded",
            u64::from(stack.revisions.get(1).is_some_and(|it| it.state() == State::Superseded)),
        );
    }
}

fn has_completed(view: &View, name: &str) -> bool {
    view.service_named(name).is_some_and(|job| {
        view.tasks_of_service(&job.id)
            .any(|task| is_current(job, task) && task.status.state == TaskState::COMPLETE)
    })
}

/// A rollout that may still write services.
pub(super) fn unfit(view: &View) -> Option<String> {
    view.states::<Stack>("").find_map(|(name, _)| {
        let revision = view.state::<Stack>(name)?.revisions.swap_remove(0);
        let may_write = !revision.is_written || revision.options?.rollback_on_failure;
        (revision.state() == State::RollingOut && may_write)
            .then(|| format!("stack {name} is not rolled out"))
    })
}
