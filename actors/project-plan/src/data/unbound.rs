//! Guards the volumes that an image gives to several replicas, or to a global service. No slot is bound to them, so they
//! are not among the uses that `left` compares.

use std::path::Path;

use protocol::{
    finding::{Finding, FindingCode},
    image_volume::{VolumeOwner, is_generated_name},
    swarm::{DataFacts, DataUse, ProjectData, SlotNodes, data_use::Kind},
    wire::{Service, ServiceSpec, service_spec::Mode},
};
use rollout::{
    plan::data::{DataSnapshot, left::is_top_level, normalized, program_of},
    planner::Running,
};

use super::DataPlan;

/// Names each path at which a `wanted` spec takes such volumes away from its service.
pub(super) fn left_behind(
    wanted: &[&ServiceSpec],
    facts: &DataFacts,
    running: &Running,
    cluster: &DataSnapshot,
) -> Vec<Finding> {
    let mut findings = Vec::new();

    for spec in wanted {
        let uses = match running.get(spec.name()) {
            Some(deployed) => uses_of(deployed, cluster),
            None => cluster.record.unbound_uses_of(spec.name()).cloned().collect(),
        };
        let left = uses.iter().filter(|old| !is_kept(old, spec, facts));
        findings.extend(left.map(|old| judged(old, spec, facts)));
    }
    findings
}

/// Names each path at which a new service lacks such volumes of one that is no longer wanted, as after a rename. The record
/// forgets these uses, so that each stops only one deployment.
pub(super) fn check_renames(
    plan: &mut DataPlan,
    wanted: &[&ServiceSpec],
    staying: &[String],
    facts: &DataFacts,
    running: &Running,
    cluster: &DataSnapshot,
) {
    let record = &cluster.record;
    let mut uses = Vec::from_iter(running.values().flat_map(|service| uses_of(service, cluster)));
    for removed in record.reserved_service_ids.keys().filter(|name| !running.contains_key(*name)) {
        uses.extend(record.unbound_uses_of(removed).cloned());
    }
    uses.retain(|old| !staying.contains(&old.service));
    uses.retain(|old| wanted.iter().all(|spec| spec.name() != old.service));

    let is_new = |spec: &ServiceSpec| {
        !running.contains_key(spec.name()) && !record.images.contains_key(spec.name())
    };
    for old in &uses {
        let deployed = running.get(&old.service).and_then(|service| service.spec.as_ref());
        let recorded_program = record.programs.get(&old.service).map(String::as_str);
        let program = deployed.map(program_of).or(recorded_program);

        let mut new_services = wanted.iter().copied().filter(|spec| is_new(spec));
        let Some(heir) = new_services.find(|spec| may_succeed(spec, old, program, facts)) else {
            continue;
        };

        if !mounts_volume_of(heir, old) {
            plan.findings.push(judged_rename(old, heir, facts));
            plan.record.unbound_uses.retain(|one| one != old);
        }
    }
}

/// Whether a new service may be that of a use under another name: its image declares the same path. At a common path such
/// as `/data`, it must also run the `old_program`. That alone decides for an unknown image.
fn may_succeed(
    spec: &ServiceSpec,
    old: &DataUse,
    old_program: Option<&str>,
    facts: &DataFacts,
) -> bool {
    if spec.is_job() {
        return false;
    }

    let has_same_program = old_program == Some(program_of(spec));
    let Some(image) = facts.images.get(spec.name()) else { return has_same_program };
    let may_be_related = has_same_program || old_program.is_none() || !is_top_level(&old.target);

    may_be_related && image.declares(&old.target)
}

/// Whether a spec mounts the volume of a use by its name.
pub(super) fn mounts_volume_of(spec: &ServiceSpec, old: &DataUse) -> bool {
    let mut mounts = spec.container().into_iter().flat_map(|container| &container.mounts);
    mounts.any(|mount| mount.source.replace("{{.Task.Slot}}", "1") == old.location)
}

fn judged_rename(old: &DataUse, heir: &ServiceSpec, facts: &DataFacts) -> Finding {
    let DataUse { service, target, location, .. } = old;
    let statement = format!(
        "{target} lacks the data of {service}, which stays behind in the volumes that the image \
         has given to its tasks, such as {location}"
    );

    let finding = FindingCode::DataLeftBehind
        .of_service(heir.name(), statement)
        .with_remedy("to use that data, give the service its earlier name");
    let is_asked_for = facts.leaving_services.contains(&finding.subject);
    if is_asked_for { finding } else { finding.as_harm() }
}

