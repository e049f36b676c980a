//! The steps of a drill: how they are drawn, printed, and read again for a replay.

use std::{fmt, str::FromStr};

use nix::sys::signal::Signal;
use rand::{SeedableRng, rngs::StdRng, seq::IndexedRandom};

/// The length of a random sequence. A short one is quick to replay.
const RANDOM_STEPS: usize = 12;

/// The kind of volume in which the database keeps its files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Storage {
    Named,
    External,
    /// Only the image declares the volume.
    Image,
}

const STORAGES: [Storage; 3] = [Storage::Named, Storage::External, Storage::Image];

/// A host by its role when the step begins, so that a replay does not depend on placement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Machine {
    Manager,
    Database,
    Web,
    /// A worker without the database.
    Other,
}

/// A change of the project's files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Edit {
    Nothing,
    WebSource,
    /// Changes a variable of the database, which replaces its task.
    Variable,
    /// Changes the variable too, and asks for `order: start-first` from now on.
    StartFirst,
    /// Renames the service `db` to `postgres`, or back.
    Rename,
}

/// How the database is stopped for a while.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stop {
    Down,
    Scale,
}

/// What a backup contains.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Content {
    State,
    Volumes,
}

/// An action of an operator, or a fault with its repair. The service must return after each.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    Up(Edit),
    DownAndUp,
    Rollback,
    Dump,
    Move(Machine),
    /// Kills the daemon of a machine while the volume moves to [`Machine::Other`].
    KillDuringMove(Machine),
    InterruptMove(Signal),
    Drain(Machine),
    DrainWithVolumes,
    Rejoin(Machine),
    KillAndRejoin,
    Prune(Stop, Machine),
    Backup(Content),
    /// Loses the manager's state directory, and restores the last backup.
    LoseManager,
    /// Restores the manager while the database's machine is disconnected.
    LoseManagerInPartition,
    /// Loses all machines, and restores the last backup on new ones.
    LoseAll,
    KillDatabase,
    CrashDatabase,
    CrashWithoutManager,
    KillDaemon(Machine),
    KillEngine(Machine),
    RestartEngine(Machine),
    StopEngine(Machine),
    HangEngine(Machine),
    FillDisk(Machine),
    /// Disconnects a machine for a number of seconds.
    Partition(Machine, u64),
}

/// All steps, each with its relative frequency.
pub(super) const WEIGHTED_STEPS: &[(Step, u32)] = &[
    (Step::Up(Edit::Nothing), 1),
    (Step::Up(Edit::WebSource), 2),
    (Step::Up(Edit::Variable), 2),
    (Step::Up(Edit::StartFirst), 2),
    (Step::Up(Edit::Rename), 4),
    (Step::DownAndUp, 2),
    (Step::Rollback, 4),
    (Step::Dump, 2),
    (Step::Move(Machine::Other), 5),
    (Step::Move(Machine::Manager), 4),
    (Step::KillDuringMove(Machine::Manager), 1),
    (Step::KillDuringMove(Machine::Database), 1),
    (Step::KillDuringMove(Machine::Other), 1),
    (Step::InterruptMove(Signal::SIGINT), 1),
    (Step::InterruptMove(Signal::SIGHUP), 1),
    (Step::Drain(Machine::Database), 2),
    (Step::Drain(Machine::Other), 1),
    (Step::DrainWithVolumes, 2),
    (Step::Rejoin(Machine::Database), 3),
    (Step::Rejoin(Machine::Other), 1),
    (Step::KillAndRejoin, 2),
    (Step::Prune(Stop::Down, Machine::Database), 2),
    (Step::Prune(Stop::Scale, Machine::Database), 2),
    (Step::Prune(Stop::Down, Machine::Other), 1),
    (Step::Backup(Content::State), 4),
    (Step::Backup(Content::Volumes), 5),
    (Step::LoseManager, 7),
    (Step::LoseManagerInPartition, 3),
    (Step::LoseAll, 6),
    (Step::KillDatabase, 2),
    (Step::CrashDatabase, 3),
    (Step::CrashWithoutManager, 6),
    (Step::KillDaemon(Machine::Manager), 1),
    (Step::KillDaemon(Machine::Database), 1),
    (Step::KillEngine(Machine::Database), 1),
    (Step::RestartEngine(Machine::Database), 2),
    (Step::RestartEngine(Machine::Web), 1),
    (Step::StopEngine(Machine::Database), 2),
    (Step::StopEngine(Machine::Web), 3),
    (Step::HangEngine(Machine::Database), 2),
    (Step::HangEngine(Machine::Web), 1),
    (Step::FillDisk(Machine::Database), 2),
    (Step::FillDisk(Machine::Web), 1),
    (Step::Partition(Machine::Database, 5), 1),
    (Step::Partition(Machine::Database, 40), 3),
    (Step::Partition(Machine::Manager, 40), 1),
];

impl fmt::Display for Step {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&format!("{self:?}").replace(' ', ""))
    }
}

impl FromStr for Step {
    type Err = String;

    fn from_str(word: &str) -> Result<Self, String> {
        let all = || WEIGHTED_STEPS.iter().map(|(step, _)| *step);

        all().find(|step| step.to_string() == word).ok_or_else(|| {
            let known = Vec::from_iter(all().map(|step| step.to_string()));
            format!("unknown step {word}: use one of {}", known.join(" "))
        })
    }
}

/// The steps that follow the first deployment on new hosts.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Sequence {
    pub(super) storage: Storage,
    pub(super) steps: Vec<Step>,
}

impl Sequence {
    pub(super) fn draw(seed: u64) -> Self {
        let mut random = StdRng::seed_from_u64(seed);
        let storage = *STORAGES.choose(&mut random).expect("the list is not empty");

        let mut sequence = Self { storage, steps: Vec::new() };
        while sequence.steps.len() < RANDOM_STEPS {
            let drawn = WEIGHTED_STEPS.choose_weighted(&mut random, |(_, weight)| *weight);
            let (step, _) = *drawn.expect("the weights are positive");
            if sequence.check_next(step).is_ok() {
                sequence.steps.push(step);
            }
        }
        sequence
    }

    /// Refuses a step that makes no sense after the present ones.
    fn check_next(&self, step: Step) -> Result<(), String> {
        let has_backup = self.steps.iter().any(|earlier| matches!(earlier, Step::Backup(_)));
        let is_restore =
            matches!(step, Step::LoseManager | Step::LoseManagerInPartition | Step::LoseAll);
        if is_restore && !has_backup {
            return Err(format!("{step} needs an earlier Backup"));
        }

        // As in Compose, the volume of an image belongs to one service, and a new one starts empty.
        let makes_new_service =
            matches!(step, Step::Up(Edit::Rename) | Step::DownAndUp | Step::Prune(Stop::Down, _));
        if makes_new_service && self.storage == Storage::Image {
            return Err(format!("{step} needs a Named or External volume"));
        }
        Ok(())
    }
}

impl fmt::Display for Sequence {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{:?}", self.storage)?;
        self.steps.iter().try_for_each(|step| write!(formatter, " {step}"))
    }
}

impl FromStr for Sequence {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut words = text.split_whitespace();
        let first = words.next().unwrap_or_default();
        let storage = STORAGES.into_iter().find(|storage| format!("{storage:?}") == first);
        let storage = storage.ok_or_else(|| format!("begin the steps with one of {STORAGES:?}"))?;

        let mut sequence = Self { storage, steps: Vec::new() };
        for word in words {
            let step: Step = word.parse()?;
            sequence.check_next(step)?;
            sequence.steps.push(step);
        }
        Ok(sequence)
    }
}
