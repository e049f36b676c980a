//! In-flight allocations: their resources stay in use until the outcome of the write is known.

use std::collections::BTreeSet;

use super::*;
use actors_state::store::Changes;

/// A network with two assignable addresses.
fn two() -> Object {
    configured("n", &[("10.9.0.0/29", "10.9.0.4/31", "")]).into()
}

struct Flight {
    rig: Rig,
    /// Decisions that are not written yet.
    decisions: Vec<super::super::logic::decision::AllocationDecision>,
}

impl Flight {
    /// Decides on all objects and writes nothing.
    fn new(mut rig: Rig, objects: impl IntoIterator<Item = Object>) -> Self {
        rig.commit(|tx| objects.into_iter().for_each(|object| tx.create(object).unwrap()));
        let view = rig.view.clone();
        let decisions = rig.board.decide(&view, NOW, 100).decisions;
        Self { rig, decisions }
    }

    /// Writes the decisions without applying the changes to the allocator's state. Returns the new view,
    /// the changes and the number of failed decisions.
    fn write(&mut self) -> (View, Changes, usize) {
        let mut transaction = Transaction::begin(&self.rig.view);
        let failed = write(&mut transaction, std::mem::take(&mut self.decisions)).unwrap();
        let count = failed.len();
        self.rig.board.requeue(failed);
        let sealed = transaction.seal(self.rig.view.index() + 1, NOW);
        self.rig.view = sealed.view;
        (self.rig.view.clone(), sealed.changes, count)
    }
}

fn pending(rig: &Rig) -> Vec<String> {
    let tasks = rig.view.tasks().filter(|task| task.status.state == TaskState::PENDING);
    tasks.map(|task| task.id.to_string()).collect()
}

#[test]
fn an_in_flight_address_is_not_allocated_again() {
    let mut flight = Flight::new(Rig::new([two()]), [attached("a", "", &["n"]).into()]);
    let view = flight.rig.view.clone();
    assert_eq!(flight.rig.board.decide(&view, NOW, 100).decisions.len(), 0);
    let others = ["b", "c"].map(|id| attached(id, "", &["n"]).into());
    flight.rig.create(others);
    assert_eq!(pending(&flight.rig), ["b"], "one address was left");
    let (view, changes, failed) = flight.write();
    assert_eq!(failed, 0);
    flight.rig.board.apply_changes(view, &changes);
    flight.rig.settle();
    assert_eq!(pending(&flight.rig), ["a", "b"]);
}

#[test]
fn a_failed_write_releases_its_address_and_is_retried() {
    let mut flight = Flight::new(Rig::new([two()]), [attached("a", "", &["n"]).into()]);
    flight.rig.create(["b", "c"].map(|id| attached(id, "", &["n"]).into()));
    let dues: Vec<_> = flight.decisions.drain(..).map(|decision| decision.decided()).collect();
    flight.rig.board.requeue(dues);
    flight.rig.settle();
    assert_eq!(pending(&flight.rig).len(), 2, "no address was lost");
    assert!(pending(&flight.rig).contains(&"b".to_owned()));
}

#[test]
fn a_failed_write_does_not_release_the_address_of_a_later_decision() {
    let mut flight = Flight::new(Rig::new([two()]), [attached("a", "", &["n"]).into()]);
    // The task changes while the first write is in flight, and is decided on again.
    flight.rig.commit(|tx| {
        let task = Task::clone(tx.task(&"a".into()).expect("there"));
        tx.update(Task { desired_state: TaskState::READY, ..task }).unwrap();
    });
    let view = flight.rig.view.clone();
    let later = flight.rig.board.decide(&view, NOW, 100).decisions;
    assert_eq!(later.len(), 1);
    let (view, changes, failed) = flight.write();
    assert_eq!(failed, 1);
    flight.rig.board.apply_changes(view, &changes);
    flight.rig.create(["b", "c"].map(|id| attached(id, "", &["n"]).into()));
    assert_eq!(pending(&flight.rig), ["b"], "the later decision has the other address");
}

#[test]
fn a_decision_fails_if_an_object_that_it_read_has_changed() {
    type Change = fn(&mut Transaction);
    let rows: [(&str, Change); 4] = [
        ("the task", |tx| {
            let task = Task::clone(tx.task(&"t".into()).expect("there"));
            tx.update(Task { desired_state: TaskState::SHUTDOWN, ..task }).unwrap();
        }),
        ("its service", |tx| {
            let mut service = Service::clone(tx.service(&"s".into()).expect("there"));
            Arc::make_mut(&mut service.spec).endpoint = Some(EndpointSpec::default());
            tx.update(service).unwrap();
        }),
        ("its network", |tx| {
            let network = Network::clone(tx.network(&"n".into()).expect("there"));
            tx.update(network).unwrap();
        }),
        ("the task is gone", |tx| {
            tx.remove(protocol::objects::Kind::Task, &"t".into()).unwrap();
        }),
    ];
    for (row, change) in rows {
        let rig = Rig::new([two(), service("s", &[], &["n"]).into()]);
        let mut flight = Flight::new(rig, [attached("t", "s", &["n"]).into()]);
        flight.rig.commit(change);
        let (view, changes, failed) = flight.write();
        assert_eq!(failed, 1, "{row}");
        flight.rig.board.apply_changes(view, &changes);
        flight.rig.settle();
        let others = ["u", "v"].map(|id| attached(id, "", &["n"]).into());
        flight.rig.create(others);
        let in_use: BTreeSet<_> = pending(&flight.rig).into_iter().collect();
        assert_eq!(in_use.len(), 1, "{row}: the service has the other address");
    }
}

