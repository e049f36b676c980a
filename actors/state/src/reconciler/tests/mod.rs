//! How many keys a pass evaluates and a transaction receives, with a reconciler that only counts.

mod example;
mod retries;
mod warning;

use std::{cell::RefCell, rc::Rc, time::Duration};

use actors_runtime::{
    environment::testing::environment,
    supervision::{ActorRegistry, RestartBudget, Tree},
};
use protocol::{objects::Secret, wire};
use tokio::{task::LocalSet, time::sleep};

use super::*;

/// A reconciler that needs every key from `first_needed` on and reads none of them from the store.
/// It behaves as if the store contained `objects` objects.
#[derive(Clone)]
struct Counter {
    /// Fills the queue at the start.
    begin: Rc<BeginFn>,
    objects: usize,
    first_needed: usize,
    /// The key whose result exceeds the size limit of a transaction.
    heavy: Option<usize>,
    /// Lower keys are enqueued again as soon as they are written, in the first `AGAIN_MAX`
    /// transactions.
    endless: usize,
    /// How many keys fit into a transaction.
    room: usize,
    counts: Rc<RefCell<Counts>>,
}

/// The number of transactions after which no key is enqueued again.
const AGAIN_MAX: usize = 100;

/// The calls that the reconciler has received.
#[derive(Debug, Default, PartialEq)]
struct Counts {
    /// The number of keys that each transaction received.
    handed_over: Vec<usize>,
    /// The keys that fit into each transaction.
    written: Vec<BTreeSet<usize>>,
    /// The keys that each pass evaluated. After every pass, the actor asks for the timer.
    looked_at: Vec<Vec<usize>>,
}

type BeginFn = dyn Fn(&mut WorkQueue<usize>);

impl Counter {
    fn new(begin: impl Fn(&mut WorkQueue<usize>) + 'static) -> Self {
        let (objects, first_needed, heavy, endless, room) = (0, 0, None, 0, KEYS_MAX);
        let (begin, counts) = (Rc::new(begin), Rc::default());
        Self { begin, objects, first_needed, heavy, endless, room, counts }
    }
}

impl Reconciler for Counter {
    type Key = usize;

    const NAME: &'static str = "counter";

    fn on_changes(&mut self, _: &View, _: &Changes, _: &mut WorkQueue<usize>) {}

    fn on_resync(&mut self, _: &View, queue: &mut WorkQueue<usize>) {
        (self.begin)(queue);
    }

    fn wake_at(&self) -> Option<Instant> {
        self.counts.borrow_mut().looked_at.push(Vec::new());
        None
    }

    fn scan(&mut self, _: &View, after: Option<&Id>, count: usize) -> KeyPage<usize> {
        assert!(count <= KEYS_PER_PASS_MAX);
        let first = after.map_or(0, |id| id.as_str().parse::<usize>().expect("a number") + 1);
        let keys: BTreeSet<_> = (first..self.objects).take(count).collect();
        let last = keys.last().filter(|_| keys.len() == count);
        let last = last.map(|last| Id::from(format!("{last:09}").as_str()));
        KeyPage { keys, last }
    }

    fn is_needed(&self, _: &View, key: &usize) -> bool {
        self.counts.borrow_mut().looked_at.last_mut().expect("a handler").push(*key);
        *key >= self.first_needed
    }

