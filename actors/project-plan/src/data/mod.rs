//! Judges what a deployment or a rollback does to the data of a project, and keeps the record of where that data is
//! (`docs/internals/design/project-data.md`).

mod displaced;
mod found;
mod moves;
mod origin;
pub mod renewal;
mod reserved_ids;
mod unbound;

use std::collections::{BTreeMap, BTreeSet};

use protocol::{
    finding::{Finding, FindingCode},
    image_volume::VolumeOwner,
    swarm::{DataFacts, DataUse, ProjectData, data_use::Kind},
    wire::{Service, ServiceSpec},
};
use rollout::{
    plan::data::{
        DataSnapshot, LeftData, ServiceMounts, add_uses, deployed_mounts, left, mounted_path,
    },
    planner::Running,
};

pub use self::unbound::record_removed_service;

/// How many places with data that was left behind a record lists.
const LEFT_USES_MAX: usize = 100;

/// What a change means for the data of a project.
#[derive(Debug, Default)]
pub struct DataPlan {
    /// The record after the change.
    pub record: ProjectData,
    pub findings: Vec<Finding>,
}

fn protected_preview() -> Finding {
    let message = "--disposable has no effect, because the project is protected: its volumes cannot \
        be deleted until an admin lifts the protection";

    FindingCode::IneffectiveFlag
        .general(message)
        .with_remedy("deploy previews with `x-swarm: {protect: false}` in a further compose file")
}

/// Writes into the new `record` what a deployment states about its project. `before` is the record that it replaces.
fn apply_settings(record: &mut ProjectData, facts: &DataFacts, before: &ProjectData) {
    record.is_protected = facts.protects.unwrap_or(before.is_protected);
    record.service_files.extend(facts.service_files.clone());

    let keeps_recorded_origin = facts.keeps_origin && before.origin.is_some();
    if facts.origin.is_some() && !keeps_recorded_origin {
        record.origin.clone_from(&facts.origin);
        record.ignored_folders.clone_from(&facts.ignored_folders);
    }

    if facts.resets_mounts {
        record.relocations.clear();
        record.returned_keys.clear();
        record.read_only_uses.retain(|one| matches!(one.kind(), Kind::Volume | Kind::ImageVolume));
    }
}

/// Plans what happens to the data of a project when some services get the `wanted` specs. Returns the new record, which
/// says in which volume or folder each service keeps its data, and findings for the user, such as "`db` no longer mounts
/// its volume".
///
/// `facts` describe the deployment, and `running` has the deployed services. `staying` names those that remain deployed,
/// so that a new service is not mistaken for one of them under a new name.
pub fn plan_data(
    wanted: &[&ServiceSpec],
    staying: &[String],
    facts: &DataFacts,
    running: &Running,
    cluster: &DataSnapshot,
) -> DataPlan {
    let facts = &with_earlier_images(facts, wanted, cluster);

    // Establish where the data is now: correct the stored record by the deployed specs, moved folders and found volumes.
    let mut before = with_deployed(running, cluster);
    moves::record_moves(&mut before, &facts.moved_folders);

    let found = found::FoundUses::of(wanted, facts, &before, running);
    found.record_image_volumes(&mut before);
    found.forget_unused_volumes(&mut before);

    // Compare that with the new mounts, to find the data that no service would use any more.
    let mounts_of = |spec| ServiceMounts::planned(spec, facts, &before, running, cluster);
    let services = Vec::from_iter(wanted.iter().copied().map(mounts_of));

    let mut left_behind = left::find(&before, &services, &staying.iter().collect());
    left_behind.retain(|data| !data.hides_nothing(facts));
    left_behind.extend(left::replaced(&before, &services, &facts.replaced_paths));

    let mut record = next_record(&before, &services, &left_behind);
    apply_settings(&mut record, facts, &before);
    claim_new_volumes(&mut record, &facts.external_volumes, cluster);
    record_external_volumes(&mut record, wanted, facts, running);
    found.record_completeness(&mut record, &before);
    found.record_decisions(&mut record, &services, &before);

    // Drop the recorded move of a folder once a service writes to its earlier path, because another folder is there now.
    record
        .moved_folders
        .retain(|earlier, _| !services.iter().any(|service| service.writes_below(earlier)));

    // A deployment that repeats a lost switch leaves only outdated data.
    left_behind.retain(|data| !found.repeats_lost_switch(data, &services, &before));

    let findings = left_behind.iter().map(|data| data.judged(facts, cluster)).collect();
    let mut plan = DataPlan { record, findings };
    plan.findings.extend(unbound::left_behind(wanted, facts, running, cluster));
    unbound::check_renames(&mut plan, wanted, staying, facts, running, cluster);
    plan.findings.extend(displaced::find(wanted, facts, running, cluster));
    found.report_risks(&mut plan, &services, &before);
    origin::check(&mut plan, facts, cluster);
    report_protection(&mut plan, facts, &before, &cluster.project);
    plan
}

