//! Restarts, budgets and permits, on the paused clock.

use std::{
    cell::{Cell, RefCell},
    rc::Rc,
    time::Duration,
};

use actix::{Actor, AsyncContext, Context, Handler, Message};
use futures_util::FutureExt;
use proptest::prelude::*;
use tokio::{task::LocalSet, time::sleep};

use super::{
    ActorRegistry, ActorState, Closed, ExponentialBackoff, Incarnation, RestartBudget, Tree,
    TreeFailed, TrySendError,
    logic::{FailureWindow, RESTART_BACKOFF, SupervisionDecision},
    testing::{PanicPoint, schedule_panic},
};
use crate::supervised;

const BUDGET: RestartBudget = RestartBudget { restarts: 3, window: Duration::from_secs(60) };

/// What a test shares with all incarnations of its actor.
#[derive(Clone, Default)]
struct Shared {
    lives: Rc<RefCell<Vec<u64>>>,
    ticks: Rc<Cell<u32>>,
    factory_fails: Rc<Cell<bool>>,
}

struct Probe {
    life: Incarnation,
    shared: Shared,
}

impl Actor for Probe {
    type Context = Context<Self>;

    fn started(&mut self, _: &mut Context<Self>) {
        self.shared.lives.borrow_mut().push(self.life.0);
    }
}

supervised!(Probe, mailbox = 4);

#[derive(Clone, Message)]
#[rtype(result = "u64")]
struct WhichLife;

#[derive(Message)]
#[rtype(result = "()")]
struct Die;

#[derive(Message)]
#[rtype(result = "()")]
struct StopYourself;

#[derive(Message)]
#[rtype(result = "()")]
struct TickLater(Duration);

impl Handler<WhichLife> for Probe {
    type Result = u64;

    fn handle(&mut self, _: WhichLife, _: &mut Context<Self>) -> u64 {
        self.life.0
    }
}

impl Handler<Die> for Probe {
    type Result = ();

    fn handle(&mut self, _: Die, _: &mut Context<Self>) {
        super::fail(&"told to die");
    }
}

impl Handler<StopYourself> for Probe {
    type Result = ();

    fn handle(&mut self, _: StopYourself, ctx: &mut Context<Self>) {
        actix::ActorContext::stop(ctx);
    }
}

impl Handler<TickLater> for Probe {
    type Result = ();

    fn handle(&mut self, TickLater(after): TickLater, ctx: &mut Context<Self>) {
        ctx.run_later(after, |probe, _| probe.shared.ticks.set(probe.shared.ticks.get() + 1));
    }
}

impl Shared {
    fn factory(&self) -> impl FnMut(Incarnation) -> Probe + 'static {
        let shared = self.clone();
        move |life| {
            assert!(!shared.factory_fails.get(), "the factory fails");
            Probe { life, shared: shared.clone() }
        }
    }
}

fn simulate<T>(test: impl AsyncFnOnce() -> T) -> T {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .build()
        .unwrap();
    LocalSet::new().block_on(&runtime, test())
}

type LostTrees = Rc<RefCell<Vec<TreeFailed>>>;

fn root(registry: &ActorRegistry) -> (Tree, LostTrees) {
    let lost = LostTrees::default();
    let list = lost.clone();
    let tree =
        Tree::root("root", BUDGET, registry.clone(), move |tree| list.borrow_mut().push(tree));
    (tree, lost)
}

#[test]
fn panicked_actor_restarts_behind_the_same_address() {
    simulate(async || {
        let (shared, registry) = (Shared::default(), ActorRegistry::default());
        let probe = root(&registry).0.child("probe", shared.factory());
        assert_eq!(probe.send(WhichLife).await, Ok(0));
        let (killed, queued) = (probe.send(Die), probe.send(WhichLife));
        let (killed, queued) = tokio::join!(killed, queued);
        assert_eq!(killed, Err(Closed), "the message that caused the panic has no reply");
        assert_eq!(queued, Ok(1), "the next incarnation handles queued messages");
        let report = &registry.report()[0];
        assert_eq!((&*report.path, report.restarts), ("root/probe", 1));
        assert_eq!(report.last_failure.as_deref(), Some("told to die"));
        assert_eq!(report.state, ActorState::Running);
    });
}

