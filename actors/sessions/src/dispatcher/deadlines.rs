//! Periodic checks: heartbeat deadlines, suspected partitions and the list of managers.

use actix::{AsyncContext, Context};
use actors_state::managers::weighted_peers::weighted_peers;
use protocol::{id::NodeId, swarm::NodeReason, wire::node_status::State};

use super::{
    Dispatcher, POLL_INTERVAL, PartitionStatus,
    logic::registry::{NodeExpiry, PartitionCounts},
    now,
    status_writer::node_update,
};

impl Dispatcher {
    /// Checks the deadlines, the managers and the network keys, and schedules the next check.
    pub(super) fn check_deadlines(&mut self, ctx: &mut Context<Self>) {
        self.expire(ctx);
        self.refresh_managers(ctx);
        self.rotate_network_keys(ctx);
        self.schedule_check(ctx);
    }

    /// Schedules the next check, at least once per heartbeat period.
    pub(super) fn schedule_check(&mut self, ctx: &mut Context<Self>) {
        self.check_interval = POLL_INTERVAL.min(self.registry.period());
        ctx.run_later(self.check_interval, Self::check_deadlines);
    }

    /// Collects the recorded heartbeat of a node.
    pub(super) fn take_heartbeat(&mut self, node: &NodeId) {
        if let Some(heard) = self.handle.sessions.take_heartbeat(node) {
            self.registry.record_heartbeat(node, heard);
        }
    }

    /// Collects the recorded heartbeats of all nodes.
    fn take_heartbeats(&mut self) {
        for (node, heard) in self.handle.sessions.take_heartbeats() {
            self.registry.record_heartbeat(&node, heard);
        }
    }

    /// Ends the streams of nodes that still use a far longer heartbeat period. They resume their sessions and
    /// so receive the new period.
    pub(super) fn end_stale_streams(&mut self) {
        self.take_heartbeats();
        for node in self.registry.stale_sessions(now()) {
            self.connections.remove(&node);
        }
    }

    /// Checks the deadlines of all nodes.
    pub(super) fn expire(&mut self, ctx: &mut Context<Self>) {
        // The clock is read before the heartbeats are collected, so none that arrived in time is missed.
        let now = now();
        self.end_stale_streams();
        for expiry in self.registry.expire(self.check_interval, now) {
            match expiry {
                NodeExpiry::Down(node) => {
                    self.mark_node_lost(node, State::Down, NodeReason::Silent)
                }
                NodeExpiry::Suspended(node) => {
                    self.mark_node_lost(node, State::Unknown, NodeReason::SilentInPartition)
                }
                NodeExpiry::NotReturned(node) => {
                    self.mark_node_lost(node, State::Down, NodeReason::NeverReturned)
                }
                NodeExpiry::Orphaned(node) => self.pending_updates.add_orphaned_node(node),
            }
        }
        self.publish_sessions();
        self.publish_partition_status();
        self.schedule_write(ctx);
    }

    /// Publishes the suspected partition, and logs its start and end.
    fn publish_partition_status(&mut self) {
        let partition = self.registry.partition(now());
        match (partition, self.partition_since) {
            (None, None) => return,
            (None, Some(_)) => {
                tracing::warn!("suspected partition ended, task replacement resumed");
                self.partition_since = None;
            }
            (Some(PartitionCounts { ready, responding: present }), None) => {
                tracing::warn!(
                    ready,
                    responding = present,
                    "suspected partition: most nodes missed heartbeats, task replacement suspended"
                );
                self.partition_since = Some(self.environment.clock.now());
            }
            (Some(_), Some(_)) => {}
        }
        self.handle.set_partition_status(partition.zip(self.partition_since).map(
            |(PartitionCounts { ready, responding: present }, since)| PartitionStatus {
                since,
                ready,
                responding: present,
            },
        ));
    }

    /// Reads the members of the raft group. If they have changed, every node gets a session message.
    fn refresh_managers(&mut self, ctx: &mut Context<Self>) {
        let group = self.handle.raft_group().status();
        if group.members == self.group.members {
            return;
        }
        self.managers = weighted_peers(&group.members);
        self.group = group;
        self.connections.values_mut().for_each(|connection| connection.mark_node_changed());
        self.deliver(Vec::from_iter(self.connections.keys().cloned()), ctx);
    }

    fn mark_node_lost(&mut self, node: NodeId, state: State, reason: NodeReason) {
        self.connections.remove(&node);
        self.pending_updates.add_node_update(node, node_update(state, reason));
    }
}
