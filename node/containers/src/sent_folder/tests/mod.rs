//! Changes of a volume in a temporary folder. A version is written as `PATH=TEXT` and `PATH->TARGET`, with spaces between
//! them, and is also the name of its image.

mod databases;
mod filled_folders;
mod staging;

use std::{
    collections::BTreeSet,
    fs,
    os::unix::fs::{PermissionsExt, symlink},
    path::{Path, PathBuf},
};

use node_images::digest_of;
use prost::Message;
use protocol::swarm::{CompareFolderRequest, folder_comparison::State};
use tempfile::TempDir;
use walkdir::WalkDir;

use super::{
    change::VolumeFolder,
    layer::Layer,
    logic::{TaskWish, readable},
};
use crate::engine::confinement::Confinement;

const NOW: u64 = 1_000_000;

fn write_files(folder: &Path, version: &str) {
    fs::create_dir_all(folder).unwrap();
    for item in version.split_whitespace() {
        let (name, text) = item.split_once("->").or(item.split_once('=')).unwrap();
        let path = folder.join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        if item.contains("->") { symlink(text, path) } else { fs::write(path, text) }.unwrap();
    }
}

/// Returns the files of a folder in the notation of versions.
fn read_files(folder: &Path) -> String {
    let mut items = BTreeSet::new();
    for entry in WalkDir::new(folder).into_iter().map(Result::unwrap) {
        let name = entry.path().strip_prefix(folder).unwrap().display();
        if entry.path_is_symlink() {
            items.insert(format!("{name}->{}", entry.path().read_link().unwrap().display()));
        } else if entry.file_type().is_file() {
            items.insert(format!("{name}={}", fs::read_to_string(entry.path()).unwrap()));
        }
    }
    Vec::from_iter(items).join(" ")
}

fn layer_of(folder: &Path) -> Layer {
    let mut archive = tar::Builder::new(tempfile::tempfile().unwrap());
    archive.follow_symlinks(false);
    archive.append_dir_all("content", folder).unwrap();
    Layer(archive.into_inner().unwrap())
}

fn layer(version: &str) -> Layer {
    let source = TempDir::new().unwrap();
    write_files(source.path(), version);
    layer_of(source.path())
}

fn wish(service: &str, version: &str) -> TaskWish {
    TaskWish { service: Some(service.into()), image: version.into(), restoration: 0 }
}

struct TestVolume {
    top: TempDir,
    folder: VolumeFolder,
}

impl TestVolume {
    /// Returns a volume that the engine has filled, and on which `web` has started.
    fn filled_with(version: &str) -> Self {
        let top = TempDir::new().unwrap();
        let folder = VolumeFolder::at(top.path().join("_data")).unwrap();
        let volume = Self { top, folder };

        volume.write(version);
        volume.folder.recognize(version, &layer(version)).unwrap();
        volume.start("web", version);
        volume
    }

    fn data(&self) -> PathBuf {
        self.top.path().join("_data")
    }

    /// Writes files as a task does.
    fn write(&self, files: &str) {
        write_files(&self.data(), files);
    }

    fn files(&self) -> String {
        read_files(&self.data())
    }

    /// Starts a task, and returns the conflicts.
    fn start(&self, service: &str, version: &str) -> Vec<String> {
        self.start_with(&wish(service, version), NOW)
    }

    fn start_with(&self, wish: &TaskWish, now: u64) -> Vec<String> {
        let changed = self.folder.change(wish, &layer(&wish.image), &Confinement::default(), now);
        readable(&changed.unwrap())
    }

    fn announce(&self, version: &str, overwrites: bool) {
        let request = CompareFolderRequest {
            announced_image: version.into(),
            overwrites,
            ..Default::default()
        };
        self.folder.compare(&request, NOW).unwrap();
    }

    fn state(&self, version: &str) -> State {
        let content_digest = digest_of(&layer(version).listing().unwrap().encode_to_vec());
        let request = CompareFolderRequest { content_digest, ..Default::default() };
        self.folder.compare(&request, NOW).unwrap().state()
    }
}

#[test]
fn changes_arrive_and_roll_back_around_the_files_of_tasks() {
    let first = "app=1 old/a=1 uploads/.gitkeep=";
    let second = "app=2 link->app new/b=2 uploads/.gitkeep=";
    let volume = TestVolume::filled_with(first);
    volume.write("old/log=x uploads/photo=x");
    assert_eq!(
        [first, second].map(|version| volume.state(version)),
        [State::Current, State::Outdated]
    );

    volume.start("web", second);
    assert_eq!(
        volume.files(),
        "app=2 link->app new/b=2 old/log=x uploads/.gitkeep= uploads/photo=x"
    );

    volume.start("web", first);
    assert_eq!(volume.files(), "app=1 old/a=1 old/log=x uploads/.gitkeep= uploads/photo=x");
    assert!(!volume.data().join("new").exists());
}

