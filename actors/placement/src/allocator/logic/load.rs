//! Scans of the whole store, a few objects at a time: loading, the nodes and services that a changed
//! network may affect, and the periodic resync. Changes to objects that a load has already read are applied
//! to the pools; the load reads all others in their newest version.

use protocol::objects::{Kind, Object};

use super::{
    network,
    resources::{of_network, of_node, of_service, of_task},
    scan::ScanCursor,
    state::{AllocationKey, AllocatorState, DependentsScan},
    task::is_new,
};

impl AllocatorState {
    /// Whether the pools contain the whole store.
    pub(crate) fn is_loaded(&self) -> bool {
        self.load_cursor.has_passed(Kind::Task)
    }

    /// Continues the load; each object is one step. Returns whether the load is complete.
    pub(super) fn load_next(&mut self, steps: &mut usize) -> bool {
        if self.is_loaded() {
            return true;
        }
        for object in self.load_cursor.next(&self.view, steps) {
            match &object {
                Object::Network(one) => self.pools.take_all(&of_network(one)),
                Object::Node(one) => self.pools.take_all(&of_node(one)),
                Object::Service(one) => self.pools.take_all(&of_service(one)),
                Object::Task(one) if one.networks.is_empty() => {}
                Object::Task(one) => self.pools.take_all(&of_task(one)),
                Object::Cluster(_)
                | Object::Config(_)
                | Object::Extension(_)
                | Object::Resource(_)
                | Object::Secret(_)
                | Object::Volume(_) => {}
            }
            self.pending.extend(due(&object).filter(|_| may_lack(&object)));
        }
        let is_over = self.is_loaded();
        if is_over {
            self.pools.copy_positions(std::mem::take(&mut self.previous_pools));
        }
        is_over
    }

    /// Starts a scan that enqueues all nodes, because their needs may have changed with the networks. With
    /// `with_services` it also enqueues all services, which a deleted network can affect.
    pub(super) fn start_dependents_scan(&mut self, with_services: bool) {
        match &mut self.dependents_scan {
            Some(sweep) => {
                sweep.again = true;
                sweep.has_services |= with_services;
            }
            None => {
                let cursor = ScanCursor::from(Kind::Node);
                self.dependents_scan =
                    Some(DependentsScan { cursor, has_services: with_services, again: false });
            }
        }
    }

    /// Continues the scan that `start_dependents_scan` has started.
    pub(crate) fn scan_dependents(&mut self, steps: &mut usize) {
        let Some(mut sweep) = self.dependents_scan.take() else { return };
        let last = if sweep.has_services { Kind::Service } else { Kind::Node };
        for object in sweep.cursor.next(&self.view, steps) {
            if object.kind() == Kind::Node || object.kind() == last {
                self.pending.extend(due(&object));
            }
        }
        if !sweep.cursor.has_passed(last) {
            self.dependents_scan = Some(sweep);
        } else if sweep.again {
            self.start_dependents_scan(sweep.has_services);
        }
    }

    /// Starts a resync: it retries all blocked keys and finds objects that were missed.
    pub(crate) fn retry(&mut self) {
        self.resync_cursor = Some(ScanCursor::from(Kind::Network));
    }

    /// Continues the resync. Returns missed keys, of which there should be none.
    pub(super) fn retry_next(&mut self, steps: &mut usize) -> Vec<AllocationKey> {
        // Keys that the dependents scan has not reached yet are not missed ones.
        let Some(mut guard) = self.resync_cursor.take_if(|_| self.dependents_scan.is_none()) else {
            return Vec::new();
        };
        let mut overlooked = Vec::new();
        for due in guard.next(&self.view, steps).iter().filter_map(due) {
            if self.is_missed(&due) {
                overlooked.push(due.clone());
            } else if !self.blocked.contains(&due) {
                continue;
            }
            self.blocked.remove(&due);
            self.pending.insert(due);
        }
        self.resync_cursor = Some(guard).filter(|guard| !guard.has_passed(Kind::Task));
        overlooked
    }

    /// All missed keys.
    #[cfg(test)]
    pub(crate) fn missed(&self) -> Vec<AllocationKey> {
        let all = ScanCursor::from(Kind::Network).next(&self.view, &mut { usize::MAX });
        all.iter().filter_map(due).filter(|due| self.is_missed(due)).collect()
    }
}

fn due(object: &Object) -> Option<AllocationKey> {
    match object {
        Object::Network(one) => Some(AllocationKey::network(one)),
        Object::Node(one) => Some(AllocationKey::Node(one.id.clone())),
        Object::Service(one) => Some(AllocationKey::Service(one.id.clone())),
        Object::Task(one) => Some(AllocationKey::Task(one.id.clone())),
        Object::Cluster(_)
        | Object::Config(_)
        | Object::Extension(_)
        | Object::Resource(_)
        | Object::Secret(_)
        | Object::Volume(_) => None,
    }
}

fn may_lack(object: &Object) -> bool {
    match object {
        Object::Network(one) => !network::is_allocated(&one.body),
        Object::Task(one) => is_new(one),
        Object::Node(_) | Object::Service(_) => true,
        Object::Cluster(_)
        | Object::Config(_)
        | Object::Extension(_)
        | Object::Resource(_)
        | Object::Secret(_)
        | Object::Volume(_) => false,
    }
}
