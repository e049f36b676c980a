//! `volume restore`. A *group* is the volumes of one node that are mounted together, and are restored together.

mod archives;

use std::{collections::BTreeMap, path::PathBuf};

use backup::Passphrase;
use clap::Args;
use futures_util::{StreamExt, stream};
use protocol::{
    finding::FindingCode,
    remedy,
    restore_plan::{RestorePlan, plan_restore, saved_name, warn_of_mixed_data},
    swarm::{
        BackupOmission, CopyFault, ListGroupsRequest, RestoreGroupRequest, RestoreGroupResponse,
        SavedGroup, SavedVolume, VolumeCatalog,
    },
};
use swarm_client::{Client, Error};
use tokio::sync::mpsc;
use tonic::{Code, Status};

pub(crate) use self::archives::Archives;
use crate::{connection::Connection, text};

/// `volume restore`.
#[derive(Args)]
pub(crate) struct RestoreVolumes {
    /// Backup file written by `swarmctl cluster backup --volumes`
    file: PathBuf,
    /// File with the passphrase of the backup
    #[arg(long, value_name = "PATH")]
    passphrase_file: PathBuf,
    #[command(flatten)]
    selection: VolumeSelection,
}

/// Which volumes of a backup are restored, and where to.
#[derive(Args, Default)]
pub(crate) struct VolumeSelection {
    /// Restore only these volumes, and any lost volumes that the same tasks mount
    pub(crate) volumes: Vec<String>,
    /// Node to restore to; with OLD=, only for the volumes that node OLD had [default: the original node, a node of the
    /// same name, or another suitable node]
    #[arg(long, value_name = "[OLD=]NODE")]
    pub(crate) node: Vec<String>,
    /// Restore only the volumes that this node had, if replicas have separate data
    #[arg(long, value_name = "OLD")]
    pub(crate) from: Option<String>,
    /// Also restore volumes that already have data: their tasks are stopped, and the existing data is set aside
    #[arg(long)]
    pub(crate) replace: bool,
    /// The archives that the names stand for, if the caller has chosen among those of several replicas.
    #[arg(skip)]
    pub(crate) archive_ids: Vec<String>,
}

/// The IDs of present nodes, by the IDs of nodes in the backup.
type Successors = BTreeMap<String, String>;

/// Where the data of a group is after its turn.
struct GroupOutcome {
    node_id: String,
    /// Otherwise its tasks have kept their data.
    is_filled: bool,
}

/// What the groups of one command have in common.
struct Restore<'r> {
    client: Client,
    archives: Archives,
    flags: &'r VolumeSelection,
    plan: &'r RestorePlan,
    present: &'r VolumeCatalog,
    /// The nodes that the user has chosen.
    named_nodes: Successors,
    /// The nodes to which earlier groups have gone.
    used_nodes: Successors,
    /// The names of the places that have got their archives.
    filled: Vec<String>,
}

pub(super) async fn run(flags: RestoreVolumes, connection: &Connection) -> Result<(), Error> {
    let passphrase = Passphrase::read(&flags.passphrase_file)
        .map_err(|error| Error::Failed(error.to_string()))?;
    let (catalog, archives) = Archives::open(&flags.file, passphrase)?;

    restore(connection.open().await?, &catalog, archives, flags.selection).await
}

/// Restores each group that needs it. A group that fails does not keep the others from being restored.
pub(crate) async fn restore(
    mut client: Client,
    catalog: &VolumeCatalog,
    archives: Archives,
    mut flags: VolumeSelection,
) -> Result<(), Error> {
    report_omissions(catalog, &flags.volumes);

    let present = present_catalog(&client).await?;
    for name in &mut flags.volumes {
        *name = saved_name(name, catalog, &present);
    }
    let plan = plan_restore(catalog, &select(catalog, &flags)?, &flags.volumes, &present);
    text::findings::print_all(&FindingCode::VolumeTransfer.for_each_of(&plan.notices));

    let named_nodes = named_successors(&mut client, catalog, &flags.node).await?;
    let mut restore = Restore {
        client,
        archives,
        flags: &flags,
        plan: &plan,
        present: &present,
        named_nodes,
        used_nodes: Successors::new(),
        filled: Vec::new(),
    };

    let mut errors = Vec::from_iter(plan.refusals.iter().cloned().map(Error::Failed));
    for group in &plan.groups {
        errors.extend(restore.take_turn(group).await.err());
    }
    text::findings::print_all(&warn_of_mixed_data(&restore.filled, catalog, &present));

    let wants_all = flags.volumes.is_empty() && flags.from.is_none();
    if wants_all && catalog.lacks_data_of_services() {
        let advice = "the backup lacks some volumes of services: restore them from another backup";
        errors.push(Error::Failed(advice.to_owned()));
    } else if catalog.groups.is_empty() {
        text::print_line("the backup has no volumes")?;
    }
    Error::combined(errors)
}

/// Warns of what the backup lacks: of the `named` volumes, or of all if none is named.
fn report_omissions(catalog: &VolumeCatalog, named: &[String]) {
    let is_relevant = |omission: &&BackupOmission| {
        named.is_empty() || named.iter().any(|name| omission.message.contains(name))
    };
    for omission in catalog.omissions.iter().filter(is_relevant) {
        let message = format!("the backup lacks {}", omission.message);
        text::findings::print(&[FindingCode::BackupIncomplete.general(message)]);
    }
}

