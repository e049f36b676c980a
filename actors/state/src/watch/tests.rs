//! Which changes a watch sends, and where it starts and ends.

use std::{cell::RefCell, rc::Rc, time::Duration};

use actix::{Actor, Context, Handler, MessageResult};
use actors_runtime::{
    supervised,
    supervision::{ActorRegistry, RestartBudget, Tree},
};
use prost::Message;
use protocol::{
    id::Id,
    objects::{Cluster, Kind, Node, Object, Resource, Secret, Service, Task},
    wire::{
        self, InternalRaftRequest, SelectBy, StoreActionKind, select_by::By, watch_message::Event,
        watch_request::WatchEntry,
    },
};
use tokio::{task::LocalSet, time::timeout};

use super::*;
use crate::store::{CommittedEntry, Transaction, View, testing};

const ALL: i32 = 7;

fn annotations(name: &str) -> wire::Annotations {
    let index = wire::IndexEntry { key: "tier".into(), val: format!("of-{name}") };
    wire::Annotations { name: name.into(), indices: vec![index], ..Default::default() }
}

fn service(id: &str, name: &str) -> Object {
    let spec = wire::ServiceSpec { annotations: Some(annotations(name)), ..Default::default() };
    Service::from(wire::Service { id: id.into(), spec: Some(spec), ..Default::default() }).into()
}

fn task() -> Object {
    Task::from(wire::Task {
        id: "t1".into(),
        service_id: "s1".into(),
        node_id: "n1".into(),
        slot: 3,
        desired_state: wire::TaskState::Running.into(),
        annotations: Some(annotations("a-task")),
        ..Default::default()
    })
    .into()
}

fn node() -> Object {
    let spec = wire::NodeSpec {
        annotations: Some(annotations("spec-name")),
        membership: wire::node_spec::Membership::Accepted.into(),
        ..Default::default()
    };
    Node::from(wire::Node {
        id: "n1".into(),
        spec: Some(spec),
        role: wire::NodeRole::Manager.into(),
        description: Some(wire::NodeDescription {
            hostname: "host-1".into(),
            ..Default::default()
        }),
        ..Default::default()
    })
    .into()
}

fn resource() -> Object {
    let (annotations, kind) = (Some(annotations("r")), "widget".into());
    Resource::from(wire::Resource { id: "r1".into(), annotations, kind, ..Default::default() })
        .into()
}

fn custom(index: &str, value: &str) -> wire::SelectByCustom {
    wire::SelectByCustom { kind: String::new(), index: index.into(), value: value.into() }
}

fn entry(kind: &str, action: i32, conditions: &[By]) -> WatchEntry {
    let filters = conditions.iter().map(|by| SelectBy { by: Some(by.clone()) }).collect();
    WatchEntry { kind: kind.into(), action, filters }
}

fn request(entries: Vec<WatchEntry>) -> WatchRequest {
    WatchRequest { entries, ..Default::default() }
}

/// Whether a watch with this entry sends the creation of an object.
fn sent(object: &Object, entry: WatchEntry) -> bool {
    let action = vec![object.to_action(StoreActionKind::StoreActionCreate)];
    let data = InternalRaftRequest { id: 1, action }.encode_to_vec().into();
    let selection = WatchSelector::of(&request(vec![entry])).expect("a good request");
    selection
        .message(&AppliedTransaction::from_log(CommittedEntry { index: 1, term: 1, data }))
        .is_some()
}

