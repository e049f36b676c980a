//! Shows a rollout and waits for it.

use std::{collections::BTreeSet, time::Duration};

use protocol::swarm::{
    GetStackRequest, RolloutStep, Stack, rollout_options::Wait, rollout_step::Action,
    stack_revision::State,
};
use rollout::planner::{Planner, goal, is_change};
use swarm_client::{
    Client, Error,
    convergence::{POLL_TIMEOUT, ServiceWaits, Stage, within},
};
use tokio::time::sleep;
use tonic::Code;

use super::{local, objects};
use crate::{output::Format, service::ApplyOptions, text, wait::ServiceBars};

/// The pause between two questions to the leader begins with the first, and doubles up to the second.
const PAUSES: [Duration; 2] = [Duration::from_millis(5), Duration::from_millis(100)];

/// What this process needs to write the services itself: the specs, and the names of the pruned services.
pub(super) type LocalPlan<'p> = (&'p Planner, &'p [&'p str]);

/// A rollout as the user sees it.
pub(super) struct RolloutView {
    stack: String,
    pub(super) wait: Wait,
    /// The timeout; none with `--detach`.
    pub(super) limit: Option<Duration>,
    rolls_back: bool,
    format: Format,
    steps: Vec<RolloutStep>,
    /// The services whose line is printed.
    shown: BTreeSet<String>,
    waits: ServiceWaits,
    bars: ServiceBars,
    is_local: bool,
    /// Why the revision has failed whose rollback is shown.
    failure: Option<String>,
}

impl RolloutView {
    pub(super) fn new(stack: &str, manner: ApplyOptions, rolls_back: bool) -> Self {
        // Only a flag ends the wait for dependencies; a missing terminal does not.
        let limit = manner.wait(true);
        let wait = match limit {
            None => Wait::Nothing,
            Some(_) if rolls_back || manner.wait_here().is_some() => Wait::All,
            Some(_) => Wait::Dependencies,
        };
        Self {
            stack: stack.to_owned(),
            wait,
            limit,
            rolls_back,
            format: manner.format,
            steps: Vec::new(),
            shown: BTreeSet::new(),
            waits: ServiceWaits::default(),
            bars: ServiceBars::new(manner.quiet),
            is_local: false,
            failure: None,
        }
    }

    pub(super) fn report(&mut self, line: &str) -> Result<(), Error> {
        if self.format == Format::Json {
            return Ok(());
        }
        self.bars.erase();
        text::print_line(line)
    }

    /// These lines precede those of networks.
    pub(super) fn announce_removal(&mut self, name: &str) -> Result<(), Error> {
        self.show(&RolloutStep {
            name: name.to_owned(),
            action: Action::Remove.into(),
            ..Default::default()
        })
    }

    /// Prints the line of a step once, and begins to wait for its service.
    fn show(&mut self, step: &RolloutStep) -> Result<(), Error> {
        let RolloutStep { name, service_id, .. } = step;
        if !self.shown.insert(name.clone()) {
            return Ok(());
        }
        if goal(step, self.wait) > Stage::Written {
            self.waits.add(name, service_id, Some(step.spec_version), goal(step, self.wait));
        }
        self.report(&match step.action() {
            Action::Create => format!("Creating service {name}"),
            Action::Update => format!("Updating service {name} (id: {service_id})"),
            Action::Keep => format!("Keeping service {name}"),
            Action::Remove => format!("Removing service {name}"),
            Action::Leave => return Ok(()),
        })
    }

    /// Follows the revision with an ID, as far as the flags say. Without one, writes the services itself.
    pub(super) async fn follow(
        &mut self,
        client: &mut Client,
        revision: Option<(Stack, &str)>,
        plan: Option<LocalPlan<'_>>,
    ) -> Result<(), Error> {
        // The leader ends the rollout after the timeout, and its rollback gets as long again.
        let longest = self.limit.map_or(Duration::MAX, |it| {
            if self.rolls_back { it.saturating_add(it.max(6 * POLL_TIMEOUT)) } else { it }
        });
        let outcome = tokio::select! {
            biased;
            _ = tokio::signal::ctrl_c() => Err("stopped waiting".to_owned()),
            () = sleep(longest) => Err(format!("timed out after {} s (--wait-timeout)", longest.as_secs_f64())),
            outcome = Box::pin(self.run(client, revision, plan)) => Ok(outcome),
        };
        let mut text = match (outcome, &self.failure) {
            (Ok(Ok(())), None) => return Ok(()),
            (Ok(Ok(())), Some(_)) => "completed".to_owned(),
            (Ok(Err(error)), _) => error.to_string(),
            (Err(stopped), _) => {
                let status = self.waits.status().map(|status| format!("; last status of {status}"));
                let what = if self.is_local {
                    "written services continue"
                } else {
                    "the rollout continues"
                };
                format!("{stopped}, {what} in the background{}", status.unwrap_or_default())
            }
        };
        let pending = Vec::from_iter(
            self.steps.iter().filter(|it| is_change(it) && !it.is_done).map(|it| &*it.name),
        );
        if !pending.is_empty() {
            text += &format!("; not deployed yet: {}", objects::listed(pending));
        }
        Err(Error::Failed(self.failure.take().unwrap_or_default() + &text))
    }