#[test]
fn an_in_flight_allocation_survives_a_resync() {
    let mut flight = Flight::new(Rig::new([two()]), [attached("a", "", &["n"]).into()]);
    let view = flight.rig.view.clone();
    flight.rig.board.resync(view);
    flight.rig.create(["b", "c"].map(|id| attached(id, "", &["n"]).into()));
    assert_eq!(pending(&flight.rig), ["b"]);
    let (view, ..) = flight.write();
    // The store sends a resync instead of the changes.
    flight.rig.board.resync(view);
    flight.rig.settle();
    assert_eq!(pending(&flight.rig), ["a", "b"]);
}

#[test]
fn an_event_older_than_the_decision_does_not_end_the_allocation() {
    let mut rig = Rig::new([two()]);
    rig.commit(|tx| tx.create(attached("a", "", &["n"])).unwrap());
    // Two changes whose events arrive late.
    let mut announcements = Vec::new();
    for _ in 0..2 {
        let mut transaction = Transaction::begin(&rig.view);
        let task = Task::clone(transaction.task(&"a".into()).expect("there"));
        transaction.update(task).unwrap();
        let sealed = transaction.seal(rig.view.index() + 1, NOW);
        rig.view = sealed.view.clone();
        announcements.push((sealed.view, sealed.changes));
    }
    let view = rig.view.clone();
    let mut flight = Flight { decisions: rig.board.decide(&view, NOW, 100).decisions, rig };
    assert_eq!(flight.decisions.len(), 1);
    for (view, changes) in announcements {
        flight.rig.board.apply_changes(view, &changes);
    }
    flight.rig.create(["b", "c"].map(|id| attached(id, "", &["n"]).into()));
    assert_eq!(pending(&flight.rig), ["b"]);
    let (view, changes, failed) = flight.write();
    assert_eq!(failed, 0);
    flight.rig.board.apply_changes(view, &changes);
    assert_eq!(pending(&flight.rig), ["a", "b"]);
}

#[test]
fn an_allocation_with_unknown_outcome_stays_in_use_until_the_next_load() {
    let mut flight = Flight::new(Rig::new([two()]), [attached("a", "", &["n"]).into()]);
    flight.decisions.clear();
    flight.rig.create(["b", "c"].map(|id| attached(id, "", &["n"]).into()));
    assert_eq!(pending(&flight.rig), ["b"]);
    let view = flight.rig.view.clone();
    flight.rig.board.load(view);
    flight.rig.settle();
    assert_eq!(pending(&flight.rig), ["a", "b"], "it was not written");
}

#[test]
fn events_older_than_the_loaded_view_are_ignored() {
    let mut flight = Flight::new(Rig::new([two()]), [attached("a", "", &["n"]).into()]);
    let old = flight.rig.view.clone();
    let (view, changes, _) = flight.write();
    // A new allocator loads the view with the write before the event arrives.
    flight.rig.board.load(view.clone());
    flight.rig.board.resync(old);
    flight.rig.create(["b", "c"].map(|id| attached(id, "", &["n"]).into()));
    assert_eq!(pending(&flight.rig), ["a", "b"]);
    flight.rig.board.apply_changes(view, &changes);
    flight.rig.settle();
    assert_eq!(pending(&flight.rig), ["a", "b"]);
}

#[test]
fn an_address_with_two_users_is_free_when_both_are_deleted() {
    let mut rig = Rig::new([two()]);
    rig.create([attached("a", "", &["n"]).into()]);
    // Only a store that other software has written contains an address twice.
    let twin = Task { id: "twin".into(), ..Task::clone(&rig.task("a")) };
    rig.create([twin.into(), attached("b", "", &["n"]).into(), attached("c", "", &["n"]).into()]);
    assert_eq!(rig.state("c").0, TaskState::NEW);
    rig.remove(task("a", ""));
    assert_eq!(rig.state("c").0, TaskState::NEW, "the twin has it still");
    rig.remove(task("twin", ""));
    assert_eq!(rig.state("c").0, TaskState::PENDING);
}

#[test]
fn an_abandoned_decision_waits_for_the_periodic_retry() {
    let mut flight = Flight::new(Rig::new([two()]), [attached("a", "", &["n"]).into()]);
    let decided = flight.decisions.remove(0).decided();
    flight.rig.board.abandon(decided);
    assert_eq!(flight.rig.settle(), 0);
    flight.rig.board.retry();
    assert_eq!(flight.rig.settle(), 1);
}
