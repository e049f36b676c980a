//! The labels that repeat the facts of a service for release 0.6, for Docker and for the filters of users.
//!
//! `generate` writes them, and `lift` reads them. A new fact gets no label. The constants are public for the tests that
//! stand in for those peers.

use std::{collections::BTreeMap, ops::Bound};

use crate::{
    swarm::{ComposeService, FreshStart, StopRecord},
    wire::Annotations,
};

pub const COMPOSE_LABEL: &str = "swarm.stack.compose";
pub const GROUP_LABEL: &str = "swarm.stack.group";
pub const NEEDS_HEALTHY_LABEL: &str = "swarm.stack.needs-healthy";
pub const PRE_START_LABEL: &str = "swarm.stack.pre-start-of";
pub(super) const FRESH_START_LABEL: &str = "swarm.stack.fresh-start";
const RESTARTS_WITH_LABEL: &str = "swarm.stack.restarts-with";
const DEADLINE_LABEL: &str = "swarm.stack.progress-deadline-seconds";
const STOPPED_LABEL: &str = "swarm.stack.stopped-replicas";
const RESTORATION_LABEL: &str = "swarm.stack.restores-folders";
const REMOVED_RUN_LABEL: &str = "swarm.stack.removed-run";
const RUNS_SERVER_LABEL: &str = "swarm.stack.runs-server";
const STOPPED_TASK_LABEL: &str = "swarm.stack.stopped-task";
const TRIED_ONCE_LABEL: &str = "swarm.tried-once";

/// The path in the container follows.
const MOUNTED_IMAGE_PREFIX: &str = "swarm.stack.mounted-image.";

/// How all of these labels begin, except for that of a task which is tried once.
const COMMON_PREFIX: &str = "swarm.stack.";

/// Docker's label with the name of the stack that an object belongs to. The deployment writes it, as for any stack.
pub const NAMESPACE_LABEL: &str = "com.docker.stack.namespace";

/// The project of a service that has the label of projects, but is in no stack. No stack can have this name.
const UNNAMED_PROJECT: &str = "?";

/// The values of the label of a stop that are no number of replicas.
const STOPPED_ON_EACH_NODE: &str = "global";
const STOPPED_AS_PLACEHOLDER: &str = "0";

/// Encodes the compose settings of a service as labels. A setting that is empty or off gets no label.
pub(super) fn generate(facts: &ComposeService) -> BTreeMap<String, String> {
    let flag = |is_set: bool| is_set.then(|| true.to_string());
    let text = |text: &str| (!text.is_empty()).then(|| text.to_owned());
    let deadline = facts.progress_deadline_seconds;

    let values = [
        (COMPOSE_LABEL, flag(facts.is_of_project())),
        (GROUP_LABEL, text(&facts.group)),
        (NEEDS_HEALTHY_LABEL, text(&facts.healthy_dependencies.join(","))),
        (RESTARTS_WITH_LABEL, text(&facts.restarting_dependencies.join(","))),
        (PRE_START_LABEL, text(&facts.hook_owner)),
        (DEADLINE_LABEL, (deadline > 0).then(|| deadline.to_string())),
        (STOPPED_LABEL, facts.stop.map(stop_text)),
        (FRESH_START_LABEL, facts.fresh_start.as_ref().map(FreshStart::to_label)),
        (RESTORATION_LABEL, facts.folder_restoration.map(|number| number.to_string())),
        (REMOVED_RUN_LABEL, flag(facts.is_removed_run)),
        (RUNS_SERVER_LABEL, text(&facts.server_of_run)),
        (STOPPED_TASK_LABEL, flag(facts.is_task_stopped)),
        (TRIED_ONCE_LABEL, facts.is_tried_once.then(String::new)),
    ];

    let mut labels = BTreeMap::new();
    for (key, value) in values {
        if let Some(value) = value {
            labels.insert(key.to_owned(), value);
        }
    }
    for (target, name) in &facts.mounted_images {
        labels.insert(format!("{MOUNTED_IMAGE_PREFIX}{target}"), name.clone());
    }
    labels
}

