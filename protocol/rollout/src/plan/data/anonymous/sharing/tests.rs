//! Tests which volumes a service gets through `volumes_from`.

use std::collections::BTreeMap;

use protocol::{
    compose_project::keep_image_volumes,
    finding::Finding,
    image_volume::VolumeOwner,
    local_volume::SLOT_SUFFIX,
    swarm::{DataUse, ImagePaths, ProjectData},
    wire::{
        ContainerSpec, ReplicatedService, Service, ServiceSpec, service_spec::Mode,
        task_spec::Runtime,
    },
};

use super::{
    super::{VolumeSource, assign},
    *,
};
use crate::planner::Running;

const PATH: &str = "/data";

/// What the cluster has of the project `shop`.
#[derive(Default)]
struct Cluster {
    record: ProjectData,
    running: Running,
}

impl Cluster {
    /// The images of the services with these keys declare the path.
    fn with_declaring_images(keys: &[&str]) -> Self {
        let mut cluster = Self::default();
        for key in keys {
            let image = ImagePaths { paths: vec![PATH.into()] };
            cluster.record.images.insert(format!("shop_{key}"), image);
        }
        cluster
    }

    fn deploy(&mut self, services: &[WrittenService]) {
        for WrittenService { spec, .. } in services {
            let service =
                Service { id: "x7k".into(), spec: Some(spec.clone()), ..Default::default() };
            self.running.insert(spec.name().to_owned(), service);
        }
    }

    fn record_use(&mut self, key: &str, volume: &str) {
        self.record.uses.push(DataUse {
            service: format!("shop_{key}"),
            target: PATH.into(),
            location: volume.into(),
            ..Default::default()
        });
    }

    fn assign(&self, services: &[WrittenService]) -> (Vec<WrittenService>, Vec<Finding>) {
        let Self { record, running } = self;
        let known = KnownVolumes { project: "shop", record, running, images: &BTreeMap::new() };

        let mut services = services.to_vec();
        let findings = assign(&mut services, known);
        (services, findings)
    }

    /// Returns the services with their volumes, and fails if there is a finding.
    fn assigned(&self, services: &[WrittenService]) -> Vec<WrittenService> {
        let (services, findings) = self.assign(services);
        assert_eq!(findings, []);
        services
    }
}

/// Returns a service with `volumes_from: sources`, which has no mount.
fn service(key: &str, sources: &[&str]) -> WrittenService {
    let mode = Some(Mode::Replicated(ReplicatedService { replicas: 1 }));
    let mut spec = ServiceSpec { mode, ..Default::default() };
    spec.annotations.get_or_insert_default().name = format!("shop_{key}");
    let container = ContainerSpec { image: "database".into(), ..Default::default() };
    spec.task.get_or_insert_default().runtime = Some(Runtime::Container(container));
    keep_image_volumes(&mut spec);

    let source = |key| VolumeSource { service: format!("shop_{key}"), ..Default::default() };
    let sources = sources.iter().rev().map(source).collect();
    WrittenService { key: key.into(), spec, sources, ..Default::default() }
}

fn mounting(mut service: WrittenService, volume: &str) -> WrittenService {
    let mount = Mount::of_project_volume("shop", volume, PATH);
    service.spec.container_mut().unwrap().mounts.push(mount);
    service
}

/// Gives a service the volume that the files mount in the first item of its `volumes_from`.
fn borrowing(mut service: WrittenService, volume: &str) -> WrittenService {
    service.sources.last_mut().unwrap().targets.push(PATH.into());
    mounting(service, volume)
}

fn in_files(key: &str) -> String {
    name_in_files("shop", key, PATH)
}

fn volume(service: &WrittenService) -> &str {
    let [mount] = mounts(&service.spec) else { panic!("{} needs one mount", service.key) };
    &mount.source
}

fn owns_volume(service: &WrittenService) -> bool {
    service.spec.has_as_anonymous("shop", &mounts(&service.spec)[0])
}

#[test]
fn end_of_a_chain_gets_the_volume_of_its_beginning_in_any_order() {
    let mut cluster = Cluster::with_declaring_images(&["store", "db"]);
    let chain = [service("backup", &["db"]), service("db", &["store"]), service("store", &[])];
    assert_eq!(volume(&cluster.assigned(&chain)[0]), in_files("store"));

    cluster.deploy(&cluster.assigned(&chain[1..]));

    assert_eq!(volume(&cluster.assigned(&chain)[0]), in_files("store"));
}

#[test]
fn chain_ends_at_a_source_with_data_of_its_own() {
    let mut cluster = Cluster::with_declaring_images(&["store", "db"]);
    cluster.deploy(&[service("db", &[])]);
    let chain = [service("backup", &["db"]), service("db", &["store"]), service("store", &[])];

    let (after, findings) = cluster.assign(&chain);

    assert_eq!(volume(&after[0]), VolumeOwner::new("shop_db", 1, "x7k").volume_at(PATH));
    assert_eq!(findings.len(), 1);
}

