//! Scans all tasks of one service on one view, a few slots at a time. The resulting changes are checked
//! again on the speculative state, so the scan can take any time.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    ops::{Bound, Range},
    sync::Arc,
};

use actors_placement::bindings::image_volumes::has_local_volumes;
use actors_state::store::View;
use protocol::{
    id::{NodeId, ServiceId},
    objects::{Service, Task},
    workload::TaskRole,
};

use super::{REPLICAS_MAX, SlotChange, removed, updated, version};
use crate::orchestrator::{
    instance::updatable,
    task::{is_serving, replicas},
};

/// The scan of one service, which continues from call to call.
#[derive(Debug)]
pub(crate) struct ServiceScan {
    view: View,
    id: ServiceId,
    /// The service and its replicas; `None` if it does not exist or is being deleted.
    wanted: Option<DesiredService>,
    stage: ScanStage,
    /// The slots in use.
    live: BTreeMap<u64, SlotState>,
    /// The lowest free slots, as many as must be filled: the first slot of each range, and the one after
    /// its last.
    free: BTreeMap<u64, u64>,
}

#[derive(Debug)]
struct DesiredService {
    service: Arc<Service>,
    replicas: u64,
}

/// The node of a slot, and whether the slot is kept.
#[derive(Debug)]
struct SlotState {
    serves: bool,
    /// The node of its task; `None` if it has several tasks, or one without a node.
    node: Option<NodeId>,
    is_kept: bool,
}

#[derive(Debug)]
enum ScanStage {
    /// Counts the slots in use, from this slot on.
    Count(u64),
    /// Selects the slots to keep, because there are more than replicas.
    Rank(SlotRanking),
    /// Returns the changes of existing slots, from this slot on.
    Emit(u64),
    /// Fills free slots.
    Create,
    /// The scan is complete.
    Done,
}

/// Selects the slots that are kept when there are too many: running ones before others, low numbers before
/// high ones, and evenly across nodes.
#[derive(Debug, Default)]
struct SlotRanking {
    /// The running slots are ranked, and the others follow.
    is_among_others: bool,
    after: Option<u64>,
    on_node: BTreeMap<NodeId, u64>,
    /// The best slots so far, at most as many as replicas: the position on the node, the order among
    /// equals, and the slot.
    best: BTreeSet<(u64, usize, u64)>,
    seen: usize,
}

impl ServiceScan {
    /// Starts the scan of a service.
    pub(crate) fn new(view: View, id: ServiceId) -> Self {
        let service = view.service(&id).filter(|service| !service.pending_delete);
        let replicas = service.map(|service| Some(replicas(service)?.min(REPLICAS_MAX)));
        let stage = match replicas {
            _ if id.is_empty() => ScanStage::Done,
            // The service is not replicated.
            Some(None) => ScanStage::Done,
            Some(Some(_)) => ScanStage::Count(0),
            None => ScanStage::Emit(0),
        };
        let wanted = service.zip(replicas.flatten());
        let wanted =
            wanted.map(|(service, replicas)| DesiredService { service: service.clone(), replicas });
        Self { view, id, wanted, stage, live: BTreeMap::new(), free: BTreeMap::new() }
    }

    pub(crate) fn service(&self) -> &ServiceId {
        &self.id
    }

    /// The version of the service in the scanned view.
    pub(crate) fn version(&self) -> Option<u64> {
        version(&self.view, &self.id)
    }

    /// Whether the scan has returned all changes.
    pub(crate) fn is_finished(&self) -> bool {
        matches!(self.stage, ScanStage::Done)
    }

    /// Continues the scan until `reads_left` tasks are read or `changes_max` changes are found, and returns the
    /// changes. A slot is never split, so it can exceed both limits.
    pub(crate) fn advance(
        &mut self,
        reads_left: &mut usize,
        changes_max: usize,
    ) -> Vec<SlotChange> {
        let mut changes = Vec::new();
        while *reads_left > 0 && changes.len() < changes_max {
            self.stage = match mem::replace(&mut self.stage, ScanStage::Done) {
                ScanStage::Count(slot) => self.count(slot, reads_left),
                ScanStage::Rank(ranking) => self.rank(ranking, reads_left),
                ScanStage::Emit(slot) => self.emit_changes(slot, reads_left, &mut changes),
                ScanStage::Create => {
                    *reads_left -= 1;
                    let free = self.next_free();
                    changes.extend(free.map(SlotChange::Create));
                    free.map_or(ScanStage::Done, |_| ScanStage::Create)
                }
                ScanStage::Done => break,
            };
        }
        changes
    }

    /// The first slot from `from` on that has tasks, with its tasks.
    fn slot(&self, from: u64, reads_left: &mut usize) -> Option<(u64, Vec<&Arc<Task>>)> {
        let mut tasks = self.view.tasks_of_service_from(&self.id, from).peekable();
        let slot = tasks.peek()?.slot;
        let tasks: Vec<_> = tasks.take_while(|task| task.slot == slot).collect();
        *reads_left = reads_left.saturating_sub(tasks.len());
        Some((slot, tasks))
    }

