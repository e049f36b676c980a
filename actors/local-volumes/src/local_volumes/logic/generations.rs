//! Makes a copy of a volume the newest one, after a move or by the choice of an admin. The store only records which
//! marks the nodes have yet to make, so a move that does not commit changes no identity.

use actors_placement::bindings::{VolumeHome, copies, key, remedies, users_on};
use actors_state::store::{Error, Transaction, View};
use protocol::{
    objects::Task,
    reason::StatusReason,
    swarm::{
        CopyExpectation, CopyFault, CopyIdentity, CopyRecord, LocalVolume, copy_expectation::Phase,
    },
};

use super::{survey::can_be_asked, user_mounting};

/// Returns an ID for data on a node. The indexes of the log do not repeat, so no other copy of its volume has that ID.
pub(super) fn new_id(view: &View, node: &str) -> String {
    format!("{node}-{}", view.index())
}

/// Stores what a node has just listed, so that the next generation exceeds that of the listed copy.
pub(crate) fn record_report(tx: &mut Transaction, copy: &LocalVolume) -> Result<(), Error> {
    let stored = copies::stored(tx, &copy.name, &copy.node_id);
    tx.put_state(
        &key(&copy.name, &copy.node_id),
        &CopyRecord { report: Some(copy.report()), ..stored },
    )
}

/// Makes whatever `target` has the successor of the copy on `source`, which may be the same node. The copies on the nodes
/// `given_up` become superseded, unless users are still bound to them.
pub(crate) fn advance(
    tx: &mut Transaction,
    volume: &str,
    source: &str,
    target: &str,
    given_up: &[String],
) -> Result<(), Error> {
    let predecessor = copies::stored(tx, volume, source);
    let inherited = predecessor.expected.and_then(|expected| expected.identity);
    let newest = CopyIdentity {
        id: inherited.map_or_else(|| new_id(tx, target), |identity| identity.id),
        generation: highest_generation(tx, volume).saturating_add(1),
        is_superseded: false,
    };

    let to_be_marked = |identity| CopyRecord {
        expected: Some(CopyExpectation::chosen(identity)),
        executor: predecessor.executor.clone(),
        ..Default::default()
    };
    for node in given_up {
        if !copies::is_bound(tx, volume, node) {
            tx.put_state(&key(volume, node), &to_be_marked(newest.of_predecessors()))?;
        }
    }

    tx.put_state(&key(volume, target), &to_be_marked(newest))?;
    resend_waiting_tasks(tx, volume, target)
}

/// Has a released copy marked as superseded when its node returns, so that it never passes for the present data. The copy
/// of a ready node stays as it is, because that may be the only node for the next task.
pub(super) fn supersede_lost_copy(
    tx: &mut Transaction,
    volume: &str,
    node: &str,
    released: CopyRecord,
) -> Result<(), Error> {
    let Some(identity) = released.expected.and_then(|expected| expected.identity) else {
        return Ok(());
    };
    if tx.node(&node.into()).is_none_or(|node| can_be_asked(node)) {
        return Ok(());
    }

    let expected = Some(CopyExpectation::chosen(CopyIdentity { is_superseded: true, ..identity }));
    tx.put_state(
        &key(volume, node),
        &CopyRecord { expected, executor: released.executor, ..Default::default() },
    )
}

/// Warns of a node that should have marked its copy of one of these volumes by now, for example if its disk is full.
pub(crate) fn describe_missing_mark(view: &View, volumes: &[String]) -> Option<String> {
    volumes.iter().find_map(|volume| {
        let (node, _) = copies::all(view, volume).find(|(node, record)| {
            let is_due = record.expected.as_ref().is_some_and(|expected| expected.phase() == Phase::Chosen);
            let can_be_marked = record.report.as_ref().is_none_or(|report| report.can_be_marked);
            is_due && can_be_marked && view.node(&(*node).into()).is_some()
        })?;

        let node = view.node_name(node);
        Some(format!("{node} has not yet recorded which copy of {volume} is the newest, so take a new backup of the cluster"))
    })
}

/// Returns the highest generation that any copy of a volume has or will get. A survey may be marking a first one.
fn highest_generation(view: &View, volume: &str) -> u64 {
    let generations = copies::all(view, volume).map(|(_, record)| {
        let reported = record.report.and_then(|report| report.identity);
        let expected = record.expected.and_then(|expected| expected.identity);
        [reported, expected]
    });
    generations.flatten().flatten().map(|identity| identity.generation).fold(1, u64::max)
}

/// Has the dispatcher send the tasks that a node has refused a copy again, with the present expectation.
pub(super) fn resend_waiting_tasks(
    tx: &mut Transaction,
    volume: &str,
    node: &str,
) -> Result<(), Error> {
    let waiting: Vec<_> = tx
        .tasks_on_node(&node.into())
        .filter(|task| task.status.err.is(StatusReason::DataAwaited))
        .filter(|task| user_mounting(tx, task, volume).is_some())
        .map(|task| Task::clone(task))
        .collect();

    waiting.into_iter().try_for_each(|task| tx.update(task))
}

/// Whether a ready node has yet to answer since the copies of a volume were chosen and superseded.
pub(crate) fn awaits_marks(view: &View, volume: &str) -> bool {
    copies::all(view, volume).any(|(node, record)| {
        record.report.is_none() && view.node(&node.into()).is_some_and(|node| can_be_asked(node))
    })
}

/// Returns the fault of a bound copy that its node has just listed. The last survey may not have seen the fault.
pub(crate) fn present_fault(view: &View, copy: &LocalVolume) -> CopyFault {
    let stored = copies::stored(view, &copy.name, &copy.node_id);
    let report = copy.report();
    if stored.report.as_ref() == Some(&report) {
        return stored.fault();
    }
    copies::expectation(view, &copy.name, &copy.node_id).fault_of(&report)
}

/// Says why a listed copy must not be moved: the move would make it the newest, although it may lack required data.
pub(crate) fn obstacle_to_move(view: &View, copy: &LocalVolume) -> Option<String> {
    let LocalVolume { name, node_id, .. } = copy;
    let is_required = users_on(view, name, node_id).any(|user| user.is_required);
    let fault = present_fault(view, copy);
    if !is_required
        || fault == CopyFault::None
        || !copy.is_of(&copies::executor(view, name, node_id))
    {
        return None;
    }

    let home = VolumeHome { volume: name.clone(), node_id: node_id.clone() };
    Some(remedies::describe_fault(view, &home, fault))
}
