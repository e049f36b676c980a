//! Rules for the output of `swarmctl`: it is a `text::Page`, which escapes control characters. Clippy
//! forbids the macros that print.

use crate::{assert_none, sources::sources};

/// The files that may write output that is not escaped.
const RAW_WRITERS: [(&str, &str); 12] = [
    ("cli/src/backup/fetch.rs", "a dump for a pipe"),
    ("cli/src/backup/mod.rs", "a backup for a pipe"),
    ("cli/src/image/builder.rs", "the progress of a build"),
    ("cli/src/image/build_output.rs", "the output of a build"),
    ("cli/src/events/mod.rs", "JSON"),
    ("cli/src/logs/printer.rs", "the output of tasks"),
    ("cli/src/output/json.rs", "JSON"),
    ("cli/src/resource.rs", "a payload for a pipe or a file"),
    ("cli/src/servers/on_server.rs", "the bytes of a control socket"),
    ("cli/src/stack/commands/copy/mod.rs", "an archive for a pipe"),
    ("cli/src/task/exec/mod.rs", "the output of a command"),
    ("cli/src/volume/archive.rs", "an archive for a pipe or a file"),
];

#[test]
fn swarmctl_writes_only_pages() {
    let mut complaints = Vec::new();
    for source in sources().iter().filter(|source| source.path.starts_with("cli/src/")) {
        if source.path.starts_with("cli/src/text/") {
            continue;
        }
        let is_raw_writer = RAW_WRITERS.iter().any(|(path, _)| *path == source.path);
        for line in source.shipped().lines() {
            let has = |words: &[&str]| words.iter().any(|word| line.contains(word));
            let opens = has(&["stdout()", "stderr()"]) && !has(&["is_terminal()", "tcgetwinsize("]);
            if opens || has(&["clippy::print_std"]) || has(&["raw::"]) && !is_raw_writer {
                complaints.push(format!("{}: {}", source.path, line.trim()));
            }
        }
    }
    assert_none("output that is no `text::Page`", &complaints);
}

#[test]
fn warnings_are_findings_and_code_that_plans_prints_none() {
    let mut complaints = Vec::new();

    for source in sources().iter().filter(|source| source.path.starts_with("cli/src/")) {
        let only_plans = source.path.starts_with("cli/src/stack/project/");
        let may_warn = source.path == "cli/src/text/findings.rs";

        for line in source.shipped().lines() {
            let warns = !may_warn && line.contains("\"Warning: ");
            let prints = only_plans && line.contains(" text::");
            if warns || prints {
                complaints.push(format!("{}: {}", source.path, line.trim()));
            }
        }
    }

    assert_none("output that should be a `Finding`", &complaints);
}
