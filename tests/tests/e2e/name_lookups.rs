//! The calls that `swarmctl` makes to show names. A fake manager records them.

use std::{
    convert::Infallible,
    future::ready,
    sync::{Arc, mpsc},
};

use node::{
    identity::Credentials,
    socket::{ControlClients, ControlSocket},
};
use prost::Message;
use protocol::wire::{
    Annotations, GetTaskRequest, GetTaskResponse, ListNodesRequest, ListNodesResponse,
    ListTasksRequest, ListTasksResponse, Node, NodeDescription, NodeSpec, Task, TaskState,
};
use tokio::{runtime::Builder, task::spawn_blocking};
use tonic::{
    Request, Response, Status, body::Body, codegen::http, server::Grpc, transport::Server,
};
use tonic_prost::ProstCodec;
use tower::service_fn;

use crate::daemon::swarmctl;

/// A manager with these objects.
struct FakeManager {
    tasks: Vec<Task>,
    /// `None` if it fails to list nodes.
    nodes: Option<Vec<Node>>,
}

impl FakeManager {
    fn list_nodes(&self, request: ListNodesRequest) -> Result<ListNodesResponse, Status> {
        let nodes = self.nodes.as_ref().ok_or_else(|| Status::unavailable("no leader"))?;
        let prefixes = request.filters.unwrap_or_default().id_prefixes;
        let fits = |node: &&Node| prefixes.iter().any(|prefix| node.id.starts_with(prefix));
        Ok(ListNodesResponse { nodes: nodes.iter().filter(fits).cloned().collect() })
    }
}

/// Answers one call of any method.
async fn answer(
    manager: Arc<FakeManager>,
    method: String,
    request: http::Request<Body>,
) -> http::Response<Body> {
    match &*method {
        "GetTask" => {
            let task = manager.tasks.first().cloned();
            let found = move |_: GetTaskRequest| Ok(GetTaskResponse { task: task.clone() });
            reply(request, found).await
        }
        "ListTasks" => {
            let tasks = manager.tasks.clone();
            let listed = move |_: ListTasksRequest| Ok(ListTasksResponse { tasks: tasks.clone() });
            reply(request, listed).await
        }
        "ListNodes" => reply(request, move |request| manager.list_nodes(request)).await,
        _ => Status::unimplemented(method).into_http(),
    }
}

async fn reply<Q: Message + Default + 'static, A: Message + 'static>(
    request: http::Request<Body>,
    answer: impl Fn(Q) -> Result<A, Status>,
) -> http::Response<Body> {
    let method = service_fn(move |request: Request<Q>| {
        ready(answer(request.into_inner()).map(Response::new))
    });
    Grpc::new(ProstCodec::<A, Q>::default()).unary(method, request).await
}

fn credentials() -> Arc<Credentials> {
    let key = rcgen::KeyPair::generate().expect("a key");
    let params = rcgen::CertificateParams::new(vec!["swarm-manager".to_owned()]).expect("a name");
    let certificate = params.self_signed(&key).expect("a certificate");
    let chain = [certificate.der().clone()];
    Credentials::new(&chain, &key.into(), &chain).expect("credentials")
}

/// Runs `swarmctl` with a fake manager. Returns its output and the methods that it called.
#[track_caller]
fn run(manager: FakeManager, line: &str) -> (String, Vec<String>) {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let path = folder.path().join("s");
    let mut command = swarmctl(&path, &line.split_whitespace().collect::<Vec<_>>());
    let (called, calls) = mpsc::channel();
    let manager = Arc::new(manager);
    let service = service_fn(move |request: http::Request<Body>| {
        let method = request.uri().path().rsplit('/').next().unwrap_or_default().to_owned();
        called.send(method.clone()).expect("the test receives it");
        let answer = answer(manager.clone(), method, request);
        async move { Ok::<_, Infallible>(answer.await) }
    });
    let runtime = Builder::new_current_thread().enable_all().build().expect("a runtime");
    let output = runtime.block_on(async {
        let socket = ControlSocket::bind(&path).await.expect("the path is free");
        let tls = credentials().control_config().expect("a configuration");
        let incoming = socket.incoming(tls, ControlClients::default());
        tokio::select! {
            biased;
            end = Server::builder().serve_with_incoming(service, incoming) => panic!("{end:?}"),
            output = spawn_blocking(move || command.output()) => output.expect("no panic"),
        }
    });
    let output = output.expect("swarmctl starts");
    assert!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
    (String::from_utf8(output.stdout).expect("UTF-8"), calls.try_iter().collect())
}

