//! The steps of a comparison, and their notation.

use std::{fmt, str::FromStr};

use rand::{SeedableRng, rngs::StdRng, seq::SliceRandom};

const STEPS_PER_SEED: usize = 15;

/// From where `swarmctl` deploys.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Origin {
    /// The control socket of the manager, which has the folder.
    Manager,
    /// Another machine, which sends the files.
    Context,
}

/// What a user does. `round.rs` has the commands of each step.
#[derive(Clone, Copy, Debug)]
pub(super) enum Step {
    /// A file that the build copies into the image of `web` changes.
    EditSource,
    /// In the writable folder of `web`, one file changes, one is added and one is removed.
    EditApp,
    /// A file in the read-only folder of `web` changes.
    EditConfig,
    /// A variable in `.env` changes.
    EditVariable,
    /// The service `extra` is added to the compose file, or removed from it.
    EditFile,
    /// The migration gets another file.
    EditSql,
    /// The image of `tool` is built again with `docker build`.
    EditImage,
    /// The migration fails, and is then corrected.
    MendMigration,
    /// Tasks write to a named volume, an anonymous one and the writable folder.
    Write,
    /// `docker stop` ends the container of `web`.
    StopContainer,
    /// All engines restart.
    RestartEngines,
    Stop,
    Start,
    Restart,
    Run,
    BuildThenUp,
    UpOne,
    ForceRecreate,
    Scale,
    RenewVolumes,
    DownAndUp,
    DownWithVolumes,
}

const ORIGINS: [Origin; 2] = [Origin::Manager, Origin::Context];

const STEPS: [Step; 22] = [
    Step::EditSource,
    Step::EditApp,
    Step::EditConfig,
    Step::EditVariable,
    Step::EditFile,
    Step::EditSql,
    Step::EditImage,
    Step::MendMigration,
    Step::Write,
    Step::StopContainer,
    Step::RestartEngines,
    Step::Stop,
    Step::Start,
    Step::Restart,
    Step::Run,
    Step::BuildThenUp,
    Step::UpOne,
    Step::ForceRecreate,
    Step::Scale,
    Step::RenewVolumes,
    Step::DownAndUp,
    Step::DownWithVolumes,
];

/// The steps on one set of hosts.
pub(super) struct Sequence {
    pub(super) origin: Origin,
    pub(super) steps: Vec<Step>,
}

impl Sequence {
    /// Returns the sequence of a seed. Consecutive seeds alternate between the origins.
    pub(super) fn draw(seed: u64) -> Self {
        let random = &mut StdRng::seed_from_u64(seed);
        let steps = (0..STEPS_PER_SEED).map(|_| *STEPS.choose(random).expect("there are steps"));
        let origin = if seed.is_multiple_of(2) { Origin::Manager } else { Origin::Context };
        Self { origin, steps: steps.collect() }
    }
}

impl fmt::Display for Sequence {
    fn fmt(&self, output: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(output, "{:?}", self.origin)?;
        self.steps.iter().try_for_each(|step| write!(output, " {step:?}"))
    }
}

impl FromStr for Sequence {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut words = text.split_whitespace();
        let origin = named(&ORIGINS, words.next().unwrap_or_default())?;
        let steps = words.map(|word| named(&STEPS, word)).collect::<Result<_, _>>()?;
        Ok(Self { origin, steps })
    }
}

fn named<T: Copy + fmt::Debug>(all: &[T], word: &str) -> Result<T, String> {
    let found = all.iter().find(|one| format!("{one:?}") == word);
    found.copied().ok_or_else(|| format!("{word:?} is none of {all:?}"))
}
