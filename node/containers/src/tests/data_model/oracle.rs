//! Takes the steps of a sequence as a user would, and judges each by what the containers then read.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
};

use proptest::{prelude::*, test_runner::TestCaseResult};
use protocol::{
    finding::{Finding, FindingCode},
    wire::mount::Type,
};

use super::{
    DisabledRule,
    cluster::ModelCluster,
    deployment::UpCommand,
    disk::ModelDisk,
    project::{
        APPLICATION, ARCHIVE, Checkout, ComposeFile, ContainerPath, DATABASE, READ_FOLDER,
        READ_ROWS, READER, ROWS, SOURCE, Storage,
    },
    steps::{Deployment, Disturbance, Machine, ModelStep},
};

/// The project folder on every machine but the manager.
const REMOTE_FOLDER: &str = "/home/shop";

/// The number of components of each project folder on the manager, such as `/srv/shop`, with the root.
const PROJECT_FOLDER_DEPTH: usize = 3;

/// A file that the database writes into its subfolder `db`, and the same file for the reader.
const LOG: ContainerPath = ContainerPath { file: "db/log", ..ROWS };
const READ_LOG: ContainerPath = ContainerPath { file: "log", ..READ_ROWS };

/// One for each folder, one with `--leave-data`, and the one that succeeds.
const ATTEMPTS_MAX: usize = 8;

/// A deployment that has succeeded.
struct Outcome {
    findings: Vec<Finding>,
    /// Whether the user had to follow a remedy first.
    was_refused: bool,
}

impl Outcome {
    fn names_loss_at(&self, path: ContainerPath) -> bool {
        self.findings.iter().any(|finding| {
            finding.code == FindingCode::DataLeftBehind.name()
                && finding.message.contains(path.service)
                && finding.message.contains(&format!(" {} ", path.target))
        })
    }
}

/// What the database has written at a path.
struct WrittenData {
    token: u32,
    /// The folder or the volume that it had there.
    source: PathBuf,
}

impl WrittenData {
    /// Whether it lies within a folder on the manager, wherever the project folder was at that time.
    fn is_within(&self, folder: &Path) -> bool {
        self.source.is_absolute() && in_project(&self.source).starts_with(in_project(folder))
    }
}

/// Returns a path on the manager without its project folder.
fn in_project(path: &Path) -> PathBuf {
    path.iter().skip(PROJECT_FOLDER_DEPTH).collect()
}

pub(super) struct ProjectModel {
    cluster: ModelCluster,
    file: ComposeFile,
    laptops: [ModelDisk; 2],
    /// The newest content of the source file in the repository.
    source: u32,
    /// What the database has last written at each path, unless the user knows that it is gone.
    written: BTreeMap<ContainerPath, WrittenData>,
    /// Whether the user has taken a folder away since the database last started.
    is_disturbed: bool,
    /// The folders of the project on which the database has started since the last disturbance.
    intact_folders: BTreeSet<PathBuf>,
    /// Those on which it has started only before that.
    disturbed_folders: BTreeSet<PathBuf>,
    has_moved: bool,
    /// Whether the user has ever put another folder in the place of one, which its node then cannot recognise.
    has_replaced_folder: bool,
    /// Whether the database has had its rows in the folder of the reader, which then keeps that place.
    has_used_read_folder: bool,
    last_token: u32,
}

impl ProjectModel {
    pub(super) fn new(file: ComposeFile, disabled: Option<DisabledRule>) -> Self {
        let mut cluster = ModelCluster::default();
        cluster.disabled = disabled;
        cluster.project_folder = "/srv/shop".into();
        check_out(&mut cluster.disk, &cluster.project_folder, 0);

        Self {
            cluster,
            file,
            laptops: Default::default(),
            source: 0,
            written: BTreeMap::new(),
            is_disturbed: false,
            intact_folders: BTreeSet::new(),
            disturbed_folders: BTreeSet::new(),
            has_moved: false,
            has_replaced_folder: false,
            has_used_read_folder: false,
            last_token: 0,
        }
    }

    pub(super) fn run(&mut self, step: ModelStep) -> TestCaseResult {
        self.last_token += 1;
        let start_before = self.cluster.last_start(DATABASE);

        match step {
            ModelStep::StoreRows(storage) => self.file.rows = storage,
            ModelStep::StoreArchive(storage) => self.file.archive = storage,
            ModelStep::ToggleApplication => self.file.has_application ^= true,
            ModelStep::ToggleReader => self.file.has_reader ^= true,
            ModelStep::EditSource => self.source = self.last_token,
            ModelStep::DevelopOn(laptop) => self.develop_on(laptop),
            ModelStep::Deploy(deployment) => return self.deploy_and_check(deployment),
            ModelStep::Restart => self.cluster.restart(),
            ModelStep::Stop => self.cluster.stop(),
            ModelStep::Start => self.cluster.start(),
            ModelStep::Down => self.cluster.down(),
            ModelStep::MoveToWorker => {
                self.cluster.move_to_worker();
                self.has_moved = true;
            }
            ModelStep::RestoreByHand(inner) => {
                self.has_replaced_folder = true;
                self.cluster.disk.renew(&self.cluster.project_folder.join(inner));
            }
            ModelStep::Disturb(disturbance) => self.disturb(disturbance),
        }
        self.check_database(start_before)
    }