    async fn run(
        &mut self,
        client: &mut Client,
        revision: Option<(Stack, &str)>,
        plan: Option<LocalPlan<'_>>,
    ) -> Result<(), Error> {
        let mut is_unchanged = false;
        if let Some((stack, id)) = revision {
            is_unchanged =
                !stack.revisions.is_empty() && stack.revisions.iter().all(|it| it.id != id);
            if !is_unchanged {
                match self.follow_leader(client, stack, id).await {
                    Err(error) if error.has_code(Code::Unimplemented) => {}
                    outcome => return outcome,
                }
            }
        }
        let older = || {
            Error::Failed(
                "an older manager has become the leader: the rollout continues under a newer one"
                    .to_owned(),
            )
        };
        let (planner, pruned) =
            plan.filter(|_| is_unchanged || !self.rolls_back).ok_or_else(older)?;
        self.is_local = true;
        let running = objects::services(client, &self.stack).await?;
        let running = running
            .into_iter()
            .map(|it| (rollout::object::service::name(&it).to_owned(), it))
            .collect();
        self.steps = planner.steps(&running, |name| pruned.contains(&name));
        if is_unchanged && self.steps.iter().any(is_change) {
            self.steps.clear();
            return Err(Error::Failed(
                "superseded: another client has just changed the stack".to_owned(),
            ));
        }
        self.write_services(client, planner).await
    }

    async fn follow_leader(
        &mut self,
        client: &mut Client,
        mut stack: Stack,
        id: &str,
    ) -> Result<(), Error> {
        let (mut pause, request) =
            (PAUSES[0], GetStackRequest { name: self.stack.clone(), ..Default::default() });
        while !self.update(stack, id)? {
            sleep(pause).await;
            pause = PAUSES[1].min(2 * pause);
            if self.waits.status().is_some() {
                // These waits only feed the bars. The leader decides.
                self.waits.poll(client).await.ok();
                self.bars.draw(&self.waits);
            }
            let get = async |client: &mut Client| {
                within(POLL_TIMEOUT, async { Ok(client.stacks.get(request.clone()).await?) }).await
            };
            stack = client.until_answered(get).await?.into_inner().stack.unwrap_or_default();
        }
        Ok(())
    }

    /// Shows what is new. Returns whether the wait has ended.
    fn update(&mut self, stack: Stack, id: &str) -> Result<bool, Error> {
        self.steps.clear();
        let newest = stack
            .revisions
            .first()
            .ok_or_else(|| Error::Failed(format!("stack {} was removed", self.stack)))?;
        // An automatic rollback has the ID of the revision that has failed.
        let own = stack.revisions.iter().rfind(|it| it.id == id).unwrap_or(newest);
        if newest.id != id {
            let author = newest.author.as_ref().map_or("", |it| &it.name);
            return Err(Error::Failed(format!(
                "superseded by revision {} from {author}",
                newest.number
            )));
        }
        if own.number != newest.number && self.failure.is_none() {
            self.failure =
                Some(format!("{}; rollback to revision {}: ", own.message, newest.restores));
            (self.shown, self.waits) = Default::default();
            self.report(&format!("Rolling back to revision {}", newest.restores))?;
        }
        stack.steps.iter().filter(|step| step.is_done).try_for_each(|step| self.show(step))?;
        self.steps = stack.steps;
        match newest.state() {
            _ if newest.is_written && self.wait != Wait::All => Ok(true),
            State::RollingOut => Ok(false),
            State::Completed | State::Adopted => Ok(true),
            State::Failed | State::Superseded => Err(Error::Failed(newest.message.clone())),
        }
    }

    async fn write_services(
        &mut self,
        client: &mut Client,
        planner: &Planner,
    ) -> Result<(), Error> {
        loop {
            let due = planner
                .due(&self.steps, self.wait, |name, stage| self.waits.has_reached(name, stage));
            if due.is_empty() {
                if self.steps.iter().all(|it| it.is_done) && self.waits.status().is_none() {
                    return Ok(());
                }
                let polled = self.waits.poll(client).await;
                self.bars.draw(&self.waits);
                polled?;
            }
            for operation in due {
                let step =
                    Box::pin(local::write(client, planner, &mut self.steps, operation)).await?;
                if step.is_done {
                    self.show(&step)?;
                }
            }
        }
    }
}
