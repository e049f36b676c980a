//! The image of `db` declares `/data`.

use protocol::{
    anonymous_volume::name_in_files,
    compose_project::keep_image_volumes,
    swarm::DataUse,
    wire::{ContainerSpec, ReplicatedService, task_spec::Runtime},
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
    let source = VolumeSource { service: "shop_db".into(), is_read_only: true };
    WrittenService { sources: vec![source], ..written("backup", mounts) }
}

fn in_files() -> Mount {
    Mount::of_project_volume("shop", &name_in_files("shop", "db", PATH), PATH)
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
fn replicas_keep_the_volumes_of_their_image() {
    let per_slot = Mount { source: in_files().source + SLOT_SUFFIX, ..in_files() };

    let after = assigned(vec![written("db", vec![per_slot])], &[written("db", vec![])], vec![]);

    assert_eq!(volume(&after[0]), None);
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
