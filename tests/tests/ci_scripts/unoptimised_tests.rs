//! Which calls of the compiler lose their optimisation.

use std::process::Command;

const WRAPPER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../.cargo/unoptimised-tests.sh");

fn stays_optimised(flags: &str) -> bool {
    let output = Command::new(WRAPPER).arg("echo").args(flags.split(' ')).output();
    let passed_flags = String::from_utf8(output.expect("it starts").stdout).expect("text");

    assert!(passed_flags.starts_with(flags), "{passed_flags}");
    !passed_flags.contains("opt-level=0")
}

#[test]
fn only_the_tests_of_a_debug_build_are_unoptimised() {
    assert!(!stays_optimised("-C opt-level=s -C debug-assertions=on --test"));
    assert!(stays_optimised("-C opt-level=s -C debug-assertions=on"));
    assert!(stays_optimised("-C opt-level=3 --test"));
}
