//! The image of `db` declares `/data`.

use protocol::{
    anonymous_volume::name_in_files,
    compose_project::keep_image_volumes,
    swarm::{DataUse, UsedPlace},
    wire::{ContainerSpec, GlobalService, ReplicatedJob, ReplicatedService, task_spec::Runtime},
};

use super::*;

const PATH: &str = "/data";

fn written(key: &str, mounts: Vec<Mount>) -> WrittenService {
    let container = ContainerSpec { image: "database".into(), mounts, ..Default::default() };
    let mode = Some(Mode::Replicated(ReplicatedService { replicas: 1 }));

    let mut spec = ServiceSpec { mode, ..Default::default() };
    spec.annotations.get_or_insert_default().name = format!("shop_{key}");
    spec.task.get_or_insert_default().runtime = Some(Runtime::Container(container));
    keep_image_volumes(&mut spec);
    WrittenService { key: key.into(), spec, ..Default::default() }
}

fn sharer(mounts: Vec<Mount>) -> WrittenService {
    let source = VolumeSource { service: "shop_db".into(), is_read_only: true, targets: vec![] };
    WrittenService { sources: vec![source], ..written("backup", mounts) }
}

fn in_files() -> Mount {
    Mount::of_project_volume("shop", &name_in_files("shop", "db", PATH), PATH)
}

fn per_slot() -> Mount {
    Mount { source: in_files().source + SLOT_SUFFIX, ..in_files() }
}

fn of_image() -> String {
    VolumeOwner::new("shop_db", 1, "x7k").volume_at(PATH)
}

fn assigned(
    mut services: Vec<WrittenService>,
    deployed: &[WrittenService],
    uses: Vec<DataUse>,
) -> Vec<WrittenService> {
    let images = [("shop_db".to_owned(), ImagePaths { paths: vec![PATH.into()] })].into();
    let record = ProjectData { images, uses, ..Default::default() };

    let mut running = Running::new();
    for WrittenService { spec, .. } in deployed {
        let service = Service { id: "x7k".into(), spec: Some(spec.clone()), ..Default::default() };
        running.insert(spec.name().to_owned(), service);
    }

    let images = &BTreeMap::new();
    assign(
        &mut services,
        KnownVolumes { project: "shop", record: &record, running: &running, images },
    );
    services
}

/// The files declare the path for replicas that have had volumes of their image. The new image declares `paths`.
fn assigned_to_removed_replicas(paths: Vec<String>) -> (WrittenService, Vec<Finding>) {
    let mut record = ProjectData::default();
    record.images.insert("shop_db".into(), ImagePaths { paths: vec![PATH.into()] });
    record.reserved_service_ids.insert("shop_db".into(), "x7k".into());

    let images = &BTreeMap::from([("shop_db".to_owned(), ImagePaths { paths })]);
    let running = &Running::new();
    let mut services = vec![written("db", vec![per_slot()])];

    let findings =
        assign(&mut services, KnownVolumes { project: "shop", record: &record, running, images });
    (services.remove(0), findings)
}

fn volume(service: &WrittenService) -> Option<String> {
    mount_at(&service.spec, PATH).map(|mount| mount.source.clone())
}

#[test]
fn path_that_the_files_begin_to_declare_keeps_the_volume_of_the_image() {
    let edited = vec![written("db", vec![in_files()])];

    let first = assigned(edited.clone(), &[written("db", vec![])], vec![]);

    assert_eq!(volume(&first[0]), Some(of_image()));
    assert_eq!(assigned(edited, &first, vec![]), first);
}

#[test]
fn path_that_only_the_image_still_declares_keeps_its_volume() {
    let after = assigned(vec![written("db", vec![])], &[written("db", vec![in_files()])], vec![]);

    assert_eq!(volume(&after[0]), Some(in_files().source));
}

#[test]
fn removed_service_finds_its_volume_in_the_record() {
    let recorded = DataUse {
        service: "shop_db".into(),
        target: PATH.into(),
        kind: Kind::ImageVolume.into(),
        location: of_image(),
        ..Default::default()
    };

    let after = assigned(vec![written("db", vec![in_files()])], &[], vec![recorded]);

    assert_eq!(volume(&after[0]), Some(of_image()));
}

