//! Checks a deployment or a rollback, and stores its revision. Also checks the right to *forget* a stack, which
//! deletes its revisions.
//!
//! A client gets a *ticket* when it begins a deployment; the ticket identifies the deployment and records its start. A
//! *step* is what a rollout does to one service. The *content* of a revision is its specs, which are stored in *parts*
//! that each fit a transaction. The *places* of a stack record where `swarmctl up` has put each mounted path: on a
//! node, or in a volume.

mod deployment;
mod dry_run;
mod places;
mod provenance;
mod rollback;

use actors_placement::bindings::admission::FoundCopies;
use actors_state::{
    store,
    store::{Transaction, View},
};
use project_plan::revision::Plan;
use prost_types::Timestamp;
use protocol::{
    finding::Severity,
    id::ID_CHARS,
    swarm::{
        DeploymentPlan, DeploymentTicket, MountedFiles, ProjectRecord, RevisionAuthor,
        RolloutChores, RolloutStep, Stack, StackPart, StackRestrictions, StackRevision,
        stack_revision::State,
    },
};
use rollout::planner::{Planner, is_change};

use self::places::Layout;
pub use self::{
    deployment::{check_name, unsupported_beyond},
    dry_run::ServiceRefusal,
    places::stored_places,
};
use super::{
    changed_places, chores,
    commands::{self, Intention},
    content::{self, KeyedPart},
    data_record, last_written, observe, revisions,
    rights::{self, AuthorRights},
    takeover,
};
use crate::control::Error;

/// A revision that is not stored yet. It is prepared and checked on a view, outside the store's
/// thread.
pub struct Submission {
    name: String,
    ticket: DeploymentTicket,
    /// Whether the request was stored already when the submission was prepared. It then has no plan to store.
    is_repeated: bool,
    /// The ticket that the stack had when the submission was prepared.
    previous_ticket: Option<DeploymentTicket>,
    revision: StackRevision,
    /// A revision with the services as another client has deployed them. It precedes `revision`.
    adopted: Option<StackRevision>,
    /// The number of the newest revision if it has not completed, but runs well.
    recovered: Option<u64>,
    plan: Plan,
    /// Whether the project was protected when the submission was prepared.
    was_protected: bool,
    /// The record from which the mounts were planned.
    layout: Layout,
    /// The places and homes that replace the stored ones, if they change.
    places: Option<ProjectRecord>,
    /// Whether nothing but `places` is stored, for a run.
    stores_only_places: bool,
    /// What the nodes have answered to the first plan about the volumes that services begin to mount.
    found_copies: FoundCopies,
    /// The record of restrictions that replaces the stored one.
    restrictions: Option<StackRestrictions>,
    /// Part 0 of each new content, which is stored together with the revision.
    first_parts: Vec<KeyedPart>,
    /// The other parts. The caller stores them before [`Self::commit`], each in a transaction.
    pub uploads: Vec<KeyedPart>,
}

impl Submission {
    /// Begins a submission, which is a revision that is not stored yet, without specs or a plan. It remembers parts
    /// of the stack's present state, so that [`Self::commit`] can detect changes in between.
    ///
    /// The `ticket` is the ID and the starting time that the client got when it began this deployment. Fails if the
    /// ticket is missing or invalid, if a deployment that began later is stored already, or if the author may not end
    /// the rollout in progress.
    fn new(
        view: &View,
        stack: &Stack,
        ticket: Option<DeploymentTicket>,
        author: RevisionAuthor,
        now: Timestamp,
    ) -> Result<Self, Error> {
        let ticket = match ticket {
            Some(ticket) if ticket.id.len() == ID_CHARS && ticket.index <= view.index() => ticket,
            Some(_) | None => return Err(Error::invalid("the ticket is not from Stacks/Get")),
        };
        rights::check_takeover(view, &author, stack)?;
        check_not_overtaken(view, stack, &ticket)?;

        let revision = StackRevision {
            id: ticket.id.clone(),
            author: Some(author),
            created_at: Some(now),
            ..Default::default()
        };
        Ok(Self {
            name: stack.name.clone(),
            is_repeated: is_stored(stack, &ticket),
            ticket,
            previous_ticket: stack.ticket.clone(),
            revision,
            adopted: None,
            recovered: revisions::recovered(view, stack, now),
            plan: Plan::default(),
            was_protected: is_protected(view, &stack.name),
            layout: Layout::of(view, &stack.name),
            places: None,
            stores_only_places: false,
            found_copies: FoundCopies::new(),
            restrictions: None,
            first_parts: Vec::new(),
            uploads: Vec::new(),
        })
    }

    /// Fails if the planned record of the project's data exceeds its limits. A plain stack has no such record.
    fn check_data_limits(&self, view: &View) -> Result<(), Error> {
        if data_record::is_kept(view, &self.name, self.plan.planner.specs().iter()) {
            data_record::check_limits(view, &self.name, &self.plan.data.record)?;
        }
        Ok(())
    }

