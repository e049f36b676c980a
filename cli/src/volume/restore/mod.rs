//! `volume restore`. A *group* is the volumes of one node that are mounted together, and are restored together.

mod archives;

use std::{collections::BTreeMap, path::PathBuf};

use backup::Passphrase;
use clap::Args;
use futures_util::{StreamExt, stream};
use protocol::{
    finding::FindingCode,
    remedy,
    restore_plan::{plan_restore, saved_name},
    swarm::{
        BackupOmission, CopyFault, ListGroupsRequest, RestoreGroupRequest, SavedGroup, SavedVolume,
        VolumeCatalog,
    },
};
use swarm_client::{Client, Error};
use tokio::sync::mpsc;
use tonic::{Code, Status};

use self::archives::Archives;
use crate::{connection::Connection, text};

/// `volume restore`.
#[derive(Args)]
pub(crate) struct RestoreVolumes {
    /// Backup file written by `swarmctl cluster backup --volumes`
    file: PathBuf,
    /// Restore only these volumes, and any lost volumes that the same tasks mount
    volumes: Vec<String>,
    /// File with the passphrase of the backup
    #[arg(long, value_name = "PATH")]
    passphrase_file: PathBuf,
    /// Node to restore to; with OLD=, only for the volumes that node OLD had [default: the original node, a node of the
    /// same name, or another suitable node]
    #[arg(long, value_name = "[OLD=]NODE")]
    node: Vec<String>,
    /// Restore only the volumes that this node had, if replicas have separate data
    #[arg(long, value_name = "OLD")]
    from: Option<String>,
    /// Also restore volumes that already have data: their tasks are stopped, and the existing data is set aside
    #[arg(long)]
    replace: bool,
}

/// The IDs of present nodes, by the IDs of nodes in the backup.
type Successors = BTreeMap<String, String>;

/// Restores each group that needs it. A group that fails does not keep the others from being restored.
pub(super) async fn run(mut flags: RestoreVolumes, connection: &Connection) -> Result<(), Error> {
    let passphrase = Passphrase::read(&flags.passphrase_file)
        .map_err(|error| Error::Failed(error.to_string()))?;
    let (catalog, mut archives) = Archives::open(&flags.file, passphrase)?;
    let is_relevant = |omission: &&BackupOmission| {
        flags.volumes.is_empty() || flags.volumes.iter().any(|name| omission.message.contains(name))
    };
    for omission in catalog.omissions.iter().filter(is_relevant) {
        let message = format!("the backup lacks {}", omission.message);
        text::findings::print(&[FindingCode::BackupIncomplete.general(message)]);
    }

    let mut client = connection.open().await?;
    let present = present_catalog(&client).await?;
    for name in &mut flags.volumes {
        *name = saved_name(name, &catalog, &present);
    }
    let plan = plan_restore(&catalog, &select(&catalog, &flags)?, &flags.volumes, &present);
    text::findings::print_all(&FindingCode::VolumeTransfer.for_each_of(&plan.notices));

    let named = named_successors(&mut client, &catalog, &flags.node).await?;
    let mut used = Successors::new();
    let mut errors = Vec::from_iter(plan.refusals.into_iter().map(Error::Failed));
    for group in &plan.groups {
        let group = &without_intact_others(&mut client, group, &plan.named, &present).await?;
        if group.volumes.is_empty() {
            continue;
        }

        let request = RestoreGroupRequest {
            node_id: named.get(&group.node_id).cloned().unwrap_or_default(),
            name: group.names().into_iter().next().unwrap_or_default(),
            group: Some(group.clone()),
            preferred_node_id: used.get(&group.node_id).cloned().unwrap_or_default(),
            replace: flags.replace,
            part: None,
        };
        match restore(&client, group, request, &mut archives, &flags).await {
            Ok(node_id) => drop(used.insert(group.node_id.clone(), node_id)),
            Err(error) => {
                errors.push(Error::Failed(format!("cannot restore {}: {error}", group.label())));
            }
        }
    }

    let wants_all = flags.volumes.is_empty() && flags.from.is_none();
    if wants_all && catalog.lacks_data_of_services() {
        let advice = "the backup lacks some volumes of services: restore them from another backup";
        errors.push(Error::Failed(advice.to_owned()));
    } else if catalog.groups.is_empty() {
        text::print_line("the backup has no volumes")?;
    }
    Error::combined(errors)
}