/// Records these volumes for the `running` services, which are about to be removed and have their IDs reserved.
pub(super) fn record_removal(record: &mut ProjectData, running: &Running, cluster: &DataSnapshot) {
    record.unbound_uses.retain(|one| !running.contains_key(&one.service));

    for (name, service) in running {
        let uses = uses_of(service, cluster);
        if let Some(spec) = service.spec.as_ref().filter(|_| !uses.is_empty()) {
            record.programs.insert(name.clone(), program_of(spec).to_owned());
        }
        record.unbound_uses.extend(uses);
    }
    record.unbound_uses.retain(|one| record.reserved_service_ids.contains_key(&one.service));

    record.slot_nodes.clear();
    for (service, node_ids) in &cluster.slot_nodes {
        if record.next_service_id(service).is_some() {
            record.slot_nodes.insert(service.clone(), SlotNodes { node_ids: node_ids.clone() });
        }
    }
}

/// Records the volumes that one service has from its image, before it is removed from a project that stays deployed. A preview
/// reserves no ID, because its deployer could never end the reservation.
pub fn record_removed_service(record: &mut ProjectData, service: &Service, cluster: &DataSnapshot) {
    let Some(spec) = &service.spec else { return };
    let name = spec.name();
    let Some(image) = cluster.image_of(name) else { return };
    if !cluster.image_volumes.contains_key(name) || !record.disposable_by.is_empty() {
        return;
    }

    // The uses of a single replica have its ID in the names of their volumes.
    if record.image_uses(name).next().is_none() {
        record.reserved_service_ids.insert(name.to_owned(), service.id.clone());
    }
    record.images.insert(name.to_owned(), image.clone());
    record.programs.insert(name.to_owned(), program_of(spec).to_owned());

    record.unbound_uses.retain(|one| one.service != name);
    record.unbound_uses.extend(uses_of(service, cluster));
    if let Some(node_ids) = cluster.slot_nodes.get(name) {
        record.slot_nodes.insert(name.to_owned(), SlotNodes { node_ids: node_ids.clone() });
    }
}

/// Returns a spec with the replicas that it has when it runs. A stopped service has none, and would pass for one that is bound.
pub(super) fn started(spec: &ServiceSpec) -> ServiceSpec {
    let mut spec = spec.clone();
    spec.start();
    spec
}

/// Returns the unbound volumes of a deployed service, with the names that they have in its first slot.
fn uses_of(deployed: &Service, cluster: &DataSnapshot) -> Vec<DataUse> {
    let Some(spec) = &deployed.spec else { return Vec::new() };
    let Some(volumes) = cluster.image_volumes.get(spec.name()) else { return Vec::new() };
    if !spec.is_of_project() || spec.is_job() || started(spec).binds_image_volumes() {
        return Vec::new();
    }

    // The tasks of a global service have the slot 0.
    let first_slot = u64::from(!matches!(spec.mode, Some(Mode::Global(_))));
    let owner = VolumeOwner::new(spec.name(), first_slot, &deployed.id);
    let image = cluster.image_of(spec.name());

    let paths = volumes.keys().filter(|path| image.is_some_and(|image| image.declares(path)));
    let use_at = |path: &String| DataUse {
        service: spec.name().to_owned(),
        target: normalized(Path::new(path)),
        kind: Kind::ImageVolume.into(),
        location: owner.volume_at(path),
        subpath: None,
    };
    paths.map(use_at).collect()
}

/// Whether a spec still has a volume of its own image at the path of a use. An unknown image is taken to declare the path.
fn is_kept(old: &DataUse, spec: &ServiceSpec, facts: &DataFacts) -> bool {
    let mut mounts = spec.container().into_iter().flat_map(|container| &container.mounts);
    let Some(mount) = mounts.find(|mount| Path::new(&mount.target) == Path::new(&old.target))
    else {
        let image = facts.images.get(spec.name());
        let is_declared = image.is_none_or(|image| image.declares(&old.target));
        return is_declared && !has_new_volumes_in_each_task(spec);
    };

    let volume = mount.first_volume();
    is_generated_name(volume)
        || VolumeOwner::of_volume(volume).is_some_and(|owner| owner.service == old.service)
}

