//! The actors of the API, and the sockets that it serves.

mod connection;
mod request_lines;
mod resume;

use std::{collections::BTreeMap, future::pending, os::unix::net::UnixListener, sync::Arc};

use actors_runtime::supervision::Tree;
use futures_util::{
    StreamExt,
    future::{AbortHandle, abortable},
    stream::FuturesUnordered,
};
use node_containers::{SocketMount, TaskSocket};
use node_os::background::supervise;
use protocol::docker_api::SocketRole;
use tokio::runtime::Handle;

use crate::{
    attachments::detach_unused,
    call::{Api, ApiSocket, VERSION_MAX},
    container_sockets::ContainerSockets,
    engine::EngineProxy,
    events::EventFeed,
    node::{ClusterMember, Config, NodeState},
};

#[cfg(test)]
pub(crate) use self::connection::STALL_TIMEOUT;
pub(crate) use self::connection::accept;

/// Starts the actors in `tree`. They serve `listener`, and the sockets of tasks as these appear. Connections
/// run on `pool`, so that a large list delays no other client.
pub fn start(tree: &Tree, config: Config, listener: Option<UnixListener>, pool: Handle) {
    let engine = EngineProxy::new(config.engine.clone());
    let container_sockets =
        ContainerSockets::start_in(tree, config.clone(), engine.clone(), VERSION_MAX);
    let api = Arc::new(Api { config, engine, events: EventFeed::default(), container_sockets });

    let has_listener = listener.is_some();
    if let Some(listener) = listener.map(Arc::new) {
        let (api, pool) = (api.clone(), pool.clone());
        supervise(tree, "server", move || {
            accept(listener.clone(), ApiSocket::new(api.clone(), false), pool.clone())
        });
    }
    let own = api.clone();
    supervise(tree, "task-sockets", move || serve_tasks(own.clone(), pool.clone()));

    let own = api.clone();
    supervise(tree, "events", move || {
        let api = own.clone();
        async move {
            let follow =
                async |member: &ClusterMember| follow_events(&api, member, has_listener).await;
            while_member(&api, follow).await;
        }
    });

    supervise(tree, "attachments", move || follow_attachments(api.clone()));
}

/// While the node is in a cluster, releases the addresses that no container uses, and starts the
/// containers that have waited for their overlay networks.
async fn follow_attachments(api: Arc<Api>) {
    let follow = async |member: &ClusterMember| {
        tokio::join!(detach_unused(&api.config, member), resume::resume_containers(&api));
    };
    while_member(&api, follow).await;
}

/// Runs `work` for each role that the node has in turn.
async fn while_member(api: &Api, work: impl AsyncFn(&ClusterMember)) {
    let mut states = api.config.state.clone();
    loop {
        let state = states.borrow_and_update().clone();
        let worked = async {
            if let NodeState::Member(member) = &state {
                work(member).await;
            }
            pending().await
        };
        tokio::select! {
            biased;
            Ok(()) = states.changed() => {}
            () = worked => {}
        }
    }
}

/// Follows the events of the cluster while a socket may ask for them.
async fn follow_events(api: &Api, member: &ClusterMember, has_listener: bool) {
    let mut sockets = api.config.executor.sockets.subscribe();
    let is_needed = |sockets: &BTreeMap<String, TaskSocket>| match member.is_manager {
        true => has_listener || !sockets.is_empty(),
        false => sockets
            .iter()
            .any(|(key, socket)| socket.role == SocketRole::Viewer && SocketMount::is_of_task(key)),
    };

    while sockets.wait_for(is_needed).await.is_ok() {
        tokio::select! {
            biased;
            _ = sockets.wait_for(|sockets| !is_needed(sockets)) => {}
            () = api.events.follow(member) => {}
        }
    }
}

/// Serves each socket of a task until the executor takes it back.
async fn serve_tasks(api: Arc<Api>, pool: Handle) {
    let mut wanted = api.config.executor.sockets.subscribe();
    let mut served = Vec::<(Arc<UnixListener>, AbortHandle)>::new();
    // This socket is never served. It only has the totals that the sockets of all tasks share.
    let all_tasks = ApiSocket::new(api.clone(), true);
    let mut servers = FuturesUnordered::new();
    loop {
        let mut sockets = wanted.borrow_and_update().clone();
        served.retain(|(listener, server)| {
            let count = sockets.len();
            sockets.retain(|_, socket| !Arc::ptr_eq(&socket.listener, listener));
            let is_wanted = sockets.len() < count;
            if !is_wanted {
                server.abort();
            }
            is_wanted
        });
        for (task, TaskSocket { listener, role }) in sockets {
            let socket = all_tasks.for_task(task, role);
            let (server, handle) = abortable(accept(listener.clone(), socket, pool.clone()));
            servers.push(server);
            served.push((listener, handle));
        }
        tokio::select! {
            biased;
            Ok(()) = wanted.changed() => {}
            Some(_) = servers.next() => {}
        }
    }
}
