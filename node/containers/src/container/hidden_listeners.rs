//! Lets published ports and routes reach a server that listens only on one of its addresses, as with `$HOSTNAME`, if
//! its clients arrive at another one.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeSet,
    future::poll_fn,
    io,
    net::SocketAddr,
    panic::resume_unwind,
    task::{Context, Poll},
    time::Duration,
};

use actors_runtime::supervision::ExponentialBackoff;
use futures_util::{FutureExt, future::LocalBoxFuture};
use network::{ContainerSetup, NodeNetwork};
use node_os::{blocking::spawn_blocking, listening_sockets};
use protocol::wire::port_config::{Protocol, PublishMode};
use tokio::time::sleep;

use super::TaskContainer;
use crate::observed_container::ObservedContainer;

/// The pauses between two looks at a container that has yet to open a port.
const SEARCH_BACKOFF: ExponentialBackoff =
    ExponentialBackoff { first: Duration::from_millis(50), max: Duration::from_secs(5) };

/// The search for the listeners of one run. It outlasts the start of the container, but is no task of its own: the
/// steps that follow the container drive it. So it ends with the actor of the task, and a panic restarts that actor.
#[derive(Default)]
pub(super) struct ListenerSearch {
    /// The process of that run.
    pid: Cell<Option<i32>>,
    unfinished: RefCell<Option<LocalBoxFuture<'static, ()>>>,
}

impl ListenerSearch {
    /// Runs a step of the task, and the search beside it. The step may begin or cancel the search.
    pub(super) fn during<F: Future>(&self, step: F) -> impl Future<Output = F::Output> {
        let mut step = Box::pin(step);

        poll_fn(move |context| {
            let outcome = step.as_mut().poll(context);
            self.advance(context);
            outcome
        })
    }

    pub(super) fn cancel(&self) {
        self.pid.take();
        self.unfinished.take();
    }

    fn begin(&self, pid: i32, search: impl Future<Output = ()> + 'static) {
        self.pid.set(Some(pid));
        self.unfinished.replace(Some(search.boxed_local()));
    }

    fn advance(&self, context: &mut Context<'_>) {
        let Some(mut search) = self.unfinished.take() else { return };

        if search.poll_unpin(context) == Poll::Pending {
            self.unfinished.replace(Some(search));
        }
    }
}

impl TaskContainer {
    /// Begins the search for the present run, unless it has begun.
    pub(super) fn search_hidden_listeners(&self, container: &ObservedContainer) {
        let Some(network) = self.node.network.as_ref().filter(|_| self.task.is_of_project()) else {
            return;
        };
        let Some(pid) = self.main_process.current().map(|process| process.identity.pid) else {
            return;
        };
        if self.listener_search.pid.get() == Some(pid) {
            return;
        }

        let published = self.endpoint_ports().iter().filter(|port| {
            port.protocol() == Protocol::Tcp && port.publish_mode() == PublishMode::Ingress
        });
        let mut ports = BTreeSet::from_iter(published.map(|port| port.target_port));
        ports.extend(self.route_targets());

        let search = translate(network.clone(), pid, self.overlays().setup(Some(container)), ports);
        self.listener_search.begin(pid, search);
    }
}

/// Waits until each port has a listener, and translates the ports that need it.
async fn translate(
    network: NodeNetwork,
    pid: i32,
    setup: ContainerSetup,
    mut ports: BTreeSet<u32>,
) {
    let mut looks = 0_u32;
    while !ports.is_empty() {
        looks = looks.saturating_add(1);
        sleep(SEARCH_BACKOFF.delay(looks)).await;

        let listeners = match listeners_of(pid).await {
            Ok(listeners) => listeners,
            // The process has ended, and the next run gets a search of its own.
            Err(error) if error.kind() == io::ErrorKind::NotFound => return,
            Err(error) => {
                tracing::warn!(pid, %error, "listeners of a container not read");
                continue;
            }
        };

        for listener in ports.iter().filter_map(|port| setup.hidden_listener(*port, &listeners)) {
            if let Err(error) = network.translate_port(pid, setup.clone(), listener).await {
                tracing::warn!(%listener, %error, "port of a container not translated");
            }
        }
        ports.retain(|port| listeners.iter().all(|listener| u32::from(listener.port()) != *port));
    }
}

/// Returns the listeners in the network of a process, except those on loopback: some servers listen there first,
/// while they initialise their data.
pub(super) async fn listeners_of(pid: i32) -> io::Result<Vec<SocketAddr>> {
    let read = spawn_blocking(move || listening_sockets::of_process(pid)).await;
    let sockets = read.map_err(|failure| match failure.try_into_panic() {
        Ok(panic) => resume_unwind(panic),
        Err(cancellation) => io::Error::other(cancellation),
    })??;

    let listeners = sockets.iter().map(|socket| socket.local_address);
    Ok(listeners.filter(|listener| !listener.ip().to_canonical().is_loopback()).collect())
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use tokio::sync::oneshot;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[tokio::test(start_paused = true)]
    async fn search_that_the_start_has_begun_goes_on_during_the_next_step() {
        let search = ListenerSearch::default();
        let (report, mut found) = oneshot::channel();
        let slow_search = async {
            sleep(SECOND).await;
            report.send(()).unwrap();
        };

        search.during(async { search.begin(1, slow_search) }).await;
        found.try_recv().unwrap_err();

        search.during(found).await.unwrap();
    }

    #[tokio::test(start_paused = true)]
    #[should_panic(expected = "a bug in the search")]
    async fn panic_of_the_search_reaches_the_step_of_the_task() {
        let search = ListenerSearch::default();
        search.begin(1, async { panic!("a bug in the search") });

        search.during(sleep(SECOND)).await;
    }

    #[tokio::test]
    async fn search_ends_at_once_when_it_is_cancelled() {
        let search = ListenerSearch::default();
        let (held, mut released) = oneshot::channel::<()>();
        search.begin(1, async move {
            let _held = held;
            pending::<()>().await;
        });

        search.during(async { search.cancel() }).await;

        assert_eq!(released.try_recv(), Err(oneshot::error::TryRecvError::Closed));
    }
}