    fn disturb(&mut self, disturbance: Disturbance) {
        let folder = self.cluster.project_folder.clone();
        let disk = &mut self.cluster.disk;
        self.is_disturbed = true;
        self.disturbed_folders.append(&mut self.intact_folders);
        self.has_replaced_folder |= !matches!(disturbance, Disturbance::MoveProjectFolder);

        match disturbance {
            Disturbance::DeleteFolder(inner) => disk.delete(&folder.join(inner)),
            Disturbance::EmptyFolder(inner) => {
                disk.delete(&folder.join(inner));
                disk.create_folder(&folder.join(inner));
            }
            Disturbance::CloneAgain => {
                disk.delete(&folder);
                check_out(disk, &folder, self.source);
            }
            Disturbance::MoveProjectFolder => {
                self.cluster.project_folder = format!("/srv/shop-{}", self.last_token).into();
                disk.rename(&folder, &self.cluster.project_folder);
            }
        }
    }

    fn develop_on(&mut self, laptop: usize) {
        if let Storage::Folder(inner) = self.file.rows {
            let file = Path::new(REMOTE_FOLDER).join(inner).join(ROWS.file);
            self.laptops[laptop].write(&file, self.last_token);
        }
    }

    fn deploy_and_check(&mut self, deployment: Deployment) -> TestCaseResult {
        let had_reader = self.cluster.services.contains_key(READER);
        let start_before = self.cluster.last_start(DATABASE);
        let earlier = self.cluster.used_places();

        let Some(outcome) = self.deploy(deployment)? else { return Ok(()) };
        let starts = |service| deployment.selection.includes(service) && !deployment.only_creates;

        if starts(DATABASE) && !self.cluster.is_placed(DATABASE) {
            let is_scattered = earlier.has_data_on_two_nodes(&self.cluster, DATABASE);
            prop_assert!(is_scattered, "the plan has parted the database from its data");

            self.cluster.move_volumes_to_task(DATABASE);
        }
        if starts(DATABASE) {
            let is_running = self.cluster.is_running(DATABASE);
            prop_assert!(is_running, "up has succeeded, but the database waits");
        }
        self.has_used_read_folder |= self.file.rows == Storage::Folder(READ_FOLDER);

        self.accept_named_losses(&outcome)?;
        self.check_database(start_before)?;

        let has_new_reader = self.cluster.is_running(READER) && !had_reader;
        if has_new_reader && starts(DATABASE) && !self.is_disturbed {
            self.check_new_reader(&outcome.findings)?;
        }
        if starts(APPLICATION) {
            self.check_source(&outcome.findings)?;
        }
        Ok(())
    }

    /// Pulls, deploys, and follows the remedies of refusals. Returns `None` if the user gives up, because the remedy is to
    /// put a folder back.
    fn deploy(&mut self, deployment: Deployment) -> Result<Option<Outcome>, TestCaseError> {
        let Deployment { machine, selection, only_creates } = deployment;

        let mut fresh_clone = ModelDisk::default();
        let remote_disk = match machine {
            Machine::Manager => None,
            Machine::Laptop(laptop) => Some(&mut self.laptops[laptop]),
            Machine::Ci => Some(&mut fresh_clone),
        };

        let folder = Path::new(REMOTE_FOLDER);
        let remote = remote_disk.map(|disk| {
            disk.write(&folder.join(SOURCE.file), self.source);
            Checkout { disk, folder, node_id: "" }
        });
        if remote.is_none() {
            self.cluster.disk.write(&self.cluster.project_folder.join(SOURCE.file), self.source);
        }

        let mut command =
            UpCommand { file: self.file, remote, selection, only_creates, leaves_data: false };
        for attempt in 0..ATTEMPTS_MAX {
            let refusal = match self.cluster.up(&command) {
                Ok(findings) => return Ok(Some(Outcome { findings, was_refused: attempt > 0 })),
                Err(refusal) => refusal,
            };

            if refusal.contains("--leave-data") && !command.leaves_data {
                command.leaves_data = true;
            } else if let Some(given_up) = self.cluster.follow_volume_use(&refusal) {
                self.written.retain(|_, data| !data.is_within(&given_up));
            } else {
                prop_assert!(
                    self.has_way_out(&refusal, only_creates),
                    "a healthy project is refused: {}",
                    refusal
                );
                return Ok(None);
            }
        }
        Err(TestCaseError::fail("the remedies do not work"))
    }

