//! The actor that keeps the process of the HTTP proxy running while the cluster has routes, and
//! gives it sockets, routes and local tasks (`docs/internals/design/http.md`).
//!
//! In a round, this keeper brings the proxy up to date and reads the proxy's status. Demand means
//! that a request waits for a sleeping service, which is a service that is scaled to zero tasks.

mod access_log;
mod driver;
mod logic;
#[cfg(test)]
mod tests;

use std::{os::unix::net, path::PathBuf, sync::Arc, time::Duration};

use actix::{Actor, AsyncContext, Context, Handler, Message, fut::wrap_future};
use actors_agent::agent::{AbortOnDrop, traits::ProxyChannels};
use actors_runtime::{
    supervised,
    supervision::{Address, Tree, fail},
};
use node_os::blocking::spawn_blocking;
use protocol::swarm::ProxyStatus;
use tokio::{
    io::AsyncReadExt,
    net::UnixStream,
    sync::watch,
    time::{Instant, sleep},
};

use self::{
    driver::{ProxyDriver, RoundOutcome},
    logic::{NextRound, RoundSchedule, UpdateReason},
};
use super::state::IngressState;

/// How many announcements of demand one read takes. A single round serves all of them.
const DEMAND_BUFFER_BYTES: usize = 256;

/// The files and channels of the HTTP proxy.
#[derive(Clone)]
pub struct HttpProxyConfig {
    /// The proxy ends when this folder is deleted.
    pub folder: PathBuf,
    pub access_log: PathBuf,
    pub channels: ProxyChannels,
}

/// Updates the proxy in rounds, one at a time.
pub(super) struct HttpKeeper {
    state: Arc<IngressState>,
    channels: ProxyChannels,
    address: Address<Self>,
    schedule: RoundSchedule,
    /// `None` while a round has the driver on another thread.
    driver: Option<ProxyDriver>,
    /// The running round, or the wait for the next poll.
    step: Option<AbortOnDrop>,
    /// Reads the proxy's announcements of requests for sleeping services.
    demand_reader: Option<AbortOnDrop>,
}

// Each of the five senders waits for the reply to its message.
supervised!(HttpKeeper, mailbox = 5);

/// Asks for a round. The message carries no state, because the round reads the newest one.
#[derive(Debug, Message)]
#[rtype(result = "()")]
struct UpdateProxy(UpdateReason);

/// What comes back from the thread of a round.
struct FinishedRound {
    driver: ProxyDriver,
    outcome: RoundOutcome,
    /// A new subscription to demand, if the keeper had none.
    demand: Option<net::UnixStream>,
}

impl Actor for HttpKeeper {
    type Context = Context<Self>;

    /// Subscribes to the table, the tasks and the relay's callers, and then starts the first round.
    /// In this order, no change is missed.
    fn started(&mut self, ctx: &mut Self::Context) {
        self.follow(&self.channels.table, UpdateReason::TableChanged, ctx);
        self.follow(&self.state.tasks, UpdateReason::TasksChanged, ctx);
        self.follow(&self.state.callers, UpdateReason::CallersChanged, ctx);

        self.start_round(ctx);
    }
}

impl Handler<UpdateProxy> for HttpKeeper {
    type Result = ();

    /// Starts a round if the schedule allows one now. Requests during a round are merged into one
    /// later round.
    fn handle(&mut self, UpdateProxy(reason): UpdateProxy, ctx: &mut Self::Context) {
        let next = self.schedule.request(reason);
        self.schedule_round(next, ctx);
    }
}

impl HttpKeeper {
    /// Starts the keeper in `tree`. First it takes over the sockets of a proxy that already runs,
    /// because the first task would otherwise open a second relay beside the relay of that proxy.
    /// The calling thread blocks until the proxy has answered or timed out.
    pub(super) fn start_in(tree: &Tree, state: Arc<IngressState>, config: HttpProxyConfig) {
        let mut first_driver = Some(ProxyDriver::adopt(state.clone(), config.clone()));

        tree.child_with_address("http-keeper", move |_, address| {
            // A keeper that restarts after a failure has lost the first driver.
            let adopt_again = || ProxyDriver::adopt(state.clone(), config.clone());
            Self {
                state: state.clone(),
                channels: config.channels.clone(),
                address: address.clone(),
                schedule: RoundSchedule::FIRST_ROUND,
                driver: Some(first_driver.take().unwrap_or_else(adopt_again)),
                step: None,
                demand_reader: None,
            }
        });
    }