#[test]
fn conditions_match_the_attributes_that_they_name() {
    let slot =
        |service: &str, slot| By::Slot(wire::SelectBySlot { service_id: service.into(), slot });
    for (object, kind, condition, expected) in [
        (service("s1", "web"), "service", By::Id("s1".into()), true),
        (service("s1", "web"), "service", By::Id("s".into()), false),
        (service("s1", "web"), "service", By::IdPrefix("s".into()), true),
        (service("s1", "web"), "service", By::IdPrefix("t".into()), false),
        (service("s1", "web"), "service", By::Name("web".into()), true),
        (service("s1", "web"), "service", By::Name("Web".into()), false),
        (service("s1", "web"), "service", By::NamePrefix("we".into()), true),
        (service("s1", "web"), "service", By::NamePrefix("eb".into()), false),
        (service("s1", "web"), "service", By::Custom(custom("tier", "of-web")), true),
        (service("s1", "web"), "service", By::Custom(custom("tier", "of")), false),
        (service("s1", "web"), "service", By::Custom(custom("rank", "of-web")), false),
        (service("s1", "web"), "service", By::CustomPrefix(custom("tier", "of")), true),
        (service("s1", "web"), "service", By::CustomPrefix(custom("tier", "web")), false),
        (node(), "node", By::Name("host-1".into()), true),
        (node(), "node", By::Name("spec-name".into()), false),
        (node(), "node", By::Role(wire::NodeRole::Manager.into()), true),
        (node(), "node", By::Role(wire::NodeRole::Worker.into()), false),
        (node(), "node", By::Membership(wire::node_spec::Membership::Accepted.into()), true),
        (node(), "node", By::Membership(wire::node_spec::Membership::Pending.into()), false),
        (task(), "task", By::Name("a-task".into()), true),
        (task(), "task", By::ServiceId("s1".into()), true),
        (task(), "task", By::ServiceId("s2".into()), false),
        (task(), "task", By::NodeId("n1".into()), true),
        (task(), "task", By::NodeId("n2".into()), false),
        (task(), "task", slot("s1", 3), true),
        (task(), "task", slot("s1", 4), false),
        (task(), "task", slot("s2", 3), false),
        (task(), "task", By::DesiredState(wire::TaskState::Running.into()), true),
        (task(), "task", By::DesiredState(wire::TaskState::Shutdown.into()), false),
        (resource(), "resource", By::Kind("widget".into()), true),
        (resource(), "resource", By::Kind("gadget".into()), false),
        // A condition matches objects of kinds to which it does not apply.
        (service("s1", "web"), "service", By::NodeId("n1".into()), true),
        (task(), "task", By::ReferencedSecretId("any".into()), true),
    ] {
        let case = format!("{kind} {condition:?}");
        assert_eq!(sent(&object, entry(kind, ALL, &[condition])), expected, "{case}");
    }
}

#[test]
fn all_conditions_of_one_entry_must_match() {
    let web = service("s1", "web");
    let both = |name: &str| entry("service", ALL, &[By::Id("s1".into()), By::Name(name.into())]);
    assert!(sent(&web, both("web")));
    assert!(!sent(&web, both("db")));
    assert!(!sent(&web, entry("task", ALL, &[])), "another kind");
    assert!(!sent(&web, entry("service", 2 | 4, &[])), "another action");
    assert!(sent(&web, entry("service", 1, &[])));
    let entries = vec![both("db"), entry("service", 1, &[])];
    let selection = WatchSelector::of(&request(entries)).expect("a good request");
    let action = vec![web.to_action(StoreActionKind::StoreActionCreate)];
    let data = InternalRaftRequest { id: 1, action }.encode_to_vec().into();
    let message = selection.message(&AppliedTransaction::from_log(CommittedEntry {
        index: 1,
        term: 1,
        data,
    }));
    assert_eq!(message.expect("one entry holds").events.len(), 1, "the event is sent once");
}

#[test]
fn other_kinds_select_resources_of_an_extension() {
    assert!(sent(&resource(), entry("widget", ALL, &[])));
    assert!(!sent(&resource(), entry("gadget", ALL, &[])));
    assert!(!sent(&service("s1", "web"), entry("widget", ALL, &[])));
}

#[test]
fn invalid_requests_are_refused() {
    let two = |first: By, second: By| entry("task", ALL, &[first, second]);
    for (entry, error) in [
        (entry("", ALL, &[]), Error::NoKind),
        (entry("task", 0, &[]), Error::UnknownAction),
        (entry("task", 8, &[]), Error::UnknownAction),
        (two(By::Id("a".into()), By::Id("b".into())), Error::ConflictingFilters),
        (two(By::Id("a".into()), By::IdPrefix("b".into())), Error::ConflictingFilters),
        (two(By::NamePrefix("a".into()), By::Name("b".into())), Error::ConflictingFilters),
        (
            two(By::Custom(custom("a", "b")), By::CustomPrefix(custom("c", "d"))),
            Error::ConflictingFilters,
        ),
    ] {
        let case = format!("{entry:?}");
        assert_eq!(WatchSelector::of(&request(vec![entry])).unwrap_err(), error, "{case}");
    }
}

#[test]
fn errors_have_the_texts_that_clients_expect() {
    for (error, text) in [
        (Error::Compacted(7), "requested index is unavailable due to compaction"),
        (Error::OutOfOrder, "versions are out of order"),
        (Error::Stopped, "raft: failed to process the request: node is stopped"),
        (Error::NoKind, "no kind of object specified"),
        (Error::UnknownAction, "unrecognized action"),
        (Error::ConflictingFilters, "conflicting filters specified"),
    ] {
        assert_eq!(error.to_string(), text);
    }
}

/// A log with these entries, from index `begins` on.
struct Log {
    begins: u64,
    entries: Rc<RefCell<Vec<CommittedEntry>>>,
}

impl Actor for Log {
    type Context = Context<Self>;
}