    /// Returns the tasks by which a slot is ranked when the service scales down. These are the tasks that
    /// keep the slot in use, but canaries beside a regular task are left out: slots with several tasks are
    /// removed first, and a canary must not cause the removal of its slot.
    fn ranked_tasks<'t>(&self, tasks: &[&'t Arc<Task>]) -> Vec<&'t Arc<Task>> {
        let mut standing = updatable(tasks);
        let Some(DesiredService { service, .. }) = &self.wanted else { return standing };

        let is_regular = |task: &&Arc<Task>| service.role_of(task) == TaskRole::Regular;
        if standing.iter().any(is_regular) {
            standing.retain(is_regular);
        }
        standing
    }

    /// Records the next slot with tasks as used or free, and the slots before it as free.
    fn count(&mut self, from: u64, reads_left: &mut usize) -> ScanStage {
        let Some((slot, tasks)) = self.slot(from, reads_left) else {
            self.note_free(from.max(1)..u64::MAX);
            return self.counted();
        };

        let standing = self.ranked_tasks(&tasks);
        let place = (!standing.is_empty()).then(|| SlotState {
            serves: standing.iter().any(|task| is_serving(task)),
            node: match standing[..] {
                [task] if !task.node_id.is_empty() => Some(task.node_id.clone()),
                _ => None,
            },
            is_kept: true,
        });

        // Slots are numbered from 1.
        self.note_free(from.max(1)..slot);
        match place {
            Some(place) => drop(self.live.insert(slot, place)),
            None => self.note_free(slot.max(1)..slot.saturating_add(1)),
        }
        match slot.checked_add(1) {
            Some(next) => ScanStage::Count(next),
            None => self.counted(),
        }
    }

    /// Records free slots. They must follow those recorded before.
    fn note_free(&mut self, slots: Range<u64>) {
        if slots.is_empty() {
            return;
        }
        let first = match self.free.last_key_value() {
            Some((first, end)) if *end == slots.start => *first,
            Some(_) | None => slots.start,
        };
        self.free.insert(first, slots.end);
    }

    fn is_free(&self, slot: u64) -> bool {
        self.free.range(..=slot).next_back().is_some_and(|(_, end)| slot < *end)
    }

    fn next_free(&mut self) -> Option<u64> {
        let (slot, end) = self.free.pop_first()?;
        if slot + 1 < end {
            self.free.insert(slot + 1, end);
        }
        Some(slot)
    }

    /// All slots are counted: limits the free slots to those that must be filled, and ranks the slots in
    /// use if there are too many.
    fn counted(&mut self) -> ScanStage {
        let Some(DesiredService { replicas, .. }) = self.wanted else { return ScanStage::Done };
        let mut missing = replicas.saturating_sub(self.live.len() as u64);
        self.free.retain(|first, end| {
            *end = first.saturating_add(missing).min(*end);
            missing -= *end - first;
            *first < *end
        });
        match self.live.len() as u64 > replicas {
            true => ScanStage::Rank(SlotRanking::default()),
            false => ScanStage::Emit(0),
        }
    }

    /// Ranks the next slot, and gives up the worst one if more are ranked than there are replicas.
    /// A first pass takes the running slots, and a second pass the others.
    fn rank(&mut self, mut ranking: SlotRanking, reads_left: &mut usize) -> ScanStage {
        let Some(DesiredService { replicas, ref service }) = self.wanted else {
            return ScanStage::Done;
        };
        *reads_left -= 1;

        let behind = ranking.after.map_or(Bound::Unbounded, Bound::Excluded);
        let Some((slot, place)) = self.live.range((behind, Bound::Unbounded)).next() else {
            if ranking.is_among_others {
                return ScanStage::Emit(0);
            }
            (ranking.is_among_others, ranking.after) = (true, None);
            return ScanStage::Rank(ranking);
        };
        ranking.after = Some(*slot);
        if place.serves == ranking.is_among_others {
            return ScanStage::Rank(ranking);
        }

        let position = place.node.clone().map_or(u64::MAX, |node| {
            let position = ranking.on_node.entry(node).or_default();
            *position += 1;
            *position
        });
        // Local volumes belong to slots, and a later deployment fills the lowest slots. A service with
        // local volumes therefore keeps its lowest slots, however they are spread across nodes.
        let has_data =
            service.task_spec().is_some_and(|spec| has_local_volumes(&self.view, &self.id, spec));
        let rank = if has_data { *slot } else { position };
        ranking.best.insert((rank, ranking.seen, *slot));
        ranking.seen += 1;

        if ranking.best.len() as u64 > replicas
            && let Some((.., slot)) = ranking.best.pop_last()
            && let Some(place) = self.live.get_mut(&slot)
        {
            place.is_kept = false;
        }
        ScanStage::Rank(ranking)
    }

    fn emit_changes(
        &mut self,
        from: u64,
        reads_left: &mut usize,
        changes: &mut Vec<SlotChange>,
    ) -> ScanStage {
        let Some((slot, tasks)) = self.slot(from, reads_left) else { return ScanStage::Create };
        let place = self.live.get(&slot);
        match &self.wanted {
            Some(DesiredService { service, .. }) if place.is_some_and(|place| place.is_kept) => {
                changes.extend(updated(&self.view, service, slot, &updatable(&tasks)));
            }
            Some(DesiredService { service, .. }) if service.spec.is_stopped() => {
                let unstopped = tasks.iter().filter(|task| task.stopped_with_service().is_some());
                changes.extend(unstopped.map(|task| SlotChange::Stop(task.id.clone())));
            }
            // A rollout that stops a service for its hooks only takes away its replicas.
            Some(DesiredService { replicas: 0, .. }) => {
                let unstopped = tasks.into_iter().filter(|task| !task.is_stopped_with_service());
                changes.extend(unstopped.filter_map(removed));
            }
            // The old tasks of a slot that is filled again stay as its history.
            Some(_) if place.is_none() && self.is_free(slot) => {}
            Some(_) | None => changes.extend(tasks.into_iter().filter_map(removed)),
        }
        self.live.remove(&slot);
        slot.checked_add(1).map_or(ScanStage::Create, ScanStage::Emit)
    }
}
