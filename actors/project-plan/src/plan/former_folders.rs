//! Compose knows nothing of moves, and mounts whatever is at a path. `down` is the last command before a user goes back to it.

use protocol::{
    finding::{Finding, FindingCode},
    harm, remedy,
    swarm::{RemoveVerb, remove_verb::Scope},
    wire::Service,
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
    harm::check(&context.findings, &verb.accepted).map_err(|refusal| refusal.to_string())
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

/// This is no harm, because `down` is an everyday command for a moved project, and the safe way still works after it.
fn data_on_other_node(folder: &FormerFolder) -> Finding {
    let FormerFolder { key, volume, node_name, .. } = folder;
    let state = if folder.is_renamed {
        "has no data, so Compose would start empty there"
    } else {
        "is outdated"
    };
    let message = format!("{key} on {node_name} {state}: its data has moved into volume {volume}");
    let safe_way = format!(
        "`swarmctl up` finds that volume again; before you start Compose, run {}, and copy the data \
         from that archive to {key}",
        remedy::export_volume(volume)
    );

    FindingCode::MountElsewhere.about(key, message).with_remedy(safe_way)
}
