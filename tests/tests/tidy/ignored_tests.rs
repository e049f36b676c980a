//! A test is left out only for a known reason, and in a form with which one of the tiers of checks runs it.

use crate::{
    assert_none,
    sources::{Source, sources},
};

/// The attribute that leaves out a test that an ordinary user cannot run.
const NEEDS_ROOT: &str =
    r#"#[cfg_attr(not(feature = "root-tests"), ignore = "needs root: --features root-tests")]"#;

/// The attribute that leaves a test to CI.
const IS_SLOW: &str =
    r#"#[cfg_attr(not(feature = "slow-tests"), ignore = "slow: --features slow-tests")]"#;

/// The start of the attribute that leaves out a test which needs one of the [`PREREQUISITES`]. Not
/// every machine can run a Docker Engine, or has a browser.
const NEEDS_ENGINE: &str = r#"#[cfg_attr(not(feature = "engine"), ignore = "needs "#;

/// What such a test may need. CI installs all of them.
const PREREQUISITES: [&str; 7] =
    ["a Docker Engine", "Chromium", "debhelper", "golang-cfssl", "nginx", "promtool", "restic"];

/// The start of the attribute that always leaves out a test. It is split, so that this file does not contain it.
const ALWAYS_IGNORED: &str = concat!("#[ign", "ore");

/// The variables with which CI provides programs and files to the tests that are always left out.
const PROVIDED_VARIABLES: [&str; 6] = [
    "SWARM_COMPOSE_CASES",
    "SWARM_TEST_COMPOSE",
    "SWARM_TEST_RELEASED",
    "SWARM_TEST_RESTIC",
    "SWARM_TEST_SEAWEEDFS",
    "SWARM_TEST_TRAEFIK",
];

/// The test programs whose long tests a part of `just release-check` runs.
const PROGRAMS_WITH_LONG_TESTS: [&str; 4] = [
    "tests/tests/e2e/",
    "tests/tests/injected_bugs.rs",
    "tests/tests/scenarios/",
    "tests/tests/seeds.rs",
];

/// A line with the attribute [`ALWAYS_IGNORED`], and the line after it.
struct IgnoredTest<'a> {
    path: &'a str,
    attribute: &'a str,
    next_line: &'a str,
}

impl IgnoredTest<'_> {
    /// Whether `.ci/long-tests` or `.ci/skip-flags` can read the attribute, and a check will run the test.
    fn has_known_reason(&self) -> bool {
        let Some(reason) = self.reason() else { return false };

        let is_long = reason == "long" || reason.starts_with("long, and needs ");
        if is_long {
            return PROGRAMS_WITH_LONG_TESTS.iter().any(|program| self.path.starts_with(program));
        }
        reason.starts_with("needs ") && PROVIDED_VARIABLES.iter().any(|name| reason.contains(name))
    }

    fn reason(&self) -> Option<&str> {
        let quoted = self.attribute.strip_prefix(ALWAYS_IGNORED)?.strip_prefix(" = \"")?;
        quoted.strip_suffix(": --include-ignored\"]")
    }
}

fn always_ignored_tests(sources: &[Source]) -> Vec<IgnoredTest<'_>> {
    let mut tests = Vec::new();
    for source in sources {
        for (line, next_line) in source.text.lines().zip(source.text.lines().skip(1)) {
            if line.contains(ALWAYS_IGNORED) {
                tests.push(IgnoredTest { path: &source.path, attribute: line.trim(), next_line });
            }
        }
    }
    tests
}

/// Returns the name of the function that a line begins.
fn function_name(line: &str) -> Option<&str> {
    let (_, after_keyword) = line.split_once("fn ")?;
    after_keyword.split_once('(').map(|(name, _)| name)
}

/// Whether a line is a `cfg_attr` that ignores a test for a reason that is not allowed.
fn ignores_test_without_known_reason(line: &str) -> bool {
    let attribute = line.trim_start();
    let ignores_test = attribute.starts_with("#[cfg_attr(") && attribute.contains(" ignore");
    if !ignores_test || attribute == NEEDS_ROOT || attribute == IS_SLOW {
        return false;
    }

    let is_named = |prerequisite| attribute.starts_with(&format!("{NEEDS_ENGINE}{prerequisite}: "));
    !PREREQUISITES.iter().any(is_named)
}

#[test]
fn features_leave_out_tests_only_for_known_reasons() {
    let mut unexplained = Vec::new();
    for source in sources() {
        for line in source.text.lines().filter(|line| ignores_test_without_known_reason(line)) {
            unexplained.push(format!("{}: {}", source.path, line.trim()));
        }
    }

    assert_none("tests that a feature leaves out for an unknown reason", &unexplained);
}

#[test]
fn tests_are_always_ignored_only_for_their_length_or_a_variable() {
    let sources = sources();

    let mut unexplained = Vec::new();
    for test in always_ignored_tests(&sources) {
        if !test.has_known_reason() || function_name(test.next_line).is_none() {
            unexplained.push(format!("{}: {}", test.path, test.attribute));
        }
    }

    assert_none("attributes that no check reads, or not above their function", &unexplained);
}

/// CI skips an ignored test by its name, which also skips every test whose name contains that one.
#[test]
fn name_of_an_ignored_test_is_part_of_no_other() {
    let sources = sources();
    let lines = sources.iter().flat_map(|source| source.text.lines());
    let all_names = Vec::from_iter(lines.filter_map(function_name));

    let mut ambiguous = Vec::new();
    for test in always_ignored_tests(&sources) {
        let Some(name) = function_name(test.next_line) else { continue };
        if all_names.iter().filter(|other| other.contains(name)).count() > 1 {
            ambiguous.push(format!("{}: {name}", test.path));
        }
    }

    assert_none("ignored tests whose names select other tests too", &ambiguous);
}

/// Returns the text of each top-level test of a file, from the line after `#[test]` to its end.
fn test_functions(source: &Source) -> impl Iterator<Item = &str> {
    let after_each_attribute = source.text.split("\n#[test]\n").skip(1);
    after_each_attribute.filter_map(|rest| rest.split("\n}\n").next())
}

/// Checks that each end-to-end test that starts a Docker Engine has the attribute [`NEEDS_ENGINE`], or is always ignored.
/// CI has an engine, so a test without the attribute would fail only for users who have none.
#[test]
fn tests_that_start_an_engine_say_so() {
    let starting_calls = ["Engine::isolated(", "Engine::start(", "Engine::on(", "Hosts::start("];

    let mut unmarked = Vec::new();
    for source in sources().iter().filter(|source| source.path.contains("/e2e/")) {
        for test in test_functions(source) {
            let starts_engine = starting_calls.iter().any(|call| test.contains(call));
            let is_left_out = test.contains(NEEDS_ENGINE) || test.contains(ALWAYS_IGNORED);
            if starts_engine && !is_left_out {
                let first_line = test.lines().next().unwrap_or_default();
                unmarked.push(format!("{}: {first_line}", source.path));
            }
        }
    }

    assert_none("tests that need an engine, without the attribute", &unmarked);
}