/// Asks the leader how services mount their volumes and paths now.
async fn present_catalog(client: &Client) -> Result<VolumeCatalog, Error> {
    let request = ListGroupsRequest { with_project_paths: true };
    let answer = client.volume_backups().list_groups(request).await;

    Ok(answer.map_err(call_error)?.into_inner())
}

/// Returns the groups that the names of volumes and `--from` select.
fn select<'c>(
    catalog: &'c VolumeCatalog,
    flags: &RestoreVolumes,
) -> Result<Vec<&'c SavedGroup>, Error> {
    let mut groups: Vec<_> = catalog.groups.iter().collect();
    if let Some(old) = &flags.from {
        groups.retain(|group| is_from(group, old));
        if groups.is_empty() {
            return Err(unknown_node(old));
        }
    }

    for name in &flags.volumes {
        let with_volume = groups.iter().filter(|group| group.names().contains(name));
        let nodes: Vec<_> = with_volume.map(|group| group.node_name.as_str()).collect();
        if nodes.is_empty() {
            return Err(Error::usage(format!(
                "the backup has no volume {name}: `swarmd inspect` lists its volumes"
            )));
        }
        // The repair of one replica must not set the others back.
        if flags.replace && nodes.len() > 1 {
            return Err(Error::usage(format!(
                "the backup has volume {name} of {}: select one with --from",
                nodes.join(", ")
            )));
        }
    }

    if !flags.volumes.is_empty() {
        groups.retain(|group| group.names().iter().any(|name| flags.volumes.contains(name)));
    }
    Ok(groups)
}

/// Whether a group was saved from the node with this name or ID.
fn is_from(group: &SavedGroup, node: &str) -> bool {
    group.node_name == node || group.node_id == node
}

fn unknown_node(node: &str) -> Error {
    Error::usage(format!("the backup has no volume of {node}: `swarmd inspect` lists its volumes"))
}

/// Returns a group without the volumes that are not named and still have their data, so that the loss of one volume
/// does not set the others back. A volume whose restore was interrupted does not have its data.
async fn without_intact_others(
    client: &mut Client,
    group: &SavedGroup,
    named: &[String],
    present: &VolumeCatalog,
) -> Result<SavedGroup, Error> {
    let mut wanted = group.clone();
    if named.is_empty() {
        return Ok(wanted);
    }

    let listed = client.local_volumes(None).await?.volumes;
    let is_other = |volume: &&SavedVolume| {
        !named.contains(&volume.name)
            && !present.unfinished_archive_ids.contains(&volume.archive_id)
    };
    for volume in group.volumes.iter().filter(is_other) {
        let is_intact = has_files(client, group, volume).await?
            || listed.iter().any(|copy| {
                let has_same_user = copy.users.iter().any(|user| volume.users.contains(user));
                copy.name == volume.name
                    && has_same_user
                    && copy.standing == CopyFault::None.adjective()
            });
        if is_intact {
            wanted.volumes.retain(|other| other.name != volume.name);
            let message = format!(
                "volume {} keeps its present data: if it must match the restored volumes, add its \
                 name and --replace to the command",
                volume.name
            );
            text::findings::print(&[FindingCode::VolumeTransfer.general(message)]);
        }
    }
    Ok(wanted)
}

/// Whether a saved path of a project may still have files, so that the leader would not restore it unasked.
async fn has_files(
    client: &Client,
    group: &SavedGroup,
    volume: &SavedVolume,
) -> Result<bool, Error> {
    if volume.project_path().is_none() {
        return Ok(false);
    }

    let alone = SavedGroup { volumes: vec![volume.clone()], ..group.clone() };
    let request =
        RestoreGroupRequest { name: volume.name.clone(), group: Some(alone), ..Default::default() };
    match client.volume_backups().place_group(request).await {
        Ok(placement) => Ok(placement.into_inner().is_present),
        Err(refusal) if refusal.code() == Code::FailedPrecondition => Ok(true),
        Err(status) => Err(call_error(status)),
    }
}