supervised!(Log, mailbox = 4);

impl Handler<ReadCommitted> for Log {
    type Result = MessageResult<ReadCommitted>;

    fn handle(
        &mut self,
        ReadCommitted { from }: ReadCommitted,
        _: &mut Context<Self>,
    ) -> Self::Result {
        let entries = self.entries.borrow();
        let found = entries.iter().filter(|entry| entry.index >= from.max(self.begins));
        MessageResult(LogPage {
            first_index: self.begins,
            entries: found.take(2).cloned().collect(),
        })
    }
}

/// A store whose snapshot is at `index`, and a log that begins at `begins`.
fn run(index: u64, begins: u64, test: impl AsyncFnOnce(&Store, Recipient<ReadCommitted>)) {
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
    LocalSet::new().block_on(&runtime.expect("a runtime"), async {
        let budget = RestartBudget { restarts: 5, window: Duration::from_secs(60) };
        let tree = Tree::root("test", budget, ActorRegistry::default(), |_| {});
        let view = Transaction::begin(&View::default()).seal(index, Default::default()).view;
        let store = testing::start(&tree, view);
        testing::wait_for_leader(&store).await;
        let logged = (1..=index).map(|index| {
            let action = vec![
                service(&format!("old-{index}"), "x").to_action(StoreActionKind::StoreActionCreate),
            ];
            let data = InternalRaftRequest { id: index, action }.encode_to_vec().into();
            CommittedEntry { index, term: 1, data }
        });
        let entries = Rc::new(RefCell::new(logged.collect::<Vec<_>>()));
        let log = tree.child("log", move |_| Log { begins, entries: entries.clone() });
        test(&store, log.recipient()).await;
        tree.stop().await;
    });
}

async fn write(store: &Store, objects: Vec<Object>) {
    let create =
        move |tx: &mut Transaction| objects.into_iter().try_for_each(|object| tx.create(object));
    store.transact(create).await.expect("it is new");
}

fn services(resume_from: Option<u64>) -> WatchRequest {
    let resume_from = resume_from.map(|index| Version { index });
    WatchRequest {
        entries: vec![entry("service", ALL, &[])],
        resume_from,
        include_old_object: true,
    }
}

/// The version of a message, and the action and object ID of each event.
fn shown(message: &WatchMessage) -> (u64, Vec<(i32, String)>) {
    let events = message.events.iter().map(|event| {
        let object = event.object.as_ref().and_then(|object| object.object.as_ref());
        let Some(wire::object::Object::Service(service)) = object else {
            panic!("not a service: {event:?}")
        };
        (event.action, service.id.clone())
    });
    (message.version.expect("it has one").index, events.collect())
}

fn version(object: &Option<wire::Object>) -> Option<u64> {
    let Some(wire::object::Object::Service(service)) = &object.as_ref()?.object else {
        panic!("not a service: {object:?}")
    };
    Some(service.meta?.version?.index)
}

#[test]
fn a_transaction_is_a_message_with_its_events_in_order() {
    run(0, 1, async |store, log| {
        let mut watch = Watch::start(store, log, &services(None)).expect("a good request");
        write(store, vec![service("b", "b"), task(), service("a", "a")]).await;
        write(store, vec![node()]).await;
        let change = |tx: &mut Transaction| {
            let before = tx.service(&"a".into()).expect("it exists").clone();
            tx.update(before)?;
            tx.remove(Kind::Service, &Id::from("b"))
        };
        store.transact(change).await.expect("they are there");
        let first = watch.next().await.expect("a message");
        assert_eq!(shown(&first), (1, vec![(1, "b".into()), (1, "a".into())]));
        let second = watch.next().await.expect("a message");
        assert_eq!(shown(&second), (3, vec![(2, "a".into()), (4, "b".into())]));
        let versions = |event: &Event| [version(&event.object), version(&event.old_object)];
        assert_eq!(versions(&second.events[0]), [Some(3), Some(1)], "an update has the old object");
        assert_eq!(versions(&second.events[1]), [Some(1), None], "a removal has its object");
        let nothing = timeout(Duration::from_secs(60), watch.next()).await;
        assert!(nothing.is_err(), "nothing more was written");
    });
}

