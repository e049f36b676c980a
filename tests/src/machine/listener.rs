//! Receives the events that raft sends to the rest of the program, and creates the nodes of the
//! founders.

use std::{cell::RefCell, rc::Rc};

use actix::{Actor, Context, Handler, ResponseFuture};
use actors::{
    leadership::Leadership,
    raft::{Error, GroupMember, LeadershipChanged, RaftStopped},
    store::{Store, Transaction},
    supervised,
    supervision::{Address, Closed, fail},
};
use protocol::{objects::Node, wire};

use super::Claims;
use crate::{counts::Counts, trace::Trace};

/// The failure of the listener when the control loops failed while they handled a change of
/// leadership.
pub(crate) const LOOPS_FAILED: &str = "the loops have died of what they were told";

/// The actor that receives the events of one member.
pub(super) struct Listener {
    pub(super) id: u64,
    pub(super) raft_id: u64,
    pub(super) leads: Rc<RefCell<Option<u64>>>,
    pub(super) end: Rc<RefCell<Option<Error>>>,
    /// The store, and the actor that runs the control loops of the leader.
    pub(super) loops: Option<(Store, Address<Leadership>)>,
    /// The founders of the raft group.
    pub(super) founders: Vec<GroupMember>,
    pub(super) claims: Claims,
    pub(super) counts: Counts,
    pub(super) trace: Trace,
}

impl Actor for Listener {
    type Context = Context<Self>;
}

supervised!(Listener, mailbox = 64);

impl Handler<LeadershipChanged> for Listener {
    type Result = ResponseFuture<()>;

    fn handle(&mut self, changed: LeadershipChanged, _: &mut Context<Self>) -> Self::Result {
        *self.leads.borrow_mut() = changed.term;
        let effect = match changed.term {
            Some(term) => format!("leads term {term}"),
            None => "does not lead".to_owned(),
        };
        self.trace.note(format_args!("m{}", self.id), "leadership changed", effect);
        if let Some(term) = changed.term {
            self.counts.count("seen: leader elected");
            self.claims.borrow_mut().push((self.raft_id, term));
        }
        let Some((store, loops)) = self.loops.clone() else { return Box::pin(async {}) };
        let founders = changed.term.map(|_| self.founders.clone());
        Box::pin(async move {
            if let Some(founders) = founders {
                admit(&store, founders).await;
            }
            // Raft must notice that the control loops did not receive the change.
            if let Err(Closed) = loops.send(changed).await {
                fail(&LOOPS_FAILED);
            }
        })
    }
}

impl Handler<RaftStopped> for Listener {
    type Result = ();

    fn handle(&mut self, ended: RaftStopped, _: &mut Context<Self>) {
        self.trace.note(format_args!("m{}", self.id), "ends", &ended.error);
        *self.end.borrow_mut() = Some(ended.error);
    }
}

/// Creates the nodes of the founders, unless an earlier leader has done so. All other members have a
/// node before they join, from the certificate authority. If the transaction fails, leadership is
/// lost.
async fn admit(store: &Store, founders: Vec<GroupMember>) {
    let written = store.transact(move |tx: &mut Transaction| {
        if tx.default_cluster().is_some() {
            return Ok(());
        }
        founders.iter().try_for_each(|founder| match tx.node(&founder.node_id[..].into()) {
            Some(_) => Ok(()),
            None => tx.create(manager_node(&founder.node_id)),
        })
    });
    written.await.ok();
}

/// The node of a manager that was accepted.
pub(crate) fn manager_node(id: &str) -> Node {
    let spec = wire::NodeSpec {
        desired_role: wire::NodeRole::Manager.into(),
        membership: wire::node_spec::Membership::Accepted.into(),
        ..wire::NodeSpec::default()
    };
    let role = wire::NodeRole::Manager.into();
    Node::from(wire::Node { id: id.to_owned(), spec: Some(spec), role, ..wire::Node::default() })
}
