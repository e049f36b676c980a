//! The sockets of a node without a cluster, with a fake engine.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use actors_runtime::supervision::{AGENT, ActorRegistry, Address, Tree};
use node_containers::EngineAddress;
use node_processes::raise_open_files;
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader},
    net::{UnixListener, UnixStream},
    runtime::Handle,
    sync::watch,
    task::JoinSet,
    time::sleep,
};
use tonic::Status;
use tower::service_fn;

use crate::{
    Config, GrpcCalls, NodeState,
    call::{Api, ApiSocket, BODY_BYTES_MAX, CONNECTIONS_MAX, STREAMS_MAX, VERSION_MAX},
    container_sockets::ContainerSockets,
    engine::{EngineProxy, PING_VALIDITY},
    events::{EventFeed, SwarmEvent},
    server::{STALL_TIMEOUT, accept},
};

struct Rig {
    folder: TempDir,
    api: Arc<Api>,
    _servers: JoinSet<()>,
}

/// An engine of API 1.41. It answers with the request line, and echoes after an upgrade.
async fn fake_engine(listener: UnixListener) {
    let mut clients = JoinSet::new();
    while let Ok((client, _)) = listener.accept().await {
        clients.spawn(async move {
            let (mut client, mut head) = (BufReader::new(client), String::new());
            while client.read_line(&mut head).await? > 2 {}
            if head.contains("upgrade: tcp") {
                client
                    .write_all(
                        b"HTTP/1.1 101 UPGRADED\r\nConnection: Upgrade\r\nUpgrade: tcp\r\n\r\n",
                    )
                    .await?;
                let mut input = Vec::new();
                client.read_to_end(&mut input).await?;
                return client.write_all(&input).await;
            }
            let body = json!({ "Request": head.lines().next(), "Config": { "Env": ["A=secret"] } })
                .to_string();
            let head = format!(
                "HTTP/1.1 200 OK\r\nApi-Version: 1.41\r\nContent-Length: {}\r\n\r\n",
                body.len()
            );
            client.write_all((head + &body).as_bytes()).await
        });
    }
}

/// Returns the configuration of a node without a cluster, whose engine is `engine` in `folder`.
pub(crate) fn idle_config(folder: &Path) -> Config {
    Config {
        audit: Default::default(),
        engine: EngineAddress::Unix(folder.join("engine")),
        state: watch::channel(NodeState::Idle).1,
        local_node: GrpcCalls::new(service_fn(async |_| {
            Ok(Status::unimplemented("no").into_http())
        })),
        executor: Default::default(),
        socket_folder: folder.join("sockets"),
    }
}

/// Returns the address of an actor that never runs. No request of these tests mounts a socket.
fn stopped_container_sockets(config: &Config, engine: &EngineProxy) -> Address<ContainerSockets> {
    let actors = tokio::task::LocalSet::new();
    let _entered = actors.enter();
    let tree = Tree::root("test", AGENT, ActorRegistry::default(), drop);
    ContainerSockets::start_in(&tree, config.clone(), engine.clone(), VERSION_MAX)
}

impl Rig {
    fn start(has_engine: bool, is_viewer: bool) -> Self {
        let (folder, mut servers) = (TempDir::new().unwrap(), JoinSet::new());
        if has_engine {
            servers.spawn(fake_engine(UnixListener::bind(folder.path().join("engine")).unwrap()));
        }

        let config = idle_config(folder.path());
        let engine = EngineProxy::new(config.engine.clone());
        let container_sockets = stopped_container_sockets(&config, &engine);
        let api = Arc::new(Api { config, engine, events: EventFeed::default(), container_sockets });

        let listener = std::os::unix::net::UnixListener::bind(folder.path().join("api")).unwrap();
        servers.spawn(accept(
            listener.into(),
            ApiSocket::new(api.clone(), is_viewer),
            Handle::current(),
        ));
        Self { folder, api, _servers: servers }
    }

    fn socket(&self) -> PathBuf {
        self.folder.path().join("api")
    }