#[test]
fn one_contested_file_stops_all_changes() {
    let change = |volume: &TestVolume| volume.write("db=rows");
    let delete = |volume: &TestVolume| fs::remove_file(volume.data().join("db")).unwrap();

    for act in [&change as &dyn Fn(&TestVolume), &delete] {
        let volume = TestVolume::filled_with("app=1 db=seed");
        act(&volume);
        let before = volume.files();

        assert_eq!(volume.state("app=2 db=seed"), State::Changed);
        assert_eq!(volume.start("web", "app=2 db=mine"), ["db"]);
        assert_eq!(volume.files(), before);
    }
}

#[test]
fn new_file_does_not_replace_one_of_a_task_and_later_comparisons_say_so() {
    let volume = TestVolume::filled_with("app=1");
    volume.write("db=rows");

    assert_eq!(volume.start("web", "app=2 db=mine"), ["db"]);

    assert_eq!(volume.files(), "app=1 db=rows");
    assert_eq!(volume.state("app=2 db=mine"), State::Changed);
    assert_eq!(volume.state("app=2"), State::Outdated);
}

#[test]
fn folder_that_began_empty_gets_nothing() {
    let volume = TestVolume::filled_with("");

    volume.announce("db=mine", false);
    volume.start("web", "db=mine");

    assert_eq!(volume.files(), "");
    assert_eq!(volume.state("db=mine"), State::Unknown);
}

#[test]
fn overwriting_sets_the_files_of_tasks_aside_and_keeps_those_that_the_folder_lacks() {
    let volume = TestVolume::filled_with("app=1 conf/a=1 db=seed");
    volume.write("conf/a=edited db=rows");

    volume.announce("app=2 conf/a=2", true);
    volume.start("web", "app=2 conf/a=2");

    assert_eq!(volume.files(), "app=2 conf/a=2 db=rows");
    assert_eq!(read_files(&volume.top.path().join("overwritten-1000000")), "app=1 conf/a=edited");
}

#[test]
fn permission_to_overwrite_ends_with_its_use_or_after_an_hour() {
    let volume = TestVolume::filled_with("db=seed");
    volume.announce("db=seed", true);
    volume.write("db=rows");

    volume.start_with(&wish("web", "db=seed"), NOW + 3600);
    volume.start("web", "db=seed");

    assert_eq!(volume.files(), "db=rows");
}

#[test]
fn restart_with_an_older_image_changes_nothing() {
    let volume = TestVolume::filled_with("app=1");
    volume.start("worker", "app=1");
    volume.start("web", "app=2");

    volume.start("worker", "app=1");
    volume.start("job-that-has-never-run", "app=1");

    assert_eq!(volume.files(), "app=2");
}

#[test]
fn job_that_starts_late_does_not_bring_back_its_version() {
    let volume = TestVolume::filled_with("app=1");
    volume.start("cron", "app=1");
    volume.start("web", "app=2");
    volume.start("web", "app=3");

    volume.start("cron", "app=2");

    assert_eq!(volume.files(), "app=3");
}

#[test]
fn announced_image_arrives_with_a_job_that_starts_a_day_later() {
    let volume = TestVolume::filled_with("app=1");
    volume.announce("app=2", false);

    volume.start_with(&wish("cron", "app=2"), NOW + 86_400);

    assert_eq!(volume.files(), "app=2");
}

#[test]
fn upload_that_was_copied_into_the_folder_outlasts_its_removal_there() {
    let volume = TestVolume::filled_with("app=1");
    volume.write("photo=x");

    for version in ["app=2 photo=x", "app=3 photo=x", "app=4"] {
        volume.start("web", version);
    }

    assert_eq!(volume.files(), "app=4 photo=x");
}

#[test]
fn empty_folder_deletes_nothing() {
    let volume = TestVolume::filled_with("app=1");

    volume.start("web", "");

    assert_eq!(volume.files(), "app=1");
}

