//! Limits of requests and responses, and the shutdown of the server.

use std::{collections::BTreeMap, time::Duration};

use actors_sessions::dispatcher::Dispatcher;
use actors_state::store::{Transaction, View, testing};
use prost_types::Timestamp;
use protocol::{
    objects::{Config, Node, Service, Task},
    swarm::{ListActorsRequest, diagnostics_client::DiagnosticsClient},
    wire::{
        self, Annotations, AssignmentsRequest, ConfigSpec, ContainerSpec, CreateServiceRequest,
        ListServicesRequest, ResourceReference, ResourceType, ServiceSpec, SessionRequest,
        TaskSpec, TaskState, TaskStatus, WatchRequest, dispatcher_client::DispatcherClient,
        list_services_request, task_spec, watch_client::WatchClient, watch_request::WatchEntry,
    },
};
use tokio::time::{Instant, timeout};
use tonic::Code;

use super::{ActorRegistry, RestartBudget, Tree, World, calls::spec, environment, run, run_on};
use crate::service::{DRAIN_TIMEOUT, REQUEST_BYTES_MAX};

#[test]
fn request_that_is_too_large_does_not_affect_later_calls() {
    run(&View::default(), async |world| {
        let mut control = world.control();
        let name = "x".repeat(100 << 20);
        let huge = ServiceSpec {
            annotations: Some(Annotations { name, ..Annotations::default() }),
            ..ServiceSpec::default()
        };
        let refused = control.create_service(CreateServiceRequest { spec: Some(huge) }).await;
        let status = refused.expect_err("it is too large");
        assert_eq!(status.code(), Code::OutOfRange);
        assert!(status.message().contains(&format!("the limit is: {REQUEST_BYTES_MAX}")));
        let create = CreateServiceRequest { spec: Some(spec("web")) };
        control.create_service(create).await.expect("created");
        assert_eq!(world.store.view().services().count(), 1);
    });
}

#[test]
fn long_error_is_shortened_and_its_connection_stays() {
    run(&View::default(), async |world| {
        let mut control = world.control();
        let mut watch = WatchClient::new(world.channel.clone());
        let entry = WatchEntry { kind: "service".to_owned(), action: 1, ..WatchEntry::default() };
        let request = WatchRequest { entries: vec![entry], ..WatchRequest::default() };
        let mut watched = watch.watch(request).await.expect("begun").into_inner();
        watched.message().await.expect("it is ready");
        let mut wrong = spec("web");
        let env = vec![format!("A={{{{{}", "x".repeat(70_000))];
        let container = ContainerSpec { image: "host".to_owned(), env, ..Default::default() };
        let runtime = Some(task_spec::Runtime::Container(container));
        wrong.task = Some(TaskSpec { runtime, ..TaskSpec::default() });
        let refused = control.create_service(CreateServiceRequest { spec: Some(wrong) }).await;
        let status = refused.expect_err("it is no template");
        assert_eq!(status.code(), Code::InvalidArgument);
        assert!(status.message().starts_with("expanding env failed: "), "{status}");
        let more = timeout(Duration::from_millis(100), watched.message()).await;
        assert!(more.is_err(), "the watch goes on: {more:?}");
    });
}

/// Returns a view with `count` services of one megabyte each.
fn large(count: usize) -> View {
    let mut transaction = Transaction::begin(&View::default());
    for number in 0..count {
        let mut spec = spec(&format!("web{number}"));
        let labels = BTreeMap::from([("large".to_owned(), "x".repeat(1 << 20))]);
        spec.annotations.as_mut().expect("named").labels = labels;
        let service =
            wire::Service { id: format!("s{number}"), spec: Some(spec), ..Default::default() };
        transaction.create(Service::from(service)).expect("it is new");
    }
    transaction.seal(1, Timestamp::default()).view
}

#[test]
fn lists_may_be_larger_than_requests() {
    run(&large(5), async |world| {
        let mut control = world.control().max_decoding_message_size(usize::MAX);
        let listed = control.list_services(ListServicesRequest::default()).await.expect("listed");
        assert_eq!(listed.into_inner().services.len(), 5);
    });
}

#[test]
fn list_that_is_too_large_names_its_filters() {
    run(&large(64), async |world| {
        let mut control = world.control().max_decoding_message_size(usize::MAX);
        let listed = control.list_services(ListServicesRequest::default()).await;
        let status = listed.expect_err("it is too large");
        assert_eq!(status.code(), Code::ResourceExhausted);
        let text = "response too large: 64 services, filter by name, id, runtime or label";
        assert_eq!(status.message(), text);
        let filters = list_services_request::Filters {
            id_prefixes: vec!["s1".to_owned()],
            ..Default::default()
        };
        let request = ListServicesRequest { filters: Some(filters) };
        let listed = control.list_services(request).await.expect("listed").into_inner();
        assert_eq!(listed.services.len(), 11);
    });
}

