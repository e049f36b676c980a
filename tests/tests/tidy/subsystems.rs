//! Every subsystem of `actors/` has pure logic, tests and a design page.

use std::collections::BTreeSet;

use crate::{
    assert_none, root,
    sources::{Source, sources},
};

/// Returns the folder of a file if the file makes that folder a subsystem: it implements a control
/// loop (`Reconciler`), or it is a `mod.rs` that implements `Actor`. An actor in another file does
/// not count, because it is only a part of raft, the store or the reconciler.
fn subsystem_of(source: &Source) -> Option<&str> {
    let (folder, file) = source.path.rsplit_once('/')?;
    let is_for_tests =
        source.path.contains("/tests/") || ["tests.rs", "testing.rs"].contains(&file);
    if !folder.starts_with("actors/") || is_for_tests {
        return None;
    }

    let has_main_actor = file == "mod.rs" && implements(source, "Actor");
    (has_main_actor || implements(source, "Reconciler")).then_some(folder)
}

/// Whether a file implements a trait outside its tests, with or without generics or a path.
fn implements(source: &Source, trait_name: &str) -> bool {
    let headers = source.shipped().lines().filter(|line| line.trim_start().starts_with("impl"));
    let mut trait_headers = headers.filter_map(|header| header.split_once(" for "));

    trait_headers.any(|(before_for, _)| {
        let last_word = before_for.rsplit([' ', ':']).next();
        last_word == Some(trait_name)
    })
}

/// Whether a folder has a module, as a file or as a folder.
fn has_module(folder: &str, module: &str) -> bool {
    let path = root().join(folder).join(module);
    path.exists() || path.with_extension("rs").exists()
}

/// Whether a design page is named after a subsystem's module or one of its parent modules. For
/// `actors/local-volumes/src/local_volumes`, the page is `docs/internals/design/local-volumes.md`.
fn has_design_page(folder: &str) -> bool {
    let Some((_crate, modules)) = folder.split_once("/src/") else { return false };

    modules.split('/').any(|module| {
        let page = format!("docs/internals/design/{}.md", module.replace('_', "-"));
        root().join(page).exists()
    })
}

#[test]
fn subsystems_have_logic_tests_and_a_design_page() {
    let sources = sources();
    let folders: BTreeSet<_> = sources.iter().filter_map(subsystem_of).collect();

    let mut missing = Vec::new();
    for folder in folders {
        for module in ["logic", "tests"] {
            if !has_module(folder, module) {
                missing.push(format!("{folder}: no {module}.rs"));
            }
        }
        if !has_design_page(folder) {
            missing.push(format!("{folder}: no page in docs/internals/design/"));
        }
    }

    assert_none("incomplete subsystems", &missing);
}

#[test]
fn search_finds_each_kind_of_subsystem_in_the_workspace() {
    let sources = sources();
    let found: BTreeSet<_> = sources.iter().filter_map(subsystem_of).collect();

    for (kind, folder) in [
        ("an actor", "actors/placement/src/scheduler"),
        ("a control loop in mod.rs", "actors/stacks/src/stacks"),
        ("a control loop in another file", "actors/local-volumes/src/local_volumes"),
    ] {
        assert!(found.contains(folder), "the search misses {kind}: {folder}");
    }
}

#[test]
fn search_finds_implementations_but_no_other_mention_of_the_traits() {
    for (text, is_found) in [
        ("impl Actor for Keeper {", true),
        ("impl Reconciler for Binder {", true),
        ("impl<T: Clock> Reconciler for Binder<T> {", true),
        ("impl reconciler::Reconciler for Binder {", true),
        ("impl<R: Reconciler> Drop for Guard<R> {", false),
        ("impl LikeReconciler for Binder {", false),
        ("// impl Reconciler for Binder {", false),
        ("#[cfg(test)]\nmod tests {\n    impl Reconciler for Fake {", false),
    ] {
        let source = Source { path: "actors/a/src/b/mod.rs".into(), text: text.into() };
        assert_eq!(subsystem_of(&source).is_some(), is_found, "{text}");
    }
}

#[test]
fn search_finds_control_loops_in_any_file_of_actors_except_tests() {
    for (path, expected) in [
        ("actors/a/src/b/mod.rs", Some("actors/a/src/b")),
        ("actors/a/src/b/binder.rs", Some("actors/a/src/b")),
        ("actors/a/src/b/tests.rs", None),
        ("actors/a/src/b/testing.rs", None),
        ("actors/a/src/b/tests/mod.rs", None),
        ("node/a/src/b/mod.rs", None),
    ] {
        let source = Source { path: path.into(), text: "impl Reconciler for Binder {".into() };
        assert_eq!(subsystem_of(&source), expected, "{path}");
    }
}
