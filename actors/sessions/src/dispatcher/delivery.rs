//! Sends session messages at once, and assignments at the pace of the delivery queue.

use std::mem;

use actix::{ActorFutureExt, AsyncContext, Context, WrapFuture};
use actors_state::store::View;
use protocol::id::NodeId;

use super::{
    Dispatcher,
    node_connection::{SendState, SessionData},
    now,
};

impl Dispatcher {
    /// Sends nodes what has changed for them, or schedules that.
    pub(super) fn deliver(
        &mut self,
        nodes: impl IntoIterator<Item = NodeId>,
        ctx: &mut Context<Self>,
    ) {
        let (view, now) = (self.store.view(), now());
        for node in nodes {
            self.enqueue(node, &view, ctx);
        }
        while let Some(node) = self.deliveries.pop(now) {
            let Some(connection) = self.connections.get_mut(&node) else { continue };
            self.deliveries.record(connection.send_assignments(&view), now);
            self.enqueue(node, &view, ctx);
        }
        // One timer for all nodes: actix polls every future of an actor whenever the actor wakes.
        if let Some(due) = self.deliveries.due()
            && !mem::replace(&mut self.is_delivery_scheduled, true)
        {
            ctx.run_later(due.saturating_duration_since(super::now()), |dispatcher, ctx| {
                dispatcher.is_delivery_scheduled = false;
                dispatcher.deliver([], ctx);
            });
        }
    }

    /// The same for a stream that has just opened, but leaves waiting nodes to the timer. actix empties a mailbox
    /// in one poll, so with a burst for each request, returning nodes would block the thread for seconds.
    pub(super) fn deliver_on_open(&mut self, node: NodeId, ctx: &mut Context<Self>) {
        if self.is_delivery_scheduled {
            self.enqueue(node, &self.store.view(), ctx);
        } else {
            self.deliver([node], ctx);
        }
    }

    /// Sends the session message of a node, and queues the node if it has changed assignments and room for them.
    fn enqueue(&mut self, node: NodeId, view: &View, ctx: &mut Context<Self>) {
        let Some(connection) = self.connections.get_mut(&node) else { return };
        match connection.send_session(&SessionData { view, managers: &self.managers }) {
            SendState::Idle => {}
            SendState::Due => self.deliveries.push(node),
            SendState::Blocked(room) => {
                let session = connection.session().clone();
                ctx.spawn(room.into_actor(self).map(move |(), dispatcher, ctx| {
                    let connection = dispatcher.connections.get_mut(&node);
                    // A later session of the node has its own waits.
                    if let Some(connection) = connection.filter(|it| *it.session() == session) {
                        connection.wait_elapsed();
                        dispatcher.deliver([node], ctx);
                    }
                }));
            }
        }
    }
}