/// Asks the leader how services mount their volumes and paths now.
pub(crate) async fn present_catalog(client: &Client) -> Result<VolumeCatalog, Error> {
    let request = ListGroupsRequest { with_project_paths: true };
    let answer = client.volume_backups().list_groups(request).await;

    Ok(answer.map_err(call_error)?.into_inner())
}

/// Returns the groups that the names of volumes and `--from` select.
fn select<'c>(
    catalog: &'c VolumeCatalog,
    flags: &VolumeSelection,
) -> Result<Vec<&'c SavedGroup>, Error> {
    let mut groups: Vec<_> = catalog.groups.iter().collect();
    if !flags.archive_ids.is_empty() {
        let is_chosen = |volume: &SavedVolume| flags.archive_ids.contains(&volume.archive_id);
        groups.retain(|group| group.volumes.iter().any(is_chosen));
        return Ok(groups);
    }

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

impl Restore<'_> {
    /// Restores what the user wants of a group, and notes the outcome.
    async fn take_turn(&mut self, planned: &SavedGroup) -> Result<(), Error> {
        let group =
            without_intact_others(&mut self.client, planned, &self.plan.named, self.present)
                .await?;
        if group.volumes.is_empty() {
            return Ok(());
        }

        let outcome = self.restore_group(&group).await;
        let outcome = outcome
            .map_err(|error| Error::Failed(format!("cannot restore {}: {error}", group.label())))?;

        if outcome.is_filled {
            self.filled.extend(group.names());
        }
        self.used_nodes.insert(group.node_id, outcome.node_id);
        Ok(())
    }

    /// Restores one group, unless its tasks have the data.
    async fn restore_group(&mut self, group: &SavedGroup) -> Result<GroupOutcome, Error> {
        let request = RestoreGroupRequest {
            node_id: self.named_nodes.get(&group.node_id).cloned().unwrap_or_default(),
            name: group.names().into_iter().next().unwrap_or_default(),
            group: Some(group.clone()),
            preferred_node_id: self.used_nodes.get(&group.node_id).cloned().unwrap_or_default(),
            replace: self.flags.replace,
            part: None,
        };
        let answer = self.client.volume_backups().place_group(request.clone()).await;
        let placement = answer.map_err(call_error)?.into_inner();
        let subject = format!("{} on {}", group.label(), placement.node_name);

        if placement.has_begun_anew {
            report_new_beginning(&subject, group, self.flags)?;
        } else if placement.is_present {
            text::print_line(format!(
                "kept {subject}, with all changes since the backup: --replace brings back the saved data"
            ))?;
        } else {
            text::report_line(format!("restoring {subject}"));
            let request = RestoreGroupRequest { preferred_node_id: placement.node_id, ..request };
            let restored = self.send_group(group, request).await?;

            self.report_filled(&subject, group, &restored)?;
            return Ok(GroupOutcome { node_id: restored.node_id, is_filled: true });
        }
        Ok(GroupOutcome { node_id: placement.node_id, is_filled: false })
    }

    /// Sends the `first` request, and then the archives of the group.
    async fn send_group(
        &mut self,
        group: &SavedGroup,
        first: RestoreGroupRequest,
    ) -> Result<RestoreGroupResponse, Error> {
        // Skipping other archives can take long, so it comes before the call, which stops tasks.
        if let Some(volume) = group.volumes.first() {
            self.archives.seek(volume).await?;
        }

        let mut backups = self.client.volume_backups();
        let (sender, mut parts) = mpsc::channel(1);
        let data = stream::poll_fn(move |context| parts.poll_recv(context))
            .map(|part| RestoreGroupRequest { part: Some(part), ..Default::default() });

        // A read error has precedence, because the leader would only see an incomplete archive.
        let answer = tokio::select! {
            biased;
            Err(error) = self.archives.send(group, sender) => return Err(error),
            answer = backups.restore_group(stream::iter([first]).chain(data)) => answer,
        };
        Ok(answer.map_err(call_error)?.into_inner())
    }

    /// Says that a group has its archives. It counts as restored only if services get the data.
    fn report_filled(
        &self,
        subject: &str,
        group: &SavedGroup,
        restored: &RestoreGroupResponse,
    ) -> Result<(), Error> {
        let mut spare = group.names();
        spare.retain(|name| self.plan.spare.contains(name));

        let line = if spare.is_empty() {
            restored.message.clone()
        } else {
            format!("unpacked {subject}, but no service mounts {}", spare.join(", "))
        };
        text::print_line(line)?;
        text::findings::print_all(&FindingCode::VolumeTransfer.for_each_of(&restored.warnings));
        Ok(())
    }
}

/// Tells the user of volumes whose services have started without their data, as they were meant to. That fails a restore only
/// if it has named volumes.
fn report_new_beginning(
    subject: &str,
    group: &SavedGroup,
    flags: &VolumeSelection,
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
        let mut flags =
            VolumeSelection { volumes: vec!["data".into()], replace: true, ..Default::default() };
        assert!(select(&catalog, &flags).is_err());

        flags.from = Some("w2".into());
        assert_eq!(select(&catalog, &flags).unwrap(), [&group("w2")]);
    }
}
