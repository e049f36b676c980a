//! How `just release-check` runs its parts, resumes and reports.

use std::{
    env, fs,
    process::{Command, Output},
};

use tempfile::TempDir;

const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../.ci/release-check");

/// Each part logs its name. `drill` fails while the file `target/broken` exists, and `control` depends on one folder.
const PARTS: &str = "drill\t.\techo drill >>target/runs; test ! -e target/broken\n\
                     control\tcases\techo control >>target/runs\n";

const TOOLS: &str =
    "provide_all_tools() { echo tools >>target/runs; }\nprint_unavailable() { :; }\n";

struct Workspace {
    folder: TempDir,
}

/// What one call of the script has done.
struct Call {
    exit_code: Option<i32>,
    /// The parts that have run, with `tools` for the installation.
    runs: Vec<String>,
    /// Standard output and error, with single spaces between words.
    text: String,
}

impl Workspace {
    fn new() -> Self {
        let workspace = Self { folder: TempDir::new().expect("a folder") };

        workspace.write(".ci/release-parts.tsv", PARTS);
        workspace.write(".ci/tools.sh", TOOLS);
        workspace.write(".gitignore", "target");
        workspace.write("cases/up.sh", "first");
        workspace.write("main.rs", "first");
        workspace.write("target/runs", "");

        assert!(workspace.run("git", &["init"]).status.success());
        assert!(workspace.run("git", &["add", "."]).status.success());
        workspace
    }

    /// A workspace in which both parts have passed.
    fn checked() -> Self {
        let workspace = Self::new();
        assert_eq!(workspace.check(&[]).runs, ["tools", "drill", "control"]);
        workspace
    }

    fn write(&self, name: &str, text: &str) {
        let path = self.folder.path().join(name);
        fs::create_dir_all(path.parent().expect("a folder")).expect("it can be created");
        fs::write(path, text).expect("it is writable");
    }

    fn remove(&self, name: &str) {
        fs::remove_file(self.folder.path().join(name)).expect("a file");
    }

    /// Runs a program without the user's variables, which could name another repository or target folder.
    fn run(&self, program: &str, arguments: &[&str]) -> Output {
        let mut command = Command::new(program);
        command.args(arguments).current_dir(self.folder.path());
        command.env_clear().env("PATH", env::var("PATH").expect("a path"));
        command.output().expect("it starts")
    }

    fn check(&self, arguments: &[&str]) -> Call {
        self.write("target/runs", "");

        let output = self.run(SCRIPT, arguments);

        let runs = fs::read_to_string(self.folder.path().join("target/runs")).expect("the log");
        let text = String::from_utf8([output.stdout, output.stderr].concat()).expect("text");
        Call {
            exit_code: output.status.code(),
            runs: runs.lines().map(str::to_owned).collect(),
            text: Vec::from_iter(text.split_whitespace()).join(" "),
        }
    }
}

#[test]
fn parts_that_have_passed_do_not_run_again() {
    let call = Workspace::checked().check(&[]);

    assert_eq!(call.exit_code, Some(0));
    assert!(call.runs.is_empty(), "{:?}", call.runs);
    assert!(call.text.contains("2 of 2 parts have passed"), "{}", call.text);
}

#[test]
fn failure_stops_no_other_part_and_is_the_only_one_to_be_repeated() {
    let workspace = Workspace::new();
    workspace.write("target/broken", "");

    let first = workspace.check(&[]);
    assert_eq!(first.exit_code, Some(1));
    for text in ["drill failed", "drill.log", "control passed"] {
        assert!(first.text.contains(text), "{text}: {}", first.text);
    }

    workspace.remove("target/broken");
    let second = workspace.check(&[]);
    assert_eq!(second.exit_code, Some(0));
    assert_eq!(second.runs, ["tools", "drill"]);
}

#[test]
fn edited_new_and_deleted_files_repeat_the_parts_that_depend_on_them() {
    let workspace = Workspace::checked();

    workspace.write("main.rs", "second");
    assert_eq!(workspace.check(&[]).runs, ["tools", "drill"]);

    workspace.write("cases/down.sh", "not added to Git");
    assert_eq!(workspace.check(&[]).runs, ["tools", "drill", "control"]);

    workspace.remove("main.rs");
    assert_eq!(workspace.check(&[]).runs, ["tools", "drill"]);
}

#[test]
fn named_part_runs_alone_and_the_summary_has_all() {
    let call = Workspace::new().check(&["control"]);

    assert_eq!(call.exit_code, Some(0));
    assert_eq!(call.runs, ["tools", "control"]);
    assert!(call.text.contains("drill not run"), "{}", call.text);
}

#[test]
fn summary_runs_nothing_and_fails_for_an_outdated_result() {
    let workspace = Workspace::checked();
    workspace.write("main.rs", "second");

    let call = workspace.check(&["--summary"]);

    assert_eq!(call.exit_code, Some(1));
    assert!(call.runs.is_empty(), "{:?}", call.runs);
    assert!(call.text.contains("drill outdated"), "{}", call.text);
}

#[test]
fn part_that_selects_no_test_fails() {
    let workspace = Workspace::new();
    let parts = "none\t.\techo 'test result: ok. 0 passed'\n\
                 some\t.\techo 'test result: ok. 0 passed'; echo 'test result: ok. 1 passed'";
    workspace.write(".ci/release-parts.tsv", parts);

    let call = workspace.check(&[]);

    assert_eq!(call.exit_code, Some(1));
    assert!(
        call.text.contains("none failed") && call.text.contains("some passed"),
        "{}",
        call.text
    );
}

#[test]
fn parts_test_the_programs_of_the_workspace() {
    let workspace = Workspace::new();
    workspace.write(".ci/release-parts.tsv", "drill\t.\ttest ! -v SWARM_TEST_PROGRAMS\n");

    let output = workspace.run("env", &["SWARM_TEST_PROGRAMS=released", SCRIPT]);

    assert!(output.status.success(), "{output:?}");
}

#[test]
fn target_folder_is_no_input_although_git_does_not_ignore_it() {
    let workspace = Workspace::new();
    workspace.remove(".gitignore");

    assert_eq!(workspace.check(&[]).exit_code, Some(0));
}

#[test]
fn unknown_part_is_refused_before_any_runs() {
    let call = Workspace::new().check(&["drill", "dril"]);

    assert_eq!(call.exit_code, Some(2));
    assert!(call.runs.is_empty(), "{:?}", call.runs);
    assert!(call.text.contains("choose from drill control"), "{}", call.text);
}
