//! Draws a project and its steps from a seed. A step is drawn only where a user would take it.

use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IndexedRandom};

use super::{
    mounts::{Mount, STORE},
    project::{DB_MOUNTS, Project, Service, WEB_MOUNTS},
    steps::Step,
};

/// The number of steps after the first `up`.
const STEPS_PER_SEED: usize = 6;

/// One of this many sequences ends with a restart of the engines. It has to run alone, which takes long.
const SEQUENCES_PER_ENGINE_RESTART: u32 = 60;

/// From where `swarmctl` deploys.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Origin {
    /// The control socket of the manager, which has the folder.
    Manager,
    /// Another machine, which sends the files.
    Context,
}

pub(super) struct Sequence {
    /// The seed, unless the sequence is a fixed one.
    pub(super) seed: Option<u64>,
    pub(super) origin: Origin,
    /// The project before the first step.
    pub(super) project: Project,
    pub(super) steps: Vec<Step>,
}

impl Sequence {
    /// Returns the sequence of a seed. Consecutive seeds alternate between the origins.
    pub(super) fn draw(seed: u64) -> Self {
        let random = &mut StdRng::seed_from_u64(seed);
        let origin = if seed.is_multiple_of(2) { Origin::Manager } else { Origin::Context };
        let project = Project::draw(seed, random);

        let mut situation = Situation { origin, project: project.clone(), state: State::Running };
        let mut steps = vec![Step::Up];
        for _ in 0..STEPS_PER_SEED {
            let step = situation.draw_step(random);
            situation.take(step);
            steps.push(step);
        }

        if random.random_ratio(1, SEQUENCES_PER_ENGINE_RESTART) {
            steps.push(Step::RestartEngines);
        } else if situation.state != State::Running {
            // Only running containers show what the last steps have done to the data.
            steps.push(Step::Up);
        }
        Self { seed: Some(seed), origin, project, steps }
    }

    pub(super) fn needs_engines_alone(&self) -> bool {
        self.steps.contains(&Step::RestartEngines)
    }
}

#[derive(Clone, Copy, PartialEq)]
enum State {
    Running,
    Stopped,
    Down,
}

/// What the steps so far have left.
struct Situation {
    origin: Origin,
    project: Project,
    state: State,
}

/// Steps that are alike, and how often one of them is drawn. For a running project, the weights add up to about 100.
struct Choice {
    weight: u32,
    steps: Vec<Step>,
}

impl Choice {
    fn of(weight: u32, steps: impl IntoIterator<Item = Step>) -> Self {
        Self { weight, steps: Vec::from_iter(steps) }
    }

    fn when(is_possible: bool, weight: u32, step: Step) -> Self {
        Self::of(weight, is_possible.then_some(step))
    }
}

impl Situation {
    fn draw_step(&self, random: &mut StdRng) -> Step {
        let mut choices = self.deployments();
        match self.state {
            State::Running => {
                choices.extend(self.commands());
                choices.extend(self.runs());
            }
            State::Stopped => {
                choices.push(Choice::of(30, [Step::Start]));
                choices.push(Choice::of(15, [Step::Up, Step::Down, Step::Exec]));
                choices.extend(self.runs());
            }
            State::Down => choices.push(Choice::of(40, [Step::Up])),
        }
        choices.retain(|choice| !choice.steps.is_empty());

        let choice = choices.choose_weighted(random, |choice| choice.weight).expect("a choice");
        *choice.steps.choose(random).expect("empty choices are gone")
    }

    fn take(&mut self, step: Step) {
        step.edit(&mut self.project);

        let keeps_state = matches!(
            step,
            Step::Exec
                | Step::Run(_)
                | Step::RunWithVolume(_)
                | Step::RunWithFolder
                | Step::RunInScratchClone(_)
        );
        if step == Step::Stop {
            self.state = State::Stopped;
        } else if step == Step::Down {
            self.state = State::Down;
        } else if !keeps_state {
            self.state = State::Running;
        }
    }

