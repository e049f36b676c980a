//! Tests of what machines learn about each other: keys for encryption, and sources behind NAT. Also tests which
//! nodes get an encrypted network, and with which settings.
//!
//! `node(id, machine, mtu, obstacle)` is a node at the address 192.0.2.`machine`. Every `Rig` has the nodes `a` and
//! `a2` on machine 1, and `b` on machine 2.

use protocol::{
    objects::Cluster,
    overlay::{PRIVATE_ADDRESS_LABEL, key_label},
    swarm::MachineSettings,
};

use super::*;

/// Lets a node report a label. `swarmd` nodes also put what they report about their network into the engine
/// labels.
fn with_engine_label(mut node: Node, (key, value): (String, String)) -> Node {
    let description = Arc::make_mut(node.description.as_mut().unwrap());
    description.engine.as_mut().unwrap().labels.insert(key, value);
    node
}

/// Lets a node report a public key that consists of one repeated byte.
fn with_key(node: Node, byte: u8) -> Node {
    with_engine_label(node, key_label(Ok([byte; 32])))
}

/// Returns a cluster in which `a` and `e` have keys, and `a2` and `b` have none. The node `former`
/// on machine 4 is down, and `e` on machine 5 has taken over its key.
fn cluster_with_keys() -> Rig {
    let mut former = with_key(node("former", 4, 1500, None), 5);
    former.status.set_state(node_status::State::Down);
    let successor = with_key(node("e", 5, 1500, None), 5);
    let mut rig = Rig::new([
        task("t", "a", &["ingress"]).into(),
        task("u", "b", &["front"]).into(),
        former.into(),
        successor.into(),
    ]);

    let node_a = Node::clone(rig.view.node(&"a".into()).unwrap());
    rig.commit(|tx| tx.update(with_key(node_a, 1)).unwrap());
    rig
}

/// Returns a cluster that encrypts all networks. The nodes `a` and `e` have keys, and `a2` and `b` have none. The
/// node `former` is down, and has the same key as `e`.
fn encrypted_cluster() -> Rig {
    let annotations = Some(wire::Annotations { name: "default".into(), ..Default::default() });
    let spec =
        wire::ClusterSpec { annotations, encrypt_networks: Some(true), ..Default::default() };
    let cluster = wire::Cluster { id: "c".into(), spec: Some(spec), ..Default::default() };

    let mut rig = cluster_with_keys();
    rig.commit(|tx| tx.create(Cluster::from(cluster)).unwrap());
    rig
}

/// Returns the settings that the node `a` has received.
fn received_settings(rig: &Rig) -> &MachineSettings {
    rig.state("a").settings.as_ref().unwrap()
}

/// Returns the machines whose keys `a` has received, each as the last byte of its address.
fn machines_with_keys(rig: &Rig) -> Vec<u32> {
    received_settings(rig).public_keys.keys().map(|host| host & 0xff).collect()
}

/// In `cluster_with_keys`, nodes report WireGuard keys, but no network is encrypted.
#[test]
fn no_keys_are_sent_while_nothing_is_encrypted() {
    assert!(machines_with_keys(&cluster_with_keys()).is_empty());
}

#[test]
fn encrypted_network_reaches_only_nodes_with_a_key() {
    let rig = encrypted_cluster();

    // Of these three nodes, only `a` has a key. Its task is in the network `ingress`.
    assert_eq!(rig.networks_of("a"), ["ingress"]);
    assert!(rig.networks_of("a2").is_empty());
    assert!(rig.networks_of("b").is_empty());
}

#[test]
fn encrypted_network_has_a_smaller_mtu_and_the_next_port() {
    let rig = encrypted_cluster();
    let ingress = rig.state("a").networks["ingress"].settings.as_ref().unwrap();

    assert!(ingress.encrypted);
    // The smallest link has an MTU of 1500, of which VXLAN takes 50 bytes and WireGuard 60.
    assert_eq!(ingress.mtu, 1390);
    // Unencrypted networks use the default port 4789.
    assert_eq!(ingress.port, 4790);
}

#[test]
fn node_that_is_down_loses_its_key_to_a_successor() {
    // Machines 4 and 5 report the same key, and the node on machine 4 is down. Machine 1 has a key of its own.
    assert_eq!(machines_with_keys(&encrypted_cluster()), [1, 5]);
}

#[test]
fn key_of_a_removed_node_is_withdrawn() {
    let mut rig = encrypted_cluster();

    rig.commit(|tx| {
        tx.remove(Kind::Node, &"e".into()).unwrap();
        tx.remove(Kind::Node, &"former".into()).unwrap();
    });

    // Besides the two removed nodes, only `a` on machine 1 has a key.
    assert_eq!(machines_with_keys(&rig), [1]);
}

/// The node `d` calls its manager from `public`. That address becomes an accepted source of tunnel packets
/// only when `e` reports a private address, which shows that the cluster has NAT.
#[test]
fn machines_accept_private_and_public_sources_while_one_is_behind_nat() {
    let private = Ipv4Addr::new(10, 1, 0, 8);
    let public = Ipv4Addr::new(203, 0, 113, 7);

    let mut caller = node("d", 4, 1500, None);
    caller.status.addr = public.to_string();
    let mut rig = Rig::new([caller.into()]);
    assert!(received_settings(&rig).other_sources.is_empty());

    let label = (PRIVATE_ADDRESS_LABEL.to_owned(), private.to_string());
    let behind_nat = with_engine_label(node("e", 5, 1500, None), label);
    rig.commit(|tx| tx.create(behind_nat).unwrap());
    assert_eq!(received_settings(&rig).other_sources, [private, public].map(u32::from));
}