    fn author(&self) -> RevisionAuthor {
        self.revision.author.clone().unwrap_or_default()
    }

    /// Returns what the rollout would do in the view from which it was planned.
    pub fn outline(&self) -> DeploymentPlan {
        DeploymentPlan {
            steps: self.plan.planned_steps.clone(),
            findings: self.plan.findings.clone(),
        }
    }

    /// Stores the deployment: the records of the project's mounts, restrictions and data, and a new revision, which
    /// the leader then rolls out. A deployment that only repeats the newest revision adds none. Its ticket, which
    /// says when it began, is still stored, so that a slower deployment which began earlier is refused.
    ///
    /// Does nothing if the client has sent the same request before, and that one is stored. Fails if the store has
    /// changed since the plan in a way that outdates it, or if the managers are not upgraded far enough.
    pub fn commit(self, tx: &mut Transaction) -> Result<(), Error> {
        let mut stack = stored_or_empty(tx, &self.name);
        if self.is_repeated || is_stored(&stack, &self.ticket) {
            return Ok(());
        }

        // The plan of a project does not check that the managers are upgraded: `restart` asks for a plan that it never
        // stores, and must work during an upgrade. So that check is made here.
        data_record::check_upgraded(tx, &self.name, self.plan.planner.specs().iter())?;

        if self.stores_only_places {
            return self.store_places(tx);
        }
        self.check_against_other_deployments(tx, &stack)?;

        self.overrule_commands(tx)?;
        self.store_places(tx)?;
        self.store_restrictions(tx)?;
        self.store_data_record(tx)?;
        if tx.state::<MountedFiles>(&self.name).unwrap_or_default() != self.plan.mounted_files {
            tx.put_state(&self.name, &self.plan.mounted_files)?;
        }
        stack.ticket = Some(self.ticket.clone());
        stack.pruned = None;

        // The steps are planned again, because an older rollout may have written more services.
        let steps = self.plan.steps(&observe::running(tx, &self.name));
        changed_places::store(tx, &self.plan.planner, &steps, &self.author())?;

        // `is_preparing` means that work such as emptying a volume is due, which only the rollout of a revision does.
        let changes_services = steps.iter().any(is_change);
        let needs_revision = changes_services
            || self.plan.chores.is_preparing
            || !revisions::is_repetition(&stack, &self.revision);
        if needs_revision {
            self.add_revisions(tx, &mut stack, steps)?;
        }
        Ok(tx.put_state(&stack.name, &stack)?)
    }

    /// Fails if a deployment that began later is stored already. If any deployment was stored since this one was
    /// prepared, checks the author's rights again, because they depend on the rollout in progress and the stored places.
    fn check_against_other_deployments(&self, view: &View, stack: &Stack) -> Result<(), Error> {
        check_not_overtaken(view, stack, &self.ticket)?;

        let was_deployed_meanwhile = stack.ticket != self.previous_ticket;
        if was_deployed_meanwhile {
            rights::check_takeover(view, &self.author(), stack)?;
            if let Some(places) = &self.places {
                rights::check_places(view, &self.author(), &self.name, places)?;
            }
        }
        Ok(())
    }

    /// Keeps unfinished commands from undoing this revision. Cancelling the stop of a service needs the right to change it,
    /// even if its spec stays the same.
    fn overrule_commands(&self, tx: &mut Transaction) -> Result<(), Error> {
        let running = self.plan.planner.specs().iter().filter(|spec| !spec.is_stopped());
        let names = running.map(|spec| spec.name()).collect();

        commands::drop_outdated_changes(tx, &self.name, &names)?;
        for service in commands::overrule(tx, &self.name, Intention::Run, &names)? {
            AuthorRights::new(tx, &self.author()).check_spec(&service, None)?;
        }
        Ok(())
    }

    fn store_data_record(&self, tx: &mut Transaction) -> Result<(), Error> {
        if is_protected(tx, &self.name) != self.was_protected {
            let text = "the protection of the project has just changed: try again";
            return Err(Error::FailedPrecondition(text.to_owned()));
        }

        if data_record::is_kept(tx, &self.name, self.plan.planner.specs().iter()) {
            data_record::store(tx, &self.name, &self.plan.data.record)?;
        }
        Ok(())
    }

    /// Stores the planned places and homes. Fails if a move or another deployment has changed the record since the plan, because
    /// the specs could send services back to outdated data. The client then submits again, which makes a new plan.
    fn store_places(&self, tx: &mut Transaction) -> Result<(), Error> {
        if Layout::of(tx, &self.name) != self.layout {
            return Err(store::Error::OutOfSequence.into());
        }
        let Some(places) = self.places.clone() else { return Ok(()) };

        let data = tx.project(&self.name).and_then(|stored| stored.data);
        Ok(tx.put_project(&self.name, &ProjectRecord { data, ..places })?)
    }

