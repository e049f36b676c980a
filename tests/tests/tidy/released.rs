//! The labels and pins in which earlier releases keep the facts of a project each have one owner. A new fact gets a
//! typed field, so the list of these labels never grows.

use std::collections::BTreeSet;

use crate::{
    assert_none,
    sources::{Source, sources},
};

const FACTS_FOLDER: &str = "protocol/src/facts/";
const LABELS_FILE: &str = "protocol/src/facts/labels.rs";
const CONTAINER_LABELS_FILE: &str = "protocol/src/compose_container.rs";

/// How the text of such a label begins.
const LABEL_STARTS: [&str; 2] = ["\"swarm.stack.", "\"swarm.tried-once"];

/// All labels, each with the name of its constant.
const LABELS: [(&str, &str); 15] = [
    ("swarm.stack.", "COMMON_PREFIX"),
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
    ("swarm.tried-once", "TRIED_ONCE_LABEL"),
];

/// The other encodings, each with the only file or folder that may contain it.
const OTHER_ENCODINGS: [(&str, &str); 7] = [
    ("\"node.id==", "protocol/src/facts/pins.rs"),
    ("\"swarm.sent-", "protocol/src/sent_file.rs"),
    ("\"swarmctl.container-name", CONTAINER_LABELS_FILE),
    ("\"swarmctl.expose", CONTAINER_LABELS_FILE),
    ("\"swarmctl.interface-name", CONTAINER_LABELS_FILE),
    ("\"swarmctl.mac-address", CONTAINER_LABELS_FILE),
    ("\"swarmctl.mount-options", CONTAINER_LABELS_FILE),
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
    let owner = sources.iter().filter(|source| source.path == LABELS_FILE);
    let found: BTreeSet<_> = owner.flat_map(|source| labels_in(source.shipped())).collect();

    assert_eq!(found, BTreeSet::from(LABELS.map(|(label, _)| label)));
}

#[test]
fn only_the_module_of_facts_reads_and_writes_the_labels() {
    let mut complaints = Vec::new();

    for source in sources().iter().filter(|source| is_shipped(source)) {
        if source.path == LABELS_FILE {
            continue;
        }
        let text = source.shipped();
        let mut named = Vec::from_iter(labels_in(text));

        if !source.path.starts_with(FACTS_FOLDER) {
            let words = BTreeSet::from_iter(text.split(|c: char| !c.is_alphanumeric() && c != '_'));
            named.extend(LABELS.iter().map(|(_, name)| *name).filter(|name| words.contains(name)));
        }
        complaints.extend(named.iter().map(|name| format!("{}: {name}", source.path)));
    }

    assert_none("labels outside of `facts/`: call `facts` or `edit_facts`", &complaints);
}

#[test]
fn each_other_encoding_has_one_owner() {
    let mut complaints = Vec::new();

    for source in sources().iter().filter(|source| is_shipped(source)) {
        for (text, owner) in OTHER_ENCODINGS {
            if !source.path.starts_with(owner) && source.shipped().contains(text) {
                complaints.push(format!("{}: {text} belongs in {owner}", source.path));
            }
        }
    }

    assert_none("encodings outside of their owners", &complaints);
}