    /// Sends a request, and reads the head of the response.
    async fn begin(
        &self,
        line: &str,
        headers: &str,
        body: &str,
    ) -> (String, BufReader<UnixStream>) {
        let mut stream = BufReader::new(UnixStream::connect(self.socket()).await.unwrap());
        let request = format!(
            "{line} HTTP/1.1\r\nHost: x\r\n{headers}Content-Length: {}\r\n\r\n{body}",
            body.len()
        );
        // A body that is too large is not read to its end.
        stream.write_all(request.as_bytes()).await.ok();
        let mut head = String::new();
        while stream.read_line(&mut head).await.unwrap() > 2 {}
        (head, stream)
    }

    /// Returns the status and the JSON of a response.
    async fn ask(&self, line: &str, body: &str) -> (u16, Value) {
        let (head, mut stream) = self.begin(line, "Connection: close\r\n", body).await;
        assert!(head.contains("Api-Version: 1.53\r\n"), "{head}");
        let mut text = Vec::new();
        stream.read_to_end(&mut text).await.ok();
        // One chunk has its size in the line before it.
        let text = String::from_utf8(text).unwrap();
        let body = text.lines().find(|line| line.starts_with(['{', '['])).unwrap_or_default();
        (head[9..12].parse().unwrap(), serde_json::from_str(body).unwrap_or_default())
    }

    async fn check(&self, rows: &[(&str, &str, u16, &str)]) {
        for (line, body, status, text) in rows {
            let (found, answer) = self.ask(line, body).await;
            assert!(
                found == *status && answer.to_string().contains(text),
                "{line}: {found} {answer}"
            );
        }
    }
}