#[test]
fn message_is_repeated_until_it_is_handled_or_the_actor_has_stopped() {
    simulate(async || {
        let (tree, _) = root(&ActorRegistry::default());
        let probe = tree.child("probe", Shared::default().factory()).recipient();
        schedule_panic("root/probe", PanicPoint::BeforeHandling);
        assert_eq!(probe.send_until_handled(WhichLife).await, Ok(1));
        schedule_panic("root/probe", PanicPoint::BeforeHandling);
        assert_eq!(probe.send(WhichLife).await, Err(Closed));
        tree.stop().await;
        assert_eq!(probe.send_until_handled(WhichLife).await, Err(Closed));
    });
}

#[test]
fn unrequested_stop_counts_as_failure() {
    simulate(async || {
        let (shared, registry) = (Shared::default(), ActorRegistry::default());
        let probe = root(&registry).0.child("probe", shared.factory());
        probe.send(StopYourself).await.ok();
        assert_eq!(probe.send(WhichLife).await, Ok(1));
    });
}

#[test]
fn panicking_factory_is_retried() {
    simulate(async || {
        let (shared, registry) = (Shared::default(), ActorRegistry::default());
        shared.factory_fails.set(true);
        let probe = root(&registry).0.child("probe", shared.factory());
        let asked = probe.send(WhichLife);
        sleep(Duration::from_millis(15)).await;
        shared.factory_fails.set(false);
        assert_eq!(asked.await, Ok(2), "the first two incarnations did not start");
    });
}

#[test]
fn timers_of_failed_incarnation_do_not_fire_in_the_next_one() {
    simulate(async || {
        let (shared, registry) = (Shared::default(), ActorRegistry::default());
        let probe = root(&registry).0.child("probe", shared.factory());
        probe.send(TickLater(Duration::from_secs(1))).await.unwrap();
        probe.send(Die).await.ok();
        sleep(Duration::from_secs(2)).await;
        assert_eq!((probe.send(WhichLife).await, shared.ticks.get()), (Ok(1), 0));
    });
}

#[test]
fn exhausted_budget_restarts_the_whole_tree_in_order() {
    simulate(async || {
        let (first, second, registry) =
            (Shared::default(), Shared::default(), ActorRegistry::default());
        let (tree, lost) = root(&registry);
        let quiet = tree.child("quiet", first.factory());
        let failing = tree.child("failing", second.factory());
        for _ in 0..=BUDGET.restarts {
            failing.send(Die).await.ok();
        }
        assert_eq!(failing.send(WhichLife).await, Ok(4));
        assert_eq!(quiet.send(WhichLife).await, Ok(1), "its sibling was restarted with it");
        assert!(lost.borrow().is_empty());
    });
}

#[test]
fn tree_that_keeps_failing_restarts_its_parent_until_the_root_fails() {
    simulate(async || {
        let (outer, inner, registry) =
            (Shared::default(), Shared::default(), ActorRegistry::default());
        let (tree, lost) = root(&registry);
        let quiet = tree.child("quiet", outer.factory());
        let failing = tree.subtree("inner", BUDGET).child("failing", inner.factory());
        while lost.borrow().is_empty() {
            failing.send(Die).await.ok();
            sleep(Duration::from_millis(1)).await;
        }
        assert!(outer.lives.borrow().len() > 1, "the parent was restarted before it failed");
        let lost = lost.take();
        assert_eq!((&*lost[0].tree, &*lost[0].reason), ("root", "told to die"));
        assert_eq!(quiet.send(WhichLife).await, Err(Closed));
        assert!(matches!(failing.try_send(Die), Err(TrySendError::Closed(Die))));
    });
}

