//! Calls between machines. A call goes to any manager that can be reached, which forwards it if only the
//! leader can answer. `access` authorizes it, as in front of every service.

use std::{cell::RefCell, sync::LazyLock};

use actors::{
    access::{
        logic,
        logic::{AccessDenied, ApiListener, Caller, ClusterContext, ForwardedIdentity, RpcCall},
    },
    ca::logic::{Subject, organizational_unit, valid_seconds},
    environment::Clock,
    injected_bug,
    raft::{LeaderLocation, RaftNode},
    store::{Store, Transaction, View},
    supervision::Address,
};
use prost_types::Timestamp;
use protocol::rpc::{self, Rpc};
use rand::{RngExt, rngs::StdRng};
use tokio::time::sleep;

use super::Identity;
use crate::{
    cluster::Cluster,
    machine::{SimulatedMachine, listener::manager_node},
};

/// A call that was authorized by the manager that answers it.
pub struct AuthorizedCall {
    /// The caller, as authorized.
    pub caller: Caller,
    /// The machine that answers.
    pub machine: u64,
    /// The raft term that this machine knows.
    pub term: u64,
    /// Its store.
    pub store: Store,
    /// Its raft actor.
    pub peer: Address<RaftNode>,
}

/// Why a call failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CallError {
    /// No manager has answered.
    Unreachable,
    /// The call was denied.
    Denied(AccessDenied),
    /// The manager that answered knows of no leader, or is no longer the leader.
    NoLeader,
}

/// Calls a method as the owner of a certificate, or as an anonymous client.
pub async fn call(
    cluster: &Cluster,
    from: u64,
    path: &str,
    shown: Option<&Identity>,
    random: &mut StdRng,
) -> Result<AuthorizedCall, CallError> {
    let rpc = rpc::find(path).expect("a method that there is");
    let managers: Vec<_> = cluster.machines().filter(|machine| serves(&machine.borrow())).collect();
    if managers.is_empty() {
        return Err(CallError::Unreachable);
    }
    // The leader calls itself.
    let leads =
        |machine: &&RefCell<SimulatedMachine>| machine.borrow().id == from && is_leader(machine);
    let drawn = random.random_range(0..managers.len());
    let first = managers.iter().copied().find(leads).unwrap_or(managers[drawn]);
    let first_id = first.borrow().id;
    if first_id != from {
        carry(cluster, from, first_id).await?;
    }
    let Some((leader, subject)) = forwards_to(first, rpc, shown)? else {
        return admit(first, rpc, shown, None);
    };
    let Some(leader) = cluster.machines().find(|other| other.borrow().raft_id() == leader) else {
        return Err(CallError::Unreachable);
    };
    let leader_id = leader.borrow().id;
    carry(cluster, first_id, leader_id).await?;
    let forwarded = subject.map(named).unwrap_or_default();
    let passed_on_by = first.borrow().identity();
    let passed_on_by = passed_on_by.ok_or(CallError::Unreachable)?;
    admit(leader, rpc, Some(&passed_on_by), Some(&forwarded))
}

/// Whether a machine accepts calls.
fn serves(machine: &SimulatedMachine) -> bool {
    machine.is_alive() && machine.end().is_none() && machine.subject().is_some()
}

fn is_leader(machine: &RefCell<SimulatedMachine>) -> bool {
    let group = machine.borrow().raft_group();
    group.is_some_and(|group| group.status().leader() == LeaderLocation::Local)
}

/// One direction of a call. Connections lose nothing, but may not be established.
async fn carry(cluster: &Cluster, from: u64, to: u64) -> Result<(), CallError> {
    let delay = cluster.network.draw_delay();
    sleep(delay).await;
    let is_open = !cluster.network.is_cut_between(from, to);
    is_open.then_some(()).ok_or(CallError::Unreachable)
}

