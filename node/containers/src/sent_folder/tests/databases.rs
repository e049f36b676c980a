//! Source and data in one folder. The model of `merge` covers the rules; these tests cover what needs a real disk.

use protocol::{
    sent_folder::IMAGE_FILE,
    swarm::{FolderListing, FolderRules, ListedEntry},
};

use super::*;
use crate::sent_folder::client_listing;

impl TestVolume {
    pub(super) fn set_rules(&self, rules: FolderRules) {
        let request = CompareFolderRequest { rules: Some(rules.into()), ..Default::default() };
        self.folder.compare(&request, NOW).unwrap();
    }

    fn ignore(&self, text: &str) {
        let ignore_files = [(String::new(), text.to_owned())].into();
        self.set_rules(FolderRules { ignore_files, ..Default::default() });
    }

    fn files_set_aside(&self, number: u64) -> String {
        read_files(&self.top.path().join(format!("overwritten-{}", NOW + number)))
    }
}

#[test]
fn file_that_is_open_for_writing_is_contested_even_in_a_source_folder() {
    let volume = TestVolume::filled_with("app=1 db=seed");
    volume.set_rules(FolderRules { source_paths: vec!["".into()], ..Default::default() });

    let _reader = fs::File::open(volume.data().join("app")).unwrap();
    let _writer = fs::File::options().append(true).open(volume.data().join("db")).unwrap();

    assert_eq!(volume.start("web", "app=2 db=mine"), ["db"]);
}

#[test]
fn overwriting_a_database_sets_its_journal_aside() {
    let volume = TestVolume::filled_with("db=seed");
    volume.write("db-wal=rows");

    volume.announce("db=mine", true);
    volume.start("web", "db=mine");

    assert_eq!(volume.files(), "db=mine");
    assert_eq!(volume.files_set_aside(0), "db-wal=rows db=seed");
}

#[test]
fn only_files_of_the_first_sending_are_kept_beside_the_volume() {
    let volume = TestVolume::filled_with("app=1 photo=x");

    volume.start("web", "app=2 photo=x");
    volume.start("web", "app=3");

    assert_eq!(volume.files_set_aside(0), "app=1");
    assert_eq!(volume.files_set_aside(1), "photo=x");
}

#[test]
fn ignore_file_from_any_editor_protects_missing_files() {
    for text in ["*.jpg", "\u{feff}*.jpg\r\n", "# photos\n[\n*.jpg  \n"] {
        let volume = TestVolume::filled_with("app=1 a.jpg=x");
        volume.ignore(text);

        volume.start("web", "app=2");

        assert_eq!(volume.files(), "a.jpg=x app=2", "{text:?}");
    }
}

#[test]
fn declaration_releases_a_withheld_change_of_the_same_image() {
    let volume = TestVolume::filled_with("dist/a=1 dist/cache=1");
    volume.ignore("dist/");
    volume.write("dist/cache=x");
    let second = "dist/a=2 dist/cache=1";
    volume.start("web", second);
    assert_eq!(volume.files(), "dist/a=1 dist/cache=x");

    volume.set_rules(FolderRules { source_paths: vec!["dist".into()], ..Default::default() });
    volume.announce(second, false);
    volume.start("web", second);

    assert_eq!(volume.files(), "dist/a=2 dist/cache=x");
}

#[test]
fn moved_volume_still_gets_new_code() {
    let first = "app=1 db=seed";
    let source = TestVolume::filled_with(first);
    let top = TempDir::new().unwrap();
    let moved = TestVolume { folder: VolumeFolder::at(top.path().join("_data")).unwrap(), top };
    moved.write("app=1 db=rows");
    fs::copy(source.top.path().join(IMAGE_FILE), moved.top.path().join(IMAGE_FILE)).unwrap();

    moved.folder.recognize(first, &layer(first)).unwrap();
    moved.set_rules(FolderRules::default());
    moved.announce("app=2 db=seed", false);
    moved.start("web", "app=2 db=seed");

    assert_eq!(moved.files(), "app=2 db=rows");
}

#[test]
fn listing_with_a_path_outside_its_folder_is_refused() {
    for (path, is_valid) in [("a/b", true), ("../x", false), ("/x", false), ("a/../..", false)] {
        let listing = FolderListing::new(vec![ListedEntry::folder(path.as_bytes(), 0)]);

        let decoded = client_listing::decode(listing.encode_to_vec().into());
        assert_eq!(decoded.ok(), is_valid.then_some(listing), "{path}");
    }
}

#[test]
fn return_to_the_sent_version_after_a_shared_change_is_not_dropped() {
    let volume = TestVolume::filled_with("app=1");
    volume.write("app=hotfix");
    volume.start("web", "app=hotfix");

    assert_eq!(volume.start("web", "app=1"), ["app"]);
}

#[test]
fn source_folder_does_not_delete_a_database_that_a_clone_lacks() {
    let volume = TestVolume::filled_with("app=1 db=seed");
    volume.set_rules(FolderRules { source_paths: vec!["".into()], ..Default::default() });
    volume.write("db=rows");

    assert_eq!(volume.start("web", "app=2"), ["db"]);
}
