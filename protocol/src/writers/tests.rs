//! Which specs lose the order start-first, and which mounts have the same files.

use super::*;
use crate::{
    facts::labels::COMPOSE_LABEL,
    wire::{
        ContainerSpec, Placement, ReplicatedService, UpdateConfig, service_spec::Mode,
        task_spec::Runtime, update_config::UpdateOrder,
    },
};

fn volume(source: &str) -> Mount {
    Mount { r#type: Type::Volume.into(), source: source.into(), ..Default::default() }
}

fn bind(path: &str) -> Mount {
    Mount { r#type: Type::Bind.into(), target: path.into(), ..volume(path) }
}

/// Returns a service of a Compose project that asks for start-first in updates and rollbacks.
fn service(replicas: u64, mount: Mount) -> ServiceSpec {
    let container = ContainerSpec { mounts: vec![mount], ..Default::default() };
    let labels = [(COMPOSE_LABEL.to_owned(), "true".to_owned())].into();
    let config = UpdateConfig { order: UpdateOrder::StartFirst.into(), ..Default::default() };

    ServiceSpec {
        annotations: Some(Annotations { name: "db".into(), labels, ..Default::default() }),
        task: Some(TaskSpec { runtime: Some(Runtime::Container(container)), ..Default::default() }),
        mode: Some(Mode::Replicated(ReplicatedService { replicas })),
        update: Some(config),
        rollback: Some(config),
        ..Default::default()
    }
}

fn database() -> ServiceSpec {
    service(1, volume("data"))
}

fn database_with(placement: Placement) -> ServiceSpec {
    let mut spec = database();
    spec.task.as_mut().unwrap().placement = Some(placement);
    spec
}

fn uploads() -> ServiceSpec {
    database_with(Placement { allow_overlap: true, ..Default::default() })
}

fn keeps_start_first(deployed: Option<&ServiceSpec>, mut new: ServiceSpec) -> bool {
    let notice = enforce_stop_first(deployed, &mut new, false);

    assert_eq!(notice.is_none(), new.has_start_first_order());
    new.has_start_first_order()
}

#[test]
fn only_writer_of_a_volume_or_folder_stops_first() {
    for spec in [
        database(),
        service(0, volume("data")),
        service(3, volume("data-{{.Task.Slot}}")),
        service(1, bind("/srv/postgres/9.6")),
        service(1, bind("/srv/app.db")),
        ServiceSpec { mode: Some(Mode::Global(wire::GlobalService {})), ..database() },
    ] {
        assert!(!keeps_start_first(None, spec.clone()), "{spec:?}");
    }
}

#[test]
fn service_that_writes_no_data_starts_first() {
    let read_only = Mount { readonly: true, ..volume("data") };
    for mount in [read_only, bind("/srv/nginx.conf"), bind("/run/docker")] {
        assert!(keeps_start_first(None, service(1, mount.clone())), "{mount:?}");
    }
}

#[test]
fn service_that_accepts_several_writers_starts_first() {
    let cache = database_with(Placement { sticky: Sticky::Prefer.into(), ..Default::default() });
    for spec in [uploads(), cache, service(2, volume("data"))] {
        assert!(keeps_start_first(None, spec.clone()), "{spec:?}");
    }
}

#[test]
fn service_that_is_deployed_as_start_first_keeps_it() {
    assert!(keeps_start_first(Some(&database()), database()));
}

#[test]
fn first_writable_volume_ends_start_first() {
    let reader = service(1, Mount { readonly: true, ..volume("data") });

    assert!(!keeps_start_first(Some(&reader), database()));
}

#[test]
fn other_data_ends_start_first() {
    assert!(!keeps_start_first(Some(&service(1, bind("/srv/html"))), database()));
}

#[test]
fn scaling_a_project_to_one_replica_ends_start_first() {
    assert!(!keeps_start_first(Some(&service(2, volume("data"))), database()));
}

#[test]
fn part_of_a_volume_overlaps_only_with_what_contains_it() {
    let part = |subpath: &str| WrittenData::Volume { name: "data".into(), subpath: subpath.into() };

    assert!(part("pg").overlaps_any(&[part("")].into()));
    assert!(!part("pg").overlaps_any(&[part("pg2")].into()));
}

#[test]
fn removal_of_the_setting_ends_start_first() {
    assert!(!keeps_start_first(Some(&uploads()), database()));
}

#[test]
fn service_outside_a_project_follows_the_default_of_the_cluster() {
    let mut spec = database();
    spec.annotations.as_mut().unwrap().labels.clear();

    assert!(enforce_stop_first(None, &mut spec, false).is_none());
    assert!(enforce_stop_first(None, &mut spec, true).is_some());
}

/// Returns a service that asks for start-first, and writes to a volume on NFS.
fn on_nfs(replicas: u64, source: &str) -> ServiceSpec {
    let options = [("type".to_owned(), "nfs".to_owned())].into();
    let mut mount = volume(source);
    mount.volume_options.get_or_insert_default().driver_config =
        Some(wire::Driver { name: String::new(), options });

    service(replicas, mount)
}

fn becomes_singleton(deployed: Option<&ServiceSpec>, mut new: ServiceSpec) -> bool {
    let notice = enforce_singleton(deployed, &mut new);

    assert_eq!(notice.is_none(), new.has_start_first_order());
    new.task.unwrap().is_singleton()
}

#[test]
fn new_only_writer_on_nfs_is_a_singleton() {
    assert!(becomes_singleton(None, on_nfs(1, "data")));
    assert!(becomes_singleton(None, on_nfs(3, "data-{{.Task.Slot}}")));
    assert!(becomes_singleton(Some(&database()), on_nfs(1, "data")));
}

#[test]
fn readers_and_sharing_replicas_on_nfs_keep_their_failover() {
    let mut reader = on_nfs(1, "data");
    reader.container_mut().unwrap().mounts[0].readonly = true;

    assert!(!becomes_singleton(None, reader));
    assert!(!becomes_singleton(None, on_nfs(2, "data")));
    assert!(!becomes_singleton(None, database()));
}

#[test]
fn deployed_writer_on_nfs_keeps_its_failover() {
    assert!(!becomes_singleton(Some(&on_nfs(1, "data")), on_nfs(1, "data")));
}

#[test]
fn singleton_on_nfs_stays_one_until_it_allows_an_overlap() {
    let mut deployed = on_nfs(1, "data");
    enforce_singleton(None, &mut deployed);
    let mut overlapping = on_nfs(1, "data");
    overlapping.task.as_mut().unwrap().placement.get_or_insert_default().allow_overlap = true;

    assert!(becomes_singleton(Some(&deployed), on_nfs(1, "data")));
    assert!(!becomes_singleton(Some(&deployed), overlapping));
}
