//! The programs under test.

use std::{
    env, fs,
    path::{Path, PathBuf},
    process::Stdio,
    sync::OnceLock,
};

/// The variable that names a folder with programs to test instead of those of this workspace, such
/// as an optimised build.
const FOLDER_VARIABLE: &str = "SWARM_TEST_PROGRAMS";

/// Returns the path of a program. All are built once for all tests of this process.
pub(crate) fn binary(name: &str) -> &'static Path {
    static PROGRAMS: OnceLock<Vec<PathBuf>> = OnceLock::new();
    let programs = PROGRAMS.get_or_init(|| match env::var_os(FOLDER_VARIABLE) {
        Some(folder) => list_folder(Path::new(&folder)),
        None => build_workspace(),
    });

    let program = programs.iter().find(|path| path.ends_with(name));
    program.unwrap_or_else(|| panic!("{name} is among the programs under test"))
}

fn list_folder(folder: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(folder).expect("the folder of the programs exists");
    entries.flatten().map(|entry| entry.path()).collect()
}

/// Builds the programs of this workspace, and returns their paths.
fn build_workspace() -> Vec<PathBuf> {
    let output = tests::cargo::command()
        .args(["build", "--workspace", "--bins", "--locked", "--message-format=json"])
        // With other features, cargo would compile many crates again. A test among the targets turns on
        // those of the dev-dependencies.
        .args(["--test", "tidy"])
        .args(cfg!(feature = "injected-bugs").then_some("--features=tests/injected-bugs"))
        .args(cfg!(feature = "engine").then_some("--features=tests/engine"))
        .args(cfg!(feature = "slow-tests").then_some("--features=tests/slow-tests"))
        .current_dir(env!("CARGO_MANIFEST_DIR"))
        .stderr(Stdio::inherit())
        .output()
        .expect("cargo runs");
    assert!(output.status.success(), "the programs can be built");

    output
        .stdout
        .split(|byte| *byte == b'\n')
        .filter_map(|line| serde_json::from_slice::<serde_json::Value>(line).ok())
        .filter_map(|message| Some(PathBuf::from(message.get("executable")?.as_str()?)))
        .collect()
}
