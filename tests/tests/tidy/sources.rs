//! Rules for source files: their size, the tests that may be left out, and the purity of `logic`. Also checks that
//! only one module uses the field `Service.stable`.

use std::{
    fs,
    path::{Path, PathBuf},
};

use crate::{assert_none, root};

const LINES_MAX: usize = 500;

/// The attribute that leaves out a test that an ordinary user cannot run.
const NEEDS_ROOT: &str =
    r#"#[cfg_attr(not(feature = "root-tests"), ignore = "needs root: --features root-tests")]"#;

/// The start of the attribute that leaves out a test which needs one of the [`PREREQUISITES`]. Not
/// every machine can run a Docker Engine, or has a browser.
const NEEDS_ENGINE: &str = r#"#[cfg_attr(not(feature = "engine"), ignore = "needs "#;

/// What such a test may need. CI installs all of them.
const PREREQUISITES: [&str; 7] =
    ["a Docker Engine", "Chromium", "debhelper", "golang-cfssl", "nginx", "promtool", "restic"];

/// The start of the attribute that always leaves out a test. It is split, so that this file does not contain it.
const ALWAYS_IGNORED: &str = concat!("#[ign", "ore");

/// The variables with which CI provides programs and files to the tests that are always left out.
const PROVIDED_VARIABLES: [&str; 4] =
    ["SWARM_COMPOSE_CASES", "SWARM_TEST_COMPOSE", "SWARM_TEST_RELEASED", "SWARM_TEST_TRAEFIK"];

/// A source file or page, with its path relative to the workspace.
pub(crate) struct Source {
    pub(crate) path: String,
    pub(crate) text: String,
}

impl Source {
    /// The text before the modules that are only for tests.
    pub(crate) fn shipped(&self) -> &str {
        let below = ["\nmod tests {", "\npub mod testing {"];
        let ends = below.iter().filter_map(|module| self.text.find(module));
        &self.text[..ends.min().unwrap_or(self.text.len())]
    }

    /// The lines outside comments, numbered from one.
    fn code(&self) -> impl Iterator<Item = (usize, &str)> {
        self.text
            .lines()
            .enumerate()
            .filter(|(_, line)| !line.trim_start().starts_with("//"))
            .map(|(index, line)| (index + 1, line))
    }
}

pub(crate) fn sources() -> Vec<Source> {
    read(&["protocol", "actors", "node", "cli", "tests"], "rs")
}

/// The pages of the documentation.
pub(crate) fn pages() -> Vec<Source> {
    read(&["ARCHITECTURE.md", "CHANGELOG.md", "README.md", "docs"], "md")
}

fn read(paths: &[&str], extension: &str) -> Vec<Source> {
    let root = root();
    let mut found = Vec::new();
    for path in paths {
        collect(root.join(path), extension, &mut found);
    }
    found.sort();
    let relative =
        |path: &Path| path.strip_prefix(&root).expect("found below the root").display().to_string();
    found
        .iter()
        .map(|path| Source {
            path: relative(path),
            text: fs::read_to_string(path).expect("a file of the project is readable"),
        })
        .collect()
}

fn collect(path: PathBuf, extension: &str, found: &mut Vec<PathBuf>) {
    if path.is_dir() {
        for entry in fs::read_dir(path).expect("a folder of the workspace is readable") {
            collect(entry.expect("an entry is readable").path(), extension, found);
        }
    } else if path.extension().is_some_and(|suffix| suffix == extension) {
        found.push(path);
    }
}

fn complaints(sources: &[Source], complain: impl Fn(&Source) -> Vec<String>) -> Vec<String> {
    sources.iter().flat_map(complain).collect()
}

#[test]
fn files_are_short() {
    let long = complaints(&sources(), |source| {
        let lines = source.text.lines().count();
        let long = lines > LINES_MAX;
        Vec::from_iter(long.then(|| format!("{}: {lines} lines, {LINES_MAX} at most", source.path)))
    });
    assert_none("long files", &long);
}

#[test]
fn files_say_what_they_are_for() {
    let silent = complaints(&sources(), |source| {
        let silent = !source.text.starts_with("//!");
        Vec::from_iter(silent.then(|| format!("{}: no `//!` at the top", source.path)))
    });
    assert_none("files without a purpose", &silent);
}

/// Whether a line is a `cfg_attr` that ignores a test for a reason that is not allowed. A test may
/// be ignored only because it needs root or one of the `PREREQUISITES`.
fn ignores_test_without_known_reason(line: &str) -> bool {
    let attribute = line.trim_start();
    let ignores_test = attribute.starts_with("#[cfg_attr(") && attribute.contains(" ignore");
    if !ignores_test || attribute == NEEDS_ROOT {
        return false;
    }

    let is_named = |prerequisite| attribute.starts_with(&format!("{NEEDS_ENGINE}{prerequisite}: "));
    !PREREQUISITES.iter().any(is_named)
}

/// Whether a line ignores a test only until one of the `PROVIDED_VARIABLES` is set, in the form that
/// `.ci/skip-flags` reads.
fn ignores_test_for_variable(line: &str, next_line: &str) -> bool {
    let attribute = line.trim_start();
    let has_form = attribute.starts_with(&format!("{ALWAYS_IGNORED} = \"needs "))
        && attribute.ends_with(": --include-ignored\"]");
    let names_variable = PROVIDED_VARIABLES.iter().any(|variable| attribute.contains(variable));

    has_form && names_variable && next_line.contains("fn ")
}

