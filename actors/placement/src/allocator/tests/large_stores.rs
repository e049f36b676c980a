//! Stores that are too large for one pass.

use super::*;
use crate::allocator::logic::state::AllocationKey;

/// How many keys a pass decides on in these tests. It scans ten times as many objects.
const AT_MOST: usize = 2;

/// A completely allocated store, and the allocator's state for it.
fn large() -> Rig {
    let nodes = (0..20).map(|number| Object::from(node(&format!("m{number:02}"))));
    let networks = [overlay("n").into(), ingress("i").into()];
    let mut rig = Rig::new(networks.into_iter().chain(nodes));
    let ports = [port("web", 80, 0)];
    rig.create((0..20).map(|number| service(&format!("s{number:02}"), &ports, &["n"]).into()));
    let task = |number| attached(&format!("t{number:02}"), &format!("s{:02}", number % 20), &["n"]);
    rig.create((0..60).map(|number| task(number).into()));
    rig
}

/// Decides until the state is idle. Returns the number of passes and the keys of the decisions.
fn passes(rig: &mut Rig) -> (usize, Vec<AllocationKey>) {
    let (mut passes, mut dues) = (0, Vec::new());
    while !rig.board.is_idle() {
        let view = rig.view.clone();
        let pass = rig.board.decide(&view, NOW, AT_MOST);
        assert!(pass.decisions.len() <= AT_MOST && pass.missed.is_empty());
        dues.extend(pass.decisions.iter().map(|decision| decision.due.clone()));
        passes += 1;
    }
    (passes, dues)
}

#[test]
fn nothing_is_decided_before_the_load_is_complete_and_a_pass_is_bounded() {
    let mut rig = large();
    rig.commit(|tx| tx.create(attached("new", "", &["n"])).unwrap());
    let mut rig = rig.restarted();
    let objects = rig.view.objects().count();
    let whole = objects / (10 * AT_MOST);
    for _ in 0..whole {
        let view = rig.view.clone();
        let pass = rig.board.decide(&view, NOW, AT_MOST);
        assert!(pass.decisions.is_empty() && !rig.board.is_idle());
        assert!(!rig.board.is_loaded(), "a pass takes in too much");
    }
    let (_, dues) = passes(&mut rig);
    assert_eq!(dues, [AllocationKey::Task("new".into())]);
    rig.board.verify();
}

#[test]
fn what_changes_while_a_store_is_taken_in_is_neither_lost_nor_counted_twice() {
    let first = large();
    for steps in 0..12 {
        let mut rig = first.restarted();
        for _ in 0..steps {
            let view = rig.view.clone();
            assert!(rig.board.decide(&view, NOW, 1).decisions.is_empty());
        }
        // Objects that the load has read, and objects that it has not.
        rig.commit(|tx| {
            for id in ["t00", "t59"] {
                let mut task = Task::clone(tx.task(&id.into()).expect("there"));
                task.status.state = TaskState::FAILED;
                tx.update(task).unwrap();
                tx.create(attached(&format!("{id}-again"), "", &["n"])).unwrap();
            }
            for id in ["s01", "s18"] {
                let id = protocol::id::ServiceId::from(id);
                tx.remove(protocol::objects::Kind::Service, id.as_id()).unwrap();
            }
            tx.create(node("m005")).unwrap();
        });
        rig.settle();
        assert_eq!(rig.state("t00-again").0, TaskState::PENDING, "after {steps} passes");
        assert_eq!(rig.state("t59-again").0, TaskState::PENDING, "after {steps} passes");
        assert_eq!(rig.restarted().settle(), 0, "after {steps} passes");
    }
}

#[test]
fn a_resync_keeps_the_search_positions() {
    let mut rig = large();
    for _ in 0..3 {
        let view = rig.view.clone();
        rig.board.resync(view.clone());
        rig.board.decide(&view, NOW, 1);
    }
    let mut other = large();
    for rig in [&mut rig, &mut other] {
        rig.remove(task("t59", ""));
        rig.create([attached("new", "", &["n"]).into()]);
    }
    assert_eq!(rig.places("new"), other.places("new"), "it does not give the oldest again at once");
}

#[test]
fn the_dependents_scan_after_a_network_change_is_bounded() {
    let mut rig = large();
    rig.create([overlay("other").into()]);
    let change = |tx: &mut Transaction| {
        let network = Network::clone(tx.network(&"other".into()).expect("there"));
        tx.update(network).unwrap();
    };
    let go = |tx: &mut Transaction| {
        let id = protocol::id::NetworkId::from("other");
        tx.remove(protocol::objects::Kind::Network, id.as_id()).unwrap();
    };
    // The scan covers 20 nodes, and also 20 services if a network was deleted.
    rig.commit(change);
    assert_eq!(sweep(&mut rig, 7), 3);
    rig.commit(change);
    rig.board.scan_dependents(&mut 7);
    rig.commit(change);
    assert_eq!(sweep(&mut rig, 7), 2 + 3, "it goes once more, from the first one on");
    rig.commit(go);
    assert_eq!(sweep(&mut rig, 7), 6);
    assert_eq!(passes(&mut rig).1, [], "they need nothing else");
}

/// Completes the dependents scan with `steps` objects per call. Returns the number of calls.
fn sweep(rig: &mut Rig, steps: usize) -> usize {
    let mut slices = 0;
    while rig.board.dependents_scan.is_some() {
        rig.board.scan_dependents(&mut { steps });
        slices += 1;
    }
    slices
}

#[test]
fn the_periodic_resync_takes_many_passes_and_retries_blocked_keys() {
    let mut rig = large();
    let objects = rig.view.objects().count();
    rig.create([attached("waits", "", &["unknown"]).into(), task("stray", "gone").into()]);
    assert_eq!(rig.state("stray").0, TaskState::NEW, "its service is not there");
    rig.board.retry();
    let (passes, dues) = passes(&mut rig);
    assert!(passes >= objects / (10 * AT_MOST), "{passes} passes for {objects} objects");
    assert_eq!(dues, [], "it is told what it was told before");
}
