//! Which of the ignored tests count as long.

use std::{fs, process::Command};

use tempfile::TempDir;

const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../.ci/long-tests");

#[test]
fn tests_are_listed_if_their_reason_is_their_length() {
    // The attribute is split, so that the script does not find it in this file.
    let attribute = concat!("#[ign", "ore");
    let source = format!(
        "{attribute} = \"long: --include-ignored\"]\n\
         fn many_seeds() {{}}\n\
         fn one_seed() {{}}\n\
         {attribute} = \"needs SWARM_A: --include-ignored\"]\n\
         fn needs_a() {{}}\n    \
         {attribute} = \"long, and needs SWARM_A: --include-ignored\"]\n    \
         async fn many_cases() {{}}\n"
    );
    let workspace = TempDir::new().expect("a folder");
    fs::write(workspace.path().join("tests.rs"), source).expect("it is writable");

    let output = Command::new(SCRIPT).current_dir(workspace.path()).output().expect("it starts");

    assert!(output.status.success(), "{output:?}");
    assert_eq!(String::from_utf8_lossy(&output.stdout), "many_cases\nmany_seeds\n");
}