/// Returns a view with this node and its task, which needs a config of `bytes`.
fn with_config(bytes: usize) -> View {
    let node = wire::Node { id: "n1".to_owned(), ..Default::default() };
    let spec = Some(ConfigSpec { data: vec![0; bytes].into(), ..Default::default() });
    let config = wire::Config { id: "c".to_owned(), spec, ..Default::default() };
    let resource_type = ResourceType::Config.into();
    let reference = ResourceReference { resource_id: "c".to_owned(), resource_type };
    let spec = TaskSpec { resource_references: vec![reference], ..TaskSpec::default() };
    let status = TaskStatus { state: TaskState::Assigned.into(), ..TaskStatus::default() };
    let task = wire::Task {
        id: "t".to_owned(),
        node_id: "n1".to_owned(),
        spec: Some(spec),
        status: Some(status),
        ..Default::default()
    };
    let mut transaction = Transaction::begin(&View::default());
    transaction.create(Node::from(node)).expect("it is new");
    transaction.create(Config::from(config)).expect("it is new");
    transaction.create(Task::from(task)).expect("it is new");
    transaction.seal(1, Timestamp::default()).view
}

#[test]
fn assignments_may_be_larger_than_lists() {
    run(&with_config(65 << 20), async |world| {
        let budget = RestartBudget { restarts: 5, window: Duration::from_secs(60) };
        let tree = Tree::root("leader", budget, ActorRegistry::default(), |_| {});
        let (store, handle) = (world.store.clone(), world.services.dispatcher.handle.clone());
        let at = handle.clone();
        let dispatcher = tree.child_with_address("dispatcher", move |incarnation, own| {
            let (store, at) = (store.clone(), at.clone());
            Dispatcher::new(store, environment(), "n1".into(), at, incarnation, own)
        });
        handle.attach(dispatcher);
        let agent = DispatcherClient::new(world.channel.clone());
        let mut agent = agent.max_decoding_message_size(usize::MAX);
        let session = agent.session(SessionRequest::default()).await.expect("registered");
        let mut session = session.into_inner();
        let session_id = session.message().await.expect("open").expect("a message").session_id;
        let assigned = agent.assignments(AssignmentsRequest { session_id }).await;
        let all = assigned.expect("registered").into_inner().message().await;
        let all = all.expect("it is not too large").expect("a message");
        assert_eq!(all.changes.len(), 2, "the config and the task");
        tree.stop().await;
    });
}

/// Waits until raft has received a write.
async fn proposed(world: &World) {
    let mut client = DiagnosticsClient::new(world.channel.clone());
    loop {
        let answer = client.list_actors(ListActorsRequest {}).await.expect("answered");
        let actors = answer.into_inner().actors;
        if actors.iter().any(|actor| actor.path == "manager/raft" && actor.messages_handled > 0) {
            return;
        }
    }
}

#[test]
fn open_call_finishes_before_the_server_stops() {
    let slow = |tree: &_| testing::start_slow(tree, View::default(), Duration::from_millis(100));
    run_on(slow, async |world| {
        let mut control = world.control();
        let call = control.create_service(CreateServiceRequest { spec: Some(spec("web")) });
        let stop = async {
            proposed(world).await;
            world.stop().await;
        };
        let (created, ()) = tokio::join!(call, stop);
        created.expect("it had begun");
        assert_eq!(world.store.view().services().count(), 1);
        assert!(!world.folder.path().join("s").exists(), "the socket goes with the server");
    });
}

#[test]
fn call_that_does_not_end_is_aborted_after_the_drain_timeout() {
    let slow = |tree: &_| testing::start_slow(tree, View::default(), DRAIN_TIMEOUT * 100);
    run_on(slow, async |world| {
        let mut control = world.control();
        let call = control.create_service(CreateServiceRequest { spec: Some(spec("web")) });
        let stop = async {
            proposed(world).await;
            tokio::time::pause();
            let asked = Instant::now();
            world.stop().await;
            asked.elapsed()
        };
        tokio::pin!(call);
        tokio::select! {
            biased;
            took = stop => assert!(took >= DRAIN_TIMEOUT && took < DRAIN_TIMEOUT * 2, "{took:?}"),
            _ = &mut call => panic!("nothing was committed"),
        }
        let cut = timeout(DRAIN_TIMEOUT, call).await.expect("its connection is cut");
        assert!(cut.is_err());
    });
}

#[test]
fn a_stopped_server_answers_nothing() {
    run(&View::default(), async |world| {
        world.stop().await;
        let outcome = world.control().list_services(ListServicesRequest::default()).await;
        assert!(outcome.is_err());
    });
}
