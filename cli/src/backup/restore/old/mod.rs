//! Restores from a snapshot of release 0.6. That is one file with the data of all projects, which this process downloads and
//! sends to the nodes, as `volume restore` does.

#[cfg(test)]
mod tests;

use std::{env, path::Path};

use backup::Passphrase;
use protocol::{
    backups::OLD_BACKUP_FILE,
    remedy,
    restore_plan::saved_name,
    swarm::{
        FetchBackupFileRequest, OldSnapshot, PlaceUse, PlannedRestore, RestoreRequest,
        RestoreSource, RestoreStep, RestoredServices, SavedGroup, SavedVolume, VolumeCatalog,
        restore_request::Scope,
    },
    wire::{ListServicesRequest, Node, ServiceSpec, node_status::State},
};
use rollout::NAMESPACE_LABEL;
use swarm_client::{Client, Error, error::reason};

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

/// What is restored of a backup, and what is not.
#[derive(Default)]
struct Choice<'c> {
    volumes: Vec<&'c SavedVolume>,
    notices: Vec<String>,
    refusals: Vec<String>,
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
                Choice { volumes: catalog.volumes().collect(), ..Default::default() }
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
            let selection = self.selection(request);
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

    fn selection(&self, request: &RestoreRequest) -> VolumeSelection {
        let mut selection = VolumeSelection::default();

        for group in self.plan.steps.iter().filter_map(|step| step.group.as_ref()) {
            let home = match &request.scope {
                Some(Scope::LostNodeId(lost)) => lost,
                Some(Scope::Services(_) | Scope::AllLostData(_)) | None => &group.node_id,
            };
            if let Some(successor) = request.successors.get(home) {
                selection.node.push(format!("{}={successor}", group.node_id));
            }

            // Without names, all data that has survived is kept.
            if !matches!(request.scope, Some(Scope::AllLostData(_))) {
                selection.replace = true;
                selection.volumes.extend(group.names());
                selection
                    .archive_ids
                    .extend(group.volumes.iter().map(|one| one.archive_id.clone()));
            }
        }
        selection
    }
}

/// Names the newest snapshot with the commands that restore single volumes from it, if there is one.
pub(super) fn describe_newest(snapshots: &[OldSnapshot]) -> Option<String> {
    let snapshot = fitting_snapshot(snapshots, 0)?;

    Some(format!(
        "the snapshot of release 0.6 from {} may have the missing data: run `swarmctl backup fetch \
         cluster.backup` and `swarmctl volume restore --passphrase-file PATH cluster.backup \
         VOLUME` with the passphrase of the backups, and repeat this command",
        times::exact(snapshot.taken_at)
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

fn of_services<'c>(
    catalog: &'c VolumeCatalog,
    wanted: &RestoredServices,
    specs: &[ServiceSpec],
) -> Choice<'c> {
    let volumes = catalog.volumes().filter(|volume| is_wanted(volume, wanted, catalog, specs));
    let mut choice = Choice { volumes: volumes.collect(), ..Default::default() };

    for name in &wanted.services {
        let alone = RestoredServices { services: vec![name.clone()], ..wanted.clone() };
        if !choice.volumes.iter().any(|volume| is_wanted(volume, &alone, catalog, specs)) {
            choice.refusals.push(format!(
                "no snapshot has data of service {name} up to that time: leave it out to restore \
                 the others"
            ));
        }
    }
    choice
}

fn is_wanted(
    volume: &SavedVolume,
    wanted: &RestoredServices,
    catalog: &VolumeCatalog,
    specs: &[ServiceSpec],
) -> bool {
    let uses = Vec::from_iter(uses_of(catalog, &volume.name));
    if uses.is_empty() {
        return wanted.project.is_empty() && wanted.services.contains(&volume.name);
    }

    let is_named = |service: &str| {
        let is_its_name = |name: &String| {
            name == service || compose::project_service_name(&wanted.project, name) == service
        };
        wanted.services.is_empty() || wanted.services.iter().any(is_its_name)
    };
    // A service that only reads the data of others must not set them back.
    let has_writer = uses.iter().any(|one| one.is_written);
    let mut owners = uses.iter().filter(|one| one.is_written || !has_writer);

    // A use names no stack that `stack deploy` has created, so the label of its service tells.
    let is_in_stack = |service: &str| {
        let spec = specs.iter().find(|spec| spec.name() == service);
        spec.and_then(|spec| spec.label(NAMESPACE_LABEL)) == Some(wanted.project.as_str())
    };

    owners.any(|one| {
        (one.project == wanted.project || is_in_stack(&one.service)) && is_named(&one.service)
    })
}

fn uses_of<'c>(catalog: &'c VolumeCatalog, place: &'c str) -> impl Iterator<Item = &'c PlaceUse> {
    catalog.uses.iter().flat_map(|listed| &listed.uses).filter(move |one| one.place == place)
}

/// Chooses the data that is bound to a lost node now, wherever it was at the time of the backup.
fn of_lost_node<'c>(
    catalog: &'c VolumeCatalog,
    present: &VolumeCatalog,
    specs: &[ServiceSpec],
    node_id: &str,
) -> Choice<'c> {
    let groups_of = |data: &SavedGroup| {
        let uses = data.volumes.iter().flat_map(|volume| uses_of(present, &volume.name));
        let group_of = |one: &PlaceUse| {
            let group = specs.iter().find(|spec| spec.name() == one.service)?.group()?;
            Some((one.project.clone(), group))
        };
        Vec::from_iter(uses.filter(|one| one.is_written).filter_map(group_of))
    };
    let (lost, surviving): (Vec<_>, Vec<_>) =
        present.groups.iter().partition(|data| data.node_id == node_id);
    let groups_with_data = Vec::from_iter(surviving.into_iter().flat_map(groups_of));

    let mut choice = Choice::default();
    for data in lost {
        // Older data would contradict what the other members have agreed on since.
        if groups_of(data).iter().any(|group| groups_with_data.contains(group)) {
            let release = |name: &String| remedy::release_volume(name).to_string();
            choice.notices.push(format!(
                "{} is not restored, because other members of its group have data: let it rejoin them with {}",
                data.label(),
                Vec::from_iter(data.names().iter().map(release)).join(" and ")
            ));
            continue;
        }

        for volume in &data.volumes {
            match saved_copy(catalog, present, volume) {
                Some(saved) => choice.volumes.push(saved),
                None => choice
                    .refusals
                    .push(format!("{} on {} has no snapshot", volume.name, data.node_name)),
            }
        }
    }
    choice
}