#[tokio::test]
async fn node_without_a_cluster_or_an_engine_says_so() {
    let large = " ".repeat(BODY_BYTES_MAX + 1);
    let rows = [
        ("GET /v1.24/version", "", 200, r#""MinAPIVersion":"1.24""#),
        ("GET /info", "", 200, r#""LocalNodeState":"inactive""#),
        ("GET /v1.54/info", "", 400, "client version 1.54 is too new"),
        ("GET /v1.23/info", "", 400, "client version 1.23 is too old"),
        ("GET /v1.41/services", "", 503, "This node is not a swarm manager"),
        ("GET /services?filters=%7B%22foo%22:[]%7D", "", 400, "invalid filter 'foo'"),
        ("GET /services?status=maybe", "", 400, "invalid value for status"),
        ("PUT /services", "", 404, "page not found"),
        ("POST /services/create", "", 400, "got EOF while reading request body"),
        ("POST /services/create", "{", 400, "invalid JSON"),
        ("POST /services/create", &large, 413, "larger than 4 MiB"),
        ("POST /swarm/update?version=x", "{}", 400, "invalid swarm version 'x'"),
        ("POST /swarm/leave", "", 503, "This node is not part of a swarm"),
        ("GET /networks", "", 200, "[]"),
        ("GET /containers/json", "", 503, "needs the Docker engine of the node"),
        ("GET /containers/web/json", "", 404, "needs the Docker engine of the node"),
    ];
    Rig::start(false, false).check(&rows).await;
}

#[tokio::test]
async fn engine_gets_all_other_requests_in_a_version_that_it_has() {
    let rig = Rig::start(true, false);
    let all = "POST /volumes/prune?filters=%7B%22all%22:[%22true%22]%7D";
    let rows = [
        ("GET /v1.50/containers/json?all=1", "", 200, "GET /v1.41/containers/json?all=1 "),
        ("POST /v1.30/images/create", "", 200, "POST /v1.30/images/create "),
        ("GET /containers/web/json", "", 200, "A=secret"),
        ("POST /swarm/other", "", 404, "page not found"),
        ("POST /v1.41/volumes/prune", "", 200, "POST /v1.41/volumes/prune "),
        ("POST /v1.42/volumes/prune", "", 400, "cannot prune anonymous volumes alone"),
        (all, "", 200, "POST /v1.41/volumes/prune?filters=%7B%7D "),
    ];
    rig.check(&rows).await;
    let (head, mut stream) =
        rig.begin("POST /exec/1/start", "Connection: Upgrade\r\nUpgrade: tcp\r\n", "").await;
    assert!(head.starts_with("HTTP/1.1 101"), "{head}");
    stream.write_all(b"input").await.unwrap();
    stream.shutdown().await.unwrap();
    let mut output = String::new();
    stream.read_to_string(&mut output).await.unwrap();
    assert_eq!(output, "input", "the end of the input leaves the output open");
}

#[tokio::test]
async fn objects_of_an_engine_that_is_down_are_not_missing() {
    let rig = Rig::start(true, false);
    rig.check(&[("GET /containers/web/json", "", 200, "")]).await;
    std::fs::remove_file(rig.folder.path().join("engine")).unwrap();
    sleep(PING_VALIDITY).await;
    for line in ["GET /containers/web/json", "DELETE /volumes/data", "GET /networks/front"] {
        rig.check(&[(line, "", 503, "is not reachable")]).await;
    }
}

#[tokio::test]
async fn viewer_gets_a_fixed_list_of_reads() {
    let rig = Rig::start(true, true);
    rig.check(&[
        ("GET /containers/web/json", "", 200, r#"{"Config":{"Env":["A="]}}"#),
        ("GET /containers/web%2Flogs%3F/json", "", 404, "no such container"),
        // No key of the fake engine's answer is allowed in a list.
        ("GET /containers/json", "", 200, "{}"),
    ])
    .await;
    for line in [
        "GET /containers/web/logs",
        "GET /containers/web/archive?path=/",
        "GET /containers/web/export",
        "GET /containers/web/attach/ws",
        "GET /images/web/get",
        "GET /services/web/logs",
        "GET /swarm/unlockkey",
        "GET /distribution/web/json",
        "POST /containers/create",
        "POST /swarm/leave",
        "DELETE /services/web",
    ] {
        rig.check(&[(line, "", 403, "this task has the role viewer")]).await;
    }
}

#[tokio::test]
async fn streams_and_connections_past_the_limit_are_refused() {
    raise_open_files().unwrap();
    let (rig, mut open) = (Rig::start(false, false), Vec::new());
    for count in 0..CONNECTIONS_MAX {
        let (head, stream) = rig.begin("GET /events", "", "").await;
        assert_eq!(&head[9..12], if count < STREAMS_MAX { "200" } else { "503" }, "{count}");
        open.push(stream);
    }
    let (head, _) = rig.begin("GET /_ping", "", "").await;
    assert!(head.starts_with("HTTP/1.1 503"), "{head}");
    open.clear();
    let is_free = async {
        while !rig.begin("GET /events", "", "").await.0.starts_with("HTTP/1.1 200") {
            sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(STALL_TIMEOUT, is_free).await.expect("closed streams no longer count");
}

#[tokio::test(start_paused = true)]
async fn client_that_stops_reading_is_closed() {
    let rig = Rig::start(false, false);
    for _ in 0..100 {
        rig.api.events.publish(SwarmEvent {
            id: "x".repeat(100_000),
            time: 1,
            ..SwarmEvent::default()
        });
    }
    let (_, mut stream) = rig.begin("GET /events?since=0", "", "").await;
    sleep(2 * STALL_TIMEOUT).await;
    let mut rest = Vec::new();
    tokio::time::timeout(STALL_TIMEOUT, stream.read_to_end(&mut rest)).await.unwrap().unwrap();
    assert!(rest.len() < 5_000_000, "{}", rest.len());
}

/// Acts like a script with `nc`: it does not escape the query, and closes its sending side before it reads the
/// answer.
#[tokio::test]
async fn request_with_plain_quotes_is_answered_after_a_half_close() {
    let has_engine = true;
    let is_viewer = false;
    let rig = Rig::start(has_engine, is_viewer);
    let (_, mut stream) = rig.begin("HEAD /_ping", "", "").await;

    stream.write_all(b"GET /images/json?filters={\"a\":[]} HTTP/1.0\r\n\r\n").await.unwrap();
    stream.shutdown().await.unwrap();

    let mut answer = String::new();
    stream.read_to_string(&mut answer).await.unwrap();
    // `fake_engine` has API version 1.41, and answers with the request line that it has received.
    assert!(answer.contains("GET /v1.41/images/json?filters={%22a%22:[]}"), "{answer}");
}
