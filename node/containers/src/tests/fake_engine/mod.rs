//! A fake Docker engine on a Unix socket in a temporary folder. Tests script it and see its calls.

mod state;

use std::{
    cell::RefCell,
    collections::BTreeMap,
    convert::Infallible,
    fs,
    net::Shutdown,
    ops::RangeInclusive,
    os::{fd::AsFd, unix::net::UnixStream as StdUnixStream},
    path::PathBuf,
    rc::Rc,
    time::Duration,
};

use bytes::Bytes;
use futures_util::{
    StreamExt,
    stream::{self, FuturesUnordered, LocalBoxStream},
};
use http::{Request, Response};
use http_body::Frame;
use http_body_util::{BodyExt, Either, Full, StreamBody};
use hyper::{body::Incoming, server::conn::http1, service::service_fn};
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};
use tokio::{
    net::{UnixListener, UnixStream},
    sync::mpsc::unbounded_channel,
    task::{JoinSet, LocalSet},
    time::sleep,
};
use tokio_stream::wrappers::UnboundedReceiverStream;

use self::state::{Query, State, filters, is_followed};
use crate::engine::EngineAddress;

type Frames = LocalBoxStream<'static, Result<Frame<Bytes>, Infallible>>;
type Body = Either<Full<Bytes>, StreamBody<Frames>>;

/// Runs a test with a fake engine. The clock is paused: it advances when everything waits.
pub(crate) fn run(test: impl AsyncFnOnce(FakeEngine)) {
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_all().start_paused(true).build();
    LocalSet::new().block_on(&runtime.expect("a runtime"), async {
        test(FakeEngine::start()).await;
    });
}

/// A fake engine. It needs a `LocalSet`, and stops when it is dropped.
pub(crate) struct FakeEngine {
    folder: tempfile::TempDir,
    state: Rc<RefCell<State>>,
    server: RefCell<JoinSet<()>>,
}

impl FakeEngine {
    /// Starts an engine of version 20.10 without images and containers.
    pub(crate) fn start() -> Self {
        let state = State { versions: (12, 41), ..State::default() };
        let folder = tempfile::tempdir().expect("a temporary folder");
        let state = Rc::new(RefCell::new(state));
        let engine = Self { folder, state, server: RefCell::default() };
        engine.restart();
        engine
    }

    fn socket(&self) -> PathBuf {
        self.folder.path().join("docker.sock")
    }

    pub(crate) fn address(&self) -> EngineAddress {
        EngineAddress::Unix(self.socket())
    }

    /// Closes the socket and all connections. Containers stay as they are.
    pub(crate) fn stop(&self) {
        drop(self.server.take());
        self.state.borrow_mut().followers.clear();
        fs::remove_file(self.socket()).expect("the engine runs");
    }

    /// Starts the engine again after `stop`.
    pub(crate) fn restart(&self) {
        let listener = UnixListener::bind(self.socket()).expect("the engine does not run");
        self.server.borrow_mut().spawn_local(serve(listener, self.state.clone()));
    }

    /// Sets the minor versions of the API that the engine speaks.
    pub(crate) fn set_api_versions(&self, versions: RangeInclusive<u32>) {
        self.state.borrow_mut().versions = versions.into_inner();
    }

    /// Lets every image declare a volume.
    pub(crate) fn declare_volume(&self, path: &str) {
        self.state.borrow_mut().image_volumes[path] = json!({});
    }

    pub(crate) fn enter_swarm_mode(&self) {
        self.state.borrow_mut().is_in_swarm_mode = true;
    }

    pub(crate) fn add_volume(&self, name: &str, labels: &Value) {
        let volume = json!({ "Name": name, "Driver": "local", "Mountpoint": "/", "Scope": "local",
                             "Labels": labels, "Options": {} });
        self.state.borrow_mut().volumes.push(volume);
    }

    /// Adds an image to the machine. All others are in a registry.
    pub(crate) fn add_image(&self, name: &str) {
        self.state.borrow_mut().images.insert(name.to_owned(), Value::Null);
    }

    /// Removes an image like `docker image prune`.
    pub(crate) fn remove_image(&self, name: &str) {
        self.state.borrow_mut().images.remove(name);
    }

    /// Makes an image of a container, which gets its labels, and a container of that image.
    pub(crate) fn copy_container(&self, container: &str, copy: &str) {
        let labels = self.containers()[container]["Config"]["Labels"].clone();
        let mut state = self.state.borrow_mut();
        state.images.insert(copy.to_owned(), labels.clone());
        state.add_container(copy, &json!({ "Image": copy, "Labels": labels }));
    }

