//! Adds the data of volumes to a backup. A *group* is the volumes of one node that are mounted together.

use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
};

use protocol::{
    finding::{Finding, FindingCode},
    swarm::{
        BackupOmission, BackupPart, ListGroupsRequest, SaveGroupRequest, SavedGroup, SavedVolume,
        VolumeCatalog, volume_part::Content,
    },
};
use swarm_client::{Client, Error};
use tonic::Status;

use super::sink::BackupSink;
use crate::text;

/// What becomes of the tasks that write to a volume while it is read.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum WriterHandling {
    KeepRunning,
    Pause,
    Stop,
}

/// Why a group is not in the backup.
enum SaveError {
    /// The cluster has not delivered this group. The others are still worth saving.
    Group(Status),
    /// The backup cannot be written.
    Backup(Error),
}

/// Returns the groups to save, and all other data that the cluster knows of.
pub(super) async fn plan(
    client: &mut Client,
    saved_elsewhere: &[PathBuf],
) -> Result<VolumeCatalog, Error> {
    let answer =
        client.volume_backups().list_groups(ListGroupsRequest { with_project_paths: true }).await;
    let mut plan =
        answer.map_err(|status| Error::of_call("backups of volumes", status))?.into_inner();

    let mut planned = BTreeSet::new();
    for group in &plan.groups {
        planned.extend(group.volumes.iter().map(|volume| (&group.node_id, &volume.name)));
    }

    let listed = client.local_volumes(None).await?;
    text::findings::print_all(&FindingCode::CheckIncomplete.for_each_of(&listed.warnings));
    let nodes = client.volume_nodes(&[], &listed.volumes).await;
    for copy in &listed.volumes {
        if !planned.contains(&(&copy.node_id, &copy.name)) {
            let node = nodes.name(&copy.node_id);
            let message = format!("volume {} on {node}: this copy is not bound", copy.name);
            plan.omissions.push(BackupOmission {
                message,
                is_dispensable: true,
                ..Default::default()
            });
        }
    }
    leave_out(&mut plan, saved_elsewhere);
    Ok(plan)
}

/// Takes the paths of projects out of a plan that the user saves in another way.
fn leave_out(plan: &mut VolumeCatalog, saved_elsewhere: &[PathBuf]) {
    for group in &mut plan.groups {
        group.volumes.retain(|volume| {
            let Some(source) = volume.project_path().map(|original| original.path.clone()) else {
                return true;
            };
            if !saved_elsewhere.iter().any(|saved| Path::new(&source).starts_with(saved)) {
                return true;
            }

            let message = format!("{source} on {}: it is saved elsewhere", group.node_name);
            plan.omissions.push(BackupOmission {
                message,
                source,
                is_dispensable: true,
                ..Default::default()
            });
            false
        });
    }
    plan.groups.retain(|group| !group.volumes.is_empty());
}

/// Writes the archives of all groups, and then the catalog, which says which of them are valid.
pub(super) async fn save(
    client: &Client,
    plan: VolumeCatalog,
    writers: WriterHandling,
    sink: &mut BackupSink,
) -> Result<(), Error> {
    if writers != WriterHandling::KeepRunning {
        text::findings::print_all(&FindingCode::VolumeTransfer.for_each_of(&plan.stop_warnings));
    }

    let mut catalog =
        VolumeCatalog { omissions: plan.omissions, uses: plan.uses, ..Default::default() };
    for group in plan.groups {
        let subject = format!("{} on {}", group.label(), group.node_name);
        text::report_line(format!("saving {subject}"));

        match save_group(client, &group, writers, sink, &mut catalog.omissions).await {
            Ok(volumes) if volumes.is_empty() => {}
            Ok(volumes) => catalog.groups.push(SavedGroup { volumes, ..group }),
            Err(SaveError::Group(status)) => {
                let message = format!("{subject}: {}", Error::from(status));
                catalog.omissions.push(BackupOmission {
                    message,
                    is_failure: true,
                    ..Default::default()
                });
            }
            Err(SaveError::Backup(error)) => return Err(error),
        }
    }

    sink.write(BackupPart { catalog: Some(catalog), ..Default::default() }).await
}

/// Writes the archives of one group, and returns their volumes. Adds the volumes that the leader skips to
/// `omissions`.
async fn save_group(
    client: &Client,
    group: &SavedGroup,
    writers: WriterHandling,
    sink: &mut BackupSink,
    omissions: &mut Vec<BackupOmission>,
) -> Result<Vec<SavedVolume>, SaveError> {
    let mut names = group.names().into_iter();
    let request = SaveGroupRequest {
        node_id: group.node_id.clone(),
        name: names.next().unwrap_or_default(),
        other_names: names.collect(),
        stop: writers != WriterHandling::KeepRunning,
        pause: writers == WriterHandling::Pause,
        with_project_paths: group.with_project_paths,
    };
    let answer = client.volume_backups().save_group(request).await;
    let mut parts = answer.map_err(SaveError::Group)?.into_inner();

    let mut saved = Vec::new();
    while let Some(part) = parts.message().await.map_err(SaveError::Group)? {
        match &part.content {
            Some(Content::Start(volume)) => {
                if writers == WriterHandling::KeepRunning {
                    text::findings::print(inconsistency(volume).as_slice());
                }
                saved.push(volume.clone());
            }
            Some(Content::Archive(archive)) => {
                if let Some(volume) = saved.last_mut() {
                    volume.archive_bytes += archive.data.len() as u64;
                }
            }
            Some(Content::Omission(omission)) => omissions.push(omission.clone()),
            None => {
                text::report_line(format!("{}: {}", group.label(), part.notice));
                continue;
            }
        }

        let part = BackupPart { volume: Some(part), ..Default::default() };
        sink.write(part).await.map_err(SaveError::Backup)?;
    }
    Ok(saved)
}

fn inconsistency(volume: &SavedVolume) -> Option<Finding> {
    if !volume.copy.as_ref()?.is_open {
        return None;
    }

    let name = &volume.name;
    let message = format!("volume {name} is in use, so its files may be inconsistent");
    Some(FindingCode::VolumeTransfer.about(name, message))
}