#[test]
fn new_service_brings_an_announced_image_and_a_restoration_undoes_that() {
    let volume = TestVolume::filled_with("app=1");

    volume.announce("app=2", false);
    volume.start("migrate", "app=2");
    assert_eq!(volume.files(), "app=2");

    volume.start_with(&TaskWish { restoration: 7, ..wish("web", "app=1") }, NOW);
    assert_eq!(volume.files(), "app=1");
}

#[test]
fn file_and_folder_change_places_unless_tasks_have_written_into_the_folder() {
    let volume = TestVolume::filled_with("a=1 b/c=1");
    volume.start("web", "a/c=2 b=2");
    assert_eq!(volume.files(), "a/c=2 b=2");

    volume.write("a/photo=x");
    assert_eq!(volume.start("web", "a=1 b/c=1"), ["a"]);
}

#[test]
fn link_of_a_task_leads_no_write_out_of_the_volume() {
    let volume = TestVolume::filled_with("app=1");
    let outside = volume.top.path().join("outside");
    write_files(&outside, "file=untouched");
    volume.write("conf->../outside");

    assert_eq!(volume.start("web", "app=1 conf/file=2"), ["conf"]);
    volume.announce("app=1 conf/file=2", true);
    volume.start("web", "app=1 conf/file=2");

    assert_eq!(volume.files(), "app=1 conf/file=2");
    assert_eq!(read_files(&outside), "file=untouched");
}

#[test]
fn interrupted_change_is_undone_by_the_next_task() {
    let first = "a=1 z/b->one";
    let volume = TestVolume::filled_with(first);
    // This folder has the name that a link has while it is written, so the change fails at `z/b`.
    let obstacle = volume.data().join("z/.swarm-unfinished");
    fs::create_dir(&obstacle).unwrap();
    let second = "a=2 z/b->two";
    volume
        .folder
        .change(&wish("web", second), &layer(second), &Confinement::default(), NOW)
        .unwrap_err();
    assert_eq!(volume.files(), "a=2 z/b->one");

    volume.start("web", first);

    assert_eq!(volume.files(), first);
}

#[test]
fn new_permissions_arrive_and_those_of_tasks_stay() {
    let volume = TestVolume::filled_with("private=1 run=1");
    let mode = |name| volume.data().join(name).metadata().unwrap().permissions().mode() & 0o777;
    fs::set_permissions(volume.data().join("private"), PermissionsExt::from_mode(0o600)).unwrap();

    let source = TempDir::new().unwrap();
    write_files(source.path(), "private=1 run=1");
    fs::set_permissions(source.path().join("run"), PermissionsExt::from_mode(0o755)).unwrap();
    volume
        .folder
        .change(&wish("web", "2"), &layer_of(source.path()), &Confinement::default(), NOW)
        .unwrap();

    assert_eq!(["private", "run"].map(mode), [0o600, 0o755]);
}

#[test]
fn imported_data_has_no_record() {
    let volume = TestVolume::filled_with("app=1");

    write_files(&volume.top.path().join("received"), "app=0");
    fs::rename(volume.data(), volume.top.path().join("earlier")).unwrap();
    fs::rename(volume.top.path().join("received"), volume.data()).unwrap();

    assert_eq!(volume.state("app=1"), State::Unknown);
}

#[test]
fn damaged_record_counts_as_none() {
    let volume = TestVolume::filled_with("app=1");

    fs::write(volume.top.path().join("swarm-sent"), [0xff; 9]).unwrap();

    assert_eq!(volume.state("app=1"), State::Unknown);
}

#[test]
fn layer_with_a_path_outside_its_folder_is_refused() {
    for path in ["content/../x", "other/x", "/content/x"] {
        let mut header = tar::Header::new_gnu();
        header.as_old_mut().name[..path.len()].copy_from_slice(path.as_bytes());
        header.set_size(0);
        header.set_cksum();
        let mut archive = tar::Builder::new(tempfile::tempfile().unwrap());
        archive.append(&header, std::io::empty()).unwrap();

        let error = Layer(archive.into_inner().unwrap()).listing().unwrap_err();

        assert!(error.to_string().ends_with("is outside its folder"), "{error}");
    }
}

#[test]
fn run_brings_an_announced_version_which_an_older_task_does_not_undo() {
    let volume = TestVolume::filled_with("app=1");
    let run = |version: &str| TaskWish { service: None, image: version.into(), restoration: 0 };
    volume.announce("app=2", false);

    volume.start_with(&run("app=2"), NOW);
    assert_eq!(volume.files(), "app=2");

    volume.start("web", "app=1");
    volume.start_with(&run("app=1"), NOW);
    assert_eq!(volume.files(), "app=2");
}