    /// Gives a container another name.
    pub(crate) fn rename_container(&self, old: &str, new: &str) {
        let mut state = self.state.borrow_mut();
        let mut container = state.containers.remove(old).expect("the container exists");
        container["Name"] = format!("/{new}").into();
        state.containers.insert(new.to_owned(), container);
    }

    /// Delays the answers to all calls that contain `part` (see `calls`).
    pub(crate) fn delay(&self, part: &str, time: Duration) {
        self.state.borrow_mut().delays.push((part.to_owned(), time));
    }

    /// Sets how long every pull takes.
    pub(crate) fn set_pull_time(&self, time: Duration) {
        self.state.borrow_mut().pull_time = time;
    }

    /// Adds a container with the body of a call that creates one.
    pub(crate) fn add_container(&self, name: &str, body: Value) {
        self.state.borrow_mut().add_container(name, &body);
    }

    /// Sets the answer to all calls that read the log of a container.
    pub(crate) fn set_log(&self, container: &str, answer: &[u8]) {
        self.state.borrow_mut().logs.insert(container.to_owned(), answer.to_owned());
    }

    /// Ends the main process of a container.
    pub(crate) fn exit(&self, container: &str, code: i64) {
        self.state.borrow_mut().exit(container, code);
    }

    /// Changes fields of the `State` that an inspection shows, for example `Health`.
    pub(crate) fn set_state(&self, container: &str, changes: Value) {
        self.state.borrow_mut().set_state(container, changes);
    }

    /// Sends an event of a container. Changes nothing.
    pub(crate) fn emit(&self, container: &str, action: &str) {
        self.state.borrow_mut().emit(container, action);
    }

    /// Changes a part of what an inspection shows, and sends an event.
    pub(crate) fn change(&self, container: &str, action: &str, path: &[&str], value: Value) {
        let mut state = self.state.borrow_mut();
        let inspection = state.containers.get_mut(container).expect("the container exists");
        *path.iter().fold(inspection, |part, name| &mut part[*name]) = value;
        state.emit(container, action);
    }

    /// Starts a container like `docker start`.
    pub(crate) fn start_container(&self, container: &str) {
        self.state.borrow_mut().start(container);
    }

    /// Sends a line to all clients that follow the events.
    pub(crate) fn send_event(&self, event: &Value) {
        for (_, follower) in &self.state.borrow().followers {
            follower.send(event.clone()).ok();
        }
    }

    /// Replaces the answer to a call such as `GET /info`.
    pub(crate) fn set_answer(&self, call: &str, answer: Value) {
        self.state.borrow_mut().answers.insert(call.to_owned(), answer);
    }

    /// Sets the last message of the next pull, which then gets no image.
    pub(crate) fn end_next_pull_with(&self, message: Value) {
        self.state.borrow_mut().pull_end = Some(message);
    }

    /// Refuses the next call that contains `part` (see `calls`).
    pub(crate) fn fail_next(&self, part: &str, status: u16, message: &str) {
        let failure = (part.to_owned(), status, message.to_owned());
        self.state.borrow_mut().failures.push(failure);
    }

    /// What an inspection of each container shows, by name.
    pub(crate) fn containers(&self) -> BTreeMap<String, Value> {
        self.state.borrow().containers.clone()
    }

    /// All calls so far, without the API version: `POST /containers/create?name=web`.
    pub(crate) fn calls(&self) -> Vec<String> {
        self.state.borrow().calls.clone()
    }

    /// The last credentials for a registry, as the client has encoded them.
    pub(crate) fn registry_auth(&self) -> String {
        self.state.borrow().registry_auth.clone()
    }

    /// How many clients follow the events.
    pub(crate) fn followers(&self) -> usize {
        let state = self.state.borrow();
        state.followers.iter().filter(|(_, follower)| !follower.is_closed()).count()
    }
}

/// Ends a connection for its client. Closing it is not enough: while another test starts a program, the new process
/// has a copy of every descriptor, and the paused clock would run on in the meantime.
struct ShutdownOnDrop(StdUnixStream);

impl ShutdownOnDrop {
    fn of(stream: &UnixStream) -> Self {
        Self(stream.as_fd().try_clone_to_owned().expect("a descriptor is free").into())
    }
}

impl Drop for ShutdownOnDrop {
    fn drop(&mut self) {
        self.0.shutdown(Shutdown::Both).ok();
    }
}