    /// Returns the steps that end with `up`, and so are possible in every state.
    fn deployments(&self) -> Vec<Choice> {
        let project = &self.project;
        vec![
            Choice::of(10, [Step::EditConfig, Step::EditVariable]),
            Choice::when(project.web_mounts.contains(&Mount::App), 8, Step::EditApp),
            Choice::when(project.is_web_built, 8, Step::EditSource),
            Choice::when(project.is_web_built, 3, Step::BuildThenUp),
            Choice::when(project.has(Service::Migrate), 6, Step::EditSql),
            Choice::of(3, [Step::EditFile]),
            Choice::of(10, [Step::NewImage]),
            Choice::of(6, self.added_mounts()),
            Choice::of(4, self.respelt_store()),
            // These are meant to be refused, which ends the sequence.
            Choice::of(1, self.edits_that_leave_data()),
            Choice::of(5, [Step::ChangeCheckout]),
            Choice::of(4, [Step::UpWithProfile]),
        ]
    }

    /// Returns the steps that need a running project.
    fn commands(&self) -> Vec<Choice> {
        let project = &self.project;
        let can_repoint =
            self.uses_first_checkout_directly() && project.db_mounts.contains(&Mount::Link);
        vec![
            Choice::of(11, [Step::Down]),
            Choice::of(5, [Step::Stop]),
            Choice::of(3, [Step::Restart(Service::Db), Step::Restart(Service::Web)]),
            Choice::of(3, [Step::Up, Step::UpOne, Step::Exec]),
            Choice::of(3, [Step::ForceRecreate, Step::StopContainer]),
            Choice::of(3, [Step::RenewVolumes, Step::DownWithVolumes]),
            Choice::of(2, [Step::RunAfterEdit]),
            Choice::when(project.has(Service::Extra), 5, Step::Scale),
            Choice::when(project.has(Service::Migrate), 3, Step::MendMigration),
            Choice::when(can_repoint, 12, Step::RepointLink),
        ]
    }

    fn runs(&self) -> Vec<Choice> {
        let volumes = self.project.db_mounts.iter().filter(|mount| mount.volume().is_some());
        let mut choices = vec![
            Choice::of(9, [Step::Run(Service::Db), Step::Run(Service::Web)]),
            Choice::of(6, volumes.copied().map(Step::RunWithVolume)),
            Choice::of(2, [Step::RunWithFolder]),
        ];
        if self.uses_first_checkout_directly() {
            choices.push(Choice::of(2, [Service::Db, Service::Web].map(Step::RunInScratchClone)));
        }
        choices
    }

    /// Whether the containers of both sides mount the folders of the checkout in which the user works.
    fn uses_first_checkout_directly(&self) -> bool {
        self.origin == Origin::Manager && !self.project.has_changed_checkout
    }

    fn added_mounts(&self) -> Vec<Step> {
        let mut steps = Vec::new();
        for (service, pool) in [(Service::Db, &DB_MOUNTS[..]), (Service::Web, &WEB_MOUNTS[..])] {
            let present = self.project.mounts(service);
            for &mount in pool {
                if present.iter().all(|other| other.target() != mount.target()) {
                    steps.push(Step::AddMount(service, mount));
                }
            }
        }
        steps
    }

    /// Returns the step that writes the volume of the image into the compose file, or takes it out again.
    fn respelt_store(&self) -> Option<Step> {
        match self.project.db_mounts.iter().find(|mount| mount.target() == STORE) {
            None => Some(Step::AddMount(Service::Db, Mount::StoreAnonymous)),
            Some(Mount::StoreAnonymous) => {
                Some(Step::RemoveMount(Service::Db, Mount::StoreAnonymous))
            }
            Some(_) => None,
        }
    }

    fn edits_that_leave_data(&self) -> Vec<Step> {
        let db_mounts = &self.project.db_mounts;
        let mut steps = Vec::new();
        for store in [Mount::StoreNamed, Mount::StoreFolder] {
            if !db_mounts.contains(&store) {
                steps.push(Step::ReplaceMount(store));
            }
        }
        if db_mounts.contains(&Mount::Named) {
            steps.push(Step::ReplaceMount(Mount::Renamed));
        }

        for service in [Service::Db, Service::Web] {
            for mount in self.project.mounts(service) {
                // The port serves a file of the settings, and the image would put a volume at the store again.
                if mount != Mount::Settings && mount.target() != STORE {
                    steps.push(Step::RemoveMount(service, mount));
                }
            }
        }
        steps
    }
}

#[test]
fn seed_decides_project_and_steps() {
    for seed in 0..300 {
        let first = Sequence::draw(seed);
        let second = Sequence::draw(seed);

        assert_eq!(first.project.compose_file(), second.project.compose_file());
        assert_eq!(first.steps, second.steps);
    }
}