/// Finds a present volume in a backup. Its users tell the copies of several replicas apart.
fn saved_copy<'c>(
    catalog: &'c VolumeCatalog,
    present: &VolumeCatalog,
    volume: &SavedVolume,
) -> Option<&'c SavedVolume> {
    let name = saved_name(&volume.name, catalog, present);
    let shares_user =
        |saved: &SavedVolume| saved.users.iter().any(|user| volume.users.contains(user));

    catalog.volumes().find(|saved| {
        saved.name == name
            && (shares_user(saved) || saved.users.is_empty() || volume.users.is_empty())
    })
}

impl Choice<'_> {
    /// Refuses the data of a node that may only be cut off, and may still run its tasks.
    fn refuse_data_of_absent_nodes(
        &mut self,
        catalog: &VolumeCatalog,
        present: &VolumeCatalog,
        nodes: &[Node],
    ) {
        let is_absent = |home: &&SavedGroup| {
            nodes.iter().any(|node| node.id == home.node_id && !is_ready(node))
        };

        for home in present.groups.iter().filter(is_absent) {
            let mut saved = home.volumes.iter().filter_map(|one| saved_copy(catalog, present, one));
            if saved.any(|volume| self.volumes.contains(&volume)) {
                self.refusals.push(format!(
                    "cannot restore {}: node {} is not ready: wait for it, or if it is lost, run {}",
                    home.label(),
                    home.node_name,
                    remedy::replace_node(&home.node_name)
                ));
            }
        }
    }

    fn into_plan(mut self, catalog: &VolumeCatalog, taken_at: i64) -> PlannedRestore {
        let is_chosen = |volume: &SavedVolume| {
            self.volumes.iter().any(|one| one.archive_id == volume.archive_id)
        };
        let source_of = |volume: &SavedVolume| {
            let label = volume.project_path().map_or(&volume.name, |original| &original.path);
            RestoreSource { label: label.clone(), taken_at, ..Default::default() }
        };

        let mut steps = Vec::new();
        for mut group in catalog.groups.iter().cloned() {
            group.volumes.retain(is_chosen);
            if !group.volumes.is_empty() {
                let sources = group.volumes.iter().map(source_of).collect();
                steps.push(RestoreStep { group: Some(group), sources, ..Default::default() });
            }
        }

        self.notices.push(
            "This snapshot is from release 0.6, so the restore ends if this command does."
                .to_owned(),
        );
        PlannedRestore {
            steps,
            notices: self.notices,
            refusals: self.refusals,
            at: taken_at,
            now: times::now(),
        }
    }
}

fn is_ready(node: &Node) -> bool {
    node.status.as_ref().is_some_and(|status| status.state() == State::Ready)
}
