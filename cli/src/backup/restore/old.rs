//! Restores from a snapshot of release 0.6. That is one file with the data of all projects, which this process downloads and
//! sends to the nodes, as `volume restore` does.

use std::{env, path::Path};

use backup::Passphrase;
use protocol::{
    backups::OLD_BACKUP_FILE,
    swarm::{
        FetchBackupFileRequest, OldSnapshot, PlaceUse, PlannedRestore, RestoreRequest,
        RestoreSource, RestoreStep, RestoredServices, SavedGroup, SavedVolume, VolumeCatalog,
        restore_request::Scope,
    },
    wire::ListServicesRequest,
};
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
    selection: VolumeSelection,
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

        let mut plan =
            PlannedRestore { at: snapshot.taken_at, now: times::now(), ..Default::default() };
        let mut selection = select(&catalog, scope);
        if matches!(scope, Scope::LostNodeId(_)) {
            plan.notices = leave_out_members(client, &catalog, &mut selection).await?;
        }
        if selection.volumes.is_empty() && plan.notices.is_empty() {
            return Ok(None);
        }

        plan.steps = steps(&catalog, &selection, snapshot.taken_at);
        plan.notices.push(
            "This snapshot is from release 0.6, so the restore ends if this command does."
                .to_owned(),
        );
        Ok(Some(Self { plan, catalog, archives, selection }))
    }

    pub(super) async fn run(
        self,
        client: &mut Client,
        request: &RestoreRequest,
    ) -> Result<(), Error> {
        let Self { catalog, archives, mut selection, .. } = self;
        if selection.volumes.is_empty() {
            return Ok(());
        }

        for (old, new) in &request.successors {
            if catalog.groups.iter().any(|group| group.node_id == *old) {
                selection.node.push(format!("{old}={new}"));
            }
        }
        // Without names, it also fails for data that the backup lacks.
        if matches!(request.scope, Some(Scope::AllLostData(_))) {
            selection.volumes.clear();
        }

        // The verification has blocked this thread, and the question may have taken long.
        client.reopen().await?;
        restore::restore(client.clone(), &catalog, archives, selection).await
    }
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

/// Selects the saved volumes that a scope covers.
fn select(catalog: &VolumeCatalog, scope: &Scope) -> VolumeSelection {
    let mut selection = VolumeSelection { covers_all_replicas: true, ..Default::default() };
    let mut volumes = Vec::from_iter(catalog.volumes());

    match scope {
        Scope::Services(wanted) => {
            volumes.retain(|volume| is_wanted(volume, wanted, catalog));
            selection.replace = true;
        }
        Scope::LostNodeId(node_id) => {
            let groups = catalog.groups.iter().filter(|group| group.node_id == *node_id);
            volumes = groups.flat_map(|group| &group.volumes).collect();
            selection.from = Some(node_id.clone());
        }
        Scope::AllLostData(_) => {}
    }

    selection.volumes = volumes.into_iter().map(|volume| volume.name.clone()).collect();
    selection.volumes.sort();
    selection.volumes.dedup();
    selection
}

fn is_wanted(volume: &SavedVolume, wanted: &RestoredServices, catalog: &VolumeCatalog) -> bool {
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

    owners.any(|one| one.project == wanted.project && is_named(&one.service))
}

fn uses_of<'c>(catalog: &'c VolumeCatalog, place: &'c str) -> impl Iterator<Item = &'c PlaceUse> {
    catalog.uses.iter().flat_map(|listed| &listed.uses).filter(move |one| one.place == place)
}

/// Takes out the data of each member of a group whose other members had data on other nodes. Old data could harm these, so
/// the member has to rejoin them. Returns the notices about that.
async fn leave_out_members(
    client: &mut Client,
    catalog: &VolumeCatalog,
    selection: &mut VolumeSelection,
) -> Result<Vec<String>, Error> {
    let listed = client.control.list_services(ListServicesRequest::default()).await?.into_inner();
    let specs = Vec::from_iter(listed.services.into_iter().filter_map(|service| service.spec));
    let group_of = |one: &PlaceUse| {
        let group = specs.iter().find(|spec| spec.name() == one.service)?.group()?;
        Some((one.project.clone(), group))
    };

    let is_elsewhere = |saved: &&SavedGroup| Some(&saved.node_id) != selection.from.as_ref();
    let surviving = catalog.groups.iter().filter(is_elsewhere).flat_map(|saved| &saved.volumes);
    let groups_with_data = Vec::from_iter(
        surviving.flat_map(|volume| uses_of(catalog, &volume.name)).filter_map(group_of),
    );

    let mut notices = Vec::new();
    selection.volumes.retain(|name| {
        let has_peers = |one: &&PlaceUse| group_of(one).is_some_and(|group| groups_with_data.contains(&group));
        let Some(member) = uses_of(catalog, name).find(has_peers) else { return true };

        notices.push(format!(
            "{name} is not restored, because other members of the group of {} have data: release it \
             with `swarmctl volume release`, and let that member rejoin them",
            member.service
        ));
        false
    });
    Ok(notices)
}

