//! What can happen to the modelled project, and how often.

use proptest::{prelude::*, sample::select};

use super::project::{APPLICATION, ComposeFile, DATABASE, READ_FOLDER, Selection, Storage};

const ROW_FOLDERS: [&str; 3] = ["data", READ_FOLDER, "pgdata"];
const ARCHIVE_FOLDERS: [&str; 2] = ["archive", "data/archive"];

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Machine {
    Manager,
    /// Its checkout lasts, and can have the rows of a local database.
    Laptop(usize),
    /// It has a fresh clone each time.
    Ci,
}

/// A call of `up` or `create`.
#[derive(Clone, Copy, Debug)]
pub(super) struct Deployment {
    pub(super) machine: Machine,
    pub(super) selection: Selection,
    pub(super) only_creates: bool,
}

/// How the user takes data away from the project folder on the manager.
#[derive(Clone, Copy, Debug)]
pub(super) enum Disturbance {
    CloneAgain,
    DeleteFolder(&'static str),
    EmptyFolder(&'static str),
    MoveProjectFolder,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum ModelStep {
    StoreRows(Storage),
    StoreArchive(Option<Storage>),
    ToggleApplication,
    ToggleReader,
    EditSource,
    /// The user runs the database on a laptop.
    DevelopOn(usize),
    Deploy(Deployment),
    /// A reboot, a crash or `restart`.
    Restart,
    Stop,
    Start,
    Down,
    MoveToWorker,
    /// A folder on the manager is unpacked from an archive of itself.
    RestoreByHand(&'static str),
    Disturb(Disturbance),
}

/// Returns the compose file with which a sequence begins.
pub(super) fn any_file() -> impl Strategy<Value = ComposeFile> {
    (any_row_storage(), any_archive_storage(), any::<[bool; 2]>()).prop_map(
        |(rows, archive, [has_application, is_protected])| ComposeFile {
            rows,
            archive,
            has_application,
            has_reader: false,
            is_protected,
        },
    )
}

pub(super) fn any_step() -> impl Strategy<Value = ModelStep> {
    prop_oneof![
        3 => any_row_storage().prop_map(ModelStep::StoreRows),
        1 => any_archive_storage().prop_map(ModelStep::StoreArchive),
        1 => Just(ModelStep::ToggleApplication),
        2 => Just(ModelStep::ToggleReader),
        1 => Just(ModelStep::EditSource),
        1 => (0..2_usize).prop_map(ModelStep::DevelopOn),
        12 => any_deployment().prop_map(ModelStep::Deploy),
        3 => Just(ModelStep::Restart),
        1 => Just(ModelStep::Stop),
        2 => Just(ModelStep::Start),
        2 => Just(ModelStep::Down),
        1 => Just(ModelStep::MoveToWorker),
        1 => any_folder().prop_map(ModelStep::RestoreByHand),
        4 => any_disturbance().prop_map(ModelStep::Disturb),
    ]
}

fn any_row_storage() -> impl Strategy<Value = Storage> {
    let volumes = [("shop_one", ""), ("shop_one", "v2"), ("shop_two", "")];
    let volumes = volumes.map(|(name, subpath)| Storage::Volume { name, subpath });

    prop_oneof![
        1 => select(volumes.to_vec()),
        3 => select(ROW_FOLDERS.map(Storage::Folder).to_vec()),
    ]
}

fn any_archive_storage() -> impl Strategy<Value = Option<Storage>> {
    let mut choices = vec![None, Some(Storage::Volume { name: "shop_archive", subpath: "" })];
    choices.extend(ARCHIVE_FOLDERS.map(|folder| Some(Storage::Folder(folder))));

    select(choices)
}

fn any_folder() -> impl Strategy<Value = &'static str> {
    select([&ROW_FOLDERS[..], &ARCHIVE_FOLDERS].concat())
}

fn any_disturbance() -> impl Strategy<Value = Disturbance> {
    prop_oneof![
        Just(Disturbance::CloneAgain),
        any_folder().prop_map(Disturbance::DeleteFolder),
        any_folder().prop_map(Disturbance::EmptyFolder),
        Just(Disturbance::MoveProjectFolder),
    ]
}

fn any_deployment() -> impl Strategy<Value = Deployment> {
    let machine = prop_oneof![
        2 => Just(Machine::Manager),
        2 => (0..2_usize).prop_map(Machine::Laptop),
        1 => Just(Machine::Ci),
    ];

    let service = || select(vec![DATABASE, APPLICATION]);
    let selection = prop_oneof![
        6 => Just(Selection::All),
        1 => service().prop_map(Selection::Unnamed),
        1 => service().prop_map(Selection::InactiveProfile),
    ];

    (machine, selection, proptest::bool::weighted(0.15)).prop_map(
        |(machine, selection, only_creates)| Deployment { machine, selection, only_creates },
    )
}
