//! Addresses of nodes.

use protocol::objects::Kind;

use super::*;

/// Creates a task that is attached to networks, and assigns it to a node.
fn placed(rig: &mut Rig, id: &str, node: &str, networks: &[&str]) {
    rig.create([attached(id, "", networks).into()]);
    rig.change_task(id, |task| {
        task.node_id = node.into();
        task.status.state = TaskState::ASSIGNED;
    });
}

#[test]
fn a_node_has_an_address_in_ingress_and_in_each_network_that_its_tasks_use() {
    let mut rig = Rig::new([
        overlay("a").into(),
        overlay("b").into(),
        ingress("z").into(),
        node("n").into(),
        node("m").into(),
    ]);
    assert_eq!(
        (rig.node_places("m"), rig.node_places("n")),
        (vec!["z 10.0.0.2/24".to_owned()], vec!["z 10.0.0.3/24".to_owned()])
    );
    placed(&mut rig, "t", "n", &["b"]);
    placed(&mut rig, "u", "n", &["b", "a"]);
    assert_eq!(rig.node_places("n"), ["z 10.0.0.3/24", "a 10.0.1.3/24", "b 10.0.2.3/24"]);
    assert_eq!(rig.node_places("m"), ["z 10.0.0.2/24"], "not of its concern");
    let place = &rig.node("n").rest.attachments[1];
    assert_eq!(place.network, Some((&*rig.network("a")).into()), "a full copy");
    rig.observe("t", TaskState::FAILED);
    assert_eq!(rig.node_places("n").len(), 3, "still used by another task");
    rig.observe("u", TaskState::COMPLETE);
    assert_eq!(rig.node_places("n"), ["z 10.0.0.3/24"], "not needed: released");
    rig = rig.restarted();
    assert_eq!(rig.settle(), 0);
}

