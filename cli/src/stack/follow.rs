//! Shows a rollout and waits for it.
//!
//! A rollout has one step for each service of a stack. Normally the leader stores a revision and executes the
//! steps, and this process only polls. Under a leader that stores no revisions, this process executes the steps
//! itself.

use std::{collections::BTreeSet, time::Duration};

use protocol::{
    finding::Finding,
    swarm::{
        GetStackRequest, RolloutStep, Stack, StackRevision, rollout_options::Wait,
        rollout_step::Action, stack_revision::State,
    },
};
use rollout::planner::{Planner, awaited_version, goal, is_change};
use swarm_client::{
    Client, Error,
    convergence::{POLL_TIMEOUT, ServiceWaits, Stage, within},
    object::service,
};
use tokio::time::sleep;
use tonic::Code;

use super::{first_starts, local, objects, unhealthy_notes::UnhealthyNotes};
use crate::{output::Format, service::ApplyOptions, text, wait::Progress};

/// The first pause between two polls of the leader. It doubles up to `POLL_INTERVAL_MAX`.
const POLL_INTERVAL_MIN: Duration = Duration::from_millis(5);
const POLL_INTERVAL_MAX: Duration = Duration::from_millis(100);

/// The shortest time for which a command follows an automatic rollback.
const ROLLBACK_WAIT_MIN: Duration = POLL_TIMEOUT.saturating_mul(6);

/// What the leader does if a rollout fails or times out.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum OnFailure {
    Stop,
    RollBack,
}

/// What this process needs to write the services itself.
pub(super) struct LocalPlan<'p> {
    pub(super) planner: Planner,
    /// The names of the services to remove.
    pub(super) pruned: Vec<&'p str>,
}

/// The leader's answer to a deployment or a rollback.
pub(super) struct SubmittedRevision {
    /// The ID of the ticket, which becomes that of the revision.
    pub(super) id: String,
    pub(super) stack: Stack,
}

impl SubmittedRevision {
    /// Whether the request has changed nothing. The leader then stores no new revision, so the stack has only
    /// revisions with other IDs.
    fn is_unchanged(&self) -> bool {
        let revisions = &self.stack.revisions;
        !revisions.is_empty() && revisions.iter().all(|revision| revision.id != self.id)
    }
}

/// Why a command has stopped following a rollout.
enum WaitEnd {
    Finished(Result<(), Error>),
    Interrupted,
    TimedOut,
}

/// A rollout as the user sees it.
pub(super) struct RolloutView {
    stack: String,
    pub(super) wait: Wait,
    /// The timeout; none with `--detach`.
    pub(super) limit: Option<Duration>,
    on_failure: OnFailure,
    format: Format,
    /// Whether the lines go to standard error, because another output follows.
    pub(super) is_preliminary: bool,
    /// Whether the command also waits for the first containers of each service, as `up --detach` does.
    pub(super) awaits_first_starts: bool,
    steps: Vec<RolloutStep>,
    /// The services whose line is printed.
    shown: BTreeSet<String>,
    waits: ServiceWaits,
    bars: Progress,
    /// `None` with `--quiet`.
    unhealthy_notes: Option<UnhealthyNotes>,
    /// Whether the user has yet to be told that the new version serves.
    announces_serving: bool,
    /// Whether this process writes the services, so that the rollout ends with it.
    is_local: bool,
    /// During an automatic rollback, the beginning of the final error, which says why the revision has failed.
    failure: Option<String>,
    /// What the leader has found during the rollout.
    pub(super) findings: Vec<Finding>,
}

impl RolloutView {
    /// Returns a view whose wait follows the flags in `manner`. With `--detach`, nothing is awaited. All services
    /// are awaited with `--wait`, on a terminal, or to detect the failure that starts an automatic rollback.
    /// Otherwise, only the dependencies of other services are awaited.
    pub(super) fn new(stack: &str, manner: ApplyOptions, on_failure: OnFailure) -> Self {
        let limit = manner.wait_unless_detached();
        let is_detached = limit.is_none();
        let awaits_all = on_failure == OnFailure::RollBack || manner.wait_here().is_some();
        let wait = if is_detached {
            Wait::Nothing
        } else if awaits_all {
            Wait::All
        } else {
            // Even without a terminal, a service must not start before its dependencies.
            Wait::Dependencies
        };

        Self {
            stack: stack.to_owned(),
            wait,
            limit,
            on_failure,
            format: manner.format,
            is_preliminary: false,
            awaits_first_starts: false,
            steps: Vec::new(),
            shown: BTreeSet::new(),
            waits: ServiceWaits::default(),
            bars: Progress::new(manner.quiet),
            unhealthy_notes: (!manner.quiet).then(UnhealthyNotes::default),
            announces_serving: !manner.quiet && manner.format != Format::Json,
            is_local: false,
            failure: None,
            findings: Vec::new(),
        }
    }

