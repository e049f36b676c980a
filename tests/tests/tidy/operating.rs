//! The manual lists every error that ends a daemon, with its exact text, and no error or log line that the daemon
//! does not print.

use std::fs;

use crate::{assert_none, root, sources::sources};

const ERRORS_PAGE: &str = "docs/reference/daemon-errors.md";
const LOG_PAGE: &str = "docs/reference/messages.md";

/// The files that define these errors.
const FILES: &[&str] = &[
    "node/transport/src/listen_addresses.rs",
    "node/daemon/src/configuration.rs",
    "node/api/src/metrics/server.rs",
    "node/daemon/src/state_directory.rs",
    "node/transport/src/identity/error.rs",
    "node/transport/src/identity/authority.rs",
    "node/transport/src/identity/certificate.rs",
    "node/transport/src/identity/key_file.rs",
    "node/transport/src/socket/mod.rs",
    "node/daemon/src/task_database.rs",
    "actors/state/src/log/error.rs",
    "actors/state/src/raft/error.rs",
    "actors/state/src/raft/membership/requests.rs",
    "actors/security/src/bootstrap.rs",
    "actors/runtime/src/supervision/tree.rs",
];

/// Errors in these files that are returned to a caller and never end a daemon.
const OF_CALLS: &[&str] = &[
    "raft: failed to process the request: node lost leader status",
    "raft: propose configuration change refused",
    "too many changes are in flight",
    "raft: member unknown",
    "raft: member cannot be removed, because removing it may result in loss of quorum",
    "leadership transfer failed",
    "membership change outcome unknown",
];

/// Returns a string literal as it is printed: without the line breaks and indentation of continued lines.
fn joined(text: &str) -> String {
    text.split("\\\n").map(str::trim_start).collect()
}

/// Returns the error texts in a source file.
fn texts(source: &str) -> Vec<String> {
    let attributes = source.split("#[error(").skip(1);
    attributes
        .filter(|attribute| !attribute.starts_with("transparent"))
        .map(|attribute| {
            let text = attribute.split('"').nth(1).expect("an error has a text");
            joined(text)
        })
        .collect()
}

/// Returns the constant parts of an error text.
fn constant(text: &str) -> impl Iterator<Item = &str> {
    let parts = text.split('{').map(|part| part.split_once('}').map_or(part, |(_, rest)| rest));
    parts
        .map(|part| part.trim_matches(|one: char| !one.is_alphanumeric()))
        .filter(|part| part.len() > 3)
}

fn read(path: &str) -> String {
    fs::read_to_string(root().join(path)).expect("a file of the project")
}

#[test]
fn every_error_of_a_daemon_is_explained() {
    // The daemon survives some of these errors, and only logs them.
    let page = read(ERRORS_PAGE) + &read(LOG_PAGE);
    let page = page.split_whitespace().collect::<Vec<_>>().join(" ");
    let mut complaints = Vec::new();
    for file in FILES {
        let texts = texts(&read(file));
        assert!(!texts.is_empty(), "no error was found in {file}: the search is wrong");
        for text in texts.iter().filter(|text| !OF_CALLS.contains(&text.as_str())) {
            if constant(text).any(|part| !page.contains(part)) {
                complaints.push(format!("{file}: {text}"));
            }
        }
    }
    assert_none(&format!("errors that {ERRORS_PAGE} does not explain"), &complaints);
}

/// Returns the texts in the first column of all tables of a page.
fn quoted(page: &str) -> Vec<&str> {
    let cells = page.lines().filter_map(|line| line.strip_prefix("| ")?.split(" | ").next());
    cells.flat_map(|cell| cell.split('`').skip(1).step_by(2)).collect()
}

#[test]
fn every_explained_text_is_printed() {
    let log_page = read(LOG_PAGE);
    let errors_page = read(ERRORS_PAGE);
    let said: String = sources()
        .iter()
        .filter(|source| !source.path.starts_with("tests/"))
        .map(|source| joined(&source.text))
        .collect();
    let log = quoted(&log_page);
    let errors = quoted(&errors_page);
    assert!(log.len() > 10 && errors.len() > 30, "too few were found: the search is wrong");
    let parts = |text: &&str| text.split('…').all(|part| said.contains(part.trim()));
    let unknown: Vec<_> = log.into_iter().chain(errors).filter(|text| !parts(text)).collect();
    assert_none(
        "lines that nothing prints",
        &unknown.into_iter().map(str::to_owned).collect::<Vec<_>>(),
    );
}