#[test]
fn service_that_returns_as_a_global_one_keeps_the_volume_of_its_image() {
    let recorded = DataUse {
        service: "shop_db".into(),
        target: PATH.into(),
        kind: Kind::ImageVolume.into(),
        location: of_image(),
        ..Default::default()
    };
    let mut global = written("db", vec![]);
    global.spec.mode = Some(Mode::Global(GlobalService {}));

    let after = assigned(vec![global], &[], vec![recorded]);

    assert_eq!(volume(&after[0]), Some(of_image()));
}

#[test]
fn replicas_keep_the_volumes_of_their_image() {
    let after = assigned(vec![written("db", vec![per_slot()])], &[written("db", vec![])], vec![]);

    assert_eq!(volume(&after[0]), None);
}

#[test]
fn removed_replicas_keep_the_volumes_of_their_image() {
    let (after, findings) = assigned_to_removed_replicas(vec![PATH.into()]);

    assert_eq!(volume(&after), None);
    assert!(findings.is_empty());
}

#[test]
fn image_that_drops_the_volumes_of_replicas_leaves_data_behind() {
    let (after, findings) = assigned_to_removed_replicas(Vec::new());

    assert_eq!(volume(&after), Some(of_image() + SLOT_SUFFIX));
    assert_eq!(findings, [left_by_replicas("shop_db", PATH)]);
}

#[test]
fn replicas_keep_the_mounts_that_they_have_inherited() {
    let (deployed, _) = assigned_to_removed_replicas(Vec::new());
    let deployed = [deployed];

    assert_eq!(assigned(vec![written("db", vec![per_slot()])], &deployed, vec![]), deployed);
}

#[test]
fn unchanged_service_keeps_its_spec() {
    for mounts in [vec![], vec![in_files()]] {
        let services = vec![written("db", mounts)];

        assert_eq!(assigned(services.clone(), &services, vec![]), services);
    }
}

#[test]
fn new_services_share_the_volume_of_an_image() {
    let services = vec![written("db", vec![]), sharer(vec![])];

    let first = assigned(services.clone(), &[], vec![]);

    assert_eq!(volume(&first[0]), Some(in_files().source));
    assert_eq!(volume(&first[1]), volume(&first[0]));
    assert!(mounts(&first[1].spec)[0].readonly);
    assert_eq!(assigned(services, &first, vec![]), first);
}

#[test]
fn sharing_leaves_a_deployed_source_as_it_is() {
    let db = written("db", vec![]);

    let after = assigned(vec![db.clone(), sharer(vec![])], &[written("db", vec![])], vec![]);

    assert_eq!(after[0], db);
    assert_eq!(volume(&after[1]), Some(of_image()));
}

#[test]
fn sharer_of_the_previous_release_keeps_its_spec() {
    let logs = Mount::of_project_volume("shop", "shop_logs", "/logs");
    let services = vec![written("db", vec![logs.clone()]), sharer(vec![logs])];

    assert_eq!(assigned(services.clone(), &services, vec![]), services);
}

#[test]
fn removed_global_service_keeps_the_volume_of_its_image_in_either_mode() {
    let location = VolumeOwner::new("shop_db", 0, "x7k").volume_at(PATH);
    let mut record = ProjectData::default();
    record.images.insert("shop_db".into(), ImagePaths { paths: vec![PATH.into()] });
    record.reserved_service_ids.insert("shop_db".into(), "x7k".into());
    record.unbound_uses.push(DataUse {
        service: "shop_db".into(),
        target: PATH.into(),
        location: location.clone(),
        ..Default::default()
    });

    let running = &Running::new();
    let images = &BTreeMap::new();
    let known = KnownVolumes { project: "shop", record: &record, running, images };
    let mut replicated = [written("db", vec![])];
    let mut global = replicated.clone();
    global[0].spec.mode = Some(Mode::Global(GlobalService {}));

    assign(&mut replicated, known);
    assign(&mut global, known);

    assert_eq!(volume(&replicated[0]), Some(location));
    assert_eq!(volume(&global[0]), None);
}

fn with_canaries(mounts: Vec<Mount>) -> ServiceSpec {
    let mut spec = written("db", mounts).spec;
    spec.container_mut().unwrap().options.clear();
    spec.canary.insert("tasks".into(), "1".into());
    spec
}