#[test]
fn tree_with_one_child_fails_when_its_budget_is_exhausted() {
    simulate(async || {
        let (shared, registry) = (Shared::default(), ActorRegistry::default());
        let (tree, lost) = root(&registry);
        let failing = tree.child("failing", shared.factory());
        while lost.borrow().is_empty() {
            failing.send(Die).await.ok();
            sleep(Duration::from_millis(1)).await;
        }
        assert_eq!(*shared.lives.borrow(), [0, 1, 2, 3], "one start and three restarts");
    });
}

#[test]
fn stopped_tree_is_removed_from_its_parent() {
    simulate(async || {
        let registry = ActorRegistry::default();
        let (tree, _) = root(&registry);
        let inner = tree.subtree("inner", BUDGET);
        inner.child("quiet", Shared::default().factory());
        inner.stop().await;
        assert!(tree.has_no_members());
    });
}

#[test]
fn children_of_one_for_all_tree_restart_together() {
    simulate(async || {
        let (first, second, registry) =
            (Shared::default(), Shared::default(), ActorRegistry::default());
        let (tree, lost) = root(&registry);
        let unit = tree.one_for_all("unit", BUDGET);
        let quiet = unit.child("quiet", first.factory());
        let failing = unit.child("failing", second.factory());
        let (killed, queued) = tokio::join!(failing.send(Die), quiet.send(WhichLife));
        assert_eq!((killed, queued), (Err(Closed), Ok(0)));
        assert_eq!((quiet.send(WhichLife).await, failing.send(WhichLife).await), (Ok(1), Ok(1)));
        assert!(lost.borrow().is_empty());
    });
}

#[test]
fn mailbox_capacity_covers_all_clones_and_permits_are_released() {
    simulate(async || {
        let (shared, registry) = (Shared::default(), ActorRegistry::default());
        let (tree, _) = root(&registry);
        let probe = tree.child("probe", shared.factory());
        for round in 0..3 {
            for _ in 0..4 {
                probe.clone().try_send(WhichLife).unwrap();
            }
            assert!(matches!(probe.clone().try_send(WhichLife), Err(TrySendError::Full(_))));
            assert_eq!(registry.report()[0].mailbox_depth, 4);
            if round == 1 {
                drop(probe.send(WhichLife));
            }
            assert!(probe.send(WhichLife).await.is_ok(), "a sender waits for a permit");
            assert_eq!(registry.report()[0].mailbox_depth, 0);
        }
        assert_eq!(registry.report()[0].messages_handled, 15);
        probe.try_send(Die).unwrap();
        probe.try_send(WhichLife).unwrap();
        assert!(probe.send(WhichLife).await.is_ok());
        assert_eq!(registry.report()[0].mailbox_depth, 0, "a failure releases its permit");
    });
}

#[test]
fn cancelled_stop_can_be_repeated() {
    simulate(async || {
        let registry = ActorRegistry::default();
        let (tree, _) = root(&registry);
        tree.child("first", Shared::default().factory());
        tree.subtree("inner", BUDGET).child("second", Shared::default().factory());
        sleep(Duration::from_millis(1)).await;
        assert!(tree.stop().now_or_never().is_none(), "a child takes time to stop");
        tree.stop().await;
        assert!(registry.report().is_empty() && tree.has_no_members());
    });
}

#[test]
fn stopped_tree_closes_pending_calls_and_leaves_the_registry() {
    simulate(async || {
        let (shared, registry) = (Shared::default(), ActorRegistry::default());
        let (tree, lost) = root(&registry);
        let probe = tree.child("probe", shared.factory());
        probe.send(WhichLife).await.unwrap();
        let waiting: Vec<_> = (0..9).map(|_| probe.send(WhichLife)).collect();
        tree.stop().await;
        for answer in waiting {
            assert_eq!(answer.await, Err(Closed));
        }
        assert!(registry.report().is_empty() && lost.borrow().is_empty());
    });
}