    fn reconcile(
        &mut self,
        mut keys: BTreeSet<usize>,
        context: ReconcileContext<'_, usize>,
    ) -> ReconcileFn<usize> {
        self.counts.borrow_mut().handed_over.push(keys.len());
        let is_heavy = self.heavy.is_some_and(|heavy| keys.contains(&heavy));
        let is_over = self.counts.borrow().handed_over.len() > AGAIN_MAX;
        let endless = if is_over { 0 } else { self.endless };
        let left = keys.iter().nth(self.room).copied().map(|first| keys.split_off(&first));
        context.queue.enqueue(keys.iter().filter(|key| **key < endless).copied());
        self.counts.borrow_mut().written.push(keys);
        Box::new(move |tx| {
            if is_heavy {
                let labels = [("x".to_owned(), "y".repeat(2 << 20))].into();
                let annotations = wire::Annotations { labels, ..Default::default() };
                let spec =
                    wire::SecretSpec { annotations: Some(annotations), ..Default::default() };
                let (id, spec) = ("heavy".to_owned(), Some(spec));
                tx.create(Secret::from(wire::Secret { id, spec, ..Default::default() }))?;
            }
            Ok(left.unwrap_or_default())
        })
    }
}

/// Runs a reconciler for a while, with a queue that `begin` has filled, and returns its counts.
fn counts(
    objects: usize,
    first_needed: usize,
    begin: impl Fn(&mut WorkQueue<usize>) + 'static,
    during: Duration,
) -> Counts {
    counts_of(&Counter { objects, first_needed, ..Counter::new(begin) }, during)
}

fn counts_of(counter: &Counter, during: Duration) -> Counts {
    run(async |tree| {
        let (store, counter) = (store::testing::start(tree, View::default()), counter.clone());
        ControlLoop::start(tree, &store, &environment(), move |_| counter.clone());
        sleep(during).await;
    });
    counter.counts.take()
}

/// Runs a test on a paused clock.
fn run(test: impl AsyncFnOnce(&Tree)) {
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
    LocalSet::new().block_on(&runtime.expect("a runtime"), async {
        let budget = RestartBudget { restarts: 5, window: Duration::from_secs(60) };
        let tree = Tree::root("test", budget, ActorRegistry::default(), |_| {});
        test(&tree).await;
        tree.stop().await;
    });
}

/// Returns the number of keys that each transaction receives if `due` keys are pending.
fn handed_over(due: usize, first_needed: usize) -> Vec<usize> {
    let begin = move |queue: &mut WorkQueue<usize>| queue.enqueue(0..due);
    counts(0, first_needed, begin, Duration::from_secs(1)).handed_over
}

#[test]
fn transaction_receives_a_limited_number_of_keys() {
    assert_eq!(handed_over(3, 0), [3]);
    assert_eq!(handed_over(2 * KEYS_MAX + 1, 0), [KEYS_MAX, KEYS_MAX, 1]);
}

#[test]
fn needed_keys_are_found_after_any_number_of_others() {
    assert_eq!(handed_over(3 * KEYS_PER_PASS_MAX, 3 * KEYS_PER_PASS_MAX - 2), [2]);
    assert_eq!(handed_over(3 * KEYS_PER_PASS_MAX, usize::MAX), [0_usize; 0]);
}

#[test]
fn oversized_key_is_dropped_and_delays_no_others() {
    let counter = Counter {
        heavy: Some(5),
        ..Counter::new(move |queue| {
            queue.enqueue(0..8);
        })
    };
    let counts = counts_of(&counter, Duration::from_secs(1));
    assert_eq!(counts.handed_over, [8, 4, 4, 2, 1, 3, 1, 1, 1]);
}

/// Checks that every object was evaluated in order, `times` times, and never too many in one pass.
#[track_caller]
fn check_walk(counts: &Counts, objects: usize, times: usize) {
    let most = counts.looked_at.iter().map(Vec::len).max().unwrap_or_default();
    assert!(most <= KEYS_PER_PASS_MAX, "one pass evaluated {most}");
    let looked_at: Vec<_> = counts.looked_at.iter().flatten().copied().collect();
    let all: Vec<_> = (0..times).flat_map(|_| 0..objects).collect();
    assert!(looked_at == all, "{} evaluated of {}", looked_at.len(), all.len());
}

