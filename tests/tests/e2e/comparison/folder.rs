//! The checkouts of a project, of which each side has its own.

use std::{
    fs,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
    process::Command,
};

use tempfile::TempDir;

use super::{sequence::Sequence, steps::Step, tokens::data_token};
use crate::docker_engine::IMAGE;

const IGNORED_FILES: &str = "/disk*\n/files\n/link\n/media\n/store";

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Checkout {
    First,
    Second,
    /// The project is never deployed from this one.
    Scratch,
}

pub(super) struct ProjectFolders(TempDir);

impl ProjectFolders {
    /// Writes the first version of all files, and makes the clones that the steps will need.
    pub(super) fn new(sequence: &Sequence) -> Self {
        let folders = Self(TempDir::new().expect("a temporary folder"));
        for folder in [folders.path(Checkout::First), folders.home(), folders.host_folder()] {
            fs::create_dir(folder).expect("it can be created");
        }

        folders.write("compose.yml", &sequence.project.compose_file());
        folders.write(".gitignore", IGNORED_FILES);
        folders.write(".env", "WORD=0");
        folders.write("source/Dockerfile", &format!("FROM {IMAGE}\nCOPY built /built"));
        folders.write("app/uploads/.gitkeep", "");
        for name in ["source/built", "app/version", "app/code/0", "sql/0", "state.db"] {
            folders.write(name, "0\n");
        }
        folders.edit_settings("0");

        let first = folders.path(Checkout::First);
        write_file(&first.join("media/photo"), &data_token("photo"));
        write_file(&first.join("disk0/rows"), &data_token("on disk 0"));
        symlink("disk0", first.join("link")).expect("a link");

        folders.commit();
        if sequence.steps.contains(&Step::ChangeCheckout) {
            folders.make_clone(Checkout::Second);
        }
        if sequence.steps.iter().any(|step| matches!(step, Step::RunInScratchClone(_))) {
            folders.make_clone(Checkout::Scratch);
        }
        folders
    }

    pub(super) fn path(&self, checkout: Checkout) -> PathBuf {
        self.0.path().join(format!("{checkout:?}").to_lowercase())
    }

    /// The folder in which the programs keep their own files.
    pub(super) fn home(&self) -> PathBuf {
        self.0.path().join("home")
    }

    /// The folder outside the project that is mounted by its absolute path.
    pub(super) fn host_folder(&self) -> PathBuf {
        self.0.path().join("host")
    }

    /// Writes a tracked file in all checkouts, as if each had pulled the change.
    pub(super) fn write(&self, name: &str, text: &str) {
        for checkout in self.checkouts() {
            write_file(&checkout.join(name), text);
        }
    }

    pub(super) fn edit_settings(&self, version: &str) {
        self.write("conf/setting", version);
        self.write("app.conf", version);
    }

    /// Changes one file of the writable folder, and replaces another by one with a new name.
    pub(super) fn edit_app(&self, version: &str) {
        self.write("app/version", version);

        for checkout in self.checkouts() {
            for old in checkout.join("app/code").read_dir().expect("a folder") {
                fs::remove_file(old.expect("an entry").path()).expect("it can be removed");
            }
        }
        self.write(&format!("app/code/{version}"), version);
    }

    /// Points the link at a copy of its folder, which has one more token.
    pub(super) fn repoint_link(&self, version: &str) {
        let first = self.path(Checkout::First);
        let disk = format!("disk{version}");
        succeed(Command::new("cp").args(["-a", "link/.", &disk]).current_dir(&first));
        let token = data_token(&format!("on disk {version}"));
        write_file(&first.join(&disk).join(format!("restored-{version}")), &token);

        fs::remove_file(first.join("link")).expect("it can be removed");
        symlink(disk, first.join("link")).expect("a link");
    }

    fn checkouts(&self) -> Vec<PathBuf> {
        let all = [Checkout::First, Checkout::Second, Checkout::Scratch];
        all.into_iter().map(|checkout| self.path(checkout)).filter(|path| path.exists()).collect()
    }

    /// Returns the address that makes the checkouts clones of one repository, which no other sequence has. Nothing
    /// connects to it.
    fn remote(&self) -> String {
        let unique_name = self.0.path().file_name().expect("it has a name");
        format!("https://git.invalid/team/shop{}.git", unique_name.display())
    }

    fn commit(&self) {
        self.git(Checkout::First, "init --quiet --template=");
        self.git(Checkout::First, &format!("remote add origin {}", self.remote()));
        self.git(Checkout::First, "add --all");
        self.git(
            Checkout::First,
            "-c user.name=user -c user.email=user@git.invalid commit -qm first",
        );
    }

    fn make_clone(&self, checkout: Checkout) {
        let target = self.path(checkout);
        self.git(Checkout::First, &format!("clone --quiet --template= . {}", target.display()));
        self.git(checkout, &format!("remote set-url origin {}", self.remote()));
    }

    fn git(&self, checkout: Checkout, line: &str) {
        let mut command = Command::new("git");
        command.args(line.split(' ')).current_dir(self.path(checkout)).env("HOME", self.home());
        // A hook of Git that runs the tests sets these variables to the repository of the workspace.
        command.env_remove("GIT_DIR").env_remove("GIT_INDEX_FILE").env_remove("GIT_WORK_TREE");
        succeed(&mut command);
    }
}

fn write_file(path: &Path, text: &str) {
    fs::create_dir_all(path.parent().expect("a folder")).expect("it can be created");
    fs::write(path, text).expect("it can be written");
}

/// Runs a command that prepares a step.
#[track_caller]
pub(super) fn succeed(command: &mut Command) {
    let output = command.output().expect("the command starts");
    assert!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
}