#[test]
fn tests_are_always_ignored_only_for_a_variable() {
    let unexplained = complaints(&sources(), |source| {
        let next_lines = source.text.lines().skip(1);
        let pairs = source.text.lines().zip(next_lines);
        pairs
            .filter(|(line, _)| line.contains(ALWAYS_IGNORED))
            .filter(|(line, next_line)| !ignores_test_for_variable(line, next_line))
            .map(|(line, _)| format!("{}: {}", source.path, line.trim()))
            .collect()
    });
    assert_none("ignored tests that name no variable, or not above their function", &unexplained);
}

#[test]
fn sources_contain_no_open_work() {
    // The words are split, so that this file does not contain them.
    let words = [["TO", "DO"].concat(), ["FIX", "ME"].concat()];
    let is_open_work = |line: &str| {
        words.iter().any(|word| line.contains(word)) || ignores_test_without_known_reason(line)
    };

    let open = complaints(&sources(), |source| {
        let lines = source.text.lines().enumerate();
        lines
            .filter(|(_, line)| is_open_work(line))
            .map(|(index, line)| format!("{}:{}: {}", source.path, index + 1, line.trim()))
            .collect()
    });
    assert_none("open work that is no issue", &open);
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

#[test]
fn logic_is_pure() {
    let banned = ["actix", "tokio", "async ", ".await", "now()", "thread_rng"];
    let impure = complaints(&sources(), |source| {
        let pure = ["/logic/", "/logic.rs", "raft/membership/force_new_cluster.rs"];
        let logic = pure.iter().any(|part| source.path.contains(part));
        if !logic || source.path.ends_with("tests.rs") {
            return Vec::new();
        }
        source
            .code()
            .filter(|(_, line)| banned.iter().any(|word| line.contains(word)))
            .map(|(number, line)| format!("{}:{number}: {}", source.path, line.trim()))
            .collect()
    });
    assert_none("logic that is not pure", &impure);
}

#[test]
fn selects_are_biased() {
    let unbiased = complaints(&sources(), |source| {
        let lines: Vec<_> = source.code().collect();
        let marker = ["select", "! {"].concat();
        lines
            .iter()
            .enumerate()
            .filter(|(_, (_, line))| line.contains(&marker))
            .filter(|(at, _)| !lines.get(at + 1).is_some_and(|(_, next)| next.contains("biased;")))
            .map(|(_, (number, line))| format!("{}:{number}: {}", source.path, line.trim()))
            .collect()
    });
    assert_none("selects that draw from the runtime's generator", &unbiased);
}

#[test]
fn list_of_actors_names_every_child_of_the_tree() {
    let read = |path: &str| fs::read_to_string(root().join(path)).expect("a file of the project");
    let tree = read("actors/manager/src/tree.rs") + &read("actors/manager/src/leadership/loops.rs");
    let map = read("docs/internals/actors.md");
    let children: Vec<_> = tree
        .lines()
        .filter_map(|line| line.trim().strip_prefix("pub ")?.split_once(": Address<"))
        .map(|(name, _)| name)
        .collect();
    assert!(!children.is_empty(), "no child was found: the search is wrong");
    let unnamed: Vec<_> = children
        .iter()
        .filter(|name| !map.contains(&format!("`{}`", name.replace('_', "-"))))
        .map(|name| format!("{name} has no line in docs/internals/actors.md"))
        .collect();
    assert_none("children", &unnamed);
}

#[test]
fn sources_name_no_machine_or_registry() {
    let banned = [["/wo", "rk/"].concat(), ["/ro", "ot/"].concat(), ["crates.", "io"].concat()];
    let named = complaints(&sources(), |source| {
        let lines = source.text.lines().enumerate();
        lines
            .filter(|(_, line)| banned.iter().any(|word| line.contains(word)))
            .map(|(index, line)| format!("{}:{}: {}", source.path, index + 1, line.trim()))
            .collect()
    });
    assert_none("machines or registries named in the sources", &named);
}

#[test]
fn modules_with_a_folder_are_in_its_mod_file() {
    let has_folder = |source: &Source| root().join(source.path.trim_end_matches(".rs")).is_dir();
    let beside = sources().into_iter().filter(has_folder).map(|source| source.path);
    assert_none("files that belong in their folder, as mod.rs", &Vec::from_iter(beside));
}

/// Whether a line uses a field named `stable`, as opposed to a method such as `stable_version`.
fn uses_stable_field(line: &str) -> bool {
    let continues_name = |next: char| next.is_alphanumeric() || next == '_';
    line.split(".stable").skip(1).any(|rest| !rest.starts_with(continues_name))
}

/// `Service.stable` also carries the runs and canaries, which a direct assignment would drop.
#[test]
fn only_one_module_uses_the_stable_field_of_services() {
    const OWNER: &str = "protocol/src/objects/stable.rs";

    let uses = complaints(&sources(), |source| {
        let is_shipped = source.path.contains("/src/") && !source.path.contains("tests");
        if !is_shipped || source.path == OWNER {
            return Vec::new();
        }

        source
            .code()
            .filter(|(_, line)| uses_stable_field(line))
            .map(|(number, _)| format!("{}:{number}: use the methods in {OWNER}", source.path))
            .collect()
    });
    assert_none("direct uses of `Service.stable`", &uses);
}
