//! Workers that miss heartbeats because they are cut off, and workers that miss none under full load.

use std::time::Duration;

use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use protocol::wire::{
    WatchMessage, WatchRequest, node_status::State, object::Object, watch_client::WatchClient,
    watch_request::WatchEntry,
};
use tokio::runtime::Builder;
use tonic::Streaming;

use crate::{
    churn::number,
    daemon::{Daemon, Place, connect, eventually, now},
    fleet::{attentive, await_exactly, await_nodes, hear_often, processes, processes_on},
    network::Network,
    swarm::{Swarm, nodes},
};

#[test]
#[ignore = "long, and needs root: --include-ignored"]
fn isolated_worker_is_replaced_and_stops_its_tasks_when_it_reconnects() {
    let argument = 100_611;
    let network = Network::of(3);
    let place = |machine, hostname: &str| Place {
        address: format!("{}:0", network.host(machine)),
        network: Some(network.file(machine)),
        ..Place::here(hostname)
    };
    let swarm = Swarm::on(vec![place(0, "m1")]);
    let manager = &swarm.managers[0];
    hear_often(manager);
    let [one, other] = [1, 2].map(|machine| swarm.worker(place(machine, &format!("w{machine}"))));
    manager.swarmctl(&format!(
        "service create --name web --image host --command sleep --args {argument} --replicas 6"
    ));
    await_exactly(manager, "web", argument, 6);
    let (before, elsewhere) = (processes_on(&other, argument), processes_on(&one, argument));
    assert_eq!(before.len(), 2, "spread evenly");

    network.unplug(2);
    await_nodes(manager, &[("w1", "READY"), ("w2", "DOWN")]);
    manager.await_replicas("web", "6/6");
    // The manager cannot reach the worker, so its tasks run in addition to their replacements.
    assert_eq!(processes_on(&other, argument), before, "{}", other.log());
    eventually("what stands in for two", || {
        let count = processes(argument).len();
        if count == 8 { Ok(()) } else { Err(format!("{count} processes")) }
    });

    network.plug(2);
    await_nodes(manager, &[("w2", "READY")]);
    await_exactly(manager, "web", argument, 6);
    let stopped = processes_on(&other, argument);
    assert_eq!(stopped.len(), 0, "it was given nothing new, and stopped what it had: {stopped:?}");
    assert!(elsewhere.is_subset(&processes_on(&one, argument)), "others were left alone");
}

/// The minimum time for which a node is under full load, in seconds. `SWARM_BUSY_SECONDS` overrides it.
const BUSY_SECONDS: u64 = 10;

const UPDATE: i32 = 2;

/// A second worker is suspended until it is DOWN, again and again. This shows how soon a silent node is lost.
#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow: --features slow-tests")]
fn a_worker_under_full_load_misses_no_heartbeat() {
    let swarm = attentive();
    let [worker, suspended] = ["w1", "w2"].map(|name| swarm.worker(Place::here(name)));
    let manager = &swarm.managers[0];
    let busy = "while :; do :; done";
    let create = "service create --name busy --image host --command sh --args -c --replicas 4 \
                  --constraint node.hostname==w1 --args";
    let words: Vec<_> = create.split_whitespace().chain([busy]).collect();
    let created = manager.run_words(&words);
    assert!(created.status.success(), "{}", String::from_utf8_lossy(&created.stderr));
    await_nodes(manager, &[("m1", "READY"), ("w1", "READY")]);
    eventually("a worker that is busy", || {
        let count = worker.tasks().len();
        if count == 4 { Ok(()) } else { Err(format!("{count} tasks\n{}", worker.log())) }
    });

    let seconds = number("SWARM_BUSY_SECONDS").unwrap_or(BUSY_SECONDS);
    let end = now() + Duration::from_secs(seconds);
    let runtime = Builder::new_current_thread().enable_all().build().expect("a runtime");
    let mut watch = runtime.block_on(watch_nodes(manager));
    let process = Pid::from_raw(suspended.pid());
    while now() < end {
        for (signal, state) in [(Signal::SIGSTOP, State::Down), (Signal::SIGCONT, State::Ready)] {
            kill(process, signal).expect("it runs");
            runtime.block_on(await_state(&mut watch, "w2", state));
        }
    }
    assert_eq!(worker.tasks().len(), 4, "busy to the end");
    let nodes = nodes(manager).expect("it answers");
    assert!(nodes.iter().all(|node| node["status"]["state"] == "READY"), "{nodes:?}");
}

/// Watches updates of nodes.
async fn watch_nodes(manager: &Daemon) -> Streaming<WatchMessage> {
    let entry = WatchEntry { kind: "node".to_owned(), action: UPDATE, ..WatchEntry::default() };
    let request = WatchRequest { entries: vec![entry], ..WatchRequest::default() };
    let begun = WatchClient::new(connect(manager.socket())).watch(request).await;
    let mut stream = begun.expect("it begins").into_inner();
    stream.message().await.expect("no error").expect("it says that it is ready");
    stream
}

/// Waits until a node has this state. All other nodes must stay READY.
async fn await_state(watch: &mut Streaming<WatchMessage>, awaited: &str, expected: State) {
    let mut is_reached = false;
    while !is_reached {
        let message = watch.message().await.expect("no error").expect("it does not end");
        for event in message.events {
            let object = event.object.and_then(|object| object.object);
            let Some(Object::Node(node)) = object else { panic!("only nodes are watched") };
            let hostname = node.description.unwrap_or_default().hostname;
            let state = node.status.unwrap_or_default().state();
            if hostname == awaited {
                is_reached = state == expected;
            } else {
                assert_eq!(state, State::Ready, "{hostname}");
            }
        }
    }
}