    /// Prints a line in place of the progress bars. With `--format json`, standard output has only the JSON.
    pub(super) fn report(&mut self, line: &str) -> Result<(), Error> {
        if self.format == Format::Json {
            return Ok(());
        }
        self.bars.erase();
        if self.is_preliminary {
            text::report_line(line);
            return Ok(());
        }

        text::print_line(line)
    }

    /// Prints "Removing service NAME" for a pruned service before the rollout begins, so that the line precedes the
    /// lines about new networks. The rollout does not print the line again.
    pub(super) fn announce_removal(&mut self, name: &str) -> Result<(), Error> {
        self.show(&RolloutStep {
            name: name.to_owned(),
            action: Action::Remove.into(),
            ..Default::default()
        })
    }

    /// Prints the line of a step, and begins to wait for its service. Every poll returns the completed steps again,
    /// so a service that was already shown is skipped.
    fn show(&mut self, step: &RolloutStep) -> Result<(), Error> {
        let RolloutStep { name, service_id, .. } = step;
        if !self.shown.insert(name.clone()) {
            return Ok(());
        }

        let goal = goal(step, self.wait);
        // The step has already written the service, so only a later stage needs a wait.
        if goal > Stage::Written {
            self.waits.add(name, service_id, awaited_version(step), goal);
        }

        self.report(&match step.action() {
            Action::Create => format!("Creating service {name}"),
            Action::Update => format!("Updating service {name} (id: {service_id})"),
            Action::Keep => format!("Keeping service {name}"),
            Action::Remove => format!("Removing service {name}"),
            // The rollout neither writes this service nor waits for it.
            Action::Leave => return Ok(()),
        })
    }

    /// Prints the progress of a rollout, and waits for the services that `self.wait` selects. The leader executes a submitted
    /// `revision`. An older leader stores no revisions: `revision` is then `None`, and this process writes the services of `plan`.
    ///
    /// Fails if the rollout fails, at the timeout, and at Ctrl-C. It also fails after an automatic rollback, even a
    /// successful one, because the new version is then not deployed.
    pub(super) async fn follow(
        &mut self,
        client: &mut Client,
        revision: Option<SubmittedRevision>,
        plan: Option<&LocalPlan<'_>>,
    ) -> Result<(), Error> {
        let timeout = self.total_timeout();
        let rollout = async {
            Box::pin(self.run(client, revision, plan)).await?;
            if self.awaits_first_starts {
                first_starts::await_all(client, &self.steps, &mut self.bars, &mut self.findings)
                    .await?;
            }
            Ok(())
        };
        let end = tokio::select! {
            biased;
            _ = tokio::signal::ctrl_c() => WaitEnd::Interrupted,
            () = sleep(timeout) => WaitEnd::TimedOut,
            outcome = rollout => WaitEnd::Finished(outcome),
        };

        // `run` stores the cause in `self.failure` when the leader begins an automatic rollback.
        let has_begun_rollback = self.failure.is_some();
        let has_succeeded = matches!(end, WaitEnd::Finished(Ok(()))) && !has_begun_rollback;
        self.bars.finish(has_succeeded);
        if has_succeeded {
            return Ok(());
        }

        let summary = match end {
            // It is the rollback that has completed, so the deployment has still failed.
            WaitEnd::Finished(Ok(())) => "completed".to_owned(),
            WaitEnd::Finished(Err(error)) => error.to_string(),
            WaitEnd::Interrupted => format!("stopped waiting, {}", self.what_continues()),
            WaitEnd::TimedOut => {
                let seconds = timeout.as_secs_f64();
                format!("timed out after {seconds} s (--wait-timeout), {}", self.what_continues())
            }
        };
        Err(self.final_error(&summary))
    }

    /// Returns how long the command waits in all. An automatic rollback may begin only when the rollout times out,
    /// so the rollback gets the same time again, and at least `ROLLBACK_WAIT_MIN`. With `--detach` there is no
    /// timeout.
    fn total_timeout(&self) -> Duration {
        let Some(limit) = self.limit else { return Duration::MAX };
        match self.on_failure {
            OnFailure::Stop => limit,
            OnFailure::RollBack => limit.saturating_add(limit.max(ROLLBACK_WAIT_MIN)),
        }
    }