/// Decodes the compose settings of a service from its labels, as the inverse of [`generate`].
/// A number that cannot be read counts as absent.
pub(super) fn lift(annotations: &Annotations) -> ComposeService {
    let labels = &annotations.labels;
    let value = |key: &str| labels.get(key).map(String::as_str);
    let text = |key: &str| value(key).unwrap_or_default().to_owned();
    let number = |key: &str| value(key).and_then(|digits| digits.parse::<u64>().ok());
    let names = |key: &str| Vec::from_iter(text(key).split_terminator(',').map(str::to_owned));

    // A project has the name of its stack. The field is empty for a service that is in no project.
    let stack = value(NAMESPACE_LABEL).filter(|name| !name.is_empty()).unwrap_or(UNNAMED_PROJECT);
    let project = if labels.contains_key(COMPOSE_LABEL) { stack } else { "" };

    let mounted_images = labels.iter().filter_map(|(key, name)| {
        let target = key.strip_prefix(MOUNTED_IMAGE_PREFIX)?;
        Some((target.to_owned(), name.clone()))
    });

    ComposeService {
        is_typed: true,
        project: project.to_owned(),
        group: text(GROUP_LABEL),
        healthy_dependencies: names(NEEDS_HEALTHY_LABEL),
        restarting_dependencies: names(RESTARTS_WITH_LABEL),
        hook_owner: text(PRE_START_LABEL),
        progress_deadline_seconds: number(DEADLINE_LABEL).unwrap_or(0),
        stop: value(STOPPED_LABEL).map(parse_stop),
        fresh_start: value(FRESH_START_LABEL).map(FreshStart::from_label),
        folder_restoration: number(RESTORATION_LABEL),
        mounted_images: mounted_images.collect(),
        is_removed_run: labels.contains_key(REMOVED_RUN_LABEL),
        server_of_run: text(RUNS_SERVER_LABEL),
        is_task_stopped: labels.contains_key(STOPPED_TASK_LABEL),
        is_tried_once: labels.contains_key(TRIED_ONCE_LABEL),
        ..ComposeService::default()
    }
}

/// Whether there is anything to lift. It is fast, because most services and tasks have no facts.
pub(super) fn has_any(annotations: &Annotations) -> bool {
    let labels = &annotations.labels;
    let mut from_prefix =
        labels.range::<str, _>((Bound::Included(COMMON_PREFIX), Bound::Unbounded));

    from_prefix.next().is_some_and(|(key, _)| key.starts_with(COMMON_PREFIX))
        || labels.contains_key(TRIED_ONCE_LABEL)
}

/// Makes the labels agree with the facts. A label that already means the right thing keeps its spelling.
pub(super) fn write(facts: &ComposeService, annotations: &mut Annotations) {
    let present = generate(&lift(annotations));
    let wanted = generate(facts);

    annotations.labels.retain(|key, _| wanted.contains_key(key) || !present.contains_key(key));
    for (key, value) in wanted {
        if present.get(&key) != Some(&value) {
            annotations.labels.insert(key, value);
        }
    }
}

fn stop_text(stop: StopRecord) -> String {
    match stop.replicas {
        _ if stop.is_placeholder => STOPPED_AS_PLACEHOLDER.to_owned(),
        0 => STOPPED_ON_EACH_NODE.to_owned(),
        replicas => replicas.to_string(),
    }
}

fn parse_stop(text: &str) -> StopRecord {
    StopRecord {
        replicas: text.parse().unwrap_or(0),
        is_placeholder: text == STOPPED_AS_PLACEHOLDER,
    }
}

impl FreshStart {
    /// Returns the time, and then a line for each folder. Nodes have recorded this text for the permissions that they
    /// have used.
    pub fn to_label(&self) -> String {
        if self.covers_all_folders {
            return self.unix_millis.to_string();
        }
        format!("{}\n{}", self.unix_millis, self.folders.join("\n"))
    }

    pub(super) fn from_label(text: &str) -> Self {
        let (time, folders) = text.split_once('\n').unwrap_or((text, ""));

        Self {
            unix_millis: time.parse().unwrap_or(0),
            folders: folders.lines().map(str::to_owned).collect(),
            covers_all_folders: !text.contains('\n'),
        }
    }
}
