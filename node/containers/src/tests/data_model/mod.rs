//! Runs random sequences of edits, deployments, crashes, clones and moves through the real plan of mounts, record of data, merge and
//! check of the node, over disks that are maps. The model judges only by what containers read at their paths.
//! `SWARM_MODEL_SEQUENCES` sets the number of sequences, and `SWARM_MODEL_SEED` their seed.

mod cluster;
mod disk;
mod project;

use std::{env, path::Path};

use proptest::{
    prelude::*,
    sample::select,
    test_runner::{Config, RngSeed, TestCaseResult, TestRunner},
};
use protocol::{
    finding::{Finding, FindingCode},
    wire::mount::Type,
};

use self::{
    cluster::{ModelCluster, UpCommand},
    disk::ModelDisk,
    project::{
        APPLICATION, Checkout, ComposeFile, DATABASE, READ_FOLDER, READER, ROWS_FILE, SOURCE_FILE,
        Storage,
    },
};

/// The project folder on every machine but the manager.
const REMOTE_FOLDER: &str = "/home/shop";

const DATA_FOLDERS: [&str; 3] = ["data", READ_FOLDER, "pgdata"];

/// A part of the mechanism that a test turns off.
#[derive(Clone, Copy, Debug, PartialEq)]
enum DisabledRule {
    CheckBeforeStart,
    WatchOfEmptyFolders,
    ReportsOfNodes,
    Subpaths,
    Protection,
    Merge,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Machine {
    Manager,
    /// Its checkout lasts, and can have the rows of a local database.
    Laptop(usize),
    /// It has a fresh clone each time.
    Ci,
}

#[derive(Clone, Copy, Debug)]
enum ModelStep {
    Store(Storage),
    ToggleApplication,
    ToggleReader,
    EditSource,
    /// The user runs the database on a laptop.
    DevelopOn(usize),
    Up(Machine),
    Reboot,
    Down,
    MoveToWorker,
    // These happen to the folders on the manager.
    CloneAgain,
    DeleteFolder(&'static str),
    EmptyFolder(&'static str),
    RestoreByHand(&'static str),
    MoveProjectFolder,
}

fn any_storage() -> impl Strategy<Value = Storage> {
    let volumes = [("shop_one", ""), ("shop_one", "v2"), ("shop_two", "")];
    let volumes = volumes.map(|(name, subpath)| Storage::Volume { name, subpath });

    prop_oneof![1 => select(volumes.to_vec()), 3 => select(DATA_FOLDERS.map(Storage::Folder).to_vec())]
}

fn any_step() -> impl Strategy<Value = ModelStep> {
    let folder = || select(DATA_FOLDERS.to_vec());
    let machines = vec![
        Machine::Manager,
        Machine::Manager,
        Machine::Laptop(0),
        Machine::Laptop(1),
        Machine::Ci,
    ];

    prop_oneof![
        3 => any_storage().prop_map(ModelStep::Store),
        1 => Just(ModelStep::ToggleApplication),
        2 => Just(ModelStep::ToggleReader),
        1 => Just(ModelStep::EditSource),
        1 => (0..2_usize).prop_map(ModelStep::DevelopOn),
        9 => select(machines).prop_map(ModelStep::Up),
        3 => Just(ModelStep::Reboot),
        2 => Just(ModelStep::Down),
        1 => Just(ModelStep::MoveToWorker),
        1 => Just(ModelStep::CloneAgain),
        1 => folder().prop_map(ModelStep::DeleteFolder),
        1 => folder().prop_map(ModelStep::EmptyFolder),
        1 => folder().prop_map(ModelStep::RestoreByHand),
        1 => Just(ModelStep::MoveProjectFolder),
    ]
}

struct ProjectModel {
    cluster: ModelCluster,
    file: ComposeFile,
    laptops: [ModelDisk; 2],
    /// The newest content of the source file in the repository.
    source: u32,
    /// What the database has written last, unless the user knows that it is gone.
    rows: Option<u32>,
    /// Whether the user has taken a folder away since the database last started.
    is_disturbed: bool,
    has_moved: bool,
    /// Whether the database has had its rows in the folder of the reader, which then keeps that place.
    has_used_read_folder: bool,
    last_token: u32,
}

impl ProjectModel {
    fn new(file: ComposeFile, disabled: Option<DisabledRule>) -> Self {
        let mut cluster = ModelCluster::default();
        cluster.disabled = disabled;
        cluster.project_folder = "/srv/shop".into();
        check_out(&mut cluster.disk, &cluster.project_folder, 0);

        Self {
            cluster,
            file,
            laptops: Default::default(),
            source: 0,
            rows: None,
            is_disturbed: false,
            has_moved: false,
            has_used_read_folder: false,
            last_token: 0,
        }
    }

    fn run(&mut self, step: ModelStep) -> TestCaseResult {
        self.last_token += 1;
        let folder = self.cluster.project_folder.clone();

        match step {
            ModelStep::Store(storage) => self.file.storage = storage,
            ModelStep::ToggleApplication => self.file.has_application ^= true,
            ModelStep::ToggleReader => self.file.has_reader ^= true,
            ModelStep::EditSource => self.source = self.last_token,
            ModelStep::DevelopOn(laptop) => self.develop_on(laptop),
            ModelStep::Up(machine) => return self.up(machine),
            ModelStep::Down => self.cluster.down(),
            ModelStep::Reboot => {
                self.cluster.crash();
                self.cluster.start_waiting_tasks();
                return self.check_start();
            }
            ModelStep::MoveToWorker => {
                let before = self.cluster.mount(DATABASE).cloned();
                self.cluster.move_to_worker();
                self.has_moved = true;
                if self.cluster.mount(DATABASE) != before.as_ref() {
                    return self.check_start();
                }
            }
            ModelStep::RestoreByHand(inner) => self.cluster.disk.renew(&folder.join(inner)),
            ModelStep::CloneAgain
            | ModelStep::DeleteFolder(_)
            | ModelStep::EmptyFolder(_)
            | ModelStep::MoveProjectFolder => {
                self.take_folder_away(step, &folder);
            }
        }
        Ok(())
    }

    fn take_folder_away(&mut self, step: ModelStep, folder: &Path) {
        let disk = &mut self.cluster.disk;
        self.is_disturbed = true;

        if let ModelStep::DeleteFolder(inner) | ModelStep::EmptyFolder(inner) = step {
            disk.delete(&folder.join(inner));
        }
        if let ModelStep::EmptyFolder(inner) = step {
            disk.create_folder(&folder.join(inner));
        }
        if matches!(step, ModelStep::CloneAgain) {
            disk.delete(folder);
            check_out(disk, folder, self.source);
        }
        if matches!(step, ModelStep::MoveProjectFolder) {
            self.cluster.project_folder = format!("/srv/shop-{}", self.last_token).into();
            disk.rename(folder, &self.cluster.project_folder);
        }
    }

    fn develop_on(&mut self, laptop: usize) {
        if let Storage::Folder(inner) = self.file.storage {
            self.laptops[laptop]
                .write(&Path::new(REMOTE_FOLDER).join(inner).join(ROWS_FILE), self.last_token);
        }
    }

    /// Pulls, deploys, follows the remedies of refusals, and checks the result.
    fn up(&mut self, machine: Machine) -> TestCaseResult {
        let had_reader = self.cluster.has_service(READER);
        let before = self.cluster.mount(DATABASE).cloned();
        let was_running = self.cluster.is_running(DATABASE);

        let Some(Deployment { findings, was_refused }) = self.deploy(machine)? else {
            return Ok(());
        };
        prop_assert!(self.cluster.is_running(DATABASE), "up has succeeded, but the database waits");

        self.has_used_read_folder |= self.file.storage == Storage::Folder(READ_FOLDER);

        let is_named = findings.iter().any(|finding| {
            finding.code == FindingCode::DataLeftBehind.name()
                && finding.message.contains(DATABASE.0)
        });
        let has_rows = self.rows.is_none() || self.cluster.read(DATABASE, ROWS_FILE) == self.rows;
        if is_named {
            prop_assert!(
                has_rows || was_refused || !self.file.is_protected,
                "a protected project has lost its rows"
            );
            self.rows = None;
        }

        let has_new_task = !was_running || self.cluster.mount(DATABASE) != before.as_ref();
        if has_new_task {
            self.check_start()?;
        }
        if self.file.has_reader && !had_reader && !self.is_disturbed {
            self.check_new_reader(&findings)?;
        }
        self.check_source(&findings)
    }

    /// Returns `None` if the user gives up, because the remedy is to put a folder back.
    fn deploy(&mut self, machine: Machine) -> Result<Option<Deployment>, TestCaseError> {
        let mut fresh_clone = ModelDisk::default();
        let remote_disk = match machine {
            Machine::Manager => None,
            Machine::Laptop(laptop) => Some(&mut self.laptops[laptop]),
            Machine::Ci => Some(&mut fresh_clone),
        };

        let folder = Path::new(REMOTE_FOLDER);
        let remote = remote_disk.map(|disk| {
            disk.write(&folder.join(SOURCE_FILE), self.source);
            Checkout { disk, folder, node_id: "" }
        });
        if remote.is_none() {
            self.cluster.disk.write(&self.cluster.project_folder.join(SOURCE_FILE), self.source);
        }

        let mut command = UpCommand { file: self.file, remote, leaves_data: false };
        for attempt in 0..=DATA_FOLDERS.len() + 2 {
            let refusal = match self.cluster.up(&command) {
                Ok(findings) => return Ok(Some(Deployment { findings, was_refused: attempt > 0 })),
                Err(refusal) => refusal,
            };

            if refusal.contains("--leave-data") && self.file.is_protected && !command.leaves_data {
                command.leaves_data = true;
            } else if self.cluster.follow_volume_use(&refusal) {
                self.rows = None;
            } else {
                // After a move, an earlier folder of the database is still on the manager, and only the user can choose.
                let is_on_two_nodes = self.has_moved && refusal.contains("its bind mounts are on");
                let needs_work_on_disk = ["put it back", "move it away", "contested"]
                    .iter()
                    .any(|text| refusal.contains(text));
                let has_way_out = is_on_two_nodes || needs_work_on_disk;
                prop_assert!(has_way_out, "a healthy project is refused: {}", refusal);
                return Ok(None);
            }
        }
        Err(TestCaseError::fail("the remedies do not work"))
    }

    /// DATA-7: a database that has started finds its rows, and only a lost folder holds it back. It then writes new rows.
    fn check_start(&mut self) -> TestCaseResult {
        if !self.cluster.has_service(DATABASE) {
            return Ok(());
        }
        if !self.cluster.is_running(DATABASE) {
            prop_assert!(self.is_disturbed, "a healthy database is held back");
            return Ok(());
        }

        let found = self.cluster.read(DATABASE, ROWS_FILE);
        prop_assert!(self.rows.is_none() || found == self.rows, "the rows are gone without a word");

        self.rows = Some(self.last_token);
        self.is_disturbed = false;
        self.cluster.write(ROWS_FILE, self.last_token);
        self.cluster.write(&format!("db/{LOG_FILE}"), self.last_token);
        Ok(())
    }

    /// A new reader of a folder inside the data of the database sees what the database writes, or is told otherwise.
    fn check_new_reader(&self, findings: &[Finding]) -> TestCaseResult {
        let written = match self.file.storage {
            Storage::Folder(READ_FOLDER) => (ROWS_FILE.to_owned(), ROWS_FILE),
            Storage::Folder("data") if !self.has_used_read_folder => {
                (format!("db/{LOG_FILE}"), LOG_FILE)
            }
            Storage::Folder(_) | Storage::Volume { .. } => return Ok(()),
        };

        let (of_database, of_reader) = written;
        let is_live =
            self.cluster.read(READER, of_reader) == self.cluster.read(DATABASE, &of_database);
        prop_assert!(
            is_live || findings.iter().any(Finding::is_warning),
            "the reader has a separate copy"
        );
        Ok(())
    }

    /// DATA-10: an application whose folder was sent has the newest source, unless a finding says why not.
    fn check_source(&self, findings: &[Finding]) -> TestCaseResult {
        if self.cluster.mount(APPLICATION).is_none()
            || self.cluster.read(APPLICATION, SOURCE_FILE) == Some(self.source)
        {
            return Ok(());
        }

        let is_direct =
            self.cluster.mount(APPLICATION).is_some_and(|mount| mount.r#type() == Type::Bind);
        let is_named =
            findings.iter().any(|finding| finding.code == FindingCode::MountElsewhere.name());
        prop_assert!(
            if is_direct { is_named } else { self.cluster.is_moved_volume(APPLICATION) },
            "the source has not arrived"
        );
        Ok(())
    }
}

/// A file that the database writes into its subfolder `db`.
const LOG_FILE: &str = "log";

/// An `up` that has succeeded.
struct Deployment {
    findings: Vec<Finding>,
    /// Whether the user had to follow a remedy first.
    was_refused: bool,
}

/// Creates a clone of the repository. It has an empty folder `data`, as with a `.gitkeep`.
fn check_out(disk: &mut ModelDisk, folder: &Path, source: u32) {
    disk.write(&folder.join(SOURCE_FILE), source);
    disk.create_folder(&folder.join("data"));
}

/// Returns a failing sequence, if the seeded search finds one.
fn search(disabled: Option<DisabledRule>, config: Config) -> Result<(), String> {
    let files = (any_storage(), any::<[bool; 2]>()).prop_map(
        |(storage, [has_application, is_protected])| ComposeFile {
            storage,
            has_application,
            has_reader: false,
            is_protected,
        },
    );
    let sequences = (files, proptest::collection::vec(any_step(), 1..30));

    let seed = env::var("SWARM_MODEL_SEED").map_or(96, |text| text.parse().unwrap());
    let config = Config { rng_seed: RngSeed::Fixed(seed), failure_persistence: None, ..config };
    let outcome = TestRunner::new(config).run(&sequences, |(file, steps)| {
        let mut model = ProjectModel::new(file, disabled);
        steps.into_iter().try_for_each(|step| model.run(step))
    });
    outcome.map_err(|failure| format!("{failure:?}"))
}

#[test]
fn no_sequence_starts_a_path_without_its_data() {
    let cases = env::var("SWARM_MODEL_SEQUENCES").map_or(1_000, |text| text.parse().unwrap());

    assert_eq!(search(None, Config::with_cases(cases)), Ok(()));
}

#[test]
fn model_of_places_fails_without_any_one_rule() {
    use DisabledRule::{
        CheckBeforeStart, Merge, Protection, ReportsOfNodes, Subpaths, WatchOfEmptyFolders,
    };

    for disabled in
        [CheckBeforeStart, WatchOfEmptyFolders, ReportsOfNodes, Subpaths, Protection, Merge]
    {
        let config = Config { max_shrink_iters: 0, ..Config::with_cases(5_000) };
        assert!(search(Some(disabled), config).is_err(), "{disabled:?}");
    }
}
