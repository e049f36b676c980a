//! Restores from a snapshot of release 0.6. That is one file with the data of all projects, which this process downloads and
//! sends to the nodes, as `volume restore` does.

mod choice;
#[cfg(test)]
mod tests;

use std::{env, path::Path};

use backup::Passphrase;
use protocol::{
    backups::OLD_BACKUP_FILE,
    swarm::{
        FetchBackupFileRequest, OldSnapshot, PlannedRestore, RestoreRequest, VolumeCatalog,
        restore_request::Scope,
    },
    wire::ListServicesRequest,
};
use swarm_client::{Client, Error, error::reason};

use self::choice::{is_ready, of_all_lost_nodes, of_lost_node, of_services};
use crate::{
    backup::{calls, fetch, times},
    text,
    volume::restore::{self, Archives, VolumeSelection},
};

/// A snapshot that is downloaded and verified.
pub(super) struct OldRestore {
    /// Only for the user. The leader does not know it.
    pub(super) plan: PlannedRestore,
    catalog: VolumeCatalog,
    archives: Archives,
}

impl OldRestore {
    /// Downloads the last snapshot up to the time of a request. Returns `None` if there is none with the wanted data.
    pub(super) async fn fetch(
        client: &mut Client,
        request: &RestoreRequest,
    ) -> Result<Option<Self>, Error> {
        let Some(scope) = request.scope.as_ref().filter(|scope| !copies_other_project(scope))
        else {
            return Ok(None);
        };
        let Some(keys) = calls::keys(client).await? else { return Ok(None) };
        let snapshots = calls::old_snapshots(client).await?;
        let Some(snapshot) = fitting_snapshot(&snapshots, request.at) else { return Ok(None) };

        let passphrase = Passphrase::parse(keys.passphrase.as_bytes())
            .map_err(|why| Error::Failed(format!("cannot use the passphrase: {why}")))?;
        let (catalog, archives) = download(client, snapshot, passphrase).await?;

        let listed = client.control.list_services(ListServicesRequest::default()).await?;
        let specs =
            Vec::from_iter(listed.into_inner().services.into_iter().filter_map(|one| one.spec));

        let choice = match scope {
            Scope::Services(wanted) => {
                let mut choice = of_services(&catalog, wanted, &specs);
                let present = restore::present_catalog(client).await?;
                let nodes = client.until_answered(async |client| client.all_nodes().await).await?;

                choice.refuse_data_of_absent_nodes(&catalog, &present, &nodes);
                choice
            }
            Scope::LostNodeId(node_id) => {
                let present = restore::present_catalog(client).await?;
                of_lost_node(&catalog, &present, &specs, node_id)
            }
            Scope::AllLostData(_) => {
                let present = restore::present_catalog(client).await?;
                let nodes = client.until_answered(async |client| client.all_nodes().await).await?;

                let ready_nodes = nodes.iter().filter(|node| is_ready(node));
                let mut ready = Vec::from_iter(ready_nodes.map(|node| node.id.as_str()));

                // The restored manager is ready, and has lost its data all the same.
                ready.retain(|id| *id != client.node_id);
                of_all_lost_nodes(&catalog, &present, &specs, &ready)
            }
        };
        if choice.volumes.is_empty() && choice.notices.is_empty() {
            return Ok(None);
        }

        let plan = choice.into_plan(&catalog, snapshot.taken_at);
        Ok(Some(Self { plan, catalog, archives }))
    }

    pub(super) async fn run(
        self,
        client: &mut Client,
        request: &RestoreRequest,
    ) -> Result<(), Error> {
        let mut errors = Vec::from_iter(self.plan.refusals.iter().cloned().map(Error::Failed));

        if !self.plan.steps.is_empty() {
            let selection = selection_of(&self.plan, request);
            // The question may have taken long.
            client.reopen().await?;
            errors.extend(
                restore::restore(client.clone(), &self.catalog, self.archives, selection)
                    .await
                    .err(),
            );
        }
        Error::combined(errors)
    }
}

/// Returns the flags of `volume restore` that carry out a plan.
fn selection_of(plan: &PlannedRestore, request: &RestoreRequest) -> VolumeSelection {
    let mut selection = VolumeSelection::default();

    for group in plan.steps.iter().filter_map(|step| step.group.as_ref()) {
        let home = match &request.scope {
            Some(Scope::LostNodeId(lost)) => lost,
            Some(Scope::Services(_) | Scope::AllLostData(_)) | None => &group.node_id,
        };
        if let Some(successor) = request.successors.get(home) {
            selection.node.push(format!("{}={successor}", group.node_id));
        }
        selection.archive_ids.extend(group.volumes.iter().map(|one| one.archive_id.clone()));

        // Without names, all data that has survived is kept.
        if !matches!(request.scope, Some(Scope::AllLostData(_))) {
            selection.replace = true;
            selection.volumes.extend(group.names());
        }
    }
    selection
}

/// Names the newest snapshot with the commands that restore single volumes from it, unless a plan has all data, and newer data.
pub(super) fn advise_on_newest(
    snapshots: &[OldSnapshot],
    plan: &PlannedRestore,
    context: Option<&str>,
) -> Option<String> {
    let snapshot = fitting_snapshot(snapshots, 0)?;
    let is_newer = plan.steps.iter().any(|step| step.taken_at() < snapshot.taken_at);
    if !is_newer && !plan.lacks_snapshots {
        return None;
    }

    let data = if is_newer { "newer data" } else { "the missing data" };
    let flag = context.map(|context| format!(" Give both commands --context {context}."));
    Some(format!(
        "the snapshot of release 0.6 from {} may have {data}: run `swarmctl backup fetch \
         cluster.backup` and `swarmctl volume restore --passphrase-file PATH cluster.backup \
         VOLUME`, and repeat this command.{} The passphrase is in the recovery file",
        times::exact(snapshot.taken_at),
        flag.unwrap_or_default()
    ))
}

fn copies_other_project(scope: &Scope) -> bool {
    matches!(scope, Scope::Services(wanted) if !wanted.from_project.is_empty())
}

fn fitting_snapshot(snapshots: &[OldSnapshot], at: i64) -> Option<&OldSnapshot> {
    let is_in_time = |snapshot: &&OldSnapshot| at == 0 || snapshot.taken_at <= at;

    snapshots.iter().filter(is_in_time).find(|snapshot| snapshot.file_name == OLD_BACKUP_FILE)
}

/// Downloads into a file without a name, so that no end of this process leaves the unencrypted volumes behind.
async fn download(
    client: &mut Client,
    snapshot: &OldSnapshot,
    passphrase: Passphrase,
) -> Result<(VolumeCatalog, Archives), Error> {
    let folder = env::temp_dir();
    text::report_line(format!(
        "downloading the snapshot of release 0.6 from {} into {}; TMPDIR selects another folder",
        times::exact(snapshot.taken_at),
        folder.display()
    ));

    let unwritable = |error| {
        Error::Failed(format!("cannot create a file in {}: {}", folder.display(), reason(&error)))
    };
    let file = tempfile::tempfile_in(&folder).map_err(unwritable)?;
    let request = FetchBackupFileRequest {
        name: OLD_BACKUP_FILE.to_owned(),
        at: snapshot.taken_at,
        ..Default::default()
    };
    fetch::download(client, request, Box::new(file.try_clone().map_err(unwritable)?)).await?;

    let opened = Archives::of_file(file, Path::new(OLD_BACKUP_FILE), passphrase)?;
    // The verification has blocked this thread, so the connection may have timed out.
    client.reopen().await?;
    Ok(opened)
}
