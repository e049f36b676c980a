//! Restores the data of a rebuilt cluster, and settles what no snapshot has.

use std::path::Path;

use protocol::{
    finding::FindingCode,
    swarm::{
        BindVolumeRequest, CopyFault, LocalVolume, LostData, RestoreRequest, restore_request::Scope,
    },
};
use swarm_client::{Client, Error};

use super::{LostNode, RebuildCluster};
use crate::{question::Question, servers::handover, text};

/// What the plan of the restore has said about the data that it leaves out.
#[derive(Default)]
struct Omissions {
    refusals: Vec<String>,
    rejoining_volumes: Vec<String>,
}

/// Restores all data that has a snapshot. Fails if other data is missing, unless the user gives that up.
pub(super) async fn bring_back(
    client: &mut Client,
    flags: &RebuildCluster,
    lost: &[LostNode<'_>],
    founder_url: &str,
) -> Result<(), Error> {
    let omissions = Box::pin(restore(client, flags, lost, founder_url)).await.map_err(|error| {
        Error::Failed(format!("{error}. To finish the rebuild, repeat this command"))
    })?;
    let gives_up = handover::accepts_loss(&flags.accepted);

    let mut unsaved = settle_founder(client, &omissions.rejoining_volumes, gives_up).await?;
    for node in lost {
        unsaved.extend(settle_lost_node(client, node, gives_up).await?);
    }

    if gives_up {
        text::findings::print_all(&FindingCode::BackupIncomplete.for_each_of(&unsaved));
        return Ok(());
    }
    // The refusals mostly name the same data, and were shown with the plan.
    let causes = if unsaved.is_empty() { omissions.refusals } else { unsaved };
    if causes.is_empty() {
        return Ok(());
    }
    Err(Error::Failed(format!(
        "{}. To finish the rebuild, restore such a volume by hand, and repeat this command. To go on \
         without it, or after you have copied a folder to its new node, add --accept volume-empty",
        causes.join("; ")
    )))
}

async fn restore(
    client: &mut Client,
    flags: &RebuildCluster,
    lost: &[LostNode<'_>],
    founder_url: &str,
) -> Result<Omissions, Error> {
    let successors = lost
        .iter()
        .filter_map(|node| Some((node.saved.id.clone(), node.successor?.node_id.clone()?)));
    let request = RestoreRequest {
        scope: Some(Scope::AllLostData(true)),
        successors: successors.collect(),
        ..Default::default()
    };

    let Some(mut restore) = handover::plan_restore(client, request).await? else {
        return Ok(Omissions::default());
    };
    restore.show();
    restore.name_unused_old_snapshot(client, Some(founder_url)).await;

    let has_nothing_to_lose = restore.planned().steps.is_empty();
    if !flags.yes && !has_nothing_to_lose {
        let refusal = "the cluster has its new nodes, but no data was restored";
        Question { text: "Restore this data?", refusal, remedy: "add --yes" }.ask().await?;
    }

    let rejoining_volumes = restore.planned().rejoining_volumes.clone();
    let refusals = restore.give_up_refused_data();
    Box::pin(restore.run(client)).await?;
    Ok(Omissions { refusals, rejoining_volumes })
}

/// Names the volumes of the restored manager that have not come back, and releases them if the user `gives_up` that data. That
/// node has its old ID, so it is not among the lost ones.
async fn settle_founder(
    client: &mut Client,
    rejoining: &[String],
    gives_up: bool,
) -> Result<Vec<String>, Error> {
    let node_id = client.node_id.clone();
    let list = async |client: &mut Client| client.local_volumes(Some(&node_id)).await;
    let mut volumes = client.until_answered(list).await?.volumes;
    volumes.retain(|volume| volume.node_id == node_id && is_unsaved(volume, rejoining));

    if gives_up {
        for volume in &volumes {
            let name = volume.name.clone();
            let request =
                BindVolumeRequest { name, node_id: node_id.clone(), ..Default::default() };
            client.volume_data().release_volume(request).await?;
        }
    }

    let describe = |volume: &LocalVolume| {
        format!("no snapshot has volume {} of the restored manager", volume.name)
    };
    Ok(volumes.iter().map(describe).collect())
}

/// Whether a volume is missing after the restore. One that is `rejoining` its group does not count.
fn is_unsaved(volume: &LocalVolume, rejoining: &[String]) -> bool {
    volume.standing == CopyFault::Missing.adjective() && !rejoining.contains(&volume.name)
}

/// Names the data of a lost node that has not come back, and releases that if the user `gives_up` on it. Moves the remaining
/// pins of the node, unless a path is missing.
async fn settle_lost_node(
    client: &mut Client,
    node: &LostNode<'_>,
    gives_up: bool,
) -> Result<Vec<String>, Error> {
    let mut unsaved = handover::plan(client, &node.saved.id, None).await?.data;
    unsaved.retain(|data| !data.is_replicated);

    // Only the pin of its service tells a repeated command that a path is missing, so all pins of the node stay until then.
    let lacks_path = unsaved.iter().any(|data| Path::new(&data.name).is_absolute());
    if gives_up || !lacks_path {
        let abandoned: &[LostData] = if gives_up { &unsaved } else { &[] };
        handover::move_services(client, &node.saved.id, node.successor, abandoned).await?;
    }

    let describe = |data| handover::describe_unsaved(data, &node.saved.hostname).message;
    Ok(unsaved.iter().map(describe).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_volume_is_unsaved_unless_it_rejoins_its_group() {
        let volume = |name: &str, fault: CopyFault| LocalVolume {
            name: name.into(),
            standing: fault.adjective().into(),
            ..Default::default()
        };
        let rejoining = ["kv_first".to_owned()];

        assert!(is_unsaved(&volume("kv", CopyFault::Missing), &rejoining));
        assert!(!is_unsaved(&volume("kv", CopyFault::None), &rejoining));
        assert!(!is_unsaved(&volume("kv_first", CopyFault::Missing), &rejoining));
    }
}