/// The raft ID of the leader, if it must answer instead of this manager, and the subject to forward.
fn forwards_to(
    first: &RefCell<SimulatedMachine>,
    rpc: &Rpc,
    shown: Option<&Identity>,
) -> Result<Option<(u64, Option<Subject>)>, CallError> {
    let machine = first.borrow();
    let group = machine.raft_group().ok_or(CallError::Unreachable)?.status();
    match group.leader() {
        LeaderLocation::Local => Ok(None),
        LeaderLocation::Remote(_) if !rpc.is_leader_only => Ok(None),
        LeaderLocation::Remote(leader) => {
            let subject = ask_access(&machine, rpc, shown, None, |call, context| {
                Ok(logic::forwarded_subject(call, context)?.cloned())
            })?;
            Ok(Some((leader.raft_id, subject)))
        }
        LeaderLocation::Unknown => Err(CallError::NoLeader),
    }
}

/// Authorizes a call on the machine that answers it.
fn admit(
    machine: &RefCell<SimulatedMachine>,
    rpc: &Rpc,
    shown: Option<&Identity>,
    forwarded: Option<&ForwardedIdentity>,
) -> Result<AuthorizedCall, CallError> {
    let machine = machine.borrow();
    let group = machine.raft_group().ok_or(CallError::Unreachable)?.status();
    if !serves(&machine) {
        return Err(CallError::Unreachable);
    }
    if rpc.is_leader_only && group.leader() != LeaderLocation::Local {
        return Err(CallError::NoLeader);
    }
    let caller = ask_access(&machine, rpc, shown, forwarded, authorize)?;
    let (store, peer) = machine.store().zip(machine.peer()).expect("it lives");
    Ok(AuthorizedCall { caller, machine: machine.id, term: group.term, store, peer })
}

/// Calls `access` with the certificate, the store and the clock of a machine.
fn ask_access<T>(
    machine: &SimulatedMachine,
    rpc: &Rpc,
    shown: Option<&Identity>,
    forwarded: Option<&ForwardedIdentity>,
    ask: impl FnOnce(&RpcCall<'_>, ClusterContext<'_>) -> Result<T, AccessDenied>,
) -> Result<T, CallError> {
    let own = machine.subject().ok_or(CallError::Unreachable)?;
    let view = machine.store().ok_or(CallError::Unreachable)?.view();
    let now = machine.clock().now();
    let certificate = shown.map(|shown| shown.certificate(&now));
    let call = RpcCall { rpc, listener: ApiListener::Network, certificate, forwarded };
    let context = ClusterContext { own, view: &view, now: &now };
    ask(&call, context).map_err(CallError::Denied)
}

/// Authorizes a call. With the injected bug, `access` does not see that the owner of a valid
/// certificate was removed or demoted.
fn authorize(call: &RpcCall<'_>, context: ClusterContext<'_>) -> Result<Caller, AccessDenied> {
    let is_valid =
        call.certificate.is_some_and(|shown| valid_seconds(shown.window, context.now) >= 0);
    if is_valid && injected_bug!(RemovedStillServed) {
        let view = view_without_removals(call.forwarded);
        return logic::authorize(call, ClusterContext { view: &view, ..context });
    }
    logic::authorize(call, context)
}

/// A view in which no node was removed, and a forwarded caller is a manager.
fn view_without_removals(forwarded: Option<&ForwardedIdentity>) -> View {
    let mut tx = Transaction::begin(&View::default());
    if let Some(forwarded) = forwarded {
        tx.create(manager_node(&forwarded.common_name)).expect("it is the only object");
    }
    tx.seal(1, Timestamp::default()).view
}

/// The identity that a manager sends with a call that it forwards.
fn named(subject: Subject) -> ForwardedIdentity {
    ForwardedIdentity {
        common_name: subject.node_id.to_string(),
        organization: subject.cluster_id.to_string(),
        units: vec![organizational_unit(subject.role).to_owned()],
    }
}

/// The method that carries raft messages.
static STREAM_MESSAGE: LazyLock<&Rpc> = LazyLock::new(|| {
    rpc::find("/docker.swarmkit.v1.Raft/StreamRaftMessage").expect("a method that there is")
});

/// The same for raft messages: whether a member accepts any from this sender.
pub fn accepts(machine: &SimulatedMachine, shown: Option<&Identity>) -> Result<(), CallError> {
    ask_access(machine, &STREAM_MESSAGE, shown, None, authorize).map(drop)
}