    fn store_restrictions(&self, tx: &mut Transaction) -> Result<(), Error> {
        if let Some(record) = &self.restrictions
            && tx.state::<StackRestrictions>(&self.name).as_ref() != Some(record)
        {
            tx.put_state(&self.name, record)?;
        }
        Ok(())
    }

    /// Makes this revision the newest of `stack`, and `steps` its rollout. If the running services were deployed
    /// without a revision, as by `docker stack deploy`, one with their specs (`adopted`) is added first, as a target
    /// for rollbacks. The caller stores `stack`.
    ///
    /// The specs of a revision are stored in parts. This writes the first part, and fails if one of the others, which
    /// were uploaded before, has been deleted since.
    fn add_revisions(
        mut self,
        tx: &mut Transaction,
        stack: &mut Stack,
        mut steps: Vec<RolloutStep>,
    ) -> Result<(), Error> {
        // The previous revision has not completed, but its services run well by now. Marking it as completed makes it
        // a target for rollbacks.
        if let Some(newest) = stack.revisions.first_mut()
            && self.recovered == Some(newest.number)
        {
            newest.set_state(State::Completed);
            newest.message.clear();
        }

        for (key, part) in &self.first_parts {
            tx.put_state(key, part)?;
        }

        self.revision.is_written = takeover::are_all_written(&steps);
        for revision in self.adopted.into_iter().chain([self.revision]) {
            check_parts_exist(tx, &self.name, &revision)?;
            revisions::push(stack, revision);
        }

        // A step that leaves its service alone inherits the version that a rollout last wrote, to detect changes by hand.
        last_written::carry_over(&stack.steps, &mut steps);
        stack.steps = steps;
        let has_chores = self.plan.chores != RolloutChores::default();
        stack.chores = has_chores.then_some(self.plan.chores);

        // A client that is killed prints no findings, so the dangerous ones are stored for `stack inspect`.
        self.plan.findings.retain(|finding| finding.severity() == Severity::Danger);
        stack.findings.clear();
        chores::add_findings(stack, self.plan.findings);
        Ok(())
    }
}

fn is_protected(view: &View, project: &str) -> bool {
    view.project_data(project).is_some_and(|record| record.is_protected)
}

fn stored_or_empty(view: &View, name: &str) -> Stack {
    view.state(name).unwrap_or_else(|| Stack { name: name.to_owned(), ..Default::default() })
}

/// Whether the request with this ticket is stored already, and was repeated after a lost answer.
fn is_stored(stack: &Stack, ticket: &DeploymentTicket) -> bool {
    // A request that changes no service leaves only its ticket.
    let is_last = stack.ticket.as_ref().is_some_and(|last| last.id == ticket.id);

    is_last || stack.revisions.iter().any(|revision| revision.id == ticket.id)
}

/// Refuses a deployment that began before the last stored one, so that a slow client cannot
/// overwrite newer specs.
fn check_not_overtaken(view: &View, stack: &Stack, ticket: &DeploymentTicket) -> Result<(), Error> {
    let Some(last) = &stack.ticket else { return Ok(()) };

    // After the restore of a backup, the stored ticket can have an index beyond the log. It must not block new
    // deployments.
    let is_comparable = last.index <= view.index();
    let last_began_later = (last.index, last.unix_nanos) > (ticket.index, ticket.unix_nanos);
    if is_comparable && last_began_later && !is_stored(stack, ticket) {
        return Err(Error::FailedPrecondition(format!(
            "superseded by a deployment of stack {} that began later",
            stack.name
        )));
    }
    Ok(())
}

/// Refuses a revision if one of its parts is missing. The control loop deletes parts that no stored revision needs, and
/// may have done so since this revision was prepared.
fn check_parts_exist(view: &View, stack: &str, revision: &StackRevision) -> Result<(), Error> {
    if content::keys(stack, revision).all(|key| view.state_version::<StackPart>(&key).is_some()) {
        return Ok(());
    }
    Err(Error::FailedPrecondition("the specs were deleted meanwhile: try again".to_owned()))
}

/// Checks that an author may end the rollout of a stack and delete its revisions. That needs the
/// right to remove all its services.
pub fn check_forget(view: &View, name: &str, author: &RevisionAuthor) -> Result<(), Error> {
    let stack = stored_or_empty(view, name);
    rights::check_takeover(view, author, &stack)?;

    let rights = AuthorRights::new(view, author);
    // A step without a planned spec is checked as a removal.
    let without_specs = Planner::default();
    stack.steps.iter().try_for_each(|step| rights.check(&without_specs, step))
}

/// Deletes the revisions of a stack, and the checksums of its files. The record of its data stays.
pub fn forget(tx: &mut Transaction, name: &str) -> Result<(), store::Error> {
    data_record::note_removal(tx, name)?;
    tx.remove_state::<MountedFiles>(name)?;
    tx.remove_state::<StackRestrictions>(name)?;
    tx.remove_state::<Stack>(name)
}
