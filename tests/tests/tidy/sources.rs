//! Rules for source files: their size, the tests that may be left out, and the purity of `logic`. Also checks that
//! only one module uses the field `Service.stable`.

use std::{
    fs,
    path::{Path, PathBuf},
};

use crate::{assert_none, root};

const LINES_MAX: usize = 500;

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

#[test]
fn sources_contain_no_open_work() {
    // The words are split, so that this file does not contain them.
    let words = [["TO", "DO"].concat(), ["FIX", "ME"].concat()];
    let is_open_work = |line: &str| words.iter().any(|word| line.contains(word));

    let open = complaints(&sources(), |source| {
        let lines = source.text.lines().enumerate();
        lines
            .filter(|(_, line)| is_open_work(line))
            .map(|(index, line)| format!("{}:{}: {}", source.path, index + 1, line.trim()))
            .collect()
    });
    assert_none("open work that is no issue", &open);
}

#[test]
fn logic_is_pure() {
    let banned = ["actix", "tokio", "async ", ".await", "now()", "os_random", "make_rng"];
    let impure = complaints(&sources(), |source| {
        let pure = ["/logic/", "/logic.rs", "raft/membership/force_new_cluster.rs"];
        let logic = pure.iter().any(|part| source.path.contains(part));
        if !logic || source.path.ends_with("tests.rs") {
            return Vec::new();
        }
        source
            .code()
            .filter(|(_, line)| {
                // A field such as `awaited_uses` is not the keyword.
                let line = line.replace(".awaited", "");
                banned.iter().any(|word| line.contains(word))
            })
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
