//! Reports the state of the process to Prometheus, to health probes and to systemd, also without a cluster.

use std::{env, future::pending, rc::Rc, time::Duration};

use actors_manager::tree;
use actors_runtime::supervision::Tree;
use anyhow::{Context, Result};
use node_api::metrics::{NodeHealth, Observable, Server, memory_page, storage_page};
use node_docker_api::NodeState;
use node_os::{background::supervise, thread::ActorThread};
use protocol::wire::NodeRole;
use sd_notify::NotifyState;
use tokio::time::{sleep, timeout};

use crate::{
    configuration::Configuration,
    daemon::{ProcessLinks, RunningNode},
};

/// How long the agent may take to answer a probe.
const AGENT_TIMEOUT: Duration = Duration::from_secs(2);

/// The longest time between two messages to systemd.
const STATUS_INTERVAL: Duration = Duration::from_secs(5);

#[tonic::async_trait]
impl Observable for ProcessLinks {
    async fn page(&self) -> String {
        let Some(node) = self.running.load_full() else { return String::new() };

        let node_part = node.sources.page().await;
        let storage_part = storage_page(self.state.path().to_owned(), &self.audit).await;
        node_part + &storage_part + &memory_page()
    }

    async fn health(&self) -> NodeHealth {
        let running = self.running.load_full();
        let Some(RunningNode { sources, agent, role, .. }) = running.as_deref() else {
            return NodeHealth::NotReady(match *self.node_state.borrow() {
                NodeState::Idle => "this node has no cluster",
                NodeState::Locked => "this manager is locked",
                NodeState::Changing | NodeState::Member(_) => "this node is starting or stopping",
            });
        };

        let lacks_manager = *role.borrow() == NodeRole::Manager && sources.manager.load().is_none();
        match (sources.health().await, timeout(AGENT_TIMEOUT, agent.has_session()).await) {
            // A stalled disk takes precedence, because it may also be the reason why the agent does
            // not respond.
            (stalled @ NodeHealth::Stalled(_), _) => stalled,
            (_, Err(_)) => NodeHealth::Unresponsive("the agent does not respond"),
            (NodeHealth::Ready, Ok(false)) => {
                NodeHealth::NotReady("this node has no session with a leader")
            }
            (NodeHealth::Ready, _) if lacks_manager => {
                NodeHealth::NotReady("this manager has not started")
            }
            (NodeHealth::Ready, Ok(true)) => match timeout(AGENT_TIMEOUT, agent.fault()).await {
                Ok(Some(fault)) => NodeHealth::NotReady(fault.phrase()),
                Ok(None) => NodeHealth::Ready,
                Err(_) => NodeHealth::Unresponsive("the agent does not respond"),
            },
            (health, Ok(_)) => health,
        }
    }
}

/// Starts the thread `metrics`, if the process serves metrics or runs under systemd.
pub(super) async fn start(
    configuration: &Configuration,
    links: &mut ProcessLinks,
) -> Result<Option<ActorThread>> {
    let has_systemd = env::var_os("NOTIFY_SOCKET").is_some();
    let server = match configuration.listen_metrics {
        Some(address) => Some(Server::bind(address).await?),
        None if has_systemd => None,
        None => return Ok(None),
    };
    links.metrics = server.as_ref().map(Server::address);
    let links = links.clone();
    let started = ActorThread::start_detaching("metrics", async move || {
        let lost = |error| tracing::error!(%error, "metrics and probes stopped");
        let tree = Tree::root("metrics", tree::AGENT, links.registry.clone(), lost);
        if has_systemd {
            let links = links.clone();
            supervise(&tree, "systemd", move || report_to_systemd(links.clone()));
        }
        if let Some(server) = server.map(Rc::new) {
            supervise(&tree, "server", move || {
                let (server, links) = (server.clone(), links.clone());
                async move { server.serve(links).await }
            });
        }
        (tree, ())
    });
    Ok(Some(started.await.context("cannot start metrics thread")?.0))
}

/// The process is ready when its sockets answer. It needs no leader for that, because the other managers may
/// start later.
async fn report_to_systemd(links: ProcessLinks) {
    links.node_state.subscribe().wait_for(|state| !matches!(state, NodeState::Changing)).await.ok();
    if let Err(error) = sd_notify::notify(&[NotifyState::Ready]) {
        tracing::warn!(%error, "cannot notify systemd");
        return pending().await;
    }
    let interval = sd_notify::watchdog_enabled()
        .map_or(STATUS_INTERVAL, |limit| STATUS_INTERVAL.min(limit / 4));
    loop {
        // The next message replaces one that is lost.
        sd_notify::notify(&notification(links.health().await)).ok();
        sleep(interval).await;
    }
}

fn notification(health: NodeHealth) -> Vec<NotifyState<'static>> {
    match health {
        NodeHealth::Ready => vec![NotifyState::Status("ready"), NotifyState::Watchdog],
        // `Watchdog` keeps systemd from restarting the daemon, which would bring back no leader and no disk.
        NodeHealth::NotReady(reason) | NodeHealth::Stalled(reason) => {
            vec![NotifyState::Status(reason), NotifyState::Watchdog]
        }
        NodeHealth::Unresponsive(reason) => vec![NotifyState::Status(reason)],
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_unresponsive_node_lets_the_watchdog_expire() {
        let feeds =
            |health| notification(health).iter().any(|it| matches!(it, NotifyState::Watchdog));

        assert!(feeds(NodeHealth::Ready));
        assert!(feeds(NodeHealth::NotReady("no leader")));
        assert!(feeds(NodeHealth::Stalled("the disk hangs")));
        assert!(!feeds(NodeHealth::Unresponsive("raft hangs")));
    }
}