/// Adds what the cluster remembers of the images that the client has not described, as in a rollback.
pub(crate) fn with_earlier_images(
    facts: &DataFacts,
    wanted: &[&ServiceSpec],
    cluster: &DataSnapshot,
) -> DataFacts {
    let mut facts = facts.clone();

    for spec in wanted {
        if let Some(image) = cluster.earlier_image(spec) {
            facts.images.entry(spec.name().to_owned()).or_insert_with(|| image.clone());
        }
    }
    facts
}

/// Warns if `--disposable` has no effect because the project is protected, and if the plan lifts that protection.
fn report_protection(plan: &mut DataPlan, facts: &DataFacts, before: &ProjectData, project: &str) {
    if facts.is_disposable && plan.record.is_protected {
        plan.findings.push(protected_preview());
    }
    if before.is_protected && !plan.record.is_protected {
        plan.findings.push(lifted_protection(project));
    }
}

fn lifted_protection(project: &str) -> Finding {
    let message = format!(
        "this deployment lifts the protection of the project {project}, so `down -v` can delete \
         its data"
    );
    let remedy = "to protect it, deploy it with `x-swarm: {protect: true}`; a rollback does not \
                  restore the protection";

    FindingCode::ProtectionLifted.about(project, message).with_remedy(remedy)
}

/// Returns the deployed services that none of the compose files of a deployment has defined.
pub(crate) fn services_of_other_files(
    facts: &DataFacts,
    running: &Running,
    record: &ProjectData,
) -> Vec<String> {
    let files = BTreeSet::from_iter(facts.service_files.values());
    let has_other_file =
        |name: &&String| record.service_files.get(*name).is_some_and(|file| !files.contains(file));

    running.keys().filter(has_other_file).cloned().collect()
}

/// Brings the record up to date after a rollout, and names what only the reports about new images could show.
pub fn review_data(running: &Running, cluster: &DataSnapshot) -> DataPlan {
    let mut planned = cluster.record.clone();
    planned.uses.retain(|one| has_data(one, cluster));

    let services = deployed_mounts(running, cluster);
    let mut left = left::find(&planned, &services, &BTreeSet::new());

    // If only an image shows that a service was renamed, none of its places has been named yet.
    let due_to_images = left.iter().filter(|one| one.is_due_to_image());
    let affected = BTreeSet::from_iter(due_to_images.map(|one| &one.old.service));
    left.retain(|one| affected.contains(&one.old.service));

    let mut record = next_record(&planned, &services, &left);
    moves::follow_recorded_moves(&mut record);
    claim_image_volumes(&mut record);

    // A renamed service has handed its places on. Should the old name return, that is another rename.
    let is_handed_on = |old: &DataUse| {
        services.iter().any(|heir| heir.continues(old) && heir.writes_below(&old.location))
    };
    record.uses.retain(|one| running.contains_key(&one.service) || !is_handed_on(one));

    DataPlan { record, findings: left.iter().map(|one| one.finding(cluster)).collect() }
}