/// Resolves the values of `--node`. `OLD=NODE` has precedence over a plain `NODE`.
async fn named_successors(
    client: &mut Client,
    catalog: &VolumeCatalog,
    values: &[String],
) -> Result<Successors, Error> {
    let mut successors = Successors::new();
    for value in values {
        let Some((old, new)) = value.split_once('=') else {
            let node_id = client.node(value).await?.id;
            for group in &catalog.groups {
                successors.entry(group.node_id.clone()).or_insert_with(|| node_id.clone());
            }
            continue;
        };

        let is_meant = |group: &&SavedGroup| is_from(group, old);
        let group = catalog.groups.iter().find(is_meant).ok_or_else(|| unknown_node(old))?;
        successors.insert(group.node_id.clone(), client.node(new).await?.id);
    }
    Ok(successors)
}

/// Restores one group, unless its tasks have the data. Returns the ID of the node that has the group.
async fn restore(
    client: &Client,
    group: &SavedGroup,
    first: RestoreGroupRequest,
    archives: &mut Archives,
    flags: &RestoreVolumes,
) -> Result<String, Error> {
    let mut backups = client.volume_backups();
    let placement = backups.place_group(first.clone()).await.map_err(call_error)?.into_inner();
    let subject = format!("{} on {}", group.label(), placement.node_name);
    if placement.has_begun_anew {
        report_new_beginning(&subject, group, flags)?;
        return Ok(placement.node_id);
    }
    if placement.is_present {
        text::print_line(format!(
            "kept {subject}, with all changes since the backup: --replace brings back the saved data"
        ))?;
        return Ok(placement.node_id);
    }

    text::report_line(format!("restoring {subject}"));
    // Skipping other archives can take long, so it comes before the call, which stops tasks.
    if let Some(volume) = group.volumes.first() {
        archives.seek(volume).await?;
    }

    let (sender, mut parts) = mpsc::channel(1);
    let data = stream::poll_fn(move |context| parts.poll_recv(context))
        .map(|part| RestoreGroupRequest { part: Some(part), ..Default::default() });
    let first = RestoreGroupRequest { preferred_node_id: placement.node_id, ..first };

    // A read error has precedence, because the leader would only see an incomplete archive.
    let answer = tokio::select! {
        biased;
        Err(error) = archives.send(group, sender) => return Err(error),
        answer = backups.restore_group(stream::iter([first]).chain(data)) => answer,
    };

    let restored = answer.map_err(call_error)?.into_inner();
    text::print_line(restored.message)?;
    text::findings::print_all(&FindingCode::VolumeTransfer.for_each_of(&restored.warnings));
    Ok(restored.node_id)
}

/// Tells the user of volumes whose services have started without their data, as they were meant to. That fails a restore only
/// if it has named volumes.
fn report_new_beginning(
    subject: &str,
    group: &SavedGroup,
    flags: &RestoreVolumes,
) -> Result<(), Error> {
    let message = format!(
        "{subject} has new data, because its service has `sticky: prefer` and has started without \
         the old"
    );
    let command_for =
        |name: &String| remedy::restore_over_volume_from(name, &group.node_name).to_string();
    let commands = Vec::from_iter(group.names().iter().map(command_for)).join(" and ");
    let remedy = format!("to go back to the backup, which deletes nothing, run {commands}");

    if !flags.volumes.is_empty() {
        return Err(Error::Failed(format!("{message}: {remedy}")));
    }
    text::findings::print(&[FindingCode::DataLeftBehind.general(message).with_remedy(remedy)]);
    Ok(())
}

fn call_error(status: Status) -> Error {
    Error::of_call("backups of volumes", status)
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn volume_of_several_replicas_is_replaced_only_for_a_named_node() {
        let group = |node: &str| SavedGroup {
            node_name: node.into(),
            volumes: vec![SavedVolume { name: "data".into(), ..Default::default() }],
            ..Default::default()
        };
        let catalog =
            VolumeCatalog { groups: vec![group("w1"), group("w2")], ..Default::default() };
        let mut flags = RestoreVolumes {
            file: PathBuf::new(),
            volumes: vec!["data".into()],
            passphrase_file: PathBuf::new(),
            node: Vec::new(),
            from: None,
            replace: true,
        };
        assert!(select(&catalog, &flags).is_err());

        flags.from = Some("w2".into());
        assert_eq!(select(&catalog, &flags).unwrap(), [&group("w2")]);
    }
}
