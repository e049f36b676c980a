//! Folders that are data because tasks have filled them.

use protocol::{
    sent_folder::IMAGE_FILE,
    swarm::{FolderComparison, FolderRules},
};

use super::*;
use crate::sent_folder::image_note::ImageNote;

/// The files that a database has created in the volume.
const LIVE: &str = "data/db/VERSION=17 data/db/base/1=rows";

/// A checkout in which the same database has run.
const LAPTOP: &str = "app=2 data/db/VERSION=17 data/db/base/1=mine data/db/base/1_vm=mine";

impl TestVolume {
    fn with_live_database() -> Self {
        let volume = Self::filled_with("app=1");
        volume.write(LIVE);
        volume
    }

    fn preview(&self, version: &str) -> FolderComparison {
        let listing = layer(version).listing().unwrap();
        self.folder.preview(&CompareFolderRequest::default(), &listing).unwrap()
    }

    fn empty_database(&self) {
        fs::remove_dir_all(self.data().join("data/db")).unwrap();
    }
}

#[test]
fn files_that_only_the_client_has_stay_out_of_a_live_database() {
    let volume = TestVolume::with_live_database();

    let conflicts = volume.start("web", LAPTOP);

    assert_eq!(conflicts, [""; 0]);
    assert_eq!(volume.files(), format!("app=2 {LIVE}"));
}

#[test]
fn withheld_files_are_named() {
    let volume = TestVolume::with_live_database();

    let withheld = volume.preview(LAPTOP).merge.unwrap().withheld.unwrap();

    assert_eq!(withheld.first, ["data/db/base/1", "data/db/base/1_vm"]);
}

#[test]
fn folder_with_only_a_sent_dotfile_is_data_and_the_dotfile_is_not() {
    let volume = TestVolume::filled_with(".keep=1");
    volume.write("table=rows");

    volume.start("web", ".keep=2 log=mine");

    assert_eq!(volume.files(), ".keep=2 table=rows");
}

#[test]
fn caches_freeze_none_of_their_parents() {
    let volume = TestVolume::filled_with("app=1");
    volume.write("modules/.cache/a=x modules/.lock=x pkg/__pycache__/a=x");

    volume.start("web", "app=1 modules/lib=2 pkg/a=2");

    let caches_and_source =
        "app=1 modules/.cache/a=x modules/.lock=x modules/lib=2 pkg/__pycache__/a=x pkg/a=2";
    assert_eq!(volume.files(), caches_and_source);
}

#[test]
fn folder_stays_data_while_its_database_begins_again() {
    let volume = TestVolume::with_live_database();
    volume.start("web", LAPTOP);
    volume.start("web", "app=3");

    volume.empty_database();
    volume.start("web", LAPTOP);

    assert_eq!(volume.files(), "app=2");
}

#[test]
fn data_that_only_a_preview_has_found_is_remembered() {
    let volume = TestVolume::filled_with("app=2 data/.keep=");
    volume.write(LIVE);
    let laptop = format!("{LAPTOP} data/.keep=");
    assert_eq!(volume.preview(&laptop).state(), State::Current);

    volume.empty_database();

    assert_eq!(volume.preview(&laptop).state(), State::Current);
}

#[test]
fn declaration_as_source_lifts_the_rule() {
    let volume = TestVolume::filled_with("app=1");
    volume.write("dist/built=x");
    volume.set_rules(FolderRules { source_paths: vec!["dist".into()], ..Default::default() });

    volume.start("web", "app=1 dist/bundle=2");

    assert_eq!(volume.files(), "app=1 dist/built=x dist/bundle=2");
}

#[test]
fn one_declared_file_leaves_the_rest_of_its_folder_data() {
    let volume = TestVolume::with_live_database();
    let source_paths = vec!["data/db/conf".into()];
    volume.set_rules(FolderRules { source_paths, ..Default::default() });
    volume.start("web", "app=1 data/db/conf=1");

    volume.start("web", "app=1 data/db/conf=2 data/db/log=mine");

    assert_eq!(volume.files(), format!("app=1 {LIVE} data/db/conf=2"));
}

#[test]
fn folder_whose_last_sent_file_is_deleted_gets_back_only_that_file() {
    let first = "app=1 db/README=1";
    let volume = TestVolume::filled_with(first);
    volume.write("db/table=rows");
    volume.start("web", "app=2");

    volume.start("web", "app=2 db/log=mine");
    assert_eq!(volume.files(), "app=2 db/table=rows");

    volume.start("web", first);
    assert_eq!(volume.files(), "app=1 db/README=1 db/table=rows");
}

#[test]
fn folder_stays_data_after_a_move() {
    let source = TestVolume::with_live_database();
    source.start("web", LAPTOP);
    let top = TempDir::new().unwrap();
    let moved = TestVolume { folder: VolumeFolder::at(top.path().join("_data")).unwrap(), top };
    moved.write(&source.files());
    fs::copy(source.top.path().join(IMAGE_FILE), moved.top.path().join(IMAGE_FILE)).unwrap();
    moved.folder.recognize(LAPTOP, &layer(LAPTOP)).unwrap();
    moved.set_rules(FolderRules::default());

    let next = "app=3 data/db/log=mine";
    moved.announce(next, false);
    moved.start("web", next);

    assert_eq!(moved.files(), format!("app=3 {LIVE}"));
}

#[test]
fn damaged_note_of_a_move_names_no_image() {
    let folder = TempDir::new().unwrap();

    for bytes in [&b""[..], b"\ndata/db", b"image\xff\ndata/db"] {
        fs::write(folder.path().join(IMAGE_FILE), bytes).unwrap();

        assert!(ImageNote::read(folder.path()).is_none(), "{bytes:?}");
    }
}