/// Returns the record of a project whose services are removed; `None` if nothing is left to remember.
pub fn record_after_removal(running: &Running, cluster: &DataSnapshot) -> Option<ProjectData> {
    let mut record = with_deployed(running, cluster);
    claim_image_volumes(&mut record);
    record.uses.retain(|one| has_data(one, cluster));
    record.own_volumes.retain(|volume| cluster.bound_volumes.contains_key(volume));
    record.service_files.clear();
    record.moved_folders.clear();
    record.relocations.clear();
    record.returned_keys.clear();
    record.restarts.clear();
    reserved_ids::reserve_ids_of_removed(&mut record, running, cluster);
    unbound::record_removal(&mut record, running, cluster);

    let has_volumes = !record.own_volumes.is_empty()
        || !record.reserved_service_ids.is_empty()
        || !record.read_only_uses.is_empty()
        || !record.per_node_uses.is_empty();
    let is_needed = record.is_protected || !record.uses.is_empty() || has_volumes;
    is_needed.then_some(record)
}

/// Names the data that one deployed service leaves with a new spec.
pub fn left_by_update(
    deployed: &Service,
    wanted: &ServiceSpec,
    cluster: &DataSnapshot,
) -> Vec<Finding> {
    let running = Running::from([(wanted.name().to_owned(), deployed.clone())]);

    plan_data(&[wanted], &[], &DataFacts::default(), &running, cluster).findings
}

/// Returns the record with the services as they are deployed, which a failed rollout or another client may have made
/// differ from the last plan. It forgets the volumes that were deleted or released.
fn with_deployed(running: &Running, cluster: &DataSnapshot) -> ProjectData {
    let mut record = cluster.record.clone();
    record.uses.retain(|one| has_data(one, cluster));
    record.read_only_uses.retain(|one| has_data(one, cluster));

    // A volume that was found and left has no binding. It must stay listed while deployments go on asking the nodes.
    if record.complete_until_unix_nanos.is_none() {
        record.left_uses.retain(|one| has_data(one, cluster));
    }
    record.own_volumes.retain(|volume| cluster.bound_volumes.contains_key(volume));
    record.unbound_uses.retain(|one| !running.contains_key(&one.service));
    reserved_ids::reserve_ids_of_uses(&mut record, running);
    record.slot_nodes.retain(|service, _| {
        !running.contains_key(service) && cluster.record.next_service_id(service).is_some()
    });

    let mut users = BTreeSet::from_iter(record.uses.iter().map(|one| &one.service));
    users.extend(record.reserved_service_ids.keys());
    users.extend(record.per_node_uses.iter().map(|one| &one.service));
    users.extend(record.read_only_uses.iter().map(|one| &one.service));
    record.images.retain(|service, _| users.contains(service));
    record.programs.retain(|service, _| users.contains(service));
    record.covered_paths.retain(|service, _| users.contains(service));
    record.service_files.retain(|service, _| running.contains_key(service));

    let mut record = next_record(&record, &deployed_mounts(running, cluster), &[]);
    moves::follow_recorded_moves(&mut record);
    renewal::complete_first_images(&mut record, running);
    record
}

/// Whether the place of a use may have data. No node reports on its paths.
fn has_data(data_use: &DataUse, cluster: &DataSnapshot) -> bool {
    data_use.kind() == Kind::NodePath || cluster.bound_volumes.contains_key(&data_use.location)
}

