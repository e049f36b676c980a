//! How the programs of a release are built and kept.

use std::{
    env, fs,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
    process::{Command, Output},
};

use tempfile::TempDir;

const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../.ci/released");
const CARGO: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/ci_scripts/fake-cargo.sh");

/// A repository whose last release has the tag `first`, and whose file `code` has changed since.
struct Repository {
    folder: TempDir,
}

impl Repository {
    fn new() -> Self {
        let repository = Self { folder: TempDir::new().expect("a folder") };

        repository.write("code", "released code");
        repository.write("Cargo.toml", "released manifest\n[profile.dev]\nreleased settings\n");
        repository.git("init");
        repository.git("add code Cargo.toml");
        repository.git("-c user.name=test -c user.email=test@example.com commit -m release");
        repository.git("tag first");

        repository.write("code", "present code");
        repository.write("Cargo.toml", "present manifest\n[profile.dev]\npresent settings\n");
        repository.write("justfile", "profile := 'release'\nlast_release := 'first'\n");
        symlink(CARGO, repository.path("cargo")).expect("a link");
        repository
    }

    fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    fn write(&self, name: &str, text: &str) {
        fs::write(self.path(name), text).expect("it is writable");
    }

    /// Runs a program without the user's variables, which could name another repository or cache.
    fn run(&self, program: &str, line: &str) -> Output {
        let folder = self.folder.path();
        let search_path = format!("{}:{}", folder.display(), env::var("PATH").expect("a path"));

        let mut command = Command::new(program);
        command.args(line.split(' ')).current_dir(folder).env_clear();
        command.env("PATH", search_path).env("HOME", folder);
        command.output().expect("it starts")
    }

    fn git(&self, line: &str) {
        let output = self.run("git", line);
        assert!(output.status.success(), "{output:?}");
    }

    /// Returns the folder that the script prints.
    fn build(&self, line: &str) -> PathBuf {
        let output = self.run(SCRIPT, line);
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).expect("text").trim_end().into()
    }

    /// A line for each run of cargo, with its wrapper and its arguments.
    fn builds(&self) -> Vec<String> {
        let log = fs::read_to_string(self.path("builds")).unwrap_or_default();
        log.lines().map(str::to_owned).collect()
    }
}

fn assert_has_released_programs(folder: &Path) {
    for name in ["swarmd", "swarmctl"] {
        assert_eq!(fs::read_to_string(folder.join(name)).expect("a program"), "released code");
    }
}

#[test]
fn last_release_is_built_once_from_its_commit() {
    let repository = Repository::new();

    let folder = repository.build("dev");

    assert!(folder.ends_with(".cache/swarm-releases/first/dev"), "{}", folder.display());
    assert_has_released_programs(&folder);
    assert_eq!(repository.build("dev first"), folder);
    assert_eq!(repository.builds().len(), 1);
}

#[test]
fn debug_build_shares_the_target_folder_but_not_the_crates_or_programs_of_the_workspace() {
    let repository = Repository::new();

    repository.build("dev");
    repository.build("dev HEAD");

    let leftovers = fs::read_dir(repository.path("target/debug")).expect("the shared folder");
    assert_eq!(leftovers.count(), 0);

    let builds = repository.builds();
    let wrappers = Vec::from_iter(builds.iter().filter_map(|build| build.split(' ').next()));
    assert_ne!(wrappers[0], wrappers[1]);
}

#[test]
fn only_a_debug_build_takes_the_profiles_of_the_workspace() {
    let repository = Repository::new();
    let manifest_of = |profile| {
        repository.build(profile);
        fs::read_to_string(repository.path("manifest")).expect("cargo has run")
    };

    assert_eq!(manifest_of("dev"), "released manifest\n[profile.dev]\npresent settings\n");
    assert_eq!(manifest_of("release"), "released manifest\n[profile.dev]\nreleased settings\n");
}

#[test]
fn optimised_build_has_a_target_folder_of_its_own() {
    let repository = Repository::new();

    assert_has_released_programs(&repository.build("release"));

    assert!(!repository.path("target").exists());
}

#[test]
fn commit_outside_the_history_has_its_own_exit_code() {
    let repository = Repository::new();

    assert_eq!(repository.run(SCRIPT, "dev e50676cc").status.code(), Some(3));
}

#[test]
fn failed_build_is_repeated() {
    let repository = Repository::new();
    repository.write("fails", "");
    assert_eq!(repository.run(SCRIPT, "dev").status.code(), Some(101));

    fs::remove_file(repository.path("fails")).expect("a file");

    assert_has_released_programs(&repository.build("dev"));
}