async fn serve(listener: UnixListener, state: Rc<RefCell<State>>) {
    let mut connections = FuturesUnordered::new();
    loop {
        tokio::select! {
            biased;
            Some(()) = connections.next() => {}
            accepted = listener.accept() => {
                let (stream, _) = accepted.expect("a connection");
                let shutdown = ShutdownOnDrop::of(&stream);
                let state = state.clone();
                let service = service_fn(move |request| respond(request, state.clone()));
                connections.push(async move {
                    http1::Builder::new().serve_connection(TokioIo::new(stream), service).await.ok();
                    drop(shutdown);
                });
            }
        }
    }
}

async fn respond(
    request: Request<Incoming>,
    state: Rc<RefCell<State>>,
) -> Result<Response<Body>, Infallible> {
    let (head, body) = request.into_parts();
    let body = body.collect().await.map(|body| body.to_bytes()).unwrap_or_default();
    let body: Value = serde_json::from_slice(&body).unwrap_or_default();
    if let Some(auth) = head.headers.get("x-registry-auth") {
        state.borrow_mut().registry_auth = auth.to_str().expect("text").to_owned();
    }
    let target = head.uri.path_and_query().expect("a path").as_str();
    let versioned = target.strip_prefix("/v1.").and_then(|rest| rest.split_once('/'));
    let version = versioned.and_then(|(version, _)| version.parse().ok());
    let target = versioned.map_or(target.to_owned(), |(_, rest)| format!("/{rest}"));
    let (path, query) = target.split_once('?').unwrap_or((&target, ""));
    let pairs = query.split('&').filter_map(|pair| pair.split_once('='));
    let query: Query = pairs.map(|(key, value)| (key.to_owned(), decoded(value))).collect();
    let call = format!("{} {path}", head.method);
    let full_call = format!("{} {}", head.method, decoded(&target));
    let delay = state.borrow().delay(&full_call);
    let refusal = state.borrow_mut().refusal(version, full_call);
    let (status, answer) = match (refusal, call.as_str()) {
        (Some(refusal), _) => refusal,
        (None, "GET /events") => return Ok(streamed(follow(&state, &query))),
        (None, "POST /images/create") => return Ok(streamed(pull(&state, &query["fromImage"]))),
        (None, call) if call.ends_with("/logs") => {
            return Ok(Response::new(Either::Left(Full::from(state.borrow().log(call)))));
        }
        (None, _) => state.borrow_mut().answer_call(&call, &query, &body),
    };
    if !delay.is_zero() {
        sleep(delay).await;
    }
    let text = if answer.is_null() { String::new() } else { answer.to_string() };
    let response = Response::builder().status(status).body(Either::Left(Full::from(text)));
    Ok(response.expect("a response"))
}

fn streamed(lines: LocalBoxStream<'static, Value>) -> Response<Body> {
    let frames = lines.map(|line| Ok(Frame::data(Bytes::from(format!("{line}\n")))));
    Response::new(Either::Right(StreamBody::new(frames.boxed_local())))
}

fn follow(state: &RefCell<State>, query: &Query) -> LocalBoxStream<'static, Value> {
    let (filters, mut state) = (filters(query), state.borrow_mut());
    let (sender, receiver) = unbounded_channel();
    let mut past = state.events.clone();
    past.retain(|event| query.contains_key("since") && is_followed(&filters, event));
    state.followers.push((filters, sender));
    stream::iter(past).chain(UnboundedReceiverStream::new(receiver)).boxed_local()
}

fn pull(state: &Rc<RefCell<State>>, image: &str) -> LocalBoxStream<'static, Value> {
    let (state, image) = (state.clone(), image.to_owned());
    let progress = json!({ "current": 12_000_000, "total": 30_000_000 });
    let first = json!({ "status": "Downloading", "id": "layer", "progressDetail": progress });
    let last = async move {
        let time = state.borrow().pull_time;
        sleep(time).await;
        if let Some(message) = state.borrow_mut().pull_end.take() {
            return message;
        }
        state.borrow_mut().images.insert(image, Value::Null);
        json!({ "status": "Download complete", "id": "layer" })
    };
    stream::iter([first]).chain(stream::once(last)).boxed_local()
}

/// Decodes a text of a URL.
fn decoded(text: &str) -> String {
    let text = text.replace('+', " ");
    let mut parts = text.split('%');
    let mut bytes = parts.next().unwrap_or_default().as_bytes().to_vec();
    for part in parts {
        let (code, rest) = part.split_at(2);
        bytes.push(u8::from_str_radix(code, 16).expect("two digits"));
        bytes.extend(rest.as_bytes());
    }
    String::from_utf8(bytes).expect("text")
}