fn steps(catalog: &VolumeCatalog, selection: &VolumeSelection, taken_at: i64) -> Vec<RestoreStep> {
    let source_of = |volume: &SavedVolume| {
        let label = volume.project_path().map_or(&volume.name, |original| &original.path);
        RestoreSource { label: label.clone(), taken_at, ..Default::default() }
    };

    let mut steps = Vec::new();
    for saved in &catalog.groups {
        let mut group = saved.clone();
        group.volumes.retain(|volume| selection.volumes.contains(&volume.name));

        let is_of_node = selection.from.as_ref().is_none_or(|node_id| *node_id == group.node_id);
        if is_of_node && !group.volumes.is_empty() {
            let sources = group.volumes.iter().map(source_of).collect();
            steps.push(RestoreStep { group: Some(group), sources, ..Default::default() });
        }
    }
    steps
}

#[cfg(test)]
mod tests {
    use protocol::swarm::PlaceUses;

    use super::*;

    fn catalog() -> VolumeCatalog {
        let group = |node: &str, names: &[&str]| SavedGroup {
            node_id: node.into(),
            volumes: Vec::from_iter(
                names.iter().map(|name| SavedVolume { name: (*name).into(), ..Default::default() }),
            ),
            ..Default::default()
        };
        let mount = |project: &str, service: &str, place: &str, is_written| PlaceUse {
            project: project.into(),
            service: service.into(),
            place: place.into(),
            is_written,
            ..Default::default()
        };

        let uses = vec![
            mount("shop", "shop_db", "shop_pg", true),
            mount("shop", "shop_web", "shop_uploads", true),
            mount("shop", "shop_web", "blog_posts", false),
            mount("blog", "blog_db", "blog_posts", true),
            mount("", "db", "lone", true),
        ];
        VolumeCatalog {
            groups: vec![
                group("n1", &["shop_pg", "lone"]),
                group("n2", &["shop_uploads", "blog_posts", "unused"]),
            ],
            uses: Some(PlaceUses { uses, ..Default::default() }),
            ..Default::default()
        }
    }

    fn selected(project: &str, services: &[&str]) -> Vec<String> {
        let wanted = RestoredServices {
            project: project.into(),
            services: services.iter().map(ToString::to_string).collect(),
            ..Default::default()
        };
        select(&catalog(), &Scope::Services(wanted)).volumes
    }

    #[test]
    fn only_the_data_of_the_wanted_services_goes_back() {
        assert_eq!(selected("shop", &[]), ["shop_pg", "shop_uploads"]);
        assert_eq!(selected("shop", &["db"]), ["shop_pg"]);
        assert_eq!(selected("shop", &["shop_db"]), ["shop_pg"]);
        assert_eq!(selected("", &["db"]), ["lone"]);
        assert_eq!(selected("", &["unused"]), ["unused"]);
        assert_eq!(selected("other", &[]), [""; 0]);
    }

    #[test]
    fn lost_node_replaces_no_present_data() {
        let selection = select(&catalog(), &Scope::LostNodeId("n1".into()));

        assert_eq!(selection.volumes, ["lone", "shop_pg"]);
        assert!(!selection.replace);
    }

    #[test]
    fn snapshot_is_the_last_whole_backup_up_to_the_time() {
        let snapshot = |taken_at, name: &str| OldSnapshot {
            taken_at,
            file_name: name.into(),
            ..Default::default()
        };
        let all =
            [snapshot(30, "db.sql"), snapshot(20, OLD_BACKUP_FILE), snapshot(10, OLD_BACKUP_FILE)];
        let fitting = |at| fitting_snapshot(&all, at).map(|found| found.taken_at);

        assert_eq!([0, 20, 19, 9].map(fitting), [Some(20), Some(20), Some(10), None]);
    }
}
