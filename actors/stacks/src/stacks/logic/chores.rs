//! The state of the *chores* of a rollout: what the leader has nodes do before it writes any service, and what it
//! withdraws after a failure.

use actors_placement::kept_container::{has_container, has_same_settings};
use actors_state::store::{Transaction, View};
use prost_types::Timestamp;
use protocol::{
    finding::Finding,
    objects::{Service, Task},
    swarm::{LocalVolume, ReplaceCause, RolloutChores, Stack, StackContent, stack_revision::State},
};
use rollout::{compare, object::mode::scale_spec};

use super::{content, observe, revisions, rights::AuthorRights, service_write::rewrite_service};
use crate::control::{Error, logic::service::UpdateKind, validate::ValidService};

/// How many findings a stack keeps.
const FINDINGS_MAX: usize = 50;

/// The calls to nodes that a stack needs now.
#[derive(Clone, Debug, PartialEq)]
pub struct DueChores {
    pub stack: String,
    revision_id: String,
    /// Unless they are preparing, their overwrites are to be withdrawn.
    pub chores: RolloutChores,
}

impl DueChores {
    pub fn of(view: &View, name: &str) -> Option<Self> {
        let stack = view.state::<Stack>(name)?;
        let chores = stack.chores.clone()?;
        let revision_id = stack.revisions.first()?.id.clone();

        let must_withdraw =
            revisions::in_progress(&stack).is_none() && !chores.overwrites.is_empty();
        (chores.is_preparing || must_withdraw).then_some(Self {
            stack: stack.name,
            revision_id,
            chores,
        })
    }

    /// Changes the stack, unless these chores are no longer due, as after a later deployment.
    pub fn change_stack(
        &self,
        tx: &mut Transaction,
        change: impl FnOnce(&mut Transaction, &mut Stack) -> Result<(), Error>,
    ) -> Result<(), Error> {
        if Self::of(tx, &self.stack).as_ref() != Some(self) {
            return Err(Error::FailedPrecondition("the stack has changed".to_owned()));
        }

        let mut stack = tx.state::<Stack>(&self.stack).unwrap_or_default();
        change(tx, &mut stack)?;
        Ok(tx.put_state(&self.stack, &stack)?)
    }
}

/// Whether the rollout of a stack must write nothing yet.
pub(super) fn is_preparing(stack: &Stack) -> bool {
    stack.chores.as_ref().is_some_and(|chores| chores.is_preparing)
}

/// Scales a service to zero until its step writes it. A job has no tasks to stop, or its plan would have been refused.
pub fn stop_service(
    tx: &mut Transaction,
    stack: &mut Stack,
    name: &str,
    now: Timestamp,
) -> Result<(), Error> {
    let author = stack.revisions[0].author.clone().unwrap_or_default();
    AuthorRights::new(tx, &author).check_spec(name, None)?;

    let Some(step) = stack.steps.iter_mut().find(|step| step.name == name) else { return Ok(()) };
    if observe::is_rewritten(tx, step) {
        return Err(Error::FailedPrecondition(format!(
            "another client has changed service {name}"
        )));
    }

    let Some(service) = observe::service(tx, step) else { return Ok(()) };
    if service.spec.replicas().is_none_or(|replicas| replicas == 0) {
        return Ok(());
    }

    let mut spec = (*service.spec).clone();
    scale_spec(&mut spec, 0).map_err(Error::invalid)?;

    // Scaling down removes all but the stopped tasks.
    if step.cause() == ReplaceCause::StoppedForHooks {
        let planned = content::load(tx, &stack.name, &stack.revisions[0])?;
        let kept = task_with_kept_container(tx, service, &planned);

        if let Some(stopped) = kept.and_then(Task::stopped_with_service) {
            tx.update(stopped)?;
        }
    }

    rewrite_service(tx, step, &ValidService::checked_before(spec), UpdateKind::Update, now)
}

/// Returns the task of a single replica whose container can serve the `planned` spec too.
fn task_with_kept_container<'v>(
    view: &'v View,
    service: &Service,
    planned: &StackContent,
) -> Option<&'v Task> {
    let wanted = content::specs(planned).find(|spec| spec.name() == service.spec.name())?;
    let written = compare::updated(&service.spec, wanted.clone())?.task?;

    let with_container = view.tasks_of_service(&service.id).filter(|task| has_container(task));
    let last = with_container.max_by_key(|task| task.created_index)?;
    has_same_settings(&last.spec, &written).then_some(last)
}

/// Records that a copy is emptied, so that a new leader does not set its files aside again.
pub fn mark_emptied(stack: &mut Stack, copy: &LocalVolume, finding: Finding) {
    for renewal in stack.chores.iter_mut().flat_map(|chores| &mut chores.renewals) {
        renewal.volumes.retain(|other| other != copy);
    }
    add_findings(stack, [finding]);
}

/// Records that the due chores are done.
pub fn mark_done(stack: &mut Stack) {
    match &mut stack.chores {
        Some(chores) if chores.is_preparing => chores.is_preparing = false,
        Some(_) | None => stack.chores = None,
    }
}

/// Drops the chores of a rollout that has ended, except for the overwrites that must be withdrawn.
pub(super) fn wind_up(stack: &mut Stack, outcome: State) {
    let overwrites = stack.chores.take().unwrap_or_default().overwrites;

    if outcome != State::Completed && !overwrites.is_empty() {
        stack.chores = Some(RolloutChores { overwrites, ..Default::default() });
    }
}

/// Keeps findings for the client that follows the rollout. Beyond the limit, the gravest stay.
pub(crate) fn add_findings(stack: &mut Stack, findings: impl IntoIterator<Item = Finding>) {
    stack.findings.extend(findings);
    stack.findings.sort_by_key(|finding| std::cmp::Reverse(finding.severity));
    stack.findings.truncate(FINDINGS_MAX);
}
