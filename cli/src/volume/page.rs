//! The output of `volume ls` and `volume inspect`.

use std::collections::BTreeMap;

use protocol::{
    swarm::LocalVolume,
    wire::{
        Topology, Volume, VolumePublishStatus, volume_access_mode::AccessType,
        volume_publish_status::State,
    },
};
use swarm_client::{resolve::NodeNames, time};

use super::usage;
use crate::text::{
    Page, human,
    table::{Layout, Table},
};

/// Returns the name of a value of an enum as words.
fn words(name: &str) -> String {
    name.to_lowercase().replace('_', " ")
}

fn status(volume: &Volume) -> &'static str {
    let is_published = |status: &VolumePublishStatus| status.state() == State::Published;
    match &volume.publish_status[..] {
        _ if volume.pending_delete => "pending removal",
        _ if volume.volume_info.is_none() => "pending creation",
        [] => "created",
        statuses if statuses.iter().any(is_published) => "in use",
        statuses if statuses.iter().any(|one| one.state() == State::PendingPublish) => "publishing",
        _ => "unpublishing",
    }
}

/// Whether a node has listed a local volume; only then is its executor known. Otherwise the leader knows the volume
/// only because a service is bound to it.
pub(super) fn is_reported(volume: &LocalVolume) -> bool {
    !volume.executor.is_empty()
}

/// Returns the column `Status` of a local volume.
fn local_status(volume: &LocalVolume) -> &'static str {
    if !is_reported(volume) {
        return "unknown";
    }

    // A copy is "left behind" when its tasks have gone to another node. Their stopped containers still refer to the
    // copy, but do not count as a use unless something may have its files open.
    let is_abandoned = volume.binding == "left behind" && !volume.is_open;
    let is_used_by_container = !volume.containers.is_empty() && !is_abandoned;
    if is_used_by_container || !volume.task_ids.is_empty() { "in use" } else { "created" }
}

/// Returns the table of `volume ls`: the cluster volumes, then the local volumes. The column `Type` has `cluster`,
/// or the executor that keeps a local volume. Only cluster volumes have an ID and an availability, and only local
/// volumes have the columns from `Binding` on.
pub(super) fn listing(cluster: &[Volume], local: &[LocalVolume], names: &NodeNames) -> Page {
    let mut table = Table::new(&[
        "ID",
        "Name",
        "Type",
        "Driver",
        "Availability",
        "Status",
        "Node",
        "Binding",
        "Users",
        "Copy",
        "Size",
        "Last Use",
    ]);
    for volume in cluster {
        let spec = volume.spec.clone().unwrap_or_default();
        let availability = words(spec.availability().as_str_name());
        let name = spec.annotations.unwrap_or_default().name;
        let driver = spec.driver.unwrap_or_default().name;
        let nodes = volume.publish_status.iter().map(|status| names.name(&status.node_id));
        let nodes = nodes.collect::<Vec<_>>().join(",");
        table.row(&[
            &volume.id,
            &name,
            "cluster",
            &driver,
            &availability,
            status(volume),
            &nodes,
            "",
            "",
            "",
            "",
            "",
        ]);
    }

    let now = time::now();
    for volume in local {
        let node = names.name(&volume.node_id);
        table.row(&[
            "-",
            &volume.name,
            &volume.executor,
            &volume.driver,
            "-",
            local_status(volume),
            node,
            &volume.binding,
            &volume.users.join(","),
            &volume.standing,
            &usage::size(volume).unwrap_or_default(),
            &usage::last_use(volume, &now).unwrap_or_default(),
        ]);
    }
    table.align(Layout::LIST)
}

pub(super) fn cluster_page(volume: &Volume, names: &NodeNames) -> Page {
    let spec = volume.spec.clone().unwrap_or_default();
    let availability = words(spec.availability().as_str_name());
    let (annotations, driver) =
        (spec.annotations.unwrap_or_default(), spec.driver.unwrap_or_default());
    let (access, info) =
        (spec.access_mode.unwrap_or_default(), volume.volume_info.clone().unwrap_or_default());
    let kind = match &access.access_type {
        Some(AccessType::Mount(mount)) => format!("mount {}", mount.fs_type),
        Some(AccessType::Block(_)) => "block".to_owned(),
        None => String::new(),
    };
    let capacity = Some(info.capacity_bytes).filter(|bytes| *bytes > 0).map(human::bytes);
    let topology = info.accessible_topology.iter().map(|Topology { segments }| pairs(segments));
    let mut page = lines(&[
        ("ID", &volume.id),
        ("Name", &annotations.name),
        ("Labels", &pairs(&annotations.labels)),
        ("Group", &spec.group),
        ("Driver", &driver.name),
        ("Options", &pairs(&driver.options)),
        ("Access", kind.trim_end()),
        ("Scope", &words(access.scope().as_str_name())),
        ("Sharing", &words(access.sharing().as_str_name())),
        ("Availability", &availability),
        ("Status", status(volume)),
        ("Error", &volume.message),
        ("Volume ID", &info.volume_id),
        ("Capacity", &capacity.unwrap_or_default()),
        ("Topology", &topology.collect::<Vec<_>>().join("; ")),
    ]);
    if !volume.publish_status.is_empty() {
        page.heading("Nodes:");
    }
    for status in &volume.publish_status {
        let (node, state) = (names.name(&status.node_id), words(status.state().as_str_name()));
        let colon = if status.message.is_empty() { "" } else { ": " };
        page.field(format!("  {node}"), format!("{state}{colon}{}", status.message));
    }
    Layout::PAGE.align(&page)
}

pub(super) fn local_page(volume: &LocalVolume, names: &NodeNames) -> Page {
    Layout::PAGE.align(&lines(&[
        ("Name", &volume.name),
        ("Labels", &pairs(&volume.labels)),
        ("Node", names.name(&volume.node_id)),
        ("Executor", &volume.executor),
        ("Driver", &volume.driver),
        ("Path", &volume.path),
        ("Copy", &volume.standing),
        ("Size", &usage::size(volume).unwrap_or_default()),
        ("Last Use", &usage::last_use(volume, &time::now()).unwrap_or_default()),
        ("Binding", &volume.binding),
        ("Move", &volume.last_move),
        ("Users", &volume.users.join(", ")),
        ("Tasks", &volume.task_ids.join(", ")),
        ("Containers", &volume.containers.join(", ")),
    ]))
}

/// Returns one line for each field that has a value.
fn lines(fields: &[(&str, &str)]) -> Page {
    let given = fields.iter().filter(|(_, value)| !value.is_empty());
    let mut page = Page::default();
    given.for_each(|(label, value)| page.field(label, value));
    page
}

fn pairs(pairs: &BTreeMap<String, String>) -> String {
    pairs.iter().map(|(key, value)| format!("{key}={value}")).collect::<Vec<_>>().join(", ")
}
