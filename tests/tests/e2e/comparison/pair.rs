//! Gives both sides the same command, and compares what they then show.

use std::{collections::BTreeSet, thread, time::Duration};

use super::{
    folder::Checkout,
    judge::{Gain, History, Reader},
    machines::Sites,
    project::{Project, Service},
    report::{EarlyEnd, FailureKind, Outcome},
    sequence::{Origin, Sequence},
    side::{CommandResult, Observation, Side, Tool},
    tokens::{RUN_EXIT_CODE, Reading, Replica, readings_of_run},
};
use crate::daemon::now;

/// How long the sides may differ after a command. A server needs a moment to listen, and a port to reach it.
const SETTLING_TIMEOUT: Duration = Duration::from_secs(20);
const SETTLING_INTERVAL: Duration = Duration::from_millis(200);

/// The exit codes of a command that fails itself.
const COMPOSE_FAILURE: i32 = 1;
const SWARMCTL_FAILURE: i32 = 255;

/// The number of tokens that the description of a difference lists.
const LISTED_TOKENS_MAX: usize = 6;

/// An error ends the sequence.
pub(super) type Compared<T = ()> = Result<T, EarlyEnd>;

/// A one-off run whose command is the script that prints its tokens.
pub(super) struct Run<'a> {
    pub(super) checkout: Checkout,
    pub(super) service: Service,
    /// The word that is part of each token that the run writes.
    pub(super) author: &'a str,
    pub(super) words: Vec<&'a str>,
}

/// One command on both sides.
struct Results {
    compose: CommandResult,
    ours: CommandResult,
    /// What the cluster has shown before the command.
    ours_before: Observation,
}

impl Results {
    fn is_refusal(&self) -> bool {
        let compose_succeeds = matches!(self.compose.code, Some(0 | RUN_EXIT_CODE));
        compose_succeeds && self.ours.code == Some(SWARMCTL_FAILURE)
    }
}

pub(super) struct Pair {
    compose: Side,
    ours: Side,
    pub(super) project: Project,
    /// The checkout from which the user deploys.
    pub(super) checkout: Checkout,
    pub(super) history: History,
    pub(super) outcome: Outcome,
}

impl Pair {
    pub(super) fn prepare(sites: &Sites, sequence: &Sequence) -> Self {
        let our_site = match sequence.origin {
            Origin::Manager => &sites.manager,
            Origin::Context => &sites.context,
        };
        Self {
            compose: Side::prepare(Tool::Compose, &sites.compose, sequence),
            ours: Side::prepare(Tool::Swarmctl, our_site, sequence),
            project: sequence.project.clone(),
            checkout: Checkout::First,
            history: History::default(),
            outcome: Outcome::default(),
        }
    }

    /// Does the same on both sides at once. The first result is that of Compose.
    pub(super) fn on_both<T: Send>(&self, action: impl Fn(&Side) -> T + Sync) -> [T; 2] {
        thread::scope(|scope| {
            let compose = scope.spawn(|| action(&self.compose));
            let ours = action(&self.ours);
            [compose.join().expect("the action succeeds on the side of Compose"), ours]
        })
    }

    /// Runs a command that must succeed on both sides.
    pub(super) fn succeed(&mut self, line: &str) -> Compared {
        match self.command(&Vec::from_iter(line.split(' ')))? {
            0 => Ok(()),
            code => Err(failed(FailureKind::BrokenStep, format!("{line}: both exit with {code}"))),
        }
    }

    /// Runs a command, and compares the exit codes and what the sides then show. Returns the exit code.
    pub(super) fn command(&mut self, words: &[&str]) -> Compared<i32> {
        let results = self.execute(self.checkout, words);
        if results.is_refusal() {
            let compose = self.compose.observe();
            let loss = self.describe_loss(&running(&compose), &compose.readings);
            return Err(self.judge_refusal(&results, loss));
        }

        let code = self.compare_exit_codes(&results)?;
        self.compare()?;
        Ok(code)
    }

    /// Compares what a run reads, and then what it has left to the services.
    pub(super) fn run(&mut self, run: &Run<'_>) -> Compared {
        let results = self.execute(run.checkout, &run.words);
        let compose = readings_of_run(run.service, &results.compose.stdout);
        if results.is_refusal() {
            let loss = self.describe_loss(&[Replica::first_of(run.service)], &compose);
            let loss = loss.or_else(|| self.describe_foreign_write(run));
            return Err(self.judge_refusal(&results, loss));
        }

        let code = self.compare_exit_codes(&results)?;
        if code != RUN_EXIT_CODE {
            return Err(failed(FailureKind::BrokenStep, format!("both runs exit with {code}")));
        }

        let ours = readings_of_run(run.service, &results.ours.stdout);
        let gains = self.compare_tokens(Reader::Run, &compose, &ours)?;
        self.outcome.gains.extend(gains);
        if run.checkout == self.checkout {
            self.history.record_run(&self.project, &compose);
        }
        self.compare()
    }

