//! One pass of a control loop: selects the keys for the next transaction, with a limited number of reads.

use std::{collections::BTreeSet, mem, ops::Bound};

use super::{ControlLoop, KEYS_MAX, KEYS_PER_PASS_MAX, KeyPage, Reconciler};
use crate::store::View;

/// The maximum number of objects that a pass scans while other keys are pending. Their changes must
/// fit into the transaction beside those of the other keys, or they would have to wait.
const SCANNED_WITH_PENDING_MAX: usize = KEYS_MAX / 4;

/// Continues the scan, plans pending keys, and returns those that need a transaction.
pub(super) fn select_keys<R: Reconciler>(
    control: &mut ControlLoop<R>,
    view: &View,
) -> BTreeSet<R::Key> {
    let mut due = mem::take(&mut control.queue.pending);
    let mut share = if due.is_empty() { KEYS_PER_PASS_MAX } else { SCANNED_WITH_PENDING_MAX };
    let mut reads_left = KEYS_PER_PASS_MAX - share;
    let (mut scanned, is_periodic) = scan_store(control, view, share);
    if is_periodic {
        scanned.retain(|key| !R::is_covered(&due, key));
    }
    let announced: BTreeSet<_> = scanned.iter().filter(|key| due.remove(key)).cloned().collect();
    let mut keys = BTreeSet::new();
    let announced = is_periodic.then_some(&announced);
    let mut turn = Bound::Unbounded;
    due.extend(plan(control, view, scanned, &mut turn, &mut share, &mut keys, announced));
    reads_left += share;
    turn = mem::replace(&mut control.queue.next_key, Bound::Unbounded);
    let mut due = plan(control, view, due, &mut turn, &mut reads_left, &mut keys, None);
    while keys.len() > control.queue.keys_max {
        due.extend(keys.pop_last());
    }
    if !due.is_empty() {
        control.queue.next_key = turn;
    }
    control.queue.pending = due;
    keys
}

/// Continues the scan of the store by `count` objects. Also returns whether it is a periodic
/// resync, which should find no work.
fn scan_store<R: Reconciler>(
    control: &mut ControlLoop<R>,
    view: &View,
    count: usize,
) -> (BTreeSet<R::Key>, bool) {
    let Some(scan) = control.queue.resync_scan.take() else { return (BTreeSet::new(), false) };
    let is_periodic = scan.is_periodic;
    let KeyPage { keys, last } = control.reconciler.scan(view, scan.after.as_ref(), count);
    control.queue.resync_scan = scan.behind(last);
    (keys, is_periodic)
}

/// Plans keys in turn until there are enough for a transaction or `reads_left` is exhausted, and returns
/// the keys that are still pending. `announced` is set during a periodic resync: only the keys that
/// it contains should need work.
fn plan<R: Reconciler>(
    control: &mut ControlLoop<R>,
    view: &View,
    mut due: BTreeSet<R::Key>,
    turn: &mut Bound<R::Key>,
    reads_left: &mut usize,
    keys: &mut BTreeSet<R::Key>,
    announced: Option<&BTreeSet<R::Key>>,
) -> BTreeSet<R::Key> {
    let keys_max = control.queue.keys_max;
    let (earlier_count, mut rest) = (keys.len(), Vec::new());
    while *reads_left > 0
        && keys.len() < keys_max
        && let Some(key) = {
            let has_turns =
                keys.len() > earlier_count && keys.last().is_some_and(R::is_round_robin);
            pop_key::<R>(&mut due, turn, !has_turns)
        }
    {
        let is_unreported = announced.is_some_and(|announced| !announced.contains(&key));
        let planned = control.reconciler.plan(view, key.clone(), reads_left);
        if is_unreported && !planned.keys.is_empty() {
            let count = planned.keys.len();
            tracing::warn!(?key, count, "resync found work that no store event had reported");
        }
        keys.extend(planned.keys);
        rest.extend(planned.remaining);
    }
    due.extend(rest);
    due
}

/// Takes the next key in turn. The keys of one transaction never wrap around from the last to the
/// first: if it has no capacity for all of them, the lowest remaining key is the next one.
fn pop_key<R: Reconciler>(
    due: &mut BTreeSet<R::Key>,
    turn: &mut Bound<R::Key>,
    may_begin_again: bool,
) -> Option<R::Key> {
    let first = due.first()?;
    if !R::is_round_robin(first) {
        return due.pop_first();
    }
    let next = due.range((turn.as_ref(), Bound::Unbounded)).next();
    let next = next.or(may_begin_again.then_some(first))?.clone();
    *turn = Bound::Excluded(next.clone());
    due.take(&next)
}
