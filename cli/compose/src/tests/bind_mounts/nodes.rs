//! Which node a service gets because of its paths, its addresses and its group.

use protocol::swarm::missing_paths::Nodes;

use super::*;

/// Returns a cluster in which these nodes lack `/srv`.
fn without_srv(node_ids: &[&str]) -> Cluster {
    let nodes = Nodes { ids: node_ids.iter().map(ToString::to_string).collect() };
    Cluster {
        missing_paths: MissingPaths {
            nodes: [("/srv".into(), nodes)].into(),
            ..Default::default()
        },
        ..Cluster::default()
    }
}

#[test]
fn reader_of_an_absolute_path_runs_on_a_node_that_has_it() {
    let mut cluster = without_srv(&["n2"]);
    assert_eq!(cluster.deploy("volumes: [/srv:/a:ro]", LAPTOP), "node.id==n1 BIND");
}

#[test]
fn absolute_path_that_no_node_has_is_a_warning() {
    let mut cluster = without_srv(&["n1", "n2"]);
    assert_eq!(cluster.deploy("volumes: [/srv:/a:ro]", LAPTOP), "BIND warning");
}

#[test]
fn deployed_reader_on_a_node_with_the_path_is_not_replaced() {
    let mut cluster = without_srv(&["n1"]);
    cluster.record.homes.insert("p_a".into(), String::new());

    assert_eq!(cluster.deploy("volumes: [/srv:/a:ro]", LAPTOP), "BIND warning");
}

#[test]
fn service_runs_on_the_node_with_the_address_of_its_port() {
    let keys = "ports: ['192.0.2.2:80:80'], volumes: [./dir:/a]";
    check(keys, &[(N1, "node.id==n2 VOLUME"); 2]);
}

#[test]
fn service_that_was_put_on_a_node_without_its_address_moves() {
    let mut cluster = Cluster::default();
    cluster.record.homes.insert("p_a".into(), "n1".into());

    assert_eq!(cluster.deploy("ports: ['192.0.2.2:80:80']", N1), "node.id==n2");
}

#[test]
fn read_only_file_ties_no_members_of_a_group_together() {
    let members = |group: &str| {
        let keys = format!("volumes: [./compose.yml:/a:ro]{group}");
        format!("{keys}}}, b: {{image: a, {keys}")
    };
    let mut cluster = Cluster::default();

    assert_eq!(cluster.deploy(&members(""), N1), "node.id==n1 BIND");
    assert_eq!(cluster.deploy(&members(", x-swarm: {group: nats}"), N1), "SECRET SECRET");
}

#[test]
fn own_constraint_on_the_former_home_is_not_recorded_as_generated() {
    let mut cluster = Cluster::default();
    cluster.deploy("volumes: [./dir:/a]", N1);

    cluster.deploy("deploy: {placement: {constraints: [node.id==n1]}}", N1);

    assert_eq!(cluster.record.homes.get("p_a"), None);
}

/// Returns a cluster in which `n1` and `n3` have `/srv`, and `n2` lacks it.
fn with_srv_on_two_nodes() -> Cluster {
    Cluster { further_nodes: vec!["n3"], ..without_srv(&["n2"]) }
}

#[test]
fn replicas_that_read_a_path_of_several_nodes_are_not_pinned_to_one() {
    let keys = "volumes: [/srv:/a:ro], scale: 2";
    assert_eq!(with_srv_on_two_nodes().deploy(keys, LAPTOP), "BIND warning");
}

#[test]
fn members_that_read_a_path_get_different_nodes_with_it() {
    let member = "volumes: [/srv:/a:ro], x-swarm: {group: etcd}";
    let mut cluster = with_srv_on_two_nodes();

    cluster.deploy(&format!("{member}}}, b: {{image: a, {member}"), LAPTOP);

    assert_eq!(Vec::from_iter(cluster.record.homes.values()), ["n1", "n3"]);
}

#[test]
fn node_that_has_confirmed_a_path_is_preferred_to_a_silent_one() {
    let mut cluster = with_srv_on_two_nodes();
    cluster.missing_paths.silent_node_ids.push("n1".into());

    assert_eq!(cluster.deploy("volumes: [/srv:/a:ro]", LAPTOP), "node.id==n3 BIND");
}

#[test]
fn service_stays_with_its_volume_although_another_node_has_its_address() {
    let mut cluster = Cluster::with_earlier_mount(Type::Volume);
    cluster.record.homes.insert("p_a".into(), "n2".into());

    assert_eq!(cluster.deploy("ports: ['192.0.2.1:80:80']", LAPTOP), "node.id==n2 warning");
}

#[test]
fn members_stay_together_if_their_file_does_not_fit_into_a_secret() {
    let member = "volumes: [./large:/a:ro], x-swarm: {group: nats}";
    let folder = checkout(&format!("{member}}}, b: {{image: a, {member}"));
    fs::write(folder.path().join("large"), vec![0; 1 << 20]).unwrap();
    let mut cluster = Cluster::default();
    cluster.record.homes = ["p_a", "p_b"].map(|name| (name.to_owned(), "n1".to_owned())).into();

    let plan = cluster.plan(folder.path(), N1).unwrap().plan;

    assert!(plan.files.is_empty());
}

#[test]
fn new_writer_of_an_absolute_path_runs_on_the_node_that_has_its_files() {
    assert_eq!(without_srv(&["n1"]).deploy("volumes: [/srv:/a]", LAPTOP), "node.id==n2 BIND");
}

#[test]
fn replicas_that_write_to_an_absolute_path_run_on_a_node_that_has_its_files() {
    let mut cluster = Cluster { further_nodes: vec!["n3"], ..without_srv(&["n1"]) };

    assert_eq!(cluster.deploy("volumes: [/srv:/a], scale: 2", LAPTOP), "node.id==n2 BIND");
}

#[test]
fn writable_absolute_path_that_no_node_has_is_created_without_a_warning() {
    assert_eq!(without_srv(&["n1", "n2"]).deploy("volumes: [/srv:/a]", LAPTOP), "node.id==n1 BIND");
}

#[test]
fn new_source_without_files_gets_those_that_a_node_has_in_the_recorded_folder() {
    let deploy = |lacking: &[&str]| {
        let nodes = Nodes { ids: lacking.iter().map(ToString::to_string).collect() };
        let mut cluster = Cluster::default();
        cluster.record.folder = "/shop".into();
        cluster.missing_paths.nodes.insert("/shop/dir".into(), nodes);
        cluster.deploy("volumes: [./dir:/a]", LAPTOP)
    };

    assert_eq!(deploy(&["n1"]), "node.id==n2 BIND warning");
    assert_eq!(deploy(&["n1", "n2"]), "VOLUME");
}