    /// Tells the user what goes on after the command has stopped waiting. The leader's rollout goes on by itself.
    /// If this process executes the steps (`is_local`), no further service is written.
    fn what_continues(&self) -> String {
        let what =
            if self.is_local { "written services continue" } else { "the rollout continues" };
        match self.waits.status() {
            Some(status) => format!("{what} in the background; last status of {status}"),
            None => format!("{what} in the background"),
        }
    }

    /// Builds the error of the command: the cause of a rollback, how the wait ended, and the unwritten services.
    fn final_error(&mut self, summary: &str) -> Error {
        let mut text = self.failure.take().unwrap_or_default() + summary;

        let pending = pending_services(&self.steps);
        if !pending.is_empty() {
            text += &format!("; not deployed yet: {}", objects::listed(pending));
        }
        Error::Failed(text)
    }

    /// Follows the leader's rollout of `revision`. Without a revision, this process writes the services of `plan`
    /// itself. `stack rollback` has no plan, and fails in that case.
    async fn run(
        &mut self,
        client: &mut Client,
        revision: Option<SubmittedRevision>,
        plan: Option<&LocalPlan<'_>>,
    ) -> Result<(), Error> {
        if let Some(revision) = revision {
            if revision.is_unchanged() {
                return self.await_unchanged(client, plan.ok_or_else(docker_leader_error)?).await;
            }
            match self.follow_leader(client, revision).await {
                // Docker has become the leader, so this process takes over below.
                Err(error) if error.has_code(Code::Unimplemented) => {}
                outcome => return outcome,
            }
        }

        // Only a leader can roll back.
        if self.on_failure == OnFailure::RollBack {
            return Err(docker_leader_error());
        }
        let plan = plan.ok_or_else(docker_leader_error)?;
        self.take_over(client, plan).await?;
        self.run_steps(client, &plan.planner).await
    }

    /// Shows the services of a deployment that changes nothing, and waits for them. Fails if the services differ
    /// from the plan by now: another client has then changed them, and this deployment must not undo that change.
    /// The leader starts no rollout for such a deployment, so this process does the waiting.
    async fn await_unchanged(
        &mut self,
        client: &mut Client,
        plan: &LocalPlan<'_>,
    ) -> Result<(), Error> {
        self.take_over(client, plan).await?;

        if self.steps.iter().any(is_change) {
            self.steps.clear();
            let text = "superseded: another client has just changed the stack";
            return Err(Error::Failed(text.to_owned()));
        }
        self.run_steps(client, &plan.planner).await
    }

    /// Makes this process responsible for the rollout, and plans its steps from the services that run now.
    async fn take_over(&mut self, client: &mut Client, plan: &LocalPlan<'_>) -> Result<(), Error> {
        self.is_local = true;

        let services = objects::services(client, &self.stack).await?;
        let by_name =
            services.into_iter().map(|running| (service::name(&running).to_owned(), running));
        self.steps = plan.planner.steps(&by_name.collect(), |name| plan.pruned.contains(&name));
        Ok(())
    }

    /// Polls the leader and shows its progress, until the revision has come far enough or has failed. The pause
    /// between polls starts short and doubles, so that a quick rollout returns quickly and a long one causes few
    /// requests.
    async fn follow_leader(
        &mut self,
        client: &mut Client,
        revision: SubmittedRevision,
    ) -> Result<(), Error> {
        let SubmittedRevision { id, mut stack } = revision;
        let mut pause = POLL_INTERVAL_MIN;
        loop {
            let newest = self.show_progress(stack, &id)?;
            if self.has_come_far_enough(&newest)? {
                return Ok(());
            }

            sleep(pause).await;
            pause = POLL_INTERVAL_MAX.min(2 * pause);

            if self.waits.status().is_some() {
                // These waits only feed the bars. The leader decides whether a service has failed.
                self.waits.poll(client).await.ok();
                if newest.is_written {
                    self.announce_serving();
                }
                self.draw();
            }
            stack =
                client.until_answered(async |client| read_stack(client, &self.stack).await).await?;
        }
    }

    /// Draws the bars, below a line for each service that has begun to fail its health checks.
    fn draw(&mut self) {
        let limit = self.limit.filter(|limit| *limit < Duration::MAX);
        let time_left = limit.map(|limit| limit.saturating_sub(self.waits.elapsed()));

        if let Some(notes) = &mut self.unhealthy_notes {
            for (name, _, slot) in self.waits.progress() {
                let Some(line) = notes.line_for(name, &slot.error, time_left) else { continue };
                self.bars.erase();
                text::report_line(line);
            }
        }
        self.bars.draw(&self.waits);
    }

