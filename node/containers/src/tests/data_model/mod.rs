//! Runs random sequences of edits, deployments, stops, crashes, clones and moves through the real plan of mounts, record of data, merge and
//! check of the node, over disks that are maps. The model judges only by what containers read at their paths.
//! [`operations`] adds the commands around a deployment, and [`single_file`] the journals of databases.
//! `SWARM_MODEL_SEQUENCES` sets the number of sequences, and `SWARM_MODEL_SEED` their seed.

mod cluster;
mod deployment;
mod disk;
#[cfg(feature = "injected-bugs")]
mod faults;
mod operations;
mod oracle;
mod project;
mod search;
mod single_file;
mod steps;
mod used_places;

use proptest::test_runner::{Config, RngSeed, TestRunner};

use self::{
    oracle::ProjectModel,
    project::{ComposeFile, DATABASE, Selection, Storage},
    search::{seed, sequence_count},
    steps::{Deployment, Disturbance, Machine, ModelStep, any_file, any_step},
};

/// A part of the mechanism that a test turns off.
#[derive(Clone, Copy, Debug, PartialEq)]
enum DisabledRule {
    CheckBeforeStart,
    WatchOfEmptyFolders,
    ReportsOfNodes,
    RecognitionOfMovedFolders,
    Subpaths,
    Refusals,
    Merge,
}

/// Returns a failing sequence, if the seeded search finds one.
fn search(disabled: Option<DisabledRule>, config: Config) -> Result<(), String> {
    let sequences = (any_file(), proptest::collection::vec(any_step(), 1..30));

    let config = Config { rng_seed: RngSeed::Fixed(seed()), failure_persistence: None, ..config };
    let outcome = TestRunner::new(config).run(&sequences, |(file, steps)| {
        let mut model = ProjectModel::new(file, disabled);
        steps.into_iter().try_for_each(|step| model.run(step))
    });
    outcome.map_err(|failure| format!("{failure:?}"))
}

#[test]
fn no_sequence_starts_a_path_without_its_data() {
    let cases = sequence_count(1_000);

    assert_eq!(search(None, Config::with_cases(cases)), Ok(()));
}

#[test]
fn service_that_was_left_out_of_a_move_keeps_what_it_writes_at_its_earlier_path() {
    let file = ComposeFile {
        rows: Storage::Volume { name: "shop_one", subpath: "" },
        archive: Some(Storage::Folder("archive")),
        has_application: false,
        has_reader: false,
        is_protected: false,
    };
    let up =
        Deployment { machine: Machine::Manager, selection: Selection::All, only_creates: false };

    let mut model = ProjectModel::new(file, None);
    for step in [
        ModelStep::Deploy(Deployment { only_creates: true, ..up }),
        ModelStep::Disturb(Disturbance::MoveProjectFolder),
        ModelStep::Deploy(Deployment { selection: Selection::InactiveProfile(DATABASE), ..up }),
        ModelStep::Start,
        ModelStep::Deploy(up),
    ] {
        model.run(step).expect("no data is lost");
    }
}

#[test]
fn empty_folder_at_the_earlier_path_does_not_hold_back_a_moved_project() {
    let file = ComposeFile {
        rows: Storage::Volume { name: "shop_one", subpath: "" },
        archive: None,
        has_application: true,
        has_reader: false,
        is_protected: false,
    };
    let create =
        Deployment { machine: Machine::Manager, selection: Selection::All, only_creates: true };
    let remote_up = Deployment { machine: Machine::Laptop(0), only_creates: false, ..create };

    let mut model = ProjectModel::new(file, None);
    for step in [
        ModelStep::Deploy(create),
        ModelStep::Disturb(Disturbance::MoveProjectFolder),
        ModelStep::Deploy(remote_up),
        ModelStep::Down,
        ModelStep::Deploy(create),
    ] {
        model.run(step).expect("nothing is refused");
    }
}

#[test]
fn unused_permission_for_one_folder_does_not_give_up_another() {
    let file = ComposeFile {
        rows: Storage::Folder("data/db"),
        archive: Some(Storage::Folder("data/archive")),
        has_application: false,
        has_reader: false,
        is_protected: false,
    };
    let up =
        Deployment { machine: Machine::Manager, selection: Selection::All, only_creates: false };

    let mut model = ProjectModel::new(file, None);
    for step in [
        ModelStep::Deploy(up),
        ModelStep::Disturb(Disturbance::EmptyFolder("data/db")),
        ModelStep::Deploy(up),
        ModelStep::Stop,
        ModelStep::Disturb(Disturbance::CloneAgain),
        ModelStep::Start,
    ] {
        model.run(step).expect("no data is lost");
    }
}

#[test]
fn reader_that_has_moved_to_another_node_is_warned_of_its_copy() {
    let file = ComposeFile {
        rows: Storage::Folder("data"),
        archive: None,
        has_application: false,
        has_reader: true,
        is_protected: false,
    };
    let up =
        Deployment { machine: Machine::Manager, selection: Selection::All, only_creates: false };

    let mut model = ProjectModel::new(file, None);
    for step in [
        ModelStep::Deploy(Deployment { selection: Selection::InactiveProfile(DATABASE), ..up }),
        ModelStep::MoveToWorker,
        ModelStep::Down,
        ModelStep::Deploy(up),
    ] {
        model.run(step).expect("the copy is named");
    }
}

#[test]
fn new_folder_of_a_removed_service_follows_its_volume() {
    let file = ComposeFile {
        rows: Storage::Folder("data/db"),
        archive: None,
        has_application: false,
        has_reader: false,
        is_protected: false,
    };
    let up =
        Deployment { machine: Machine::Manager, selection: Selection::All, only_creates: false };

    let mut model = ProjectModel::new(file, None);
    for step in [
        ModelStep::Deploy(Deployment { machine: Machine::Laptop(0), ..up }),
        ModelStep::ToggleApplication,
        ModelStep::Deploy(up),
        ModelStep::Down,
        ModelStep::StoreArchive(Some(Storage::Folder("archive"))),
        ModelStep::Deploy(up),
    ] {
        model.run(step).expect("the database gets a node");
    }
}

#[test]
fn model_of_places_fails_without_any_one_rule() {
    for disabled in [
        DisabledRule::CheckBeforeStart,
        DisabledRule::WatchOfEmptyFolders,
        DisabledRule::ReportsOfNodes,
        DisabledRule::RecognitionOfMovedFolders,
        DisabledRule::Subpaths,
        DisabledRule::Refusals,
        DisabledRule::Merge,
    ] {
        let config = Config { max_shrink_iters: 0, ..Config::with_cases(5_000) };
        assert!(search(Some(disabled), config).is_err(), "{disabled:?}");
    }
}
