//! A service without a task stays with its volume `data`, which is bound to `n2`. The deployments come from `n1`.

use super::*;

fn cluster_with_bound_volume() -> Cluster {
    let bound_nodes = [("p_data".to_owned(), ["n2".to_owned()].into())].into();

    Cluster { bound_nodes, ..Cluster::default() }
}

/// Deploys some services, and returns the constraints of each.
fn constraints(cluster: &mut Cluster, services: &str) -> Vec<String> {
    let folder = TempDir::new().unwrap();
    let file = format!("{{services: {{{services}}}, volumes: {{data: }}}}");
    fs::write(folder.path().join("compose.yml"), file).unwrap();

    let services = cluster.plan(folder.path(), N1).unwrap().stack.services;
    services.iter().map(|service| service.spec.constraints().join(" ")).collect()
}

#[test]
fn read_only_folder_draws_no_replica_away_from_the_volumes_of_its_image() {
    let service = "a: {image: a, volumes: ['./compose.yml:/conf:ro'], deploy: {replicas: 2}}";

    for (node_ids, expected) in [(["n1", "n2"], ""), (["n2"; 2], ""), (["n1"; 2], "node.id==n1")] {
        let of_slots = BTreeMap::from_iter((1..).zip(node_ids.map(str::to_owned)));
        let slot_nodes = [("p_a".to_owned(), of_slots)].into();
        let mut cluster = Cluster { slot_nodes, ..Cluster::default() };

        assert_eq!(constraints(&mut cluster, service), [expected], "{node_ids:?}");
    }
}

#[test]
fn sidecar_joins_the_network_on_the_node_of_the_volume() {
    let services =
        "db: {image: a, volumes: [data:/data]}, side: {image: a, network_mode: 'service:db'}";

    assert_eq!(constraints(&mut cluster_with_bound_volume(), services), ["node.id==n2"; 2]);
}

#[test]
fn only_a_service_that_waits_for_its_data_is_pinned_to_a_node_that_is_down() {
    for (sticky, expected) in [("require", "node.id==n2"), ("prefer", "node.id==n1")] {
        let mut cluster = Cluster { down_node: Some("n2"), ..cluster_with_bound_volume() };
        let db = format!(
            "db: {{image: a, volumes: [data:/data, /srv:/srv], x-swarm: {{sticky: {sticky}}}}}"
        );

        assert_eq!(constraints(&mut cluster, &db), [expected]);
    }
}

#[test]
fn only_copy_of_a_volume_that_no_task_has_used_counts_as_bound() {
    let service = "a: {image: a, volumes: [data:/data, /srv:/srv]}";
    let volume_copies = [("p_data".to_owned(), Nodes { ids: vec!["n2".to_owned()] })].into();
    let mut cluster = Cluster { volume_copies, ..Cluster::default() };

    let with_bound_volume = constraints(&mut cluster_with_bound_volume(), service);

    assert_eq!(constraints(&mut cluster, service), with_bound_volume);
    assert_ne!(constraints(&mut Cluster::default(), service), with_bound_volume);
}

#[test]
fn reader_of_the_project_folder_gets_moved_data_whose_original_is_renamed() {
    let folder = checkout("");
    let file =
        "services: {a: {image: a, volumes: ['.:/p:ro']}, b: {image: b, volumes: ['./data:/d']}}";
    fs::write(folder.path().join("compose.yml"), file).unwrap();

    let volume = protocol::project_path::volume_of("p", "./data");
    let mut cluster = Cluster { is_removed: true, ..Cluster::default() };
    cluster.record.places.insert("./data".into(), MountPlace::default());
    cluster.bound_nodes.insert(volume.clone(), ["n2".to_owned()].into());

    let stack = cluster.plan(folder.path(), N1).unwrap().stack;

    let mounts = &stack.service("p_a").unwrap().spec.container().unwrap().mounts;
    assert!(mounts.iter().any(|mount| mount.source == volume && mount.target == "/p/data"));
}

/// Plans a service with `.:/p` after `./data` has moved to `n2`. Returns whether it gets that data, and the warnings.
fn writer_around_moved_data(mut cluster: Cluster) -> (bool, String) {
    let folder = checkout("");
    let file =
        "services: {a: {image: a, volumes: ['.:/p']}, b: {image: b, volumes: ['./data:/d']}}";
    fs::write(folder.path().join("compose.yml"), file).unwrap();

    let volume = protocol::project_path::volume_of("p", "./data");
    cluster.record.places.insert("./data".into(), MountPlace::default());
    cluster.bound_nodes.insert(volume.clone(), ["n2".to_owned()].into());

    let planned = cluster.plan(folder.path(), N1).unwrap();

    let mounts = &planned.stack.service("p_a").unwrap().spec.container().unwrap().mounts;
    let has_data = mounts.iter().any(|mount| mount.source == volume && mount.target == "/p/data");
    (has_data, planned.warnings.concat())
}

#[test]
fn new_writer_of_the_project_folder_gets_moved_data() {
    let cluster = Cluster { is_removed: true, ..Cluster::default() };

    let (has_data, warnings) = writer_around_moved_data(cluster);

    assert!(has_data);
    assert!(!warnings.contains("separate from its copy"), "{warnings}");
}

#[test]
fn writer_that_is_tied_to_another_node_than_moved_data_gets_a_warning() {
    let mut cluster = Cluster { is_removed: true, ..Cluster::default() };
    cluster.record.homes.insert("p_a".into(), "n1".into());

    let (has_data, warnings) = writer_around_moved_data(cluster);

    assert!(!has_data);
    assert!(warnings.contains("not the live data"), "{warnings}");
}

#[test]
fn deployed_writer_of_the_project_folder_gets_no_further_mount() {
    let mount = Mount { target: "/p".into(), ..Default::default() };
    let mut cluster = Cluster { earlier_mount: Some(mount), ..Cluster::default() };
    cluster.record.places.insert("./".into(), MountPlace::default());

    let (has_data, _) = writer_around_moved_data(cluster);

    assert!(!has_data);
}
