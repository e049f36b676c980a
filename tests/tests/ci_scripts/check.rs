//! What `just check` runs for a change.

use std::{
    env, fs,
    os::unix::fs::symlink,
    process::{Command, Output},
};

use tempfile::TempDir;

const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../.ci/check");

/// A repository with the layout of this one. Its `cargo` does nothing.
struct Workspace {
    folder: TempDir,
}

impl Workspace {
    fn new() -> Self {
        Self::with_cargo("/bin/true")
    }

    fn with_cargo(program: &str) -> Self {
        let workspace = Self { folder: TempDir::new().expect("a folder") };
        symlink(program, workspace.folder.path().join("cargo")).expect("a link");

        workspace.write("Cargo.toml", "[workspace]");
        workspace.write("cli/Cargo.toml", "name = \"swarmctl\"");
        workspace.write("cli/src/main.rs", "");
        workspace.write("cli/compose/Cargo.toml", "name = \"compose\"");
        workspace.write("cli/compose/tests/cases/main.rs", r#"include_str!("../docs/keys.md")"#);
        workspace.write("tests/Cargo.toml", "name = \"tests\"");
        workspace.write("tests/tests/e2e/main.rs", "");
        workspace.write("tests/tests/injected_bugs.rs", "");

        workspace.git("init");
        workspace.commit();
        workspace
    }

    fn write(&self, name: &str, text: &str) {
        let path = self.folder.path().join(name);
        fs::create_dir_all(path.parent().expect("a folder")).expect("it can be created");
        fs::write(path, text).expect("it is writable");
    }

    /// Runs a program without the user's variables, which could name another repository.
    fn run(&self, program: &str, line: &str) -> Output {
        let folder = self.folder.path();
        let search_path = format!("{}:{}", folder.display(), env::var("PATH").expect("a path"));

        let mut command = Command::new(program);
        command.args(line.split(' ')).current_dir(folder).env_clear().env("PATH", search_path);
        command.output().expect("it starts")
    }

    fn git(&self, line: &str) {
        let output = self.run("git", line);
        assert!(output.status.success(), "{output:?}");
    }

    fn commit(&self) {
        self.git("add .");
        self.git("-c user.name=test -c user.email=test@example.com commit -m change");
    }

    /// Returns the commands that the script has run.
    fn check(&self, commit: &str) -> String {
        let output = self.run(SCRIPT, commit);
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).expect("text")
    }
}

fn commands_after_changing(file: &str) -> String {
    let workspace = Workspace::new();
    workspace.write(file, "#[test]");
    workspace.check("HEAD")
}

#[test]
fn file_selects_the_tests_of_its_innermost_crate() {
    let commands = commands_after_changing("cli/compose/src/new file.rs");

    for part in ["fmt", "-p compose --all-targets", "-p compose --lib", "--test cases", "tidy"] {
        assert!(commands.contains(part), "{part}: {commands}");
    }
    assert!(!commands.contains("--bin swarmctl"), "{commands}");
}

#[test]
fn page_of_the_manual_selects_the_tests_of_swarmctl() {
    let commands = commands_after_changing("docs/page.md");

    assert!(commands.contains("--bin swarmctl"), "{commands}");
    assert!(!commands.contains("compose"), "{commands}");
}

#[test]
fn lock_file_selects_all_crates_but_no_end_to_end_test() {
    let commands = commands_after_changing("Cargo.lock");

    assert!(commands.contains("--bin swarmctl") && commands.contains("-p compose"), "{commands}");
    assert!(!commands.contains("e2e"), "{commands}");
}

#[test]
fn end_to_end_test_selects_its_module() {
    let commands = commands_after_changing("tests/tests/e2e/stacks/waits.rs");

    assert!(
        commands.ends_with("--test e2e --features tests/slow-tests -- stacks::\n"),
        "{commands}"
    );
}

#[test]
fn helper_of_end_to_end_tests_selects_the_walkthrough() {
    let workspace = Workspace::new();
    workspace.write("tests/tests/e2e/daemon.rs", "");

    assert!(
        workspace
            .check("HEAD")
            .ends_with("--test e2e --features tests/slow-tests -- walkthrough::\n")
    );
}

#[test]
fn page_selects_the_crate_that_reads_it() {
    assert!(commands_after_changing("docs/keys.md").contains("-p compose"));
}

#[test]
fn injected_bugs_run_with_their_feature() {
    let commands = commands_after_changing("tests/tests/injected_bugs.rs");

    assert!(commands.ends_with("--features tests/injected-bugs\n"), "{commands}");
}

#[test]
fn recorded_traces_run_with_the_slow_tests() {
    let commands = commands_after_changing("tests/data/traces.tsv");

    assert!(commands.ends_with("--features tests/slow-tests\n"), "{commands}");
}

#[test]
fn committed_change_needs_an_earlier_commit() {
    let workspace = Workspace::new();
    workspace.write("cli/compose/src/lib.rs", "");
    workspace.commit();

    assert_eq!(workspace.run(SCRIPT, "HEAD").status.code(), Some(2));
    assert!(workspace.check("HEAD~1").contains("-p compose"));
}

#[test]
fn unknown_commit_is_refused() {
    let workspace = Workspace::new();
    workspace.write("cli/compose/src/lib.rs", "");

    assert_eq!(workspace.run(SCRIPT, "missing").status.code(), Some(2));
}

#[test]
fn failure_of_cargo_fails_the_check() {
    let workspace = Workspace::with_cargo("/bin/false");
    workspace.write("cli/compose/src/lib.rs", "");

    assert_eq!(workspace.run(SCRIPT, "HEAD").status.code(), Some(1));
}
