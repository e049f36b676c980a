//! A client that creates services one after the other, on every manager in turn, and records each result.

use std::{
    collections::BTreeSet,
    error::Error,
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    thread::{self, JoinHandle},
    time::Duration,
};

use protocol::wire::{
    Annotations, ContainerSpec, CreateServiceRequest, ListServicesRequest, ReplicatedService,
    Service, ServiceSpec, TaskSpec, control_client::ControlClient, service_spec::Mode,
    task_spec::Runtime,
};
use tokio::{runtime::Builder, time::timeout};
use tonic::{Code, Status, transport::Channel};

use crate::{
    daemon::{Daemon, connect, eventually},
    swarm::{self, Swarm},
};

/// The timeout of a call. It is longer than all waits of a manager: a minute for a response, and a few
/// seconds for a leader.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(90);

/// The pause after each call. It limits the number of services to hundreds instead of thousands.
const RETRY_DELAY: Duration = Duration::from_millis(5);

/// Part of the error of a write whose outcome is unknown.
const UNKNOWN: &str = "it may have been written or not";

/// The results of all writes.
#[derive(Debug, Default)]
pub(crate) struct WriteResults {
    pub(crate) acknowledged: BTreeSet<String>,
    /// These services were not created, so a retry is safe.
    pub(crate) not_written: BTreeSet<String>,
    /// The manager does not know the outcome.
    pub(crate) unknown: BTreeSet<String>,
    /// The connection ended before there was an answer.
    pub(crate) unanswered: BTreeSet<String>,
    /// Errors that no write may return.
    wrong: Vec<String>,
}

impl WriteResults {
    fn note(&mut self, name: String, answer: Result<(), Status>) {
        let Err(status) = answer else {
            self.acknowledged.insert(name);
            return;
        };
        let is_unknown = status.code() == Code::Unknown && status.message().contains(UNKNOWN);
        if status.source().is_some() {
            // This error comes from the client's side of the connection, not from a manager.
            self.unanswered.insert(name);
        } else if is_unknown {
            self.unknown.insert(name);
        } else if status.code() == Code::Unavailable {
            self.not_written.insert(name);
        } else {
            self.wrong.push(format!("{name}: {status:?}"));
        }
    }

    /// Compares the services that every manager lists, and has in its own store, with the results.
    #[track_caller]
    pub(crate) fn check_all(&self, swarm: &Swarm) {
        assert!(self.wrong.is_empty(), "{:#?}", self.wrong);
        for manager in swarm.running() {
            let shown = eventually("a manager that shows services", || services(manager));
            let lost: Vec<_> = self.acknowledged.difference(&shown).collect();
            assert!(lost.is_empty(), "acknowledged and lost: {lost:?}\n{}", manager.log());
            let made: Vec<_> = self.not_written.intersection(&shown).collect();
            assert!(made.is_empty(), "said not to be written: {made:?}\n{}", manager.log());
            eventually("a store with all of them", || {
                let count = swarm::services_here(manager);
                if count == shown.len() { Ok(()) } else { Err(format!("{count} are here")) }
            });
        }
    }
}

/// The names of all services that a manager lists.
pub(crate) fn services(manager: &Daemon) -> Result<BTreeSet<String>, String> {
    let socket = manager.socket();
    let listed = runtime().block_on(async {
        let request = ListServicesRequest::default();
        ControlClient::new(connect(socket)).list_services(request).await
    });
    let services = listed.map_err(|status| status.to_string())?.into_inner().services;
    let name =
        |service: Service| service.spec.and_then(|spec| spec.annotations).unwrap_or_default().name;
    Ok(services.into_iter().map(name).collect())
}

/// A client that writes until `end` is called.
pub(crate) struct Writer {
    is_over: Arc<AtomicBool>,
    acknowledged: Arc<AtomicUsize>,
    thread: Option<JoinHandle<WriteResults>>,
}

impl Writer {
    /// Starts to write to these managers. The names of the services start with `prefix`.
    pub(crate) fn start<'a>(prefix: &str, managers: impl IntoIterator<Item = &'a Daemon>) -> Self {
        let sockets: Vec<_> = managers.into_iter().map(Daemon::socket).collect();
        let (is_over, acknowledged) = (Arc::default(), Arc::default());
        let (until, count, prefix) =
            (Arc::clone(&is_over), Arc::clone(&acknowledged), prefix.to_owned());
        let thread =
            thread::spawn(move || runtime().block_on(write(prefix, sockets, until, count)));
        Self { is_over, acknowledged, thread: Some(thread) }
    }

    /// Waits until `count` further writes are acknowledged.
    #[track_caller]
    pub(crate) fn await_more(&self, count: usize) {
        let before = self.acknowledged.load(Ordering::Relaxed);
        eventually("writes that are acknowledged", || {
            let more = self.acknowledged.load(Ordering::Relaxed) - before;
            if more >= count { Ok(()) } else { Err(format!("{more} of {count}")) }
        });
    }

    /// Ends the client, and returns the results.
    pub(crate) fn end(mut self) -> WriteResults {
        self.is_over.store(true, Ordering::Relaxed);
        let thread = self.thread.take().expect("it is ended once");
        thread.join().expect("it does not fail")
    }
}

impl Drop for Writer {
    /// Ends the client, also after a failure.
    fn drop(&mut self) {
        self.is_over.store(true, Ordering::Relaxed);
    }
}

async fn write(
    prefix: String,
    sockets: Vec<PathBuf>,
    is_over: Arc<AtomicBool>,
    acknowledged: Arc<AtomicUsize>,
) -> WriteResults {
    let channels: Vec<_> = sockets.into_iter().map(connect).collect();
    let mut results = WriteResults::default();
    for number in 0.. {
        if is_over.load(Ordering::Relaxed) {
            break;
        }
        let name = format!("{prefix}{number}");
        let channel = channels[number % channels.len()].clone();
        let answer = timeout(RESPONSE_TIMEOUT, create(channel, &name)).await;
        results.note(name, answer.expect("an answer, whatever it is"));
        acknowledged.store(results.acknowledged.len(), Ordering::Relaxed);
        tokio::time::sleep(RETRY_DELAY).await;
    }
    results
}

/// Creates a service without tasks.
pub(crate) async fn create(channel: Channel, name: &str) -> Result<(), Status> {
    let container = ContainerSpec { image: "host".into(), ..ContainerSpec::default() };
    let spec = ServiceSpec {
        annotations: Some(Annotations { name: name.to_owned(), ..Annotations::default() }),
        task: Some(TaskSpec {
            runtime: Some(Runtime::Container(container)),
            ..TaskSpec::default()
        }),
        mode: Some(Mode::Replicated(ReplicatedService { replicas: 0 })),
        ..ServiceSpec::default()
    };
    let request = CreateServiceRequest { spec: Some(spec) };
    ControlClient::new(channel).create_service(request).await.map(drop)
}

fn runtime() -> tokio::runtime::Runtime {
    Builder::new_current_thread().enable_all().build().expect("a runtime")
}
