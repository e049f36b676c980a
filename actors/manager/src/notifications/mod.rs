//! Notifications: tells a chat when problems begin and end, and tells an outside service that the cluster lives.
//!
//! A *notice* is the beginning or the end of one problem, and a *message* bundles notices. The *ledger* in the store has
//! the problems that were announced, and the notices that are not delivered yet, so a new leader continues from there.

pub mod logic;
mod rounds;
#[cfg(test)]
mod tests;
pub mod traits;

use std::{sync::Arc, time::Duration};

use actix::{Actor, AsyncContext, Context, fut::wrap_future};
use actors_runtime::{environment::Clock, supervised, supervision::Recipient};
use actors_state::{
    raft::{LeaderLocation, RaftGroup},
    store::Store,
};
use tokio::time::sleep;

use self::{rounds::TermNotifier, traits::SharedWebhooks};
use crate::problem_list::ListProblems;

/// The pause between two looks at the problems.
const ROUND_INTERVAL: Duration = Duration::from_secs(5);

/// What the notifier works with.
#[derive(Clone)]
pub struct NotifierDependencies {
    pub store: Store,
    pub group: RaftGroup,
    pub problems: Recipient<ListProblems>,
    pub webhooks: SharedWebhooks,
    pub clock: Arc<dyn Clock>,
}

/// The actor that sends notifications. It runs on every manager, and acts only on the leader.
pub struct Notifier(NotifierDependencies);

supervised!(Notifier, mailbox = 1);

impl Notifier {
    pub fn new(dependencies: NotifierDependencies) -> Self {
        Self(dependencies)
    }
}

impl Actor for Notifier {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        ctx.spawn(wrap_future(run_rounds(self.0.clone())));
    }
}

async fn run_rounds(dependencies: NotifierDependencies) {
    let leading_term = || {
        let status = dependencies.group.status();
        (status.leader() == LeaderLocation::Local).then_some(status.term)
    };

    loop {
        if let Some(term) = leading_term() {
            let mut notifier = TermNotifier::new(dependencies.clone());

            while leading_term() == Some(term) {
                notifier.run_round().await;
                sleep(ROUND_INTERVAL).await;
            }
        } else {
            sleep(ROUND_INTERVAL).await;
        }
    }
}