#[test]
fn keys_and_the_data_of_secrets_are_left_out() {
    run(0, 1, async |store, log| {
        let entries = vec![entry("cluster", ALL, &[]), entry("secret", ALL, &[])];
        let request = WatchRequest { include_old_object: true, ..request(entries) };
        let mut watch = Watch::start(store, log, &request).expect("a good request");
        let hidden = || b"hidden".as_slice().into();
        let root_ca = wire::RootCa { ca_key: hidden(), ..Default::default() };
        let key = wire::EncryptionKey { key: hidden(), ..Default::default() };
        let cluster = wire::Cluster {
            id: "c".into(),
            root_ca: Some(root_ca),
            network_bootstrap_keys: vec![key],
            ..Default::default()
        };
        let spec = wire::SecretSpec {
            annotations: Some(annotations("shown")),
            data: hidden(),
            ..Default::default()
        };
        let secret = wire::Secret { id: "s".into(), spec: Some(spec), ..Default::default() };
        write(store, vec![Cluster::from(cluster).into(), Secret::from(secret).into()]).await;
        let update = |tx: &mut Transaction| {
            let cluster = tx.cluster(&"c".into()).expect("it exists").clone();
            tx.update(cluster)?;
            let secret = tx.secret(&"s".into()).expect("it exists").clone();
            tx.update(secret)
        };
        store.transact(update).await.expect("they are there");
        for _ in 0..2 {
            let message = watch.next().await.expect("a message");
            assert_eq!(message.events.len(), 2);
            let bytes = message.encode_to_vec();
            let contains = |text: &[u8]| bytes.windows(text.len()).any(|part| part == text);
            assert!(contains(b"shown") && !contains(b"hidden"), "{message:?}");
        }
    });
}

#[test]
fn old_objects_are_sent_only_on_request() {
    run(0, 1, async |store, log| {
        let request = WatchRequest { include_old_object: false, ..services(None) };
        let mut watch = Watch::start(store, log, &request).expect("a good request");
        write(store, vec![service("a", "a")]).await;
        let update = |tx: &mut Transaction| {
            let before = tx.service(&"a".into()).expect("it exists").clone();
            tx.update(before)
        };
        store.transact(update).await.expect("it exists");
        watch.next().await.expect("the creation");
        assert_eq!(watch.next().await.expect("the update").events[0].old_object, None);
    });
}

#[test]
fn watch_resumes_from_the_log_and_continues_with_new_changes() {
    run(5, 2, async |store, log| {
        write(store, vec![service("new-6", "a")]).await;
        let mut watch = Watch::start(store, log, &services(Some(1))).expect("a good request");
        write(store, vec![service("new-7", "b")]).await;
        let mut seen = Vec::new();
        for _ in 0..6 {
            seen.push(shown(&watch.next().await.expect("a message")));
        }
        let expected = ["old-2", "old-3", "old-4", "old-5", "new-6", "new-7"];
        let expected: Vec<_> =
            (2..).zip(expected).map(|(index, id)| (index, vec![(1, id.to_owned())])).collect();
        assert_eq!(seen, expected);
    });
}

#[test]
fn watch_from_a_compacted_version_fails() {
    run(5, 3, async |store, log| {
        let request = services(Some(1));
        let mut watch = Watch::start(store, log.clone(), &request).expect("a good request");
        assert_eq!(watch.next().await, Err(Error::Compacted(2)));
        let mut watch = Watch::start(store, log, &services(Some(2))).expect("a good request");
        assert_eq!(shown(&watch.next().await.expect("a message")).0, 3);
    });
}

#[test]
fn the_first_message_has_the_version_after_which_the_changes_begin() {
    run(5, 1, async |store, log| {
        for (resume_from, expected) in [(None, 5), (Some(2), 2)] {
            let watch = Watch::start(store, log.clone(), &services(resume_from));
            let first = watch.expect("a good request").first_message();
            assert_eq!(shown(&first), (expected, Vec::new()));
        }
    });
}

#[test]
fn watch_from_a_future_version_fails() {
    run(5, 1, async |store, log| {
        let refused = Watch::start(store, log.clone(), &services(Some(6))).err();
        assert_eq!(refused, Some(Error::OutOfOrder));
        assert!(Watch::start(store, log, &services(Some(5))).is_ok(), "the current version");
    });
}

#[test]
fn slow_watch_ends_with_the_version_to_resume_from() {
    run(0, 1, async |store, log| {
        let mut watch = Watch::start(store, log.clone(), &services(None)).expect("a good request");
        write(store, vec![service("first", "first")]).await;
        assert_eq!(shown(&watch.next().await.expect("a message")).0, 1);
        for number in 0..5_000 {
            write(store, vec![service(&format!("s{number}"), &format!("n{number}"))]).await;
        }
        assert_eq!(watch.next().await, Err(Error::TooOld(1)));
        assert!(store.watch_cache().oldest_index() > 1, "the oldest transactions are removed");
        let again = Watch::start(store, log, &services(Some(store.watch_cache().oldest_index())));
        again.expect("a good request").next().await.expect("the watch cache has the next one");
    });
}