#[test]
fn image_of_a_later_source_wins_over_the_mount_of_an_earlier_one() {
    let after = Cluster::with_declaring_images(&["b"]).assigned(&[
        borrowing(service("backup", &["side"]), "shop_rows"),
        borrowing(service("side", &["a", "b"]), "shop_rows"),
        mounting(service("a", &[]), "shop_rows"),
        service("b", &[]),
    ]);

    assert_eq!(volume(&after[0]), in_files("b"));
    assert_eq!(volume(&after[1]), in_files("b"));
}

#[test]
fn own_mount_and_mount_of_a_later_source_win_over_an_image() {
    let mut side = mounting(service("side", &["b", "a"]), "shop_rows");
    side.sources[0].targets.push(PATH.into());
    let services = [
        side,
        mounting(service("backup", &["b"]), "shop_copies"),
        mounting(service("a", &[]), "shop_rows"),
        service("b", &[]),
    ];

    assert_eq!(Cluster::with_declaring_images(&["b"]).assigned(&services), services);
}

#[test]
fn removed_sharer_does_not_own_the_volume_that_its_source_has_from_compose() {
    let generated = "a".repeat(64);

    for declaring in [&["db"][..], &["db", "side"]] {
        let mut cluster = Cluster::with_declaring_images(declaring);
        cluster.record_use("db", &generated);
        cluster.record_use("side", &generated);

        let after = cluster.assigned(&[service("db", &[]), service("side", &["db"])]);

        assert_eq!(volume(&after[1]), generated);
        assert!(owns_volume(&after[0]) && !owns_volume(&after[1]));
    }
}

#[test]
fn reserved_id_alone_is_no_data_of_a_sharer() {
    let mut cluster = Cluster::with_declaring_images(&["db", "side"]);
    cluster.record.reserved_service_ids.insert("shop_side".into(), "x7k".into());

    let after = cluster.assigned(&[service("db", &[]), service("side", &["db"])]);

    assert_eq!(volume(&after[1]), in_files("db"));
}

#[test]
fn all_replicas_of_a_sharer_get_the_volume_of_the_first_replica() {
    let per_slot = in_files("db") + SLOT_SUFFIX;
    let services =
        [mounting(service("db", &[]), &per_slot), borrowing(service("side", &["db"]), &per_slot)];
    let mut cluster = Cluster::default();
    assert_eq!(volume(&cluster.assigned(&services)[1]), in_files("db"));

    // An upgrade changes no deployed service.
    cluster.deploy(&services);
    assert_eq!(cluster.assigned(&services), services);
}

/// `side` is deployed with the anonymous volume of `db`.
fn sharing_cluster(declaring: &[&str]) -> Cluster {
    let mut cluster = Cluster::with_declaring_images(declaring);
    cluster.deploy(&[
        mounting(service("db", &[]), &in_files("db")),
        borrowing(service("side", &["db"]), &in_files("db")),
    ]);
    cluster
}

#[test]
fn sharer_inherits_the_volume_of_a_source_that_leaves_the_files() {
    let by_files = (mounting(service("side", &[]), &in_files("side")), &[][..]);
    let by_image = (service("side", &[]), &["side"][..]);

    for (side, declaring) in [by_files, by_image] {
        let files = [side];
        let mut cluster = sharing_cluster(declaring);
        let after = cluster.assigned(&files);
        assert_eq!(volume(&after[0]), in_files("db"));
        assert!(owns_volume(&after[0]));

        cluster.deploy(&after);
        assert_eq!(cluster.assigned(&files), after);

        cluster.running.clear();
        cluster.record_use("side", &in_files("db"));
        assert_eq!(cluster.assigned(&files), after);
    }
}

#[test]
fn former_sharer_leaves_the_volume_to_a_source_that_stays() {
    let files = [
        mounting(service("db", &[]), &in_files("db")),
        mounting(service("side", &[]), &in_files("side")),
    ];

    assert_eq!(sharing_cluster(&[]).assigned(&files), files);
}

#[test]
fn new_source_wins_over_the_volume_of_a_removed_one() {
    let files = [service("store", &[]), service("side", &["store"])];

    let after = sharing_cluster(&["store", "side"]).assigned(&files);

    assert_eq!(volume(&after[1]), in_files("store"));
}

#[test]
fn named_volume_does_not_become_an_anonymous_one() {
    let mut cluster = Cluster::default();
    cluster.deploy(&[mounting(service("side", &[]), "shop_rows")]);
    let files = [mounting(service("side", &[]), &in_files("side"))];

    assert_eq!(cluster.assigned(&files), files);
}
