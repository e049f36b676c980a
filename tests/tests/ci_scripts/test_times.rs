//! The times that CI records for tests.

use std::{env, fs, process::Command};

const RUNNER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../.ci/timed-test");
const FILTER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../.ci/test-times.awk");

/// Runs another test of this program, so that a change in the output of the test harness is noticed.
#[test]
fn each_test_and_program_gets_a_row() {
    let test = "long_tests::tests_are_listed_if_their_reason_is_their_length";
    let program = env::current_exe().expect("this program");
    let tested = Command::new(RUNNER).arg(&program).arg(test).output().expect("it starts");

    let heading = format!("     Running main.rs ({})\n", program.display());
    let log = tempfile::NamedTempFile::new().expect("a file");
    fs::write(&log, [heading.into_bytes(), tested.stdout].concat()).expect("it is writable");

    let filtered = Command::new("awk").args(["-f", FILTER]).arg(log.path()).output();
    let table = String::from_utf8(filtered.expect("awk starts").stdout).expect("text");

    let mut timed = Vec::new();
    for row in table.lines() {
        let [kind, seconds, name] = Vec::from_iter(row.split('\t'))[..] else { panic!("{row}") };
        assert!(seconds.parse::<f64>().is_ok(), "{row}");
        timed.push(format!("{kind}: {name}"));
    }
    assert_eq!(timed, [format!("test: ci_scripts {test}"), "program: ci_scripts".to_owned()]);
}