/// Returns a record in which these services have their new uses. It drops the `left` ones, so that each loss stops only one deployment.
fn next_record(
    before: &ProjectData,
    services: &[ServiceMounts<'_>],
    left: &[LeftData<'_>],
) -> ProjectData {
    let names = BTreeSet::from_iter(services.iter().map(|service| service.name));

    let mut record = before.clone();
    record.uses.retain(|one| {
        !names.contains(one.service.as_str()) && left.iter().all(|named| named.old != one)
    });

    add_uses(&mut record, services);
    record_read_only_uses(&mut record, &before.uses, services, left);
    record_left_uses(&mut record, left);
    record
}

/// Remembers the `earlier` uses that their services now only read, and forgets those whose paths are written again.
fn record_read_only_uses(
    record: &mut ProjectData,
    earlier: &[DataUse],
    services: &[ServiceMounts<'_>],
    left: &[LeftData<'_>],
) {
    let by_name = BTreeMap::from_iter(services.iter().map(|service| (service.name, service)));
    for old in earlier {
        if by_name.get(old.service.as_str()).is_some_and(|service| service.only_reads(old)) {
            record.read_only_uses.push(old.clone());
        }
    }

    record.read_only_uses.retain(|old| {
        let mut at_path = record.uses.iter().filter(|new| new.target == old.target);
        let is_written =
            at_path.any(|new| new.service == old.service || mounted_path(new) == mounted_path(old));

        !is_written && left.iter().all(|named| named.old != old)
    });
}

/// Adds the data that stays behind to a record, and drops the data that is in use again.
fn record_left_uses(record: &mut ProjectData, left: &[LeftData<'_>]) {
    let newly_left = left.iter().filter(|one| one.stays_unused());
    record.left_uses.extend(newly_left.map(|one| one.old.clone()));

    let used = BTreeSet::from_iter(record.uses.iter().map(mounted_path));
    let mut seen = BTreeSet::new();
    record.left_uses.retain(|one| {
        let path = mounted_path(one);
        !used.contains(&path) && seen.insert(path)
    });

    let excess = record.left_uses.len().saturating_sub(LEFT_USES_MAX);
    record.left_uses.drain(..excess);
}

/// Records which mounted volumes are external. The files decide for the `wanted` services, and the record for the others.
fn record_external_volumes(
    record: &mut ProjectData,
    wanted: &[&ServiceSpec],
    facts: &DataFacts,
    running: &Running,
) {
    // A rollback or the update of one service has no files.
    if facts.origin.is_none() {
        return;
    }

    let mounts = |spec: &ServiceSpec, volume: &str| {
        spec.task.iter().flat_map(|task| task.binding_mounts()).any(|mount| mount.source == volume)
    };
    record.external_volumes.retain(|volume| {
        let mut deployed = running.values().filter_map(|service| service.spec.as_ref());
        deployed.any(|spec| mounts(spec, volume)) && !wanted.iter().any(|spec| mounts(spec, volume))
    });

    record.external_volumes.extend_from_slice(&facts.external_volumes);
    record.external_volumes.sort();
    record.external_volumes.dedup();
}

/// Makes a project the owner of the volumes that it is the first to use.
fn claim_new_volumes(record: &mut ProjectData, external: &[String], cluster: &DataSnapshot) {
    claim(record, |DataUse { location: volume, .. }| {
        let exists =
            cluster.bound_volumes.contains_key(volume) || cluster.foreign_volumes.contains(volume);
        let is_of_image = VolumeOwner::of_volume(volume).is_some();
        !exists && !is_of_image && !external.contains(volume)
    });
}

fn claim_image_volumes(record: &mut ProjectData) {
    claim(record, |one| one.kind() == Kind::ImageVolume);
}

fn claim(record: &mut ProjectData, is_own: impl Fn(&DataUse) -> bool) {
    let own = record.uses.iter().filter(|one| one.kind() != Kind::NodePath && is_own(one));

    record.own_volumes.extend(own.map(|one| one.location.clone()));
    record.own_volumes.sort();
    record.own_volumes.dedup();
}

#[cfg(test)]
mod tests {
    use protocol::{
        anonymous_volume::name_in_files,
        swarm::ProjectOrigin,
        wire::{ContainerSpec, Mount, TaskSpec, mount::Type, task_spec::Runtime},
    };

    use super::*;

    fn mounting(volume: &str) -> ServiceSpec {
        let mounts = vec![Mount::of_project_volume("shop", volume, "/data")];
        let runtime = Some(Runtime::Container(ContainerSpec { mounts, ..Default::default() }));

        ServiceSpec { task: Some(TaskSpec { runtime, ..Default::default() }), ..Default::default() }
    }

    #[test]
    fn only_a_new_mount_that_covers_files_leaves_data_behind() {
        let mut spec = mounting("/srv/shop");
        spec.container_mut().unwrap().mounts[0].set_type(Type::Bind);
        let deployed = Service { spec: Some(spec.clone()), ..Default::default() };
        let running = Running::from([(spec.name().to_owned(), deployed)]);

        for (volume, target) in [("modules", "/data/modules"), ("uploads", "/data/uploads")] {
            let mount = Mount::of_project_volume("shop", volume, target);
            spec.container_mut().unwrap().mounts.push(mount);
        }
        let empty_paths = vec!["/srv/shop/modules".to_owned()];
        let facts = DataFacts { empty_paths, ..Default::default() };

        let plan = plan_data(&[&spec], &[], &facts, &running, &DataSnapshot::default());

        let findings = format!("{:?}", plan.findings);
        assert!(findings.contains("/data/uploads has a new mount"), "{findings}");
        assert!(!findings.contains("/data/modules"), "{findings}");
    }

    #[test]
    fn volume_of_a_further_replica_is_not_unclaimed() {
        let first = name_in_files("shop", "web", "/data");
        let unclaimed_volumes = vec![format!("{first}-2")];
        let cluster =
            DataSnapshot { project: "shop".into(), unclaimed_volumes, ..Default::default() };
        let mut spec = mounting(&first);
        spec.annotations.get_or_insert_default().name = "shop_web".into();
        let facts = DataFacts { origin: Some(ProjectOrigin::default()), ..Default::default() };

        let plan = plan_data(&[&spec], &[], &facts, &Running::new(), &cluster);

        assert!(plan.findings.is_empty(), "{:?}", plan.findings);
    }

    #[test]
    fn files_decide_only_for_their_own_services_which_volumes_are_external() {
        let external_volumes = ["kept", "now-own", "unused"].map(str::to_owned).to_vec();
        let mut record = ProjectData { external_volumes, ..Default::default() };
        let deployed = |volume| Service { spec: Some(mounting(volume)), ..Default::default() };
        let running =
            Running::from([("a".into(), deployed("kept")), ("b".into(), deployed("now-own"))]);
        let facts = DataFacts {
            origin: Some(ProjectOrigin::default()),
            external_volumes: vec!["added".into()],
            ..Default::default()
        };

        let wanted = [&mounting("now-own"), &mounting("added")];
        record_external_volumes(&mut record, &wanted, &facts, &running);

        assert_eq!(record.external_volumes, ["added", "kept"]);
    }

    #[test]
    fn path_keeps_its_data_while_it_is_read_only() {
        let mut read_only = mounting("first");
        read_only.container_mut().unwrap().mounts[0].readonly = true;
        let mut without_mount = mounting("first");
        without_mount.container_mut().unwrap().mounts.clear();

        let bound_volumes = [("first".to_owned(), "n1".to_owned())].into();
        let mut cluster = DataSnapshot { bound_volumes, ..Default::default() };
        let plan = |deployed: &ServiceSpec, wanted: &ServiceSpec, cluster: &DataSnapshot| {
            let service = Service { spec: Some(deployed.clone()), ..Default::default() };
            let running = Running::from([(deployed.name().to_owned(), service)]);
            plan_data(&[wanted], &[], &DataFacts::default(), &running, cluster)
        };
        cluster.record = plan(&mounting("first"), &read_only, &cluster).record;

        for (wanted, losses) in
            [(mounting("second"), 1), (mounting("first"), 0), (without_mount, 0)]
        {
            assert_eq!(plan(&read_only, &wanted, &cluster).findings.len(), losses);
        }
    }
}
