//! Each library says whether its Rust interface is public, and `just api-check` guards the public ones.

use std::{collections::BTreeMap, fs};

use crate::{assert_none, crates::metadata, root};

const PUBLIC: &str = "//! The interface of this crate is public";
const INTERNAL: &str = "//! The interface of this crate is internal";

/// Returns the text of each `lib.rs` of the workspace, by the name of its package.
fn libraries() -> BTreeMap<String, String> {
    let mut libraries = BTreeMap::new();
    for package in metadata().workspace_packages() {
        for library in package.targets.iter().filter(|target| target.is_lib()) {
            let text = fs::read_to_string(&library.src_path).expect("a source file is readable");
            libraries.insert(package.name.to_string(), text);
        }
    }
    libraries
}

#[test]
fn libraries_say_whether_they_are_public() {
    let mut complaints = Vec::new();
    for (name, text) in libraries() {
        if text.contains(PUBLIC) == text.contains(INTERNAL) {
            complaints.push(format!("{name}: write either `{PUBLIC}` or `{INTERNAL}`"));
        }
    }

    assert_none("libraries with an unclear interface", &complaints);
}

#[test]
fn api_check_compares_all_public_libraries() {
    let public = libraries().into_iter().filter(|(_, text)| text.contains(PUBLIC));
    let flags = Vec::from_iter(public.map(|(name, _)| format!("-p {name}")));
    let expected = format!("public_crates := '{}'", flags.join(" "));

    let justfile = fs::read_to_string(root().join("justfile")).expect("it is readable");

    assert!(justfile.contains(&expected), "the justfile needs the line: {expected}");
}
