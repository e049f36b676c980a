//! The leader is cut off from the other managers while clients write to all of them. Each manager has its own
//! network namespace.

use tokio::runtime::Builder;
use tonic::Code;

use crate::{
    daemon::{Place, connect, eventually},
    network::Network,
    swarm::Swarm,
    writer::{Writer, create, services},
};

#[test]
#[cfg_attr(not(feature = "root-tests"), ignore = "needs root: --features root-tests")]
fn isolated_leader_acknowledges_nothing_and_rejoins_as_follower() {
    let network = Network::of(3);
    let places = (0..3).map(|machine| Place {
        address: format!("{}:0", network.host(machine)),
        network: Some(network.file(machine)),
        metrics: true,
        ..Place::here(&format!("m{machine}"))
    });
    let swarm = Swarm::on(places.collect());
    let cut_off = swarm.await_reachable(3);
    let all = Writer::start("e", swarm.running());
    all.await_more(20);
    network.unplug(cut_off);
    let majority = Writer::start(
        "m",
        swarm
            .running()
            .enumerate()
            .filter_map(|(number, manager)| (number != cut_off).then_some(manager)),
    );
    let isolated = &swarm.managers[cut_off];
    let runtime = Builder::new_current_thread().enable_all().build().expect("a runtime");
    let mut number = 0;
    // At first the leader does not know that it has lost its quorum.
    let refusal = eventually("a manager that says that it cannot write", || {
        number += 1;
        let name = format!("lonely{number}");
        let answer = runtime.block_on(async { create(connect(isolated.socket()), &name).await });
        let status = answer.expect_err("no other manager has it");
        if status.code() == Code::Unavailable {
            return Ok(status);
        }
        assert_eq!(status.code(), Code::Unknown, "{status}");
        Err(status.to_string())
    });
    assert!(refusal.message().contains("does not have a leader"), "{refusal}");
    let read = isolated.refused("service ls");
    assert!(read.contains("does not have a leader"), "what it shows may be old: {read}");
    majority.await_more(20);
    let majority_results = majority.end();
    network.plug(cut_off);
    swarm.await_reachable(3);
    all.await_more(20);
    let results = all.end();
    results.check_all(&swarm);
    majority_results.check_all(&swarm);
    assert!(majority_results.acknowledged.len() >= 20);
    let shown = services(&swarm.managers[0]).expect("it answers");
    assert!(!shown.contains(&format!("lonely{number}")), "the last was said not to be written");
}
