//! The certificates of HTTP routes: the leader's loop that orders and renews them, and what
//! operators see of routes.
//!
//! A *step* is one action for the certificate of a host, such as an order. A *plan* selects the steps that are due.

mod logic;
pub mod overview;
mod steps;
#[cfg(test)]
mod tests;
pub mod traits;

use std::{mem, rc::Rc, sync::Arc, time::Duration};

use actix::{Actor, ActorFutureExt, AsyncContext, Context, Handler, SpawnHandle, fut::wrap_future};
use actors_runtime::{environment::Clock, supervised, supervision::Address};
use actors_sessions::node_calls::NodeCalls;
use actors_state::store::{Changes, ObjectChange, Store, StoreEvent, state_key};
use protocol::{objects::Service, swarm::HostCertificate};

pub use self::logic::listening_nodes;
use self::{
    logic::plan::{CertificateStep, RunningSteps, plan},
    steps::StepRunner,
    traits::SharedAuthorities,
};

/// How long changes are collected for one plan.
const PLAN_DELAY: Duration = Duration::from_millis(50);

/// The actor of the certificate loop. It runs one step at a time for each host.
pub struct CertificateKeeper {
    runner: Rc<StepRunner>,
    running: RunningSteps,
    is_plan_scheduled: bool,
    /// Fires when the next step becomes due.
    timer: Option<SpawnHandle>,
}

supervised!(CertificateKeeper, mailbox = 1024);

impl CertificateKeeper {
    /// Creates the loop of the leader. The first event of the store starts its first plan.
    pub fn new(
        store: Store,
        clock: Arc<dyn Clock>,
        authorities: SharedAuthorities,
        node_calls: NodeCalls,
        own: &Address<Self>,
    ) -> Self {
        store.subscribe("certificates", own.recipient());
        let runner =
            StepRunner { store, clock, authorities, node_calls, registration: Default::default() };
        Self {
            runner: Rc::new(runner),
            running: RunningSteps::new(),
            is_plan_scheduled: false,
            timer: None,
        }
    }

    /// Plans after a short delay, so that a burst of changes costs one plan.
    fn plan_soon(&mut self, ctx: &mut Context<Self>) {
        if !self.is_plan_scheduled {
            self.is_plan_scheduled = true;
            ctx.run_later(PLAN_DELAY, Self::run_plan);
        }
    }

    /// Starts the steps that are due, and sets the timer for the next step. Each plan covers all hosts, so its timer
    /// replaces that of the previous plan.
    fn run_plan(&mut self, ctx: &mut Context<Self>) {
        self.is_plan_scheduled = false;
        let view = self.runner.store.view();
        let plan = plan(&view, &self.running, self.runner.now());

        for due in plan.starts {
            self.start_step(due.host.to_owned(), due.step, ctx);
        }

        let timer = plan.wait.map(|wait| ctx.run_later(wait, Self::plan_soon));
        if let Some(previous) = mem::replace(&mut self.timer, timer) {
            ctx.cancel_future(previous);
        }
    }

    /// Runs a step in the background, and plans again when the step ends: the number of running steps is limited, so
    /// other steps may be waiting.
    fn start_step(&mut self, host: String, step: CertificateStep, ctx: &mut Context<Self>) {
        self.running.insert(host.clone(), step);

        let work = self.runner.clone().run(host.clone(), step);
        ctx.spawn(wrap_future::<_, Self>(work).map(move |(), keeper, ctx| {
            keeper.running.remove(&host);
            keeper.plan_soon(ctx);
        }));
    }
}

impl Actor for CertificateKeeper {
    type Context = Context<Self>;
}

impl Handler<StoreEvent> for CertificateKeeper {
    type Result = ();

    /// Plans again after a change that may make a step due. A resync does not say what has changed, so it always
    /// needs a plan.
    fn handle(&mut self, event: StoreEvent, ctx: &mut Self::Context) {
        let needs_plan = match event {
            StoreEvent::Committed { changes, .. } => can_affect_plan(&changes),
            StoreEvent::Resync { .. } => true,
        };
        if needs_plan {
            self.plan_soon(ctx);
        }
    }
}

/// Whether the changes touch the cluster's settings, a secret, the routes of a service, or a certificate.
fn can_affect_plan(changes: &Changes) -> bool {
    !changes.clusters.is_empty()
        || !changes.secrets.is_empty()
        || changes.services.values().any(changes_routes)
        || changes.resources.keys().any(|id| state_key::<HostCertificate>(id).is_some())
}

fn changes_routes(change: &ObjectChange<Service>) -> bool {
    let mut versions = change.before.iter().chain(&change.after);
    let has_routes = versions.any(|service| !service.spec.http.is_empty());

    has_routes
        && (change.is_creation_or_removal()
            || change.may_have_changed(|service| &service.spec.http))
}