#[test]
fn store_of_any_size_is_scanned_in_limited_passes() {
    for objects in [0, 1, KEYS_PER_PASS_MAX, KEYS_PER_PASS_MAX + 1, 20 * KEYS_PER_PASS_MAX + 7] {
        let counts = counts(objects, usize::MAX, WorkQueue::enqueue_all, Duration::from_secs(1));
        check_walk(&counts, objects, 1);
        assert_eq!(counts.handed_over, [0; 0]);
    }
}

#[test]
fn changes_of_a_pass_are_written_before_the_scan_continues() {
    let (objects, needed) = (3 * KEYS_PER_PASS_MAX, KEYS_MAX + 1);
    let begin = WorkQueue::enqueue_all;
    let counts = counts(objects, objects - needed, begin, Duration::from_secs(1));
    assert_eq!(counts.handed_over, [KEYS_MAX, 1]);
    check_walk(&counts, objects, 1);
}

/// The queue never becomes empty. The scan continues anyway, and its changes are written.
#[test]
fn continuously_enqueued_keys_do_not_block_a_scan() {
    let (endless, objects) = (3 * KEYS_MAX, 20 * KEYS_MAX);
    let counter = Counter {
        objects,
        endless,
        ..Counter::new(move |queue| {
            queue.enqueue(0..endless);
            queue.enqueue_all();
        })
    };
    let counts = counts_of(&counter, Duration::from_secs(1));
    let meanwhile = counts.looked_at.iter().take(2 * AGAIN_MAX).flatten();
    assert_eq!(meanwhile.collect::<BTreeSet<_>>().len(), objects, "every object was evaluated");
    let most = counts.looked_at.iter().map(Vec::len).max();
    assert!(most <= Some(KEYS_PER_PASS_MAX), "one pass evaluated {most:?}");
    assert!(counts.handed_over.iter().all(|count| *count <= KEYS_MAX));
}

/// Every key is written once before any key is written twice, whether the limit of a pass or of a
/// transaction applies.
#[test]
fn continuously_enqueued_keys_do_not_starve_others() {
    for (endless, room) in [(3 * KEYS_MAX, KEYS_MAX), (3 * KEYS_MAX, 100), (KEYS_MAX, 150)] {
        let due = endless + 1;
        let counter = Counter {
            endless,
            room,
            ..Counter::new(move |queue| {
                queue.enqueue(0..due);
            })
        };
        let counts = counts_of(&counter, Duration::from_secs(1));
        let round = counts.written.iter().take(due.div_ceil(room)).flatten();
        let round: BTreeSet<_> = round.copied().collect();
        assert_eq!(round.len(), due, "{due} keys, {room} per transaction");
    }
}

#[test]
fn periodic_resync_scans_in_limited_passes() {
    let objects = 5 * KEYS_PER_PASS_MAX + 7;
    let counts = counts(objects, usize::MAX, |_| {}, 2 * RESYNC_INTERVAL + Duration::from_secs(1));
    check_walk(&counts, objects, 2);
}

#[test]
fn scan_that_is_requested_again_ends_at_its_position_of_that_time() {
    let id = |number: usize| Id::from(format!("{number:09}").as_str());
    let mut queue = WorkQueue::<usize>::default();
    let mut step = |last: Option<usize>, asked_again: bool| {
        if asked_again {
            queue.enqueue_all();
        }
        let scan = queue.resync_scan.take()?;
        let after = scan.after.clone();
        queue.resync_scan = scan.behind(last.map(id));
        Some(after)
    };
    assert_eq!(step(Some(3), true), Some(None), "from the start");
    assert_eq!(step(Some(6), true), Some(Some(id(3))), "it continues at its position");
    assert_eq!(step(None, false), Some(Some(id(6))));
    assert_eq!(step(Some(2), false), Some(None), "the objects before that position follow");
    assert_eq!(step(Some(4), true), Some(Some(id(2))), "requested in the second round");
    assert_eq!(step(None, false), Some(Some(id(4))));
    assert_eq!(step(Some(2), false), Some(None));
    assert_eq!(step(None, false), None, "everything was scanned since the last request");
}
