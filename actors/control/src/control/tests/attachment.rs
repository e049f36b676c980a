//! Which containers are attached to a network, and who can detach them.

use actors_state::store::Transaction;
use prost_types::Timestamp;
use protocol::{
    objects::{Network, Task, TaskState},
    wire::{self, AttachNetworkRequest, NetworkAttachmentConfig, NetworkSpec, task_spec::Runtime},
};

use super::{View, named, refusal, write};
use crate::control::{
    Error,
    logic::{
        attachment::{self, ATTACHMENTS_MAX},
        network,
    },
};

/// An attachable network, another one, and a task of a service on the node `here`.
fn cluster() -> View {
    let network = |id: &str, name, attachable| {
        let spec = NetworkSpec { annotations: Some(named(name)), attachable, ..Default::default() };
        Network::from(wire::Network { id: id.to_owned(), spec: Some(spec), ..Default::default() })
    };
    write(&View::default(), |transaction| {
        transaction.create(network("n1", "open", true))?;
        transaction.create(network("n2", "closed", false))?;
        let (id, service_id, node_id) = ("t1".into(), "web".into(), "here".into());
        transaction.create(Task { id, service_id, node_id, ..Task::default() })
    })
    .unwrap()
}

fn attach(transaction: &mut Transaction, id: &str, node: &str, target: &str) -> Result<(), Error> {
    let (target, addresses) = (target.to_owned(), vec!["10.0.0.9".to_owned()]);
    let config = Some(NetworkAttachmentConfig { target, addresses, ..Default::default() });
    let request = AttachNetworkRequest { config, container_id: "c1".to_owned() };
    attachment::create(transaction, id.into(), node.into(), request, Timestamp::default())
}

fn outcome(view: &View, change: impl FnOnce(&mut Transaction) -> Result<(), Error>) -> String {
    write(view, change).map_or_else(|error| refusal(&error), |_| "done".to_owned())
}

#[test]
fn attachment_is_a_task_of_the_calling_node() {
    for target in ["n1", "open"] {
        let view = write(&cluster(), |tx| attach(tx, "a1", "here", target)).unwrap();
        let task = view.task(&"a1".into()).unwrap();
        assert_eq!((task.node_id.as_str(), task.service_id.as_str()), ("here", ""));
        assert_eq!((task.status.state, task.desired_state), (TaskState::NEW, TaskState::RUNNING));
        let Some(Runtime::Attachment(spec)) = &task.spec.runtime else { panic!("{task:?}") };
        assert_eq!(spec.container_id, "c1");
        let network = &task.spec.networks[0];
        assert_eq!((&*network.target, &*network.addresses[0]), ("n1", "10.0.0.9"));
    }
}

#[test]
fn only_attachable_networks_accept_containers() {
    for (target, expected) in [
        ("other", "NF: network other not found"),
        ("closed", "PD: network closed not manually attachable"),
    ] {
        assert_eq!(outcome(&cluster(), |tx| attach(tx, "a1", "here", target)), expected);
    }
}

#[test]
fn node_detaches_only_its_own_attachments() {
    let view = write(&cluster(), |tx| attach(tx, "a1", "here", "open")).unwrap();
    for (id, node, expected) in [
        ("", "here", "IA: invalid argument"),
        ("a2", "here", "NF: attachment a2 not found"),
        ("t1", "here", "NF: attachment t1 not found"),
        ("a1", "there", "PD: attachment a1 doesn't belong to this node"),
    ] {
        assert_eq!(outcome(&view, |tx| attachment::remove(tx, id, &node.into())), expected);
    }
    let view = write(&view, |tx| attachment::remove(tx, "a1", &"here".into())).unwrap();
    assert!(view.task(&"a1".into()).is_none());
}

#[test]
fn attachments_of_a_node_are_limited() {
    let full = write(&cluster(), |tx| {
        attach(tx, "a0", "here", "open")?;
        let first = Task::clone(tx.task(&"a0".into()).unwrap());
        for number in 2..ATTACHMENTS_MAX {
            tx.create(Task { id: format!("a{number}").into(), ..first.clone() })?;
        }
        attach(tx, "last", "here", "open")
    });
    let full = full.unwrap();
    let refused = outcome(&full, |tx| attach(tx, "more", "here", "open"));
    assert!(refused.starts_with("FP: node here has 4096 network attachments"), "{refused}");
    assert_eq!(outcome(&full, |tx| attach(tx, "more", "there", "open")), "done");
    let replaced = write(&full, |tx| {
        let mut ended = Task::clone(tx.task(&"a0".into()).unwrap());
        ended.status.state = TaskState::COMPLETE;
        tx.update(ended)?;
        attach(tx, "more", "here", "open")
    });
    assert!(replaced.unwrap().task(&"a0".into()).is_none());
}

#[test]
fn network_is_not_removed_after_an_attachment_that_is_not_committed_yet() {
    let refused = outcome(&cluster(), |tx| {
        attach(tx, "a1", "here", "open")?;
        network::remove(tx, "n1")
    });
    assert_eq!(refused, "FP: network n1 is in use by task a1");
}
