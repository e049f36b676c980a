//! Checks the examples of the manual, and the commands in our messages, against the parsers of `swarmctl`, without a cluster.

mod commands;
mod compose_files;
mod remedies;

use std::{
    fs,
    path::{Path, PathBuf},
};

use walkdir::WalkDir;

/// The pages for users, relative to the workspace.
const MANUAL: [&str; 6] =
    ["README.md", "docs/guides", "docs/operate", "docs/reference", "docs/services", "docs/start"];

/// A fenced code block of a page.
struct Example {
    /// The file and the line, for the message of a failed test.
    place: String,
    /// The word after the opening fence.
    language: String,
    text: String,
}

fn pages() -> Vec<PathBuf> {
    let workspace = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
    let entries =
        MANUAL.iter().flat_map(|path| WalkDir::new(workspace.join(path)).sort_by_file_name());
    let paths = entries.map(|entry| entry.unwrap().into_path());

    paths.filter(|path| path.extension().is_some_and(|extension| extension == "md")).collect()
}

fn examples_of(path: &Path) -> Vec<Example> {
    let page = fs::read_to_string(path).unwrap();
    let mut lines = page.lines().enumerate();
    let mut examples = Vec::new();

    while let Some((index, line)) = lines.next() {
        // A block in a list is indented.
        let Some((indent, language)) = line.split_once("```") else { continue };

        let rest = lines.by_ref().map(|(_, line)| line.strip_prefix(indent).unwrap_or(line));
        let body = Vec::from_iter(rest.take_while(|line| *line != "```"));
        examples.push(Example {
            place: format!("{}:{}", path.display(), index + 1),
            language: language.to_owned(),
            text: body.join("\n"),
        });
    }
    examples
}

/// Fails with the errors of `check` for all the items that `extract` finds in the examples.
#[track_caller]
fn check_examples<Items: IntoIterator>(
    extract: impl Fn(&Example) -> Items,
    check: impl Fn(Items::Item) -> Result<(), String>,
) {
    let mut checked = 0;
    let mut errors = Vec::new();

    for example in pages().iter().flat_map(|path| examples_of(path)) {
        for item in extract(&example) {
            checked += 1;
            if let Err(error) = check(item) {
                errors.push(format!("{}: {error}", example.place));
            }
        }
    }

    assert!(errors.is_empty(), "{}", errors.join("\n"));
    assert!(checked > 50, "only {checked} were found: the search is wrong");
}