/// Outside a project, the leader goes on keeping the volumes whatever the order is.
fn has_new_volumes_in_each_task(spec: &ServiceSpec) -> bool {
    spec.is_of_project() && spec.has_overlapping_tasks()
}

fn judged(old: &DataUse, spec: &ServiceSpec, facts: &DataFacts) -> Finding {
    let DataUse { service, target, location, .. } = old;
    let statement = format!(
        "{target} no longer has its data, which stays behind in the volumes that the image has \
         given to the tasks, such as {location}"
    );
    let remedy = if has_new_volumes_in_each_task(spec) {
        "to use that data, deploy the service with the order stop-first and no canaries".to_owned()
    } else {
        format!("to use that data, deploy an image with `VOLUME {target}`, and mount nothing there")
    };

    let finding = FindingCode::DataLeftBehind.of_service(service, statement).with_remedy(remedy);
    if facts.leaving_services.contains(service) { finding } else { finding.as_harm() }
}

#[cfg(test)]
mod tests {
    use protocol::{
        swarm::ImagePaths,
        wire::{
            ContainerSpec, GlobalService, Mount, ReplicatedService, task_spec::Runtime,
            update_config::UpdateOrder,
        },
    };

    use super::*;
    use crate::data::{plan_data, record_after_removal};

    const DB: &str = "shop_db";

    fn database(mode: Mode, mounts: Vec<Mount>) -> ServiceSpec {
        let container = ContainerSpec { mounts, ..Default::default() };

        let mut spec = ServiceSpec { mode: Some(mode), ..Default::default() };
        spec.annotations.get_or_insert_default().name = DB.into();
        spec.task.get_or_insert_default().runtime = Some(Runtime::Container(container));
        spec.edit_facts(|facts| facts.project = "shop".into());
        spec
    }

    /// Counts the losses that stop a plan while the service is deployed with a volume of its image at `/data`, and after its removal.
    fn losses(mode: Mode, mounts: Vec<Mount>, facts: &DataFacts) -> [usize; 2] {
        losses_with(mode, &database(mode, mounts), facts)
    }

    fn losses_with(mode: Mode, wanted: &ServiceSpec, facts: &DataFacts) -> [usize; 2] {
        let spec = Some(database(mode, Vec::new()));
        let deployed = Service { id: "x7k".into(), spec, ..Default::default() };
        let running = Running::from([(DB.to_owned(), deployed)]);

        let mut cluster = DataSnapshot::default();
        cluster.images.insert(DB.into(), ImagePaths { paths: vec!["/data".into()] });
        cluster.image_volumes.insert(DB.into(), [("/data".to_owned(), "any".to_owned())].into());

        let record = record_after_removal(&running, &cluster).unwrap();
        let removed = DataSnapshot { record, ..Default::default() };
        let count = |running: &Running, cluster: &DataSnapshot| {
            let findings = plan_data(&[wanted], &[], facts, running, cluster).findings;
            let is_loss = |finding: &Finding| format!("{finding:?}").contains("given to the tasks");

            findings.iter().filter(|finding| finding.is_harm && is_loss(finding)).count()
        };

        [count(&running, &cluster), count(&Running::new(), &removed)]
    }

    #[test]
    fn rollback_to_an_image_without_the_volume_leaves_data_behind() {
        let mut spec = database(Mode::Replicated(ReplicatedService { replicas: 2 }), Vec::new());
        let deployed = Service { id: "x7k".into(), spec: Some(spec.clone()), ..Default::default() };
        let running = Running::from([(DB.to_owned(), deployed)]);
        spec.container_mut().unwrap().image = "db:1".into();

        let mut cluster = DataSnapshot::default();
        cluster.images.insert(DB.into(), ImagePaths { paths: vec!["/data".into()] });
        cluster.image_volumes.insert(DB.into(), [("/data".to_owned(), "any".to_owned())].into());
        cluster
            .earlier_images
            .insert(DB.into(), [("db:1".to_owned(), ImagePaths::default())].into());

        let plan = plan_data(&[&spec], &[], &DataFacts::default(), &running, &cluster);

        assert!(plan.findings.iter().any(|finding| finding.is_harm), "{:?}", plan.findings);
    }

