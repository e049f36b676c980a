//! Explains why a task has no cluster volume yet.

use actors_placement::{
    node_remedies::forced_removal,
    scheduler::{is_engine, lacks_csi_plugin},
};
use actors_state::store::View;
use protocol::{
    id::{NodeId, VolumeId},
    objects::{Kind, Task, TaskState, Volume},
    remedy,
    wire::{
        VolumeAttachment, node_status,
        volume_access_mode::{Scope, Sharing},
        volume_publish_status::State,
        volume_spec::VolumeAvailability,
    },
};

/// Returns why no volume for the source of a mount fits a node, and the remedy.
pub(super) fn lack(view: &View, node: &NodeId, source: &str) -> (String, String) {
    if let Some(group) = source.strip_prefix("group:") {
        let text = format!("no volume of group {group} is free and available there");
        return (text, "add a volume to the group, see `swarmctl volume ls`".to_owned());
    }
    let id = view.named(Kind::Volume, source).map(|id| VolumeId::from(id.clone()));
    let volume = id.and_then(|id| view.volume(&id)).filter(|volume| volume.name() == source);
    let Some(volume) = volume.filter(|volume| !volume.body.pending_delete) else {
        let text = format!("volume {source} does not exist");
        return (text, "create it with `swarmctl volume create`".to_owned());
    };
    let driver = volume.driver();
    let availability = volume.body.spec.as_ref().map(|spec| spec.availability());
    if volume.info().is_none() {
        let message = &volume.body.message;
        let cause = if message.is_empty() { String::new() } else { format!(" ({message})") };
        let text = format!("volume {source} waits for CSI plugin {driver} to create it{cause}");
        (text, "run the plugin on every manager, and fix any error that it reports".to_owned())
    } else if let Some(paused) = availability.filter(|is| *is != VolumeAvailability::Active) {
        let text = format!("the availability of volume {source} is {}", paused.as_str_name());
        (text, "activate it with `swarmctl volume update`".to_owned())
    } else if let Some(node) = view.node(node).filter(|node| lacks_csi_plugin(node, driver)) {
        let text = format!("it has no CSI plugin {driver} for volume {source}");
        if is_engine(node) {
            return (text, "install the plugin in its Docker engine".to_owned());
        }
        (text, format!("run the plugin there, and swarmd with --csi-plugin {driver}=SOCKET"))
    } else if let Some(down) = down_holder(view, volume) {
        let text = format!("node {} is down and still has volume {source}", view.node_name(down));
        (text, format!("bring it up, or switch it off and run {}", forced_removal(view, down)))
    } else {
        let text = format!("the access mode or the topology of volume {source} excludes the task");
        (text, format!("see {} for both, and for its nodes", remedy::inspect_volume(source)))
    }
}

/// Returns the hostname of a node that is down and keeps a volume from other nodes. Its task stays
/// RUNNING in the store.
fn down_holder<'a>(view: &'a View, volume: &Volume) -> Option<&'a str> {
    let access = volume.body.spec.as_ref()?.access_mode.as_ref()?;
    // With one writer, a node that is down may have only readers.
    let is_limited = access.scope() == Scope::SingleNode || access.sharing() == Sharing::None;
    let statuses = volume.body.publish_status.iter().filter(|_| is_limited);
    let mut nodes = statuses.filter_map(|status| view.node(&status.node_id.as_str().into()));
    nodes.find(|node| node.status.state() == node_status::State::Down).map(|node| node.id.as_str())
}

/// Returns why the leader has not published a volume for a task that waits on its node.
pub(super) fn awaited(view: &View, task: &Task) -> Option<String> {
    let reason = |attachment: &VolumeAttachment| {
        let volume = view.volume(&attachment.id.as_str().into())?;
        let status = volume.status_on(task.node_id.as_str())?;
        let is_stuck = status.state() != State::Published && !status.message.is_empty();
        is_stuck.then(|| format!("waiting for volume {}: {}", volume.name(), status.message))
    };
    task.volumes.iter().filter(|_| task.status.state < TaskState::RUNNING).find_map(reason)
}
