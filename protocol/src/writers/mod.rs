//! Which data on its node a task writes to, and the rule that keeps an update from giving that data a
//! second writer. Clients, managers and agents share these answers. See
//! `docs/internals/design/one-writer.md`.

mod file_server;
mod order;
#[cfg(test)]
mod tests;

use std::{collections::BTreeSet, fmt, path::Path};

pub use self::{
    file_server::{SingletonNotice, enforce_singleton},
    order::{StopFirstNotice, enforce_stop_first},
};
use crate::{
    local_volume::is_system_path,
    objects,
    swarm::Sticky,
    template::{Context, expand},
    wire::{self, Annotations, Mount, ServiceSpec, TaskSpec, mount::Type},
};

/// How the names of settings, certificates, scripts and pages end. Projects often mount these without `:ro`,
/// although their programs only read them.
const CONFIGURATION_ENDINGS: &str = ".cfg .cnf .conf .crt .d .env .html .ini .js .json .key .pem \
    .php .properties .py .sh .sock .sql .template .toml .txt .xml .yaml .yml Caddyfile";

/// Files that outlast the task which writes to them.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum WrittenData {
    /// A local volume, or only the folder `subpath` in it.
    Volume { name: String, subpath: String },
    /// A folder or a data file of the node that a Compose project mounts.
    Folder(String),
}

impl WrittenData {
    /// Returns the data behind a mount, given its source with the templates expanded.
    fn new(mount: &Mount, source: String) -> Self {
        if mount.r#type() == Type::Bind {
            return Self::Folder(source);
        }

        let subpath = mount.volume_options.as_ref().map(|options| options.subpath.clone());
        Self::Volume { name: source, subpath: subpath.unwrap_or_default() }
    }

    /// Returns the data behind a mount as its spec names it, for messages.
    pub fn named_by(mount: &Mount) -> Self {
        Self::new(mount, mount.source.clone())
    }

    /// Whether, on one node, this has files in common with any of `others`. A folder includes those below it.
    pub fn overlaps_any(&self, others: &BTreeSet<Self>) -> bool {
        let are_nested = |one: &str, other: &str| {
            Path::new(one).starts_with(other) || Path::new(other).starts_with(one)
        };

        others.iter().any(|other| match (self, other) {
            (Self::Folder(path), Self::Folder(other_path)) => are_nested(path, other_path),
            (
                Self::Volume { name, subpath },
                Self::Volume { name: other_name, subpath: other_path },
            ) => name == other_name && are_nested(subpath, other_path),
            (Self::Folder(_), Self::Volume { .. }) | (Self::Volume { .. }, Self::Folder(_)) => {
                false
            }
        })
    }
}

impl fmt::Display for WrittenData {
    fn fmt(&self, output: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Volume { name, .. } => write!(output, "volume {name}"),
            Self::Folder(path) => write!(output, "path {path}"),
        }
    }
}

/// A task, or any task of a service, as far as it matters for the data that it writes to.
#[derive(Clone, Copy, Debug)]
pub struct Writer<'s> {
    task: &'s TaskSpec,
    service: &'s Annotations,
    is_of_project: bool,
}

impl<'s> Writer<'s> {
    /// Returns the writer that a new task of a service would be; `None` if the spec is incomplete.
    pub fn of_service(spec: &'s ServiceSpec) -> Option<Self> {
        Some(Self {
            task: spec.task.as_ref()?,
            service: spec.annotations.as_ref()?,
            is_of_project: spec.is_of_project(),
        })
    }

    /// Returns the writer for a task in the store.
    pub fn of_task(task: &'s objects::Task) -> Self {
        Self {
            task: &task.spec,
            service: &task.service_annotations,
            is_of_project: task.is_of_project(),
        }
    }

    /// Returns the writer for a task that a node has received; `None` if it has no service.
    pub fn of_assignment(task: &'s wire::Task) -> Option<Self> {
        Some(Self {
            task: task.spec.as_ref()?,
            service: task.service_annotations.as_ref()?,
            is_of_project: task.is_of_project(),
        })
    }

    /// Returns the writable mounts of local volumes and, in a Compose project, of folders.
    pub fn mounts(self) -> impl Iterator<Item = &'s Mount> {
        let is_data = move |mount: &&Mount| mount.binds() || self.is_project_folder(mount);

        let all = self.task.container().into_iter().flat_map(|container| &container.mounts);
        all.filter(|mount| !mount.readonly).filter(is_data)
    }

    /// Returns the data that the task in a slot writes to.
    pub fn data(self, slot: u64) -> BTreeSet<WrittenData> {
        if self.mounts().next().is_none() {
            return BTreeSet::new();
        }

        let context = Context {
            // A spec has no ID yet. Like the ID, the name differs from that of all other services.
            service_id: self.service.name.clone(),
            service_name: self.service.name.clone(),
            service_labels: self.service.labels.clone(),
            task_slot: slot.to_string(),
            ..Context::default()
        };
        // A task with an invalid template never starts.
        self.mounts()
            .filter_map(|mount| {
                Some(WrittenData::new(mount, expand(&mount.source, &context).ok()?))
            })
            .collect()
    }

    /// Whether no second writer may arise as a side effect. `is_required_by_default` says whether a
    /// service without the setting `sticky` counts as `require`. In a Compose project it always does.
    pub fn is_exclusive(self, is_required_by_default: bool) -> bool {
        let is_required = match self.task.sticky() {
            Sticky::Require => true,
            Sticky::Prefer => false,
            Sticky::Default => is_required_by_default || self.is_of_project,
        };
        is_required && !self.task.allows_overlap()
    }

    /// Whether a mount is a folder of the node in which a Compose project can keep data.
    fn is_project_folder(self, mount: &Mount) -> bool {
        if mount.r#type() != Type::Bind || !self.is_of_project {
            return false;
        }

        !mount.is_named_like_configuration() && !is_system_path(&mount.source)
    }
}

/// Whether a path is named like a file that programs only read, such as `nginx.conf`.
pub fn is_named_like_configuration(path: &str) -> bool {
    CONFIGURATION_ENDINGS.split(' ').any(|ending| path.ends_with(ending))
}

/// Whether a path is named like settings that programs often save themselves, such as `state.json`.
pub fn is_named_like_state(path: &str) -> bool {
    [".ini", ".json", ".txt", ".xml"].iter().any(|ending| path.ends_with(ending))
}

impl Mount {
    /// Whether the target is named like a file that programs only read.
    pub fn is_named_like_configuration(&self) -> bool {
        is_named_like_configuration(&self.target)
    }
}

impl TaskSpec {
    /// Whether the operator has declared that several tasks may write to the data of this one at once.
    pub fn allows_overlap(&self) -> bool {
        self.placement.as_ref().is_some_and(|placement| placement.allow_overlap)
    }
}

impl ServiceSpec {
    /// Returns the most replicas that a service has without a further change by an operator; `None` if
    /// it is not replicated.
    pub fn replicas_max(&self) -> Option<u64> {
        self.autoscale_rules().map(|rules| rules.max).or(self.replicas())
    }

    /// Whether an update or a rollback starts a new task while the old one still runs.
    pub fn has_start_first_order(&self) -> bool {
        order::starts_first(self.update) || order::starts_first(self.rollback)
    }
}
