//! Most nodes miss their heartbeats at once. The leader suspects a partition until an operator confirms that
//! the nodes are lost.

use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use serde_json::Value;

use crate::{
    daemon::{Daemon, Place, eventually},
    fleet::{attentive, await_exactly, await_nodes, processes_on},
};

/// The suspected partition, as a manager reports it, or null.
fn suspected_partition(manager: &Daemon) -> Result<Value, String> {
    let page = manager.try_swarmctl("cluster inspect default --format json")?;
    let page: Value = serde_json::from_str(&page).map_err(|error| error.to_string())?;
    Ok(page["doubt"].clone())
}

fn signal(daemon: &Daemon, signal: Signal) {
    kill(Pid::from_raw(daemon.pid()), signal).expect("it runs");
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow: --features slow-tests")]
fn suspected_partition_replaces_no_task_until_an_operator_confirms_the_loss() {
    let argument = 100_641;
    let swarm = attentive();
    let workers = ["w1", "w2", "w3"].map(|name| swarm.worker(Place::here(name)));
    let manager = &swarm.managers[0];
    manager.swarmctl(&format!(
        "service create --name web --image host --command sleep --args {argument} --replicas 4"
    ));
    await_exactly(manager, "web", argument, 4);
    assert!(suspected_partition(manager).expect("it answers").is_null());

    workers.iter().for_each(|worker| signal(worker, Signal::SIGSTOP));
    let silent = |state| [("m1", "READY"), ("w1", state), ("w2", state), ("w3", state)];
    await_nodes(manager, &silent("UNKNOWN"));
    let partition = eventually("a suspected partition", || {
        let partition = suspected_partition(manager)?;
        if partition.is_null() { Err(manager.log()) } else { Ok(partition) }
    });
    let counts = (&partition["ready_nodes"], &partition["present_nodes"]);
    assert_eq!(counts, (&4.into(), &1.into()), "{partition}");
    let page = manager.swarmctl("cluster inspect default");
    assert!(page.contains("Suspected partition: 1 of 4 nodes responding since "), "{page}");
    assert_eq!(processes_on(manager, argument).len(), 1, "nothing is replaced");

    manager.swarmctl("cluster update default --replace-silent");
    await_nodes(manager, &silent("DOWN"));
    assert!(suspected_partition(manager).expect("it answers").is_null());
    eventually("what stands in for three", || match processes_on(manager, argument).len() {
        4 => Ok(()),
        count => Err(format!("{count}\n{}", manager.log())),
    });
    workers.iter().for_each(|worker| signal(worker, Signal::SIGCONT));
    await_nodes(manager, &silent("READY"));
    await_exactly(manager, "web", argument, 4);
}