#[test]
fn aborted_tree_ends_immediately() {
    simulate(async || {
        let (shared, registry) = (Shared::default(), ActorRegistry::default());
        let (tree, _) = root(&registry);
        let probe = tree.child("probe", shared.factory());
        probe.send(TickLater(Duration::from_secs(1))).await.unwrap();
        tree.abort();
        sleep(Duration::from_secs(2)).await;
        assert_eq!((probe.send(WhichLife).await, shared.ticks.get()), (Err(Closed), 0));
    });
}

#[test]
fn another_thread_may_send() {
    simulate(async || {
        let (shared, registry) = (Shared::default(), ActorRegistry::default());
        let probe = root(&registry).0.child("probe", shared.factory());
        let asked = std::thread::spawn(move || probe.send(WhichLife)).join().unwrap();
        assert_eq!(asked.await, Ok(0));
    });
}

#[test]
fn delay_doubles_up_to_its_limit() {
    let (first, max) = (Duration::from_millis(100), Duration::from_secs(1));
    let backoff = ExponentialBackoff { first, max };
    let delays = [1, 2, 3, 4, 5, 32, u32::MAX].map(|failures| backoff.delay(failures).as_millis());
    assert_eq!(delays, [100, 200, 400, 800, 1_000, 1_000, 1_000]);
}

#[test]
fn back_off_doubles_and_resets_after_the_window() {
    let mut window = FailureWindow::new(BUDGET);
    let (second, first) = (Duration::from_secs(1), RESTART_BACKOFF.first);
    assert_eq!(window.record(second), SupervisionDecision::Restart(first));
    assert_eq!(window.record(2 * second), SupervisionDecision::Restart(2 * first));
    assert_eq!(window.record(3 * second), SupervisionDecision::Restart(4 * first));
    assert_eq!(window.record(4 * second), SupervisionDecision::Escalate);
    assert_eq!(window.record(200 * second), SupervisionDecision::Restart(first));
}

proptest! {
    /// No window contains more restarts than the budget allows, and every back-off is within its
    /// bounds.
    #[test]
    fn no_window_holds_more_restarts_than_the_budget(
        restarts in 0_u32..20,
        gaps in prop::collection::vec(0_u64..30_000, 0..200),
    ) {
        let budget = RestartBudget { restarts, window: Duration::from_secs(60) };
        let mut window = FailureWindow::new(budget);
        let (mut now, mut good) = (Duration::ZERO, Vec::new());
        for gap in gaps {
            now += Duration::from_millis(gap);
            match window.record(now) {
                SupervisionDecision::Restart(after) => {
                    let ExponentialBackoff { first, max } = RESTART_BACKOFF;
                    prop_assert!((first..=max).contains(&after));
                    good.push(now);
                    let recent = good.iter().filter(|time| now - **time <= budget.window);
                    prop_assert!(recent.count() <= restarts as usize);
                }
                SupervisionDecision::Escalate => good.clear(),
            }
        }
    }
}

#[test]
fn scheduled_panic_occurs_before_or_after_the_handler() {
    use super::testing::{
        PanicCounts, PanicPoint, cancel_panics, schedule_panic, take_panic_counts,
    };
    simulate(async || {
        let (shared, registry) = (Shared::default(), ActorRegistry::default());
        let (tree, _) = root(&registry);
        let actor = tree.child("probe", shared.factory());
        let path = registry.report()[0].path.clone();
        for (number, when) in [(0, PanicPoint::BeforeHandling), (1, PanicPoint::AfterHandling)] {
            assert_eq!(actor.send(WhichLife).await, Ok(number));
            schedule_panic(&path, when);
            let answer = actor.send(WhichLife).await;
            assert_eq!(
                answer.is_ok(),
                when == PanicPoint::AfterHandling,
                "it replied before it failed"
            );
        }
        assert_eq!(actor.send(WhichLife).await, Ok(2));
        assert_eq!(take_panic_counts(), PanicCounts { before_handling: 1, after_handling: 1 });
        schedule_panic(&path, PanicPoint::BeforeHandling);
        cancel_panics(&path);
        assert_eq!(actor.send(WhichLife).await, Ok(2));
        assert_eq!(take_panic_counts(), PanicCounts::default());
    });
}
