//! Decides which paths of `--volume` the plan of the project places, like the paths in the compose files.

use std::{
    collections::BTreeMap,
    mem,
    path::{Path, PathBuf},
};

use compose::Stack;
use protocol::{
    finding::{Finding, FindingCode},
    swarm::MountPlace,
    wire::{Mount, ServiceSpec, mount::Type},
};
use rollout::plan::run_data::{PROJECT_FOLDER, RecordedSource, path_of_key};
use swarm_client::Client;

/// The bind mounts of the flags that go into the plan.
#[derive(Default)]
pub(super) struct PlannedPaths {
    mounts: Vec<Mount>,
    /// The names that compose files would give the recorded sources, by their absolute paths.
    relative_sources: BTreeMap<String, String>,
    pub(super) findings: Vec<Finding>,
}

impl PlannedPaths {
    /// Takes those bind mounts out of the `additions` of a run that cannot simply be mounted from this machine.
    /// `service` is the spec that the files have for the run.
    pub(super) fn take(
        additions: &mut ServiceSpec,
        service: &ServiceSpec,
        folder: &Path,
        places: &BTreeMap<String, MountPlace>,
        client: &Client,
    ) -> Self {
        let mut planned = Self::default();
        let Some(container) = additions.container_mut() else { return planned };

        for mount in mem::take(&mut container.mounts) {
            if mount.r#type() != Type::Bind {
                container.mounts.push(mount);
            } else if let Some(data) = data_elsewhere(&mount, folder, places, client) {
                planned.add_project_data(mount, &data);
            } else if client.is_local() {
                container.mounts.push(mount);
            } else {
                planned.add_remote_path(mount, folder);
            }
        }

        for (key, place) in places {
            let Some(path) = path_of_key(key, folder) else { continue };
            if place.is_volume() {
                let data = RecordedSource { key, place, inner: PathBuf::new() };
                planned.add_nested_data(&data, &path, &container.mounts, service);
            }
        }
        planned
    }

    /// Shows the data of a volume inside each of the `direct` mounts that contains its outdated local `path`, as `.:/p` does.
    fn add_nested_data(
        &mut self,
        data: &RecordedSource<'_>,
        path: &Path,
        direct: &[Mount],
        service: &ServiceSpec,
    ) {
        for outer in direct.iter().filter(|mount| mount.r#type() == Type::Bind) {
            let Ok(inner) = path.strip_prefix(&outer.source) else { continue };
            let target = Path::new(&outer.target).join(inner);

            // A mount between the two folders shows the data already, or is meant to hide it.
            let is_between = |other: &Mount| {
                let other = Path::new(&other.target);
                target.starts_with(other) && !Path::new(&outer.target).starts_with(other)
            };
            let is_covered = direct.iter().chain(&self.mounts).any(is_between)
                || service.bind_mounts().any(is_between);
            if inner.as_os_str().is_empty() || is_covered {
                continue;
            }

            // For any other service, the volume may be on another node, and would keep the run from starting.
            let own = service.bind_mounts().find(|mount| Path::new(&mount.source) == path);
            let has_mount_point = path.exists() || !outer.readonly;
            let target = target.display().to_string();
            if let Some(own) = own.filter(|_| has_mount_point) {
                self.add_project_data(
                    Mount { target, readonly: outer.readonly, ..own.clone() },
                    data,
                );
            } else {
                let key = data.key;
                let message = format!(
                    "{target} has the files of this folder, and not the live data of {key}"
                );
                let remedy = format!("if the run needs that, mount {key} itself");
                self.findings
                    .push(FindingCode::MountElsewhere.about(key, message).with_remedy(remedy));
            }
        }
    }

    fn add_project_data(&mut self, mount: Mount, data: &RecordedSource<'_>) {
        // The plan itself reports a place that is a path of a node.
        if data.place.is_volume() {
            let message = format!(
                "the run gets the volume that holds {}, and not the files of this folder",
                data.key
            );
            self.findings.push(FindingCode::MountElsewhere.about(data.key, message));
        }

        let written = Path::new(data.key).join(&data.inner);
        self.relative_sources.insert(mount.source.clone(), written.display().to_string());
        self.mounts.push(mount);
    }

    /// Adds a path of a machine that is no node.
    fn add_remote_path(&mut self, mut mount: Mount, folder: &Path) {
        let source = &mount.source;

        if !Path::new(source).starts_with(folder) {
            let message = format!("{source} is a path of the node, and not of this machine");
            self.findings.push(FindingCode::MountElsewhere.general(message));
        } else if !mount.readonly {
            // What the command writes there would never reach this machine.
            let finding = FindingCode::FileReadOnly
                .general(format!("the run gets a read-only copy of {source}"));
            self.findings.push(finding.with_remedy("write results to standard output"));
            mount.readonly = true;
        }
        self.mounts.push(mount);
    }

    /// Returns the targets of the writable bind mounts of a `service` that these mounts do not replace.
    pub(super) fn remaining_written_targets(&self, service: &ServiceSpec) -> Vec<String> {
        let is_replaced = |own: &Mount| self.mounts.iter().any(|new| new.target == own.target);
        let written = service.bind_mounts().filter(|own| !own.readonly && !is_replaced(own));

        written.map(|own| own.target.clone()).collect()
    }

    /// Gives the mounts to the service `name`, in place of its own ones at the same targets.
    pub(super) fn add_to(&self, stack: &mut Stack, name: &str) {
        remove_replaced_mounts(stack, name, &self.mounts);
        if let Some(own) = mounts_of(stack, name) {
            own.extend_from_slice(&self.mounts);
        }

        for (source, written) in &self.relative_sources {
            stack.relative_sources.entry(source.clone()).or_insert_with(|| written.clone());
        }
    }
}