    /// Requests a round whenever `value` changes, so that the proxy learns of the change before the
    /// next poll.
    fn follow<T: 'static>(
        &self,
        value: &watch::Sender<T>,
        reason: UpdateReason,
        ctx: &mut Context<Self>,
    ) {
        let mut changes = value.subscribe();
        let keeper = self.address.clone();

        ctx.spawn(wrap_future(async move {
            while changes.changed().await.is_ok() {
                keeper.send(UpdateProxy(reason)).await.ok();
            }
        }));
    }

    /// Starts the next round now, or sets the timer for it. Both replace `self.step`, which cancels
    /// any earlier timer.
    fn schedule_round(&mut self, next: NextRound, ctx: &mut Context<Self>) {
        match next {
            NextRound::Now => self.start_round(ctx),
            NextRound::After(delay) => {
                let keeper = self.address.clone();
                let poll = async move {
                    sleep(delay).await;
                    keeper.send(UpdateProxy(UpdateReason::PollDue)).await.ok();
                };
                self.step = Some(AbortOnDrop::spawn(ctx, poll, |_, (), _| {}));
            }
            NextRound::NotYet => {}
        }
    }

    /// Runs a round on another thread, because a proxy that hangs blocks its caller for seconds,
    /// and this thread forwards the connections of published ports.
    fn start_round(&mut self, ctx: &mut Context<Self>) {
        let mut driver = self.driver.take().expect("the schedule allows one round at a time");
        let is_subscribed = self.demand_reader.is_some();

        let began = Instant::now();
        let round = spawn_blocking(move || {
            let outcome = driver.run_round();
            let needs_subscription = outcome.has_answered && !is_subscribed;
            let demand = if needs_subscription { driver.subscribe_to_demand().ok() } else { None };
            FinishedRound { driver, outcome, demand }
        });

        self.step = Some(AbortOnDrop::spawn(ctx, round, move |keeper, joined, ctx| match joined {
            Ok(round) => keeper.finish_round(round, began.elapsed(), ctx),
            Err(panic) => fail(&panic),
        }));
    }

    /// Continues on the actor's thread after a round, which has taken the time `duration`. For the schedule, the round
    /// ends only after a rest.
    fn finish_round(&mut self, round: FinishedRound, duration: Duration, ctx: &mut Context<Self>) {
        self.driver = Some(round.driver);
        self.publish(round.outcome.status);
        if let Some(subscription) = round.demand {
            self.follow_demand(subscription, ctx);
        }

        let poll_interval = round.outcome.poll_interval;
        let rest = sleep(logic::rest_after(duration));
        self.step = Some(AbortOnDrop::spawn(ctx, rest, move |keeper, (), ctx| {
            let next = keeper.schedule.finish(poll_interval);
            keeper.schedule_round(next, ctx);
        }));
    }

    /// Passes the status to the agent. An error is logged when it changes, not in every round.
    fn publish(&self, status: ProxyStatus) {
        let error = status.error.clone();
        // That part belongs to the challenge server, which runs on the same thread.
        let dns = self.channels.status.borrow().dns.clone();
        let before = self.channels.status.send_replace(ProxyStatus { dns, ..status });

        if !error.is_empty() && before.error != error {
            tracing::warn!(error, "HTTP proxy has a problem, retrying");
        }
    }

    /// Turns announcements of demand into messages until the proxy closes the subscription. The
    /// next round then subscribes again.
    fn follow_demand(&mut self, subscription: net::UnixStream, ctx: &mut Context<Self>) {
        let Ok(mut proxy) = UnixStream::from_std(subscription) else { return };
        let keeper = self.address.clone();
        let reading = async move {
            while proxy.read(&mut [0; DEMAND_BUFFER_BYTES]).await.is_ok_and(|count| count > 0) {
                keeper.send(UpdateProxy(UpdateReason::ServiceDemanded)).await.ok();
            }
        };

        self.demand_reader =
            Some(AbortOnDrop::spawn(ctx, reading, |keeper, (), _| keeper.demand_reader = None));
    }
}