#[test]
fn nodes_of_this_project_take_no_address_of_the_ingress_network() {
    let own = |id: &str, runtime: &str| {
        let (r#type, name) = ("Runtime".to_owned(), runtime.to_owned());
        let plugins = vec![wire::PluginDescription { r#type, name }];
        let engine = Some(wire::EngineDescription { plugins, ..Default::default() });
        let mut description = wire::NodeDescription { engine, ..Default::default() };
        description.set_own_version();

        let description = Some(description);
        Node::from(wire::Node { id: id.to_owned(), description, ..Default::default() })
    };
    let nodes = (0..300).map(|number| Object::from(own(&format!("n{number}"), "process")));
    let containers = Object::from(own("c", "docker"));
    let mut rig = Rig::new(nodes.chain([containers, ingress("z").into()]));
    assert_eq!((rig.node_places("n0"), rig.node_places("c")), (vec![], vec![]));
    rig.create([service("s", &[port("", 80, 80)], &[]).into(), node("engine").into()]);
    assert_eq!(rig.virtual_addresses("s").len(), 1, "services have what is left");
    assert_eq!(rig.node_places("engine").len(), 1);
    // The allocator releases an address that a manager of another version has assigned to such a node.
    let mut old = wire::Node::from(&own("old", "process"));
    old.attachments = rig.node("engine").rest.attachments.clone();
    old.attachments[0].addresses = vec!["10.0.0.77/24".to_owned()];
    rig.create([Node::from(old).into()]);
    assert_eq!(rig.node_places("old"), [""; 0]);
}

#[test]
fn a_full_network_is_reported_once_for_all_nodes() {
    let small = network("i", |spec| {
        spec.ingress = true;
        let config = IpamConfig { subnet: "10.9.0.0/30".to_owned(), ..Default::default() };
        spec.ipam = Some(IpamOptions { configs: vec![config], ..Default::default() });
    });
    let mut rig = Rig::new([small.into(), node("a").into()]);
    let reported = |rig: &mut Rig, change: &dyn Fn(&mut Transaction)| {
        rig.commit(change);
        let mut count = 0;
        while !rig.board.is_idle() {
            let view = rig.view.clone();
            let pass = rig.board.decide(&view, NOW, 7);
            count += pass.failures.len();
            rig.commit(|tx| assert_eq!(write(tx, pass.decisions), Ok(vec![])));
        }
        count
    };
    let join = |ids: &'static [&'static str]| {
        move |tx: &mut Transaction| ids.iter().for_each(|id| tx.create(node(id)).unwrap())
    };
    assert_eq!(reported(&mut rig, &join(&["b", "c", "d"])), 1);
    let change = |tx: &mut Transaction| {
        let mut node = Node::clone(tx.node(&"b".into()).unwrap());
        node.status.message = "again".to_owned();
        tx.update(node).unwrap();
    };
    assert_eq!(reported(&mut rig, &change), 0, "the same node");
    assert_eq!(reported(&mut rig, &join(&["e"])), 0, "another node");
    let leave = |ids: &'static [&'static str]| {
        move |tx: &mut Transaction| {
            ids.iter().for_each(|id| tx.remove(Kind::Node, &(*id).into()).unwrap());
        }
    };
    assert_eq!(reported(&mut rig, &leave(&["b", "c", "d", "e"])), 0);
    assert_eq!(reported(&mut rig, &join(&["f"])), 1, "it was enough meanwhile");
}

#[test]
fn node_local_networks_give_a_node_no_address() {
    let mut rig = Rig::new([driven("h", "host").into(), node("n").into()]);
    placed(&mut rig, "t", "n", &["h"]);
    assert_eq!(rig.node_places("n"), [""; 0]);
}

#[test]
fn addresses_of_a_deleted_node_are_released() {
    let ingress = network("i", |spec| {
        spec.ingress = true;
        let config = IpamConfig { subnet: "10.9.0.0/30".to_owned(), ..Default::default() };
        spec.ipam = Some(IpamOptions { configs: vec![config], ..Default::default() });
    });
    let mut rig = Rig::new([ingress.into(), node("a").into(), node("b").into()]);
    assert_eq!((rig.node_places("a").len(), rig.node_places("b").len()), (1, 0));
    rig.remove(node("a"));
    assert_eq!(rig.node_places("b"), ["i 10.9.0.2/30"]);
}

#[test]
fn a_full_network_does_not_block_other_networks_of_a_node() {
    let mut rig = Rig::new([
        ingress("z").into(),
        configured("full", &[("10.9.0.0/30", "", "")]).into(),
        overlay("b").into(),
        node("n").into(),
    ]);
    placed(&mut rig, "t", "n", &["full", "b"]);
    assert_eq!(rig.node_places("n"), ["z 10.0.0.2/24", "b 10.0.1.3/24"]);
    rig.remove(task("t", ""));
    assert_eq!(rig.node_places("n"), ["z 10.0.0.2/24"]);
}

#[test]
fn the_deprecated_attachment_of_older_managers_is_migrated() {
    #[track_caller]
    fn check(network: &str, wanted: &[&str]) {
        let mut rig = Rig::new([ingress("z").into()]);
        let mut old = wire::Node::from(&node("n"));
        let place = wire::NetworkAttachment {
            network: Some(wire::Network { id: network.to_owned(), ..Default::default() }),
            addresses: vec!["10.0.0.77/24".to_owned()],
            ..Default::default()
        };
        #[expect(deprecated, reason = "the field of older managers")]
        old.attachment.replace(place);
        rig.create([Node::from(old).into()]);
        assert_eq!(rig.node_places("n"), wanted);
        #[expect(deprecated, reason = "the field of older managers")]
        let left = rig.node("n").rest.attachment.clone();
        assert_eq!(left, None);
    }
    check("z", &["z 10.0.0.77/24"]);
    check("gone", &["z 10.0.0.2/24"]);
}

#[test]
fn an_ingress_network_created_later_gets_an_address_for_every_node() {
    let mut rig = Rig::new([node("a").into(), node("b").into()]);
    assert_eq!(rig.node_places("a"), [""; 0]);
    rig.create([ingress("z").into()]);
    assert_eq!((rig.node_places("a").len(), rig.node_places("b").len()), (1, 1));
    rig.remove(ingress("z"));
    assert_eq!((rig.node_places("a").len(), rig.node_places("b").len()), (0, 0));
}

#[test]
fn node_that_routes_containers_takes_no_address() {
    let path = protocol::overlay::DataPath { address: 1.into(), mtu: 1500, obstacle: None };
    let engine = Some(wire::EngineDescription { labels: path.labels(), ..Default::default() });
    let description = Some(wire::NodeDescription { engine, ..Default::default() });
    let node = Node::from(wire::Node { id: "n".to_owned(), description, ..Default::default() });
    let mut rig = Rig::new([overlay("a").into(), node.into()]);
    placed(&mut rig, "t", "n", &["a"]);
    assert_eq!(rig.node_places("n"), [""; 0]);
}
