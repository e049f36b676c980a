//! Compose knows nothing of moves or sent folders, and mounts whatever is at a path. `down` is the last command before a user goes back to it.

use std::collections::BTreeMap;

use protocol::{
    finding::{Finding, FindingCode},
    harm, remedy,
    swarm::{RemoveVerb, remove_verb::Scope},
    wire::{Service, mount::Type},
};

use super::context::PlanContext;
use crate::deployed::{FormerFolder, spec_of};

/// Fails if `down` leaves the data of a folder in a volume beside its path, and warns of a path whose data is on another node.
pub(super) fn check(
    context: &mut PlanContext<'_>,
    verb: &RemoveVerb,
    removed: &[&Service],
) -> Result<(), String> {
    let project = context.project;
    let is_down = matches!(verb.scope(), Scope::WholeProject | Scope::NamedServices);
    let gives_up_data = verb.deletes_volumes || project.record.is_preview;
    if !is_down || gives_up_data {
        return Ok(());
    }

    for folder in &project.former_folders {
        if !removed.iter().any(|service| mounts_volume(service, &folder.volume)) {
            continue;
        }

        if folder.is_back {
            context.findings.push(data_beside_path(folder));
        } else {
            context.findings.push(data_on_other_node(folder));
        }
    }

    if verb.is_from_node {
        let mut sent = keys_of_folder_volumes(removed);
        sent.retain(|volume, _| {
            project.former_folders.iter().all(|folder| folder.volume != *volume)
        });
        for (volume, key) in sent {
            let message =
                format!("{key} lacks what tasks have written: that is in volume {volume}");
            context.findings.push(warning(key, volume, message));
        }
    }
    harm::check(&context.findings, &verb.accepted).map_err(|refusal| refusal.to_string())
}

/// Returns the sources for which these services write to volumes, by the names of those volumes.
fn keys_of_folder_volumes<'s>(services: &[&'s Service]) -> BTreeMap<&'s str, &'s str> {
    let mut keys = BTreeMap::new();

    for spec in services.iter().map(|service| spec_of(service)) {
        let mounts = spec.container().into_iter().flat_map(|container| &container.mounts);
        for mount in mounts.filter(|mount| mount.r#type() == Type::Volume && !mount.readonly) {
            if let Some(placed) = spec.places().and_then(|places| places.of_mount(mount)) {
                keys.entry(mount.source.as_str()).or_insert(placed.key.as_str());
            }
        }
    }
    keys
}

fn mounts_volume(service: &Service, volume: &str) -> bool {
    let container = spec_of(service).container();
    container.is_some_and(|container| container.mounts.iter().any(|mount| mount.source == volume))
}

/// The user has moved the data back, and so has reason to expect it at its path.
fn data_beside_path(folder: &FormerFolder) -> Finding {
    let FormerFolder { key, volume, node_name, .. } = folder;
    let message = format!(
        "the newest data of {key} is in volume {volume}, so Compose would run without it on {node_name}"
    );
    let safe_way = format!(
        "`swarmctl up` finds that volume again; before you start Compose, run `swarmctl stop` and {}, and \
         copy the data from that archive to {key}",
        remedy::export_volume(volume)
    );

    FindingCode::MountElsewhere.about(key, message).with_remedy(safe_way).as_harm()
}

fn data_on_other_node(folder: &FormerFolder) -> Finding {
    let FormerFolder { key, volume, node_name, .. } = folder;
    let state = if folder.is_renamed {
        "has no data, so Compose would start empty there"
    } else {
        "is outdated"
    };
    let message = format!("{key} on {node_name} {state}: its data has moved into volume {volume}");
    warning(key, volume, message)
}

/// This is no harm, because `down` is an everyday command for such a project, and the safe way still works after it.
fn warning(key: &str, volume: &str, message: String) -> Finding {
    let safe_way = format!(
        "`swarmctl up` finds that volume again; before you start Compose, run {}, and copy the data \
         from that archive to {key}",
        remedy::export_volume(volume)
    );

    FindingCode::MountElsewhere.about(key, message).with_remedy(safe_way)
}