    /// Says once that an update has arrived, because its monitor period would look like an outage.
    fn announce_serving(&mut self) {
        let is_update =
            self.failure.is_none() && self.steps.iter().any(|step| step.action() == Action::Update);

        if self.announces_serving && is_update && self.waits.is_only_monitoring() {
            self.announces_serving = false;
            self.bars.erase();
            text::report_line("The change is live; checking that the services stay up");
        }
    }

    /// Prints the steps that the leader has completed. Returns the newest revision, which is the one with this ID
    /// or its automatic rollback. Fails if another client has replaced or removed the stack. The steps are cleared
    /// first, so that such an error lists no outdated steps as not deployed yet.
    fn show_progress(&mut self, stack: Stack, id: &str) -> Result<StackRevision, Error> {
        self.steps.clear();
        let mut revisions = stack.revisions.into_iter();
        let Some(newest) = revisions.next() else {
            return Err(Error::Failed(format!("stack {} was removed", self.stack)));
        };
        if newest.id != id {
            let author = newest.author.unwrap_or_default().name;
            let number = newest.number;
            return Err(Error::Failed(format!("superseded by revision {number} from {author}")));
        }

        // An automatic rollback has the ID of the revision that has failed.
        if self.failure.is_none()
            && let Some(failed) = revisions.rfind(|earlier| earlier.id == id)
        {
            self.show_rollback(&failed, newest.restores)?;
        }

        for step in stack.steps.iter().filter(|step| step.is_done) {
            self.show(step)?;
        }
        self.steps = stack.steps;
        self.findings = stack.findings;
        Ok(newest)
    }

    /// Announces an automatic rollback to the revision `target`, and keeps the cause for the final error. The
    /// printed lines and the waits are forgotten, because the rollback writes the same services again.
    fn show_rollback(&mut self, failed: &StackRevision, target: u64) -> Result<(), Error> {
        self.failure = Some(format!("{}; rollback to revision {target}: ", failed.message));
        self.shown.clear();
        self.waits = ServiceWaits::default();

        self.report(&format!("Rolling back to revision {target}"))
    }

    /// Whether the command can stop waiting for a revision. `Wait::All` needs a complete rollout; otherwise it is
    /// enough that all services are written. Returns an error if the revision has failed or was superseded.
    fn has_come_far_enough(&self, revision: &StackRevision) -> Result<bool, Error> {
        if revision.is_written && self.wait != Wait::All {
            return Ok(true);
        }

        match revision.state() {
            State::RollingOut => Ok(false),
            // An adopted revision records services that another client has deployed, and has no rollout.
            State::Completed | State::Adopted => Ok(true),
            State::Failed | State::Superseded => Err(Error::Failed(revision.message.clone())),
        }
    }

    /// Does the leader's part of a rollout: writes each service once its dependencies are ready, and waits
    /// until all have reached their goals.
    async fn run_steps(&mut self, client: &mut Client, planner: &Planner) -> Result<(), Error> {
        loop {
            let has_reached = |name: &str, stage| self.waits.has_reached(name, stage);
            let operations = planner.due(&self.steps, self.wait, has_reached);

            if operations.is_empty() {
                let is_written = self.steps.iter().all(|step| step.is_done);
                if is_written && self.waits.status().is_none() {
                    return Ok(());
                }

                // The bars are drawn before an error is returned, so that they show the state of the failed
                // service.
                let polled = self.waits.poll(client).await;
                self.draw();
                polled?;
            }

            for operation in operations {
                let step = local::execute(client, planner, &mut self.steps, operation).await?;
                if step.is_done {
                    self.show(&step)?;
                }
            }
        }
    }
}

/// Returns the names of the services that a rollout has yet to create, update or remove.
pub(super) fn pending_services(steps: &[RolloutStep]) -> Vec<&str> {
    let pending = steps.iter().filter(|step| is_change(step) && !step.is_done);
    pending.map(|step| step.name.as_str()).collect()
}

/// Reads the revisions and steps of a stack. A manager that hangs counts as unreachable.
async fn read_stack(client: &mut Client, name: &str) -> Result<Stack, Error> {
    let request = GetStackRequest { name: name.to_owned(), ..Default::default() };
    let answer = within(POLL_TIMEOUT, async { Ok(client.stacks.get(request).await?) }).await?;
    Ok(answer.into_inner().stack.unwrap_or_default())
}

/// Returns the error for Docker as the new leader, when this process cannot take over: only a leader can roll back. The
/// stored revision waits for the next leader.
fn docker_leader_error() -> Error {
    let text = "Docker has become the leader: the rollout continues when swarmd leads again";
    Error::Failed(text.to_owned())
}
