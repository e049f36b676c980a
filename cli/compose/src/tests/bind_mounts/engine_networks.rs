//! Which node a service gets because its external network exists only in the engines of some nodes.

use super::*;

/// Returns a cluster in which some nodes have the network `proxy`, and some give no answer.
fn with_proxy(node_ids: &[&str], silent_ids: &[&str]) -> Cluster {
    let mut cluster = Cluster::default();
    move_proxy(&mut cluster, node_ids, silent_ids);
    cluster
}

fn move_proxy(cluster: &mut Cluster, node_ids: &[&str], silent_ids: &[&str]) {
    let owned = |ids: &[&str]| ids.iter().map(ToString::to_string).collect();
    let nodes = NetworkNodes {
        ids: owned(node_ids),
        silent_ids: owned(silent_ids),
        name_in_engine: "proxy".to_owned(),
    };

    cluster.engine_networks.insert("proxy".to_owned(), nodes);
}

/// Deploys a service in `proxy` on the node `n2`. Returns its constraints, or the refusal.
fn deploy(cluster: &mut Cluster, keys: &str) -> Result<String, String> {
    let folder = checkout("");
    let file = format!(
        "{{services: {{a: {{image: a, networks: [proxy], {keys}}}}}, \
         networks: {{proxy: {{external: true}}}}, volumes: {{data: {{}}}}}}"
    );
    fs::write(folder.path().join("compose.yml"), file).unwrap();

    let stack = cluster.plan(folder.path(), N2)?.stack;
    Ok(stack.services[0].spec.constraints().join(" "))
}

#[test]
fn service_runs_on_the_node_with_its_network() {
    assert_eq!(deploy(&mut with_proxy(&["n1"], &[]), "").unwrap(), "node.id==n1");
}

#[test]
fn service_stays_on_a_silent_node_and_leaves_one_that_has_lost_the_network() {
    let mut cluster = with_proxy(&["n1"], &[]);
    deploy(&mut cluster, "").unwrap();

    move_proxy(&mut cluster, &["n2"], &["n1"]);
    assert_eq!(deploy(&mut cluster, "").unwrap(), "node.id==n1");

    move_proxy(&mut cluster, &["n2"], &[]);
    assert_eq!(deploy(&mut cluster, "").unwrap(), "node.id==n2");
}

#[test]
fn service_does_not_leave_its_data_for_the_network() {
    let mut cluster = with_proxy(&["n2"], &[]);
    deploy(&mut cluster, "volumes: [./dir:/a]").unwrap();

    move_proxy(&mut cluster, &["n1"], &[]);
    let refusal = deploy(&mut cluster, "volumes: [./dir:/a]").unwrap_err();

    assert!(
        refusal.contains("node n2, whose Docker lacks the external network proxy"),
        "{refusal}"
    );
}

#[test]
fn constraint_that_excludes_the_node_with_the_network_is_refused() {
    let keys = "deploy: {placement: {constraints: [node.id==n2]}}";

    let refusal = deploy(&mut with_proxy(&["n1"], &[]), keys).unwrap_err();

    assert!(refusal.contains("docker network create"), "{refusal}");
}

#[test]
fn node_with_the_named_volume_is_chosen_and_must_have_the_network() {
    for (nodes_with_network, is_deployed) in [(&["n1", "n2"][..], true), (&["n2"], false)] {
        let mut cluster = with_proxy(nodes_with_network, &[]);
        cluster.volume_holders.insert("p_data".to_owned(), ["n1".to_owned()].into());

        let constraints = deploy(&mut cluster, "volumes: [data:/data]");

        assert_eq!(constraints.ok(), is_deployed.then(|| "node.id==n1".to_owned()));
    }
}

#[test]
fn address_of_a_port_chooses_among_the_nodes_with_the_network() {
    let constraints = deploy(&mut with_proxy(&["n1", "n2"], &[]), "ports: ['192.0.2.1:80:80']");

    assert_eq!(constraints.unwrap(), "node.id==n1");
}
