//! Which of the ignored tests CI leaves out.

use std::{env, fs, process::Command};

use tempfile::TempDir;

const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../.ci/skip-flags");

/// Returns the flags for a workspace with two ignored tests, when only these variables are set.
fn flags_with(variables: &[&str]) -> String {
    // The attribute is split, so that the script does not find it in this file.
    let attribute = concat!("#[ign", "ore");
    let source = format!(
        "{attribute} = \"needs a Docker Engine and SWARM_A: --include-ignored\"]\n\
         fn needs_a() {{}}\n\
         fn needs_nothing() {{}}\n    \
         {attribute} = \"needs SWARM_A and SWARM_B: --include-ignored\"]\n    \
         async fn needs_both() {{}}\n"
    );
    let workspace = TempDir::new().expect("a folder");
    fs::write(workspace.path().join("tests.rs"), source).expect("it is writable");

    let output = Command::new(SCRIPT)
        .current_dir(workspace.path())
        .env_clear()
        .env("PATH", env::var("PATH").expect("a path"))
        .envs(variables.iter().map(|name| (name, "set")))
        .output()
        .expect("it starts");

    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).expect("text")
}

#[test]
fn ignored_test_is_skipped_once_unless_all_its_variables_are_set() {
    assert_eq!(flags_with(&[]), "--skip=needs_a\n--skip=needs_both\n");
    assert_eq!(flags_with(&["SWARM_A"]), "--skip=needs_both\n");
    assert_eq!(flags_with(&["SWARM_A", "SWARM_B"]), "");
}
