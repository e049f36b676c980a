//! Creates the network keys when the first Docker engine joins, and rotates them.

use actix::{ActorFutureExt, AsyncContext, Context, WrapFuture};
use actors_placement::scheduler::is_engine;

use super::{
    Dispatcher,
    logic::network_keys::{ROTATION_INTERVAL, rotate},
    now,
};

impl Dispatcher {
    /// Makes the network keys due at once if there are none.
    pub(super) fn request_network_keys(&mut self) {
        let view = self.store.view();
        let cluster = view.default_cluster();
        if cluster.is_some_and(|cluster| cluster.rest.network_bootstrap_keys.is_empty()) {
            self.network_keys_due = self.network_keys_due.map(|_| now());
        }
    }

    /// Creates or rotates the network keys if that is due and the cluster has Docker engines. The
    /// nodes receive them because the cluster object changes.
    pub(super) fn rotate_network_keys(&mut self, ctx: &mut Context<Self>) {
        if self.network_keys_due.is_none_or(|due| now() < due) {
            return;
        }
        self.network_keys_due = Some(now() + ROTATION_INTERVAL);
        let view = self.store.view();
        let Some(cluster) = view.default_cluster() else { return };
        if !view.nodes().any(|node| is_engine(node)) {
            return;
        }
        let clock = cluster.rest.encryption_key_lamport_clock;
        let mut random = self.environment.entropy.key_generator(&mut self.random);
        let written = self.store.transact(move |tx| rotate(tx, clock, &mut random));
        self.network_keys_due = None;
        ctx.spawn(written.into_actor(self).map(|written, dispatcher, _| {
            dispatcher.network_keys_due = Some(match written {
                Ok(()) => now() + ROTATION_INTERVAL,
                Err(error) => {
                    tracing::warn!(%error, "network key rotation failed, retrying");
                    now()
                }
            });
        }));
    }
}