    /// Waits until the sides differ only by gains.
    pub(super) fn compare(&mut self) -> Compared {
        let deadline = now() + SETTLING_TIMEOUT;
        loop {
            let compose = self.compose.observe();
            match self.compare_with(&compose) {
                Ok(gains) => {
                    self.outcome.gains.extend(gains);
                    self.history.record_services(&running(&compose), &compose.readings);
                    return Ok(());
                }
                Err(difference) if now() > deadline => return Err(difference),
                Err(_) => thread::sleep(SETTLING_INTERVAL),
            }
        }
    }

    fn execute(&mut self, checkout: Checkout, words: &[&str]) -> Results {
        let ours_before = self.ours.observe();
        let [compose, ours] = self.on_both(|side| side.run(checkout, words));

        let line = words.join(" ");
        self.outcome.transcript += &format!("$ swarmctl {line}\n{}{}", ours.stderr, ours.stdout);
        Results { compose, ours, ours_before }
    }

    fn compare_exit_codes(&mut self, results: &Results) -> Compared<i32> {
        let Results { compose, ours, .. } = results;
        match (compose.code, ours.code) {
            (Some(COMPOSE_FAILURE), Some(SWARMCTL_FAILURE)) => {
                self.outcome.gains.insert(Gain::OwnExitCode);
                Ok(SWARMCTL_FAILURE)
            }
            (Some(expected), Some(code)) if expected == code => Ok(code),
            (expected, code) => {
                self.outcome.transcript += &format!("Compose has said:\n{}", compose.stderr);
                let details = format!("Compose exits with {expected:?}, swarmctl with {code:?}");
                Err(failed(FailureKind::OtherExitCode, details))
            }
        }
    }

    fn compare_with(&self, compose: &Observation) -> Compared<BTreeSet<Gain>> {
        let ours = self.ours.observe();
        let expected = running(compose);
        let found = running(&ours);
        if expected != found {
            let details = format!("Compose runs {expected:?}, swarmctl {found:?}");
            return Err(failed(FailureKind::OtherContainers, details));
        }

        let gains = self.compare_tokens(Reader::Services, &compose.readings, &ours.readings)?;
        if expected.contains(&Replica::first_of(Service::Web)) {
            self.compare_ports()?;
        }
        Ok(gains)
    }

    fn compare_ports(&self) -> Compared {
        let Some(port) = self.project.port() else { return Ok(()) };

        let expected = self.compose.served(port);
        let found = self.ours.served(port);
        if expected.is_some() && expected == found {
            return Ok(());
        }
        let details = format!("Compose serves {expected:?}, swarmctl {found:?}");
        Err(failed(FailureKind::OtherAnswerOnPort, details))
    }

    fn compare_tokens(
        &self,
        reader: Reader,
        compose: &BTreeSet<Reading>,
        ours: &BTreeSet<Reading>,
    ) -> Compared<BTreeSet<Gain>> {
        let missing = Vec::from_iter(compose.difference(ours));
        let mut gains = BTreeSet::new();
        let mut unexplained = Vec::new();
        for extra in ours.difference(compose) {
            if let Some(gain) = self.history.gain(&self.project, reader, extra) {
                gains.insert(gain);
            } else {
                unexplained.push(extra);
            }
        }
        if missing.is_empty() && unexplained.is_empty() {
            return Ok(gains);
        }

        let kind =
            if missing.is_empty() { FailureKind::ExtraTokens } else { FailureKind::MissingTokens };
        let subject = if reader == Reader::Run { "the run" } else { "the services" };
        let details = format!(
            "in {subject}, only under Compose: {}; only under swarmctl: {}",
            list(&missing),
            list(&unexplained)
        );
        Err(failed(kind, details))
    }

    fn describe_loss(&self, running: &[Replica], readings: &BTreeSet<Reading>) -> Option<String> {
        let lost = self.history.lost_data(&self.project, running, readings)?;
        Some(format!("loses {lost}"))
    }

    /// Describes a token that a run from another checkout has put into the data of Compose's services.
    fn describe_foreign_write(&self, run: &Run<'_>) -> Option<String> {
        if run.checkout == self.checkout {
            return None;
        }
        let readings = self.compose.observe().readings;
        let written = readings.iter().find(|reading| reading.token.contains(run.author))?;
        Some(format!("lets another checkout write {written}"))
    }

    /// A refusal is justified if it has changed nothing, and if Compose shows a loss.
    fn judge_refusal(&self, results: &Results, loss: Option<String>) -> EarlyEnd {
        let error = results.ours.stderr.lines().find(|line| line.starts_with("Error"));
        let error = error.unwrap_or("swarmctl prints no error").to_owned();
        if self.ours.observe() != results.ours_before {
            return failed(FailureKind::FailureAfterChange, error);
        }

        match loss {
            Some(loss) => EarlyEnd::Refused { loss },
            None => failed(FailureKind::NeedlessRefusal, error),
        }
    }
}

pub(super) fn failed(kind: FailureKind, details: String) -> EarlyEnd {
    EarlyEnd::Failed { kind, details }
}

fn running(observation: &Observation) -> Vec<Replica> {
    observation.processes.keys().copied().collect()
}

fn list(readings: &[&Reading]) -> String {
    let first = Vec::from_iter(readings.iter().take(LISTED_TOKENS_MAX).map(ToString::to_string));
    format!("{} tokens {first:?}", readings.len())
}
