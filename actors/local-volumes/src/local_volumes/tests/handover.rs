//! The node `down` is replaced.

use std::sync::Arc;

use actors_placement::bindings::{MAIN, pinned::services_pinned_to};
use actors_state::store::{Transaction, View};
use protocol::{
    objects::{Node, Service, Task},
    release::Release,
    swarm::HandoverRequest,
    wire::{Mount, NodeDescription, mount::Type},
};

use super::{
    DATA, add_service, bind, cluster, cluster_bound_to,
    project_paths::{name, project_on},
    running_task, update_db,
};
use crate::local_volumes::logic::handover::{
    check_is_lost, choose_node, lost_data, own_address, plan,
};

fn edit_node(tx: &mut Transaction, id: &str, edit: impl FnOnce(&mut Node)) {
    let mut node = Node::clone(tx.node(&id.into()).unwrap());
    edit(&mut node);
    tx.update(node).unwrap();
}

fn constrain_db(tx: &mut Transaction, constraint: &str) {
    update_db(tx, |spec| {
        let placement = spec.task.as_mut().unwrap().placement.get_or_insert_default();
        placement.constraints.push(constraint.into());
    });
}

/// Returns the services that no node suits, if the lost node gets a successor with this host name.
fn homeless(view: &View, successor_hostname: &str) -> Vec<String> {
    let request = HandoverRequest {
        node_id: "down".into(),
        successor_hostname: successor_hostname.into(),
        ..Default::default()
    };
    plan(view, &request).findings.into_iter().map(|finding| finding.subject).collect()
}

#[test]
fn node_that_is_up_hands_nothing_over() {
    assert!(check_is_lost(&cluster(), "a").is_err());
    assert!(check_is_lost(&cluster(), "down").is_ok());
}

#[test]
fn bound_volume_is_lost_with_its_node() {
    let [lost] = &lost_data(&cluster_bound_to("down"), "down")[..] else { panic!("one volume") };

    assert_eq!((&*lost.name, &lost.services[..]), (DATA, &["db".to_owned()][..]));
    assert!(lost_data(&cluster_bound_to("a"), "down").is_empty());
}

/// Whether the data of `db` counts as replicated, if `peer` is in its group, runs on `a`, and has these volumes there.
fn is_replicated_by_peer_with(volumes: &[&str]) -> bool {
    let mut tx = cluster_bound_to("down");
    add_service(&mut tx, "peer", volumes);
    for name in ["db", "peer"] {
        let mut member = Service::clone(tx.service_named(name).unwrap());
        Arc::make_mut(&mut member.spec).edit_facts(|facts| facts.group = "etcd".into());
        tx.update(member).unwrap();
    }

    tx.create(Task { service_id: "peer".into(), ..running_task(&tx, "a") }).unwrap();
    for volume in volumes {
        bind(&mut tx, volume, MAIN, "a");
        bind(&mut tx, volume, "peer.1", "a");
    }
    lost_data(&tx, "down")[0].is_replicated
}

#[test]
fn only_a_member_with_data_makes_lost_data_replicated() {
    assert!(is_replicated_by_peer_with(&["peer-data"]));
    assert!(!is_replicated_by_peer_with(&[]));
}

#[test]
fn written_paths_are_lost_also_outside_the_project() {
    let mut tx = project_on("down");
    let description = Arc::new(NodeDescription::of_swarmd(Release::own()));
    edit_node(&mut tx, "down", |node| node.description = Some(description));
    update_db(&mut tx, |spec| {
        for (source, readonly) in [("/srv/uploads", false), ("/srv/fonts", true)] {
            let mount = Mount {
                r#type: Type::Bind.into(),
                source: source.into(),
                target: source.into(),
                readonly,
                ..Default::default()
            };
            spec.container_mut().unwrap().mounts.push(mount);
        }
    });

    let names = Vec::from_iter(lost_data(&tx, "down").into_iter().map(|lost| lost.name));

    assert_eq!(names, [name(), "/srv/uploads".to_owned()]);
}

#[test]
fn constraint_by_host_name_needs_a_successor_of_that_name() {
    let mut tx = cluster();
    edit_node(&mut tx, "down", |node| {
        Arc::make_mut(node.description.get_or_insert_default()).hostname = "server-2".into();
    });
    constrain_db(&mut tx, "node.hostname==server-2");

    assert_eq!(homeless(&tx, ""), ["db"]);
    assert_eq!(homeless(&tx, "server-4"), ["db"]);
    assert!(homeless(&tx, "server-2").is_empty());
}

#[test]
fn constraint_by_label_needs_any_successor() {
    let mut tx = cluster();
    edit_node(&mut tx, "down", |node| {
        let annotations = Arc::make_mut(&mut node.spec).annotations.get_or_insert_default();
        annotations.labels.insert("disk".into(), "ssd".into());
    });
    constrain_db(&mut tx, "node.labels.disk==ssd");

    assert_eq!(homeless(&tx, ""), ["db"]);
    assert!(homeless(&tx, "server-4").is_empty());
}

#[test]
fn only_a_pin_of_the_user_leaves_a_service_without_a_node() {
    let mut pinned_by_hand = cluster();
    constrain_db(&mut pinned_by_hand, "node.id==down");

    assert_eq!(homeless(&pinned_by_hand, "server-4"), ["db"]);
    assert!(homeless(&project_on("down"), "").is_empty());
}

#[test]
fn pinned_service_goes_to_the_successor_or_stays_with_the_others() {
    let mut tx = project_on("down");
    tx.create(Task { slot: 2, ..running_task(&tx, "a") }).unwrap();
    let pinned = services_pinned_to(&tx, "down").remove(0);
    let chosen = |successor, previous| choose_node(&tx, &pinned, successor, previous).unwrap();

    assert_eq!(chosen("", None), "b");
    assert_eq!(chosen("", Some("a")), "a");
    assert_eq!(chosen("a", Some("b")), "a");
}

#[test]
fn address_of_a_ready_node_says_nothing_about_the_lost_one() {
    let mut tx = cluster();
    edit_node(&mut tx, "down", |node| node.status.addr = "192.0.2.2".into());
    assert_eq!(own_address(&tx, "down"), "192.0.2.2".parse().ok());

    edit_node(&mut tx, "a", |node| node.status.addr = "192.0.2.2".into());
    assert_eq!(own_address(&tx, "down"), None);
}

#[test]
fn written_path_of_a_removed_node_is_still_lost_data() {
    let [lost] = &lost_data(&project_on("removed"), "removed")[..] else { panic!("one path") };

    assert_eq!(lost.name, name());
}
