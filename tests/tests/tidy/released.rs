//! Only `protocol/src/released/` knows the labels in which earlier releases keep the facts of a project. A new fact gets
//! a typed field, so the list of these labels never grows.

use std::collections::BTreeSet;

use crate::{
    assert_none,
    sources::{Source, sources},
};

const RELEASED_FOLDER: &str = "protocol/src/released/";

/// How the text of such a label begins.
const LABEL_STARTS: [&str; 2] = ["\"swarm.stack.", "\"swarm.sent-"];

/// All labels, each with the name of its constant.
const LABELS: [(&str, &str); 14] = [
    ("swarm.sent-file", "SENT_FILE_LABEL"),
    ("swarm.stack.compose", "COMPOSE_LABEL"),
    ("swarm.stack.fresh-start", "FRESH_START_LABEL"),
    ("swarm.stack.group", "GROUP_LABEL"),
    ("swarm.stack.mounted-image.", "MOUNTED_IMAGE_PREFIX"),
    ("swarm.stack.needs-healthy", "NEEDS_HEALTHY_LABEL"),
    ("swarm.stack.pre-start-of", "PRE_START_LABEL"),
    ("swarm.stack.progress-deadline-seconds", "DEADLINE_LABEL"),
    ("swarm.stack.removed-run", "REMOVED_RUN_LABEL"),
    ("swarm.stack.restarts-with", "RESTARTS_WITH_LABEL"),
    ("swarm.stack.restores-folders", "RESTORATION_LABEL"),
    ("swarm.stack.runs-server", "RUNS_SERVER_LABEL"),
    ("swarm.stack.stopped-replicas", "STOPPED_LABEL"),
    ("swarm.stack.stopped-task", "STOPPED_TASK_LABEL"),
];

/// The files that may name a constant, because they export it or write it into the YAML of a generated service.
const EXCEPTIONS: [&str; 4] = [
    "cli/compose/src/convert/pre_start.rs",
    "protocol/src/compose_project.rs",
    "protocol/src/sent_folder.rs",
    "protocol/src/writers/mod.rs",
];

/// What else only that folder may contain: the pin, and the labels of containers.
const OTHER_ENCODINGS: [&str; 6] = [
    "\"node.id==",
    "\"swarmctl.container-name",
    "\"swarmctl.expose",
    "\"swarmctl.interface-name",
    "\"swarmctl.mac-address",
    "\"swarmctl.mount-options",
];

fn is_shipped(source: &Source) -> bool {
    let path = &source.path;
    let is_test =
        path.starts_with("tests/") || path.contains("/tests/") || path.ends_with("tests.rs");

    path.ends_with(".rs") && !is_test
}

/// Returns the labels that a text spells out.
fn labels_in(text: &str) -> BTreeSet<&str> {
    let starts = LABEL_STARTS.iter().flat_map(|start| text.match_indices(start));
    starts.filter_map(|(position, _)| text[position + 1..].split('"').next()).collect()
}

#[test]
fn no_release_adds_a_label() {
    let sources = sources();
    let released = sources.iter().filter(|source| source.path.starts_with(RELEASED_FOLDER));
    let found: BTreeSet<_> = released.flat_map(|source| labels_in(source.shipped())).collect();

    assert_eq!(found, BTreeSet::from(LABELS.map(|(label, _)| label)));
}

#[test]
fn only_the_released_module_reads_and_writes_the_labels() {
    let mut complaints = Vec::new();

    for source in sources().iter().filter(|source| is_shipped(source)) {
        if source.path.starts_with(RELEASED_FOLDER) {
            continue;
        }
        let text = source.shipped();
        let mut named = Vec::from_iter(labels_in(text));

        if !EXCEPTIONS.contains(&source.path.as_str()) {
            let words = BTreeSet::from_iter(text.split(|c: char| !c.is_alphanumeric() && c != '_'));
            named.extend(LABELS.iter().map(|(_, name)| *name).filter(|name| words.contains(name)));
        }
        complaints.extend(named.iter().map(|name| format!("{}: {name}", source.path)));
    }

    assert_none("labels outside of `released/`: call a method of `Annotations`", &complaints);
}

#[test]
fn only_the_released_module_has_pins_and_container_labels() {
    let mut complaints = Vec::new();

    for source in sources().iter().filter(|source| is_shipped(source)) {
        if source.path.starts_with(RELEASED_FOLDER) {
            continue;
        }
        let found = OTHER_ENCODINGS.iter().filter(|text| source.shipped().contains(**text));
        complaints.extend(found.map(|text| format!("{}: {text}", source.path)));
    }

    assert_none("encodings outside of `released/`: call one of its methods", &complaints);
}