    #[test]
    fn renamed_service_leaves_data_behind_unless_the_earlier_one_stays() {
        let spec = database(Mode::Replicated(ReplicatedService { replicas: 2 }), Vec::new());
        let mut renamed = spec.clone();
        renamed.annotations.get_or_insert_default().name = "shop_pg".into();
        let deployed = Service { id: "x7k".into(), spec: Some(spec), ..Default::default() };
        let running = Running::from([(DB.to_owned(), deployed)]);

        let image = ImagePaths { paths: vec!["/data".into()] };
        let images = [("shop_pg".to_owned(), image.clone())].into();
        let facts = DataFacts { images, ..Default::default() };
        let mut cluster = DataSnapshot::default();
        cluster.images.insert(DB.into(), image);
        cluster.image_volumes.insert(DB.into(), [("/data".to_owned(), "any".to_owned())].into());
        let record = record_after_removal(&running, &cluster).unwrap();
        let removed = DataSnapshot { record, ..Default::default() };

        let is_refused = |staying: &[String], running: &Running, cluster: &DataSnapshot| {
            let plan = plan_data(&[&renamed], staying, &facts, running, cluster);
            plan.findings.iter().any(|finding| finding.is_harm)
        };
        assert!(is_refused(&[], &running, &cluster));
        assert!(is_refused(&[], &Running::new(), &removed));
        assert!(!is_refused(&[DB.to_owned()], &running, &cluster));

        let mut unrelated = renamed.clone();
        unrelated.container_mut().unwrap().image = "minio".into();
        let plan = plan_data(&[&unrelated], &[], &facts, &Running::new(), &removed);
        assert!(plan.findings.iter().all(|finding| !finding.is_harm), "{:?}", plan.findings);
    }

    #[test]
    fn nodes_of_the_slots_outlast_a_removal() {
        let spec = database(Mode::Replicated(ReplicatedService { replicas: 2 }), Vec::new());
        let deployed = Service { id: "x7k".into(), spec: Some(spec.clone()), ..Default::default() };
        let running = Running::from([(DB.to_owned(), deployed)]);

        let mut cluster = DataSnapshot::default();
        cluster.images.insert(DB.into(), ImagePaths { paths: vec!["/data".into()] });
        cluster.image_volumes.insert(DB.into(), [("/data".to_owned(), "any".to_owned())].into());
        cluster.slot_nodes.insert(DB.into(), [(2, "n2".to_owned())].into());
        let record = record_after_removal(&running, &cluster).unwrap();
        let removed = DataSnapshot { record, ..Default::default() };

        let plan = plan_data(&[&spec], &[], &DataFacts::default(), &Running::new(), &removed);

        assert_eq!(plan.record.slot_nodes[DB].node_ids[&2], "n2");
    }

    #[test]
    fn overlapping_tasks_leave_data_behind() {
        let replicas = Mode::Replicated(ReplicatedService { replicas: 2 });
        let mut wanted = database(replicas, Vec::new());
        wanted.update.get_or_insert_default().set_order(UpdateOrder::StartFirst);

        assert_eq!(losses_with(replicas, &wanted, &DataFacts::default()), [1, 1]);
    }

    #[test]
    fn another_mount_or_an_image_without_the_volume_leaves_data_behind() {
        let unknown_image = DataFacts::default();
        let images = [(DB.to_owned(), ImagePaths::default())].into();
        let without_volume = DataFacts { images, ..Default::default() };
        let mounting = |volume: &str| vec![Mount::of_project_volume("shop", volume, "/data")];
        let own = VolumeOwner::new(DB, 0, "x7k").volume_at("/data");

        let replicas = Mode::Replicated(ReplicatedService { replicas: 2 });
        for mode in [replicas, Mode::Global(GlobalService {})] {
            assert_eq!(losses(mode, mounting("shop_rows"), &unknown_image), [1, 1]);
            assert_eq!(losses(mode, Vec::new(), &without_volume), [1, 1]);
            assert_eq!(losses(mode, Vec::new(), &unknown_image), [0, 0]);
            assert_eq!(losses(mode, mounting(&own), &without_volume), [0, 0]);
        }
    }
}