fn losses(wanted: ServiceSpec, running: &Running) -> usize {
    let images = &BTreeMap::from([("shop_db".to_owned(), ImagePaths { paths: vec![PATH.into()] })]);
    let record = &ProjectData::default();
    let mut services = [WrittenService { spec: wanted, ..Default::default() }];

    assign(&mut services, KnownVolumes { project: "shop", record, running, images }).len()
}

#[test]
fn new_canaries_must_not_empty_the_volume_of_an_image() {
    let mut overlapping = with_canaries(Vec::new());
    overlapping.task.as_mut().unwrap().placement.get_or_insert_default().allow_overlap = true;

    assert_eq!(losses(with_canaries(Vec::new()), &Running::new()), 1);
    assert_eq!(losses(with_canaries(vec![in_files()]), &Running::new()), 0);
    assert_eq!(losses(overlapping, &Running::new()), 0);
}

#[test]
fn deployed_canaries_stay() {
    let deployed = Service { spec: Some(with_canaries(Vec::new())), ..Default::default() };
    let running = Running::from([("shop_db".to_owned(), deployed)]);

    assert_eq!(losses(with_canaries(Vec::new()), &running), 0);
}

/// Returns the volume of a new service whose containers under Compose have these volumes at the path.
fn volume_after_compose(mounts: Vec<Mount>, names: &[String]) -> Option<String> {
    let of_compose = |name: &String| UsedPlace {
        service: "shop_db".into(),
        ..UsedPlace::at(Kind::Volume, PATH, name)
    };
    let mut services = vec![written("db", mounts)];
    let mut record = ProjectData::default();
    compose::take_over(&mut record, &services, &Vec::from_iter(names.iter().map(of_compose)));

    let images = &BTreeMap::new();
    let running = &Running::new();
    assign(&mut services, KnownVolumes { project: "shop", record: &record, running, images });
    volume(&services[0])
}

#[test]
fn new_service_takes_over_both_kinds_of_volumes_from_compose() {
    let names = ["a".repeat(64)];

    for mounts in [Vec::new(), vec![in_files()]] {
        assert_eq!(volume_after_compose(mounts, &names).as_ref(), names.first());
    }
}

#[test]
fn volumes_of_several_containers_of_compose_are_not_taken_over() {
    assert_eq!(volume_after_compose(Vec::new(), &["a".repeat(64), "b".repeat(64)]), None);
}

fn job() -> WrittenService {
    let mut job = written("db", vec![]);
    let once = ReplicatedJob { max_concurrent: 1, total_completions: 1 };
    job.spec.mode = Some(Mode::ReplicatedJob(once));
    job.spec.container_mut().unwrap().labels.clear();
    job
}

#[test]
fn job_gets_a_lasting_volume_for_the_path_of_its_image() {
    let first = assigned(vec![job()], &[], vec![]);

    assert_eq!(volume(&first[0]), Some(in_files().source));
    assert_eq!(assigned(vec![job()], &first, vec![]), first);
}

#[test]
fn service_that_returns_as_a_job_keeps_the_volume_of_its_image() {
    let recorded = DataUse {
        service: "shop_db".into(),
        target: PATH.into(),
        kind: Kind::ImageVolume.into(),
        location: of_image(),
        ..Default::default()
    };

    let after = assigned(vec![job()], &[], vec![recorded]);

    assert_eq!(volume(&after[0]), Some(of_image()));
}

#[test]
fn scheduled_job_is_not_tied_to_a_node_by_its_image() {
    let mut scheduled = job();
    scheduled.spec.schedule.insert("cron".into(), "@daily".into());

    assert_eq!(volume(&assigned(vec![scheduled], &[], vec![])[0]), None);
}

#[test]
fn job_with_the_image_of_its_source_shares_the_volume() {
    let image = ImagePaths { paths: vec![PATH.into()] };
    let images = &["shop_db", "shop_backup"].map(|name| (name.to_owned(), image.clone())).into();
    let mut backup = sharer(vec![]);
    backup.spec.mode = job().spec.mode;
    let mut services = vec![backup, written("db", vec![])];

    let record = &ProjectData::default();
    assign(
        &mut services,
        KnownVolumes { project: "shop", record, running: &Running::new(), images },
    );

    assert_eq!(volume(&services[0]), Some(in_files().source));
}
