//! Access to the dispatcher of this process: its address while it runs, the valid sessions and the
//! suspected partition. It also contains the handles on the brokers for logs, exec, routes and networks.

use std::{sync::Arc, time::Duration};

use actors_runtime::supervision::Address;
use actors_state::raft::RaftGroup;
use arc_swap::ArcSwapOption;
use prost_types::Timestamp;
use protocol::id::{NodeId, SessionId};

use super::{CountSessions, Dispatcher, Error, now, session_table::SessionTable};
use crate::{
    LeaderHandle, exec::ExecBrokerHandle, ingress::RouteBrokerHandle, log_broker::LogBrokerHandle,
    overlay::NetworkBrokerHandle,
};

/// Connects this process to its dispatcher, which runs only while this manager leads. Clones share one
/// state.
#[derive(Clone, Default)]
pub struct DispatcherHandle {
    dispatcher: LeaderHandle<Dispatcher>,
    raft_group: RaftGroup,
    partition: Arc<ArcSwapOption<PartitionStatus>>,
    pub(super) sessions: SessionTable,
    log_broker: LogBrokerHandle,
    exec_broker: ExecBrokerHandle,
    route_broker: RouteBrokerHandle,
    network_broker: NetworkBrokerHandle,
}

/// A suspected partition: most nodes missed their heartbeats at once, and the leader does not replace
/// their tasks. It ends when half of the nodes respond again, when an operator confirms the loss
/// ([`super::ConfirmNodeLoss`]), or after ten minutes.
#[derive(Clone, Debug, PartialEq)]
pub struct PartitionStatus {
    /// When it began.
    pub since: Timestamp,
    /// The number of nodes that were ready before.
    pub ready: usize,
    /// The number of these nodes that respond now.
    pub responding: usize,
}

impl DispatcherHandle {
    /// Creates a handle without a dispatcher. A dispatcher reads the managers from the given raft group.
    pub fn new(raft_group: RaftGroup) -> Self {
        Self { raft_group, ..Self::default() }
    }

    /// Returns the raft group, which contains the managers.
    pub fn raft_group(&self) -> &RaftGroup {
        &self.raft_group
    }

    /// Returns the handle on the log broker, which runs beside the dispatcher.
    pub fn log_broker(&self) -> &LogBrokerHandle {
        &self.log_broker
    }

    /// Returns the handle on the exec broker, which runs beside the dispatcher.
    pub fn exec_broker(&self) -> &ExecBrokerHandle {
        &self.exec_broker
    }

    /// Returns the handle on the route broker, which runs beside the dispatcher.
    pub fn route_broker(&self) -> &RouteBrokerHandle {
        &self.route_broker
    }

    /// Returns the handle on the network broker, which runs beside the dispatcher.
    pub fn network_broker(&self) -> &NetworkBrokerHandle {
        &self.network_broker
    }

    /// Makes a dispatcher available that has started.
    pub fn attach(&self, dispatcher: Address<Dispatcher>) {
        self.dispatcher.attach(dispatcher);
    }

    /// Removes the dispatcher, which is about to stop, and closes all sessions.
    pub fn detach(&self) {
        self.dispatcher.detach();
        self.partition.store(None);
        self.sessions.close();
    }

    /// Returns how many nodes have a session with this manager: 0 if it does not lead, and `None` if the
    /// dispatcher does not respond.
    pub async fn count_sessions(&self) -> Option<usize> {
        match self.dispatcher() {
            Some(dispatcher) => dispatcher.send(CountSessions).await.ok(),
            None => Some(0),
        }
    }

    /// Returns the dispatcher while this manager leads.
    pub fn dispatcher(&self) -> Option<Address<Dispatcher>> {
        self.dispatcher.address().map(|dispatcher| Address::clone(&dispatcher))
    }

    /// Records a heartbeat. Returns the time until the next one.
    ///
    /// Any thread may call this. It never waits for the dispatcher, which collects the recorded heartbeats
    /// before it checks deadlines.
    pub fn heartbeat(&self, node: &NodeId, session: &SessionId) -> Result<Duration, Error> {
        if self.dispatcher.address().is_none() {
            return Err(Error::Stopped);
        }
        self.sessions.record_heartbeat(node, session, now())
    }

    /// Returns the partition that this manager suspects as leader, if any.
    pub fn partition_status(&self) -> Option<Arc<PartitionStatus>> {
        self.partition.load_full()
    }

    pub(super) fn set_partition_status(&self, status: Option<PartitionStatus>) {
        self.partition.store(status.map(Arc::new));
    }
}