    /// Whether a refusal is for a case that only the user can settle.
    fn has_way_out(&self, refusal: &str, only_creates: bool) -> bool {
        let needs_up = only_creates
            && self.has_replaced_folder
            && refusal.contains("start its service with `swarmctl up`");
        // After a move, an earlier folder of the database is still on the manager.
        let is_on_two_nodes = self.has_moved && refusal.contains("its bind mounts are on");
        let needs_work_on_disk =
            ["put it back", "move it away", "contested"].iter().any(|text| refusal.contains(text));

        needs_up || is_on_two_nodes || needs_work_on_disk
    }

    /// Forgets the data whose loss a deployment has named. That deployment must have been refused first.
    fn accept_named_losses(&mut self, outcome: &Outcome) -> TestCaseResult {
        for path in [ROWS, ARCHIVE].into_iter().filter(|path| outcome.names_loss_at(*path)) {
            let Some(data) = self.written.remove(&path) else { continue };

            let has_data = self.cluster.read(path) == Some(data.token);
            prop_assert!(has_data || outcome.was_refused, "{:?} is lost without a refusal", path);
        }
        Ok(())
    }

    /// DATA-7: a database that has started since `start_before` finds its data, and only a lost folder holds it back. It then
    /// writes new data.
    fn check_database(&mut self, start_before: Option<u32>) -> TestCaseResult {
        if !self.cluster.is_running(DATABASE) {
            let is_held = self.cluster.is_placed(DATABASE);
            let has_reason = self.is_disturbed || self.returns_to_disturbed_folder();
            prop_assert!(!is_held || has_reason, "a healthy database is held back");
            return Ok(());
        }
        if self.cluster.last_start(DATABASE) == start_before {
            return Ok(());
        }

        for (path, data) in &self.written {
            let found = self.cluster.read(*path);
            prop_assert_eq!(found, Some(data.token), "{:?} is gone without a word", path);
        }

        for path in [ROWS, ARCHIVE] {
            let Some(mount) = self.cluster.mount(path) else { continue };

            let data = WrittenData { token: self.last_token, source: mount.source.clone().into() };
            self.written.insert(path, data);
            self.cluster.write(path, self.last_token);
        }
        self.cluster.write(LOG, self.last_token);
        self.is_disturbed = false;

        for folder in self.folders_of_database() {
            self.disturbed_folders.remove(&folder);
            self.intact_folders.insert(folder);
        }
        Ok(())
    }

    /// Whether the database mounts a folder that was taken away before it last ran elsewhere. That folder is still lost.
    fn returns_to_disturbed_folder(&self) -> bool {
        self.folders_of_database().iter().any(|folder| self.disturbed_folders.contains(folder))
    }

    fn folders_of_database(&self) -> Vec<PathBuf> {
        let mounts = [ROWS, ARCHIVE].into_iter().filter_map(|path| self.cluster.mount(path));
        let of_folders = mounts.filter(|mount| mount.r#type() == Type::Bind);

        of_folders.map(|mount| in_project(Path::new(&mount.source))).collect()
    }

    /// A new reader of a folder inside the data of the database sees what the database writes, or is told otherwise.
    fn check_new_reader(&self, findings: &[Finding]) -> TestCaseResult {
        let (of_database, of_reader) = match self.file.rows {
            Storage::Folder(READ_FOLDER) => (ROWS, READ_ROWS),
            Storage::Folder("data") if !self.has_used_read_folder => (LOG, READ_LOG),
            Storage::Folder(_) | Storage::Volume { .. } => return Ok(()),
        };

        let is_live = self.cluster.read(of_reader) == self.cluster.read(of_database);
        let is_warned = findings.iter().any(Finding::is_warning);
        prop_assert!(is_live || is_warned, "the reader has a separate copy");
        Ok(())
    }

    /// DATA-10: an application whose folder was sent has the newest source, unless a finding says why not.
    fn check_source(&self, findings: &[Finding]) -> TestCaseResult {
        let Some(mount) = self.cluster.mount(SOURCE) else { return Ok(()) };
        if self.cluster.read(SOURCE) == Some(self.source) {
            return Ok(());
        }

        let has_reason = if mount.r#type() == Type::Bind {
            findings.iter().any(|finding| finding.code == FindingCode::MountElsewhere.name())
        } else {
            self.cluster.is_moved_volume(SOURCE)
        };
        prop_assert!(has_reason, "the source has not arrived");
        Ok(())
    }
}

/// Creates a clone of the repository. It has an empty folder `data`, as with a `.gitkeep`.
fn check_out(disk: &mut ModelDisk, folder: &Path, source: u32) {
    disk.write(&folder.join(SOURCE.file), source);
    disk.create_folder(&folder.join("data"));
}