/// Takes from the service `name` its mounts at the targets of the `replacements`.
pub(super) fn remove_replaced_mounts(stack: &mut Stack, name: &str, replacements: &[Mount]) {
    if let Some(own) = mounts_of(stack, name) {
        own.retain(|mount| replacements.iter().all(|new| new.target != mount.target));
    }
}

fn mounts_of<'s>(stack: &'s mut Stack, name: &str) -> Option<&'s mut Vec<Mount>> {
    let service = stack.services.iter_mut().find(|service| service.spec.name() == name)?;
    Some(&mut service.spec.container_mut()?.mounts)
}

/// Returns the data of the project that a mount names, if the project has that data in another place than this path.
fn data_elsewhere<'p>(
    mount: &Mount,
    folder: &Path,
    places: &'p BTreeMap<String, MountPlace>,
    client: &Client,
) -> Option<RecordedSource<'p>> {
    let path = Path::new(&mount.source);
    let data = RecordedSource::around(path, folder, places)?;

    // `$PWD` is the usual place for results, and a single local file is the usual input.
    let is_local_file = !data.inner.as_os_str().is_empty() && path.is_file();
    if data.key == PROJECT_FOLDER || is_local_file {
        return None;
    }

    let resolved = path.canonicalize().unwrap_or_else(|_| path.to_owned());
    let is_this_path = data.is_at(&client.node_id, path) || data.is_at(&client.node_id, &resolved);
    let is_here = client.is_local() && is_this_path;
    (!is_here).then_some(data)
}

#[cfg(test)]
mod tests {
    use protocol::wire::{ContainerSpec, task_spec::Runtime};

    use super::*;

    fn bind(source: &str, target: &str) -> Mount {
        Mount {
            r#type: Type::Bind.into(),
            source: source.into(),
            target: target.into(),
            ..Default::default()
        }
    }

    /// Returns the plan of `run -v .:/p` for a service with these mounts, if `./data` is a volume.
    fn planned_for(mounts: Vec<Mount>) -> PlannedPaths {
        let container = ContainerSpec { mounts, ..Default::default() };
        let mut service = ServiceSpec::default();
        service.task.get_or_insert_default().runtime = Some(Runtime::Container(container));

        let place = MountPlace::default();
        let data = RecordedSource { key: "./data", place: &place, inner: PathBuf::new() };
        let mut planned = PlannedPaths::default();
        planned.add_nested_data(&data, Path::new("/shop/data"), &[bind("/shop", "/p")], &service);
        planned
    }

    #[test]
    fn outer_folder_shows_the_volume_of_the_service_inside_it() {
        let planned = planned_for(vec![bind("/shop/data", "/data")]);

        assert_eq!(planned.mounts, [bind("/shop/data", "/p/data")]);
    }

    #[test]
    fn run_of_another_service_is_told_of_the_outdated_files() {
        let planned = planned_for(Vec::new());

        assert!(planned.mounts.is_empty());
        assert!(planned.findings[0].message.contains("not the live data"));
    }
}