fn named(name: &str) -> Annotations {
    Annotations { name: name.to_owned(), ..Annotations::default() }
}

/// A task of its own service on a node.
fn task(node_id: &str) -> Task {
    Task {
        id: format!("{node_id:0>25}"),
        slot: 1,
        service_id: format!("service-{node_id}"),
        service_annotations: Some(named(&format!("web-{node_id}"))),
        node_id: node_id.to_owned(),
        desired_state: TaskState::Running.into(),
        ..Task::default()
    }
}

fn node(id: &str, name: &str, hostname: &str) -> Node {
    let description = NodeDescription { hostname: hostname.to_owned(), ..Default::default() };
    Node {
        id: id.to_owned(),
        spec: Some(NodeSpec { annotations: Some(named(name)), ..NodeSpec::default() }),
        description: Some(description),
        ..Node::default()
    }
}

/// Four tasks: on a node with a name, on one with only a hostname, on a removed one, and on none.
fn manager() -> FakeManager {
    let nodes = vec![node("n1", "first", "host-1"), node("n2", "", "host-2")];
    let tasks = ["n1", "n2", "n3", ""].map(task);
    FakeManager { tasks: tasks.into(), nodes: Some(nodes) }
}

/// The service and the node of each row of `task ls`.
fn rows(page: &str) -> Vec<(&str, &str)> {
    let cells = page.lines().skip(2).map(|line| line.split_whitespace().collect::<Vec<_>>());
    cells.map(|cells| (cells[1], cells.get(4).copied().unwrap_or_default())).collect()
}

#[test]
fn names_of_all_nodes_need_one_call() {
    let (page, calls) = run(manager(), "task ls");
    let expected =
        [("web-.1", ""), ("web-n1.1", "first"), ("web-n2.1", "host-2"), ("web-n3.1", "n3")];
    assert_eq!(rows(&page), expected, "{page}");
    assert_eq!(calls, ["ListTasks", "ListNodes"]);
    let (page, calls) = run(manager(), &format!("task inspect {}", task("n1").id));
    for part in [": web-n1\n", ": first\n", " host-2\n", " n3\n"] {
        assert!(page.contains(part), "no {part:?} in:\n{page}");
    }
    assert_eq!(calls, ["GetTask", "ListTasks", "ListNodes"]);
}

#[test]
fn ids_are_shown_without_names() {
    let (page, calls) = run(manager(), "task ls --no-resolve");
    let expected = [("service-n1.1", "n1"), ("service-n2.1", "n2"), ("service-n3.1", "n3")];
    assert_eq!(rows(&page)[1..], expected, "{page}");
    assert_eq!(calls, ["ListTasks", "ListNodes"], "the nodes say which tasks are lost");
    let (page, calls) = run(FakeManager { nodes: None, ..manager() }, "task ls");
    let expected = [("web-n1.1", "n1"), ("web-n2.1", "n2"), ("web-n3.1", "n3")];
    assert_eq!(rows(&page)[1..], expected, "a failed lookup is no error:\n{page}");
    assert_eq!(calls, ["ListTasks", "ListNodes"]);
}

#[test]
fn names_of_many_nodes_need_a_few_calls() {
    let ids: Vec<_> = (0..2_001).map(|number| format!("n{number:04}")).collect();
    let tasks = ids.iter().map(|id| task(id)).collect();
    let nodes = ids.iter().map(|id| node(id, &format!("name-{id}"), "")).collect();
    let (page, calls) = run(FakeManager { tasks, nodes: Some(nodes) }, "task ls");
    let shown: Vec<_> = rows(&page).into_iter().map(|(_, node)| node.to_owned()).collect();
    assert_eq!(shown, ids.iter().map(|id| format!("name-{id}")).collect::<Vec<_>>());
    assert_eq!(calls, ["ListTasks", "ListNodes", "ListNodes"]);
}
