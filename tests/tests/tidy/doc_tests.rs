//! Cargo searches every library for doc tests in every run, so libraries without any set `doctest = false`. That
//! setting must not hide an example that is added later.

use crate::{assert_none, crates::metadata, root, sources::sources};

/// Whether the doc comments of a source file include a page, or have a fenced block that is not marked as `text`.
fn has_example(source: &str) -> bool {
    if source.contains("[doc = include_str!") {
        return true;
    }

    let lines = source.lines().map(str::trim_start);
    let comments = lines.filter_map(|line| line.strip_prefix("///").or(line.strip_prefix("//!")));
    let fences = comments.filter_map(|comment| comment.trim().strip_prefix("```"));

    // Every second fence closes a block.
    fences.step_by(2).any(|language| language != "text")
}

#[test]
fn only_blocks_of_code_are_examples() {
    assert!(has_example("    /// ```\n    /// run();\n    /// ```"));
    assert!(!has_example("//! ```text\n//! a drawing\n//! ```"));
}

#[test]
fn exactly_the_libraries_with_examples_run_doc_tests() {
    let with_examples = sources().into_iter().filter(|source| has_example(&source.text));
    let paths = Vec::from_iter(with_examples.map(|source| root().join(source.path)));

    let mut complaints = Vec::new();
    for package in metadata().workspace_packages() {
        let Some(library) = package.targets.iter().find(|target| target.is_lib()) else { continue };
        let folder = library.src_path.parent().expect("a file has a folder");

        let has_examples = paths.iter().any(|path| path.starts_with(folder));
        if library.doctest != has_examples {
            complaints.push(format!("{}: set `doctest = {has_examples}` in [lib]", package.name));
        }
    }

    assert_none("doc tests", &complaints);
}
