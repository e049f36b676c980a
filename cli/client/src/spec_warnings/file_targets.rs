//! Warns of processes that need the same path of a node for their secrets or configs.

use std::{collections::BTreeSet, path::Path};

use protocol::{
    image::is_host,
    wire::{
        ContainerSpec, FileTarget, ServiceSpec, config_reference, secret_reference,
        service_spec::Mode, update_config::UpdateOrder,
    },
};

use crate::Client;

const RELATIVE_TARGET: &str =
    "or use a target without a leading /, which is in $SWARM_SECRETS_DIR or $SWARM_CONFIGS_DIR";

/// Warns of other services whose processes have one of the absolute targets of these specs. Stored
/// services with their names are about to be replaced.
pub async fn taken_targets(client: &mut Client, specs: &[&ServiceSpec]) -> Vec<String> {
    if specs.iter().all(|spec| absolute_targets(spec).is_empty()) {
        return Vec::new();
    }

    // A warning is no reason to fail. If the manager is gone, the next call reports that.
    let stored = client.service_specs().await.unwrap_or_default();
    conflicts(specs, &stored)
}

/// Compares each spec with the stored services that stay, and with the specs before it.
pub(super) fn conflicts(specs: &[&ServiceSpec], stored: &[ServiceSpec]) -> Vec<String> {
    let is_kept = |old: &&ServiceSpec| specs.iter().all(|spec| spec.name() != old.name());
    let mut others: Vec<_> = stored.iter().filter(is_kept).collect();

    let mut warnings = Vec::new();
    for spec in specs {
        warnings.extend(others.iter().find_map(|other| conflict(spec, other)));
        others.push(spec);
    }
    warnings
}

fn conflict(spec: &ServiceSpec, other: &ServiceSpec) -> Option<String> {
    let own_targets = absolute_targets(spec);
    let other_targets = absolute_targets(other);
    let shared = own_targets.intersection(&other_targets).next()?;

    Some(format!(
        "tasks of {} fail on nodes that run {}, because only one process of a node can have a \
         file at {}: keep them apart with constraints, {RELATIVE_TARGET}",
        spec.name(),
        other.name(),
        shared.display()
    ))
}

/// Warns if two tasks of a service can meet on a node and need the same path there.
pub(super) fn shared_target(spec: &ServiceSpec) -> Option<String> {
    let target = absolute_targets(spec).first()?.display();
    let per_node =
        spec.task.as_ref()?.placement.as_ref().map_or(0, |placement| placement.max_replicas);
    let starts_first = spec.update.is_some_and(|update| update.order() == UpdateOrder::StartFirst);

    let remedy = match spec.mode.as_ref()? {
        Mode::Replicated(mode) if mode.replicas > 1 && per_node != 1 => {
            "add --replicas-max-per-node 1"
        }
        Mode::ReplicatedJob(job) if job.total_completions > 1 && job.max_concurrent != 1 => {
            "add --max-concurrent 1"
        }
        Mode::Replicated(_) | Mode::Global(_) if starts_first => "use --update-order stop-first",
        Mode::Replicated(_) | Mode::ReplicatedJob(_) | Mode::Global(_) | Mode::GlobalJob(_) => {
            return None;
        }
    };

    Some(format!(
        "a second task on a node fails, because only one process can have a file at {target}: \
         {remedy}, {RELATIVE_TARGET}"
    ))
}

/// The paths of the machine at which the processes of a service have secrets and configs.
fn absolute_targets(spec: &ServiceSpec) -> BTreeSet<&Path> {
    let process = spec.container().filter(|container| is_host(&container.image));
    let targets = process.into_iter().flat_map(files).map(|file| Path::new(&file.name));
    targets.filter(|target| target.is_absolute()).collect()
}

/// Returns the files of all secrets and configs.
pub(super) fn files(container: &ContainerSpec) -> impl Iterator<Item = &FileTarget> {
    let secrets = container.secrets.iter().filter_map(|secret| {
        let secret_reference::Target::File(file) = secret.target.as_ref()?;
        Some(file)
    });
    let configs = container.configs.iter().filter_map(|config| match config.target.as_ref()? {
        config_reference::Target::File(file) => Some(file),
        config_reference::Target::Runtime(_) => None,
    });

    secrets.chain(configs)
}
