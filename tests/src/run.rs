//! One run: faults under all checkers, then recovery, then a check of every invariant.

use std::{
    any::Any,
    cell::{Cell, RefCell},
    collections::{BTreeMap, BTreeSet},
    fmt,
    panic::{self, AssertUnwindSafe, catch_unwind},
    rc::Rc,
    sync::Once,
    time::{Duration, Instant as WallInstant},
};

use actors::supervision::testing::{PANIC_REASON, cancel_panics, listen, take_panic_counts};
use tokio::{
    runtime::Builder,
    task::LocalSet,
    time::{Instant, sleep},
};

use crate::{
    checkers::{Checkers, identities, progress, removed, replicas},
    cluster::{Cluster, FOUNDERS, MACHINES},
    fault_plan::{self, Fault, FaultCategory, FaultKind},
    faults,
    fleet::{AGENTS, agent_id},
    identity::{machine_runner, node_operator},
    membership,
    operator::{operate, resume_updates},
    oracle::{ClientResult, Oracle},
    routers,
    trace::{Event, Filter, Trace},
    worker::Worker,
    workload,
};

/// The number of clients.
const CLIENTS: u64 = 3;

/// How long a cluster may take after the last fault until it accepts writes and its members agree.
const CONVERGENCE_TIMEOUT: Duration = Duration::from_secs(60);

/// How long it may take with control loops until all updates and jobs have ended, too.
const CONVERGENCE_TIMEOUT_WITH_LOOPS: Duration = Duration::from_secs(120);

/// More attempts than fit into that time.
const ATTEMPTS_MAX: u64 = 1_000;

/// One of this many runs with agents ends with a suspected partition. Under other faults, no leader leads
/// long enough to suspect one.
const SUSPECTED_PARTITION_INTERVAL: u64 = 4;
/// How long most agents are cut off for this.
const SILENT_FOR: Duration = Duration::from_secs(22);

/// How long a cluster that has converged is checked for changes.
const QUIET_FOR: Duration = Duration::from_secs(10);

/// Everything that determines a run. The same plan gives the same run in any build.
#[derive(Clone, Debug)]
pub struct RunPlan {
    /// The seed of everything except the faults.
    pub seed: u64,
    /// How long clients write and faults are injected, in virtual time.
    pub time: Duration,
    /// The faults to inject.
    pub faults: Vec<Fault>,
    /// The cluster setup.
    pub family: ClusterSetup,
}

/// The participants of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClusterSetup {
    /// Members and clients.
    Members,
    /// Members whose leader runs the control loops, over agents that run tasks.
    Loops,
    /// The same with machines that have certificates. One to three of them found the cluster, others join by
    /// token, and the roles of the nodes determine the members.
    Swarm,
    /// As `Loops`, with containers in overlay networks, which the nodes get from the leader.
    Networks,
}

impl ClusterSetup {
    /// The number of founders.
    pub fn founders(self, seed: u64) -> u64 {
        match self {
            Self::Members | Self::Loops | Self::Networks => FOUNDERS,
            Self::Swarm => 1 + seed % 3,
        }
    }

    /// The flag of `sim` that selects this setup, with a leading space.
    pub fn flag(self) -> &'static str {
        match self {
            Self::Members => "",
            Self::Loops => " --loops",
            Self::Swarm => " --swarm",
            Self::Networks => " --networks",
        }
    }

    /// Whether this kind of fault occurs in this setup.
    pub fn knows(self, kind: FaultCategory) -> bool {
        self.targets().kinds.iter().any(|(known, _)| *known == kind)
    }

    fn targets(self) -> &'static fault_plan::Targets {
        match self {
            Self::Members => &faults::TARGETS,
            Self::Loops => &faults::TARGETS_WITH_LOOPS,
            Self::Swarm => &faults::TARGETS_WITH_IDENTITIES,
            Self::Networks => &faults::TARGETS_WITH_NETWORKS,
        }
    }
}

/// The report of a run that violated no invariant.
#[derive(Debug)]
pub struct Report {
    /// The seed.
    pub seed: u64,
    /// The hash of the trace, which is equal for equal runs.
    pub hash: u64,
    /// The number of events.
    pub events: u64,
    /// How often each event occurred.
    pub counts: BTreeMap<&'static str, u64>,
    /// The virtual time that passed.
    pub lasted: Duration,
    /// The real time that the run took.
    pub took: Duration,
    /// The last events.
    pub last_events: Vec<Event>,
}

/// A violated invariant.
#[derive(Debug)]
pub struct Failure {
    /// The checker that found the violation.
    pub checker: String,
    /// The description of the violation.
    pub text: String,
    /// The virtual time of the violation.
    pub at: Duration,
    /// The last events before the violation.
    pub events: Vec<Event>,
}

impl RunPlan {
    /// The plan of a seed, with these kinds of faults or with all.
    pub fn drawn(family: ClusterSetup, seed: u64, time: Duration, kinds: &[FaultCategory]) -> Self {
        let faults = fault_plan::draw(seed, time, family.targets(), kinds);
        Self { seed, time, faults, family }
    }

    /// Runs the plan.
    pub fn attempt(&self, filter: &Filter) -> Result<Report, Box<Failure>> {
        let began = wall_clock();
        let trace = Rc::new(RefCell::new(None));
        let caught = catch_quietly(|| {
            simulate(async || {
                let cluster = Cluster::new(
                    self.seed,
                    self.family.founders(self.seed),
                    Trace::new(filter.clone()),
                );
                *trace.borrow_mut() = Some(cluster.trace.clone());
                tokio::select! {
                    biased;
                    () = inject_and_heal(&cluster, self) => {}
                    () = cluster.trace.stands_still() => panic!("stuck: no time passes any more"),
                }
                let deaths = take_panic_counts();
                cluster.counts.add("fault: actor died before handling", deaths.before_handling);
                cluster.counts.add("fault: actor died after handling", deaths.after_handling);
                for member in cluster.machines() {
                    member.borrow_mut().crash(fault_plan::Crash::Process);
                }
                Report {
                    seed: self.seed,
                    hash: cluster.trace.hash(),
                    events: cluster.trace.count(),
                    counts: cluster.counts.take(),
                    lasted: cluster.trace.elapsed(),
                    took: began.elapsed(),
                    last_events: cluster.trace.events(),
                }
            })
        });
        let trace = trace.take();
        let events = || trace.map_or_else(Vec::new, |trace: Trace| trace.events());
        caught.map_err(|text| Failure::new(&text, events()).into())
    }

    /// Runs the plan and returns its report.
    ///
    /// # Panics
    ///
    /// If an invariant is violated. The last events and the command that replays them are printed first.
    pub fn hold(&self) -> Report {
        self.attempt(&Filter::default()).unwrap_or_else(|failure| {
            eprintln!("{failure}");
            let args = format!("{}{}", self.seed, self.family.flag());
            eprintln!("replay it with `just sim {args}`, shorten it with `just shrink {args}`");
            panic!("seed {}: {}", self.seed, failure.text)
        })
    }
}

/// Runs one seed with all kinds of faults for `virtual_time`, and then until the cluster has converged.
///
/// # Panics
///
/// See [`RunPlan::hold`].
pub fn run(seed: u64, virtual_time: Duration) -> Report {
    RunPlan::drawn(ClusterSetup::Members, seed, virtual_time, &[]).hold()
}

/// Runs a scenario on one thread in virtual time.
pub fn simulate<T>(scenario: impl AsyncFnOnce() -> T) -> T {
    let runtime = Builder::new_current_thread().enable_time().start_paused(true).build();
    LocalSet::new().block_on(&runtime.expect("a runtime needs nothing"), scenario())
}

/// Starts a cluster, runs its clients under the faults of a plan, ends the faults, and checks that
/// the cluster recovers.
async fn inject_and_heal(cluster: &Cluster, plan: &RunPlan) {
    let oracle = Oracle::default();
    let mut checkers = Checkers::default();
    for member in cluster.machines() {
        member.borrow_mut().set_disk(faults::good_disk());
    }
    if plan.family == ClusterSetup::Networks {
        cluster.routers.describe(plan.seed);
        let program = |number| spawn(routers::program(cluster.clone(), number, plan.seed));
        cluster.add_background((1..=AGENTS).map(program));
    }
    let worker = (plan.family != ClusterSetup::Members).then(|| Worker::start(cluster));
    let agents = if worker.is_some() { AGENTS } else { 0 };
    cluster.add_background(cluster.fleet().start(cluster, agents, plan.seed));
    if plan.family == ClusterSetup::Swarm {
        start_daemons(cluster, plan.seed);
    }
    cluster.start_all().await;

    let end = Instant::now() + plan.time;
    let mut clients = match plan.family {
        ClusterSetup::Loops | ClusterSetup::Swarm | ClusterSetup::Networks => {
            vec![spawn(operate(cluster.clone(), oracle.clone(), plan.seed, end))]
        }
        ClusterSetup::Members => (1..=CLIENTS)
            .map(|number| workload::client(cluster.clone(), oracle.clone(), number, plan.seed, end))
            .map(spawn)
            .collect(),
    };
    if plan.family == ClusterSetup::Swarm {
        let (cluster, oracle) = (cluster.clone(), oracle.clone());
        clients.push(spawn(node_operator::operate(cluster, oracle, plan.seed, end)));
    }

    let injector = spawn(faults::inject(cluster.clone(), oracle.clone(), plan.faults.clone(), end));
    checkers.watch(cluster, &oracle, end).await;
    for task in clients.into_iter().chain([injector]) {
        if let Err(failed) = task.await {
            panic::resume_unwind(failed.into_panic());
        }
    }

    faults::heal(cluster).await;
    converge(cluster, &oracle, &mut checkers).await;
    stay_quiet(cluster, &oracle, &mut checkers).await;
    inject_single_faults(cluster, plan, &oracle, &mut checkers).await;
    checkers.finish(cluster, &oracle).await;

    cluster.abort_background();
    if let Some(worker) = worker {
        worker.end();
    }
}

/// Injects the faults whose effect can be judged only on a converged cluster: agents that fall
/// silent together, or a fault during which a majority must still write. Only some plans get such a
/// fault, and the cluster converges again afterwards.
async fn inject_single_faults(
    cluster: &Cluster,
    plan: &RunPlan,
    oracle: &Oracle,
    checkers: &mut Checkers,
) {
    // When most agents fall silent at once, the leader must suspect a partition. Under the random
    // faults, no leader leads long enough for that.
    if plan.family == ClusterSetup::Loops && plan.seed.is_multiple_of(SUSPECTED_PARTITION_INTERVAL)
    {
        fall_silent(cluster, oracle, checkers).await;
        converge(cluster, oracle, checkers).await;
    }

    // This check slows or hangs disks itself, so a plan without such faults does not get it.
    let slows_disk = |fault: &Fault| matches!(fault.kind, FaultKind::SlowDisk { .. });
    if plan.family == ClusterSetup::Members && plan.faults.iter().any(slows_disk) {
        progress::check(cluster, oracle, checkers, plan.seed).await;
        converge(cluster, oracle, checkers).await;
    }
}

/// Checks that a cluster which has converged does not change, apart from the services that were held up.
pub(crate) async fn stay_quiet(cluster: &Cluster, oracle: &Oracle, checkers: &mut Checkers) {
    if cluster.worker().is_none() {
        return;
    }
    let end = Instant::now() + QUIET_FOR;
    let mut held_up = BTreeSet::new();
    let nodes = replicas::ready_nodes(cluster);
    while Instant::now() < end {
        held_up.append(&mut replicas::held_up(cluster));
        sleep(Duration::from_millis(200)).await;
        checkers.look(cluster, oracle).await;
        // Global services get tasks on nodes that return.
        if replicas::ready_nodes(cluster) != nodes {
            held_up.append(&mut replicas::global_services(cluster));
        }
        let unfit = replicas::unfit_except(cluster, &held_up);
        assert_eq!(unfit, None, "replicas: a quiet cluster does not go on to run what it should");
        let unfit = identities::unfit(cluster);
        assert_eq!(unfit, None, "identities: a machine in a quiet cluster becomes another");
    }
    if !held_up.is_empty() {
        return converge(cluster, oracle, checkers).await;
    }
    cluster.counts.count("check: a quiet cluster stays quiet");
}

/// Cuts off all agents but one for a while, without any other fault.
async fn fall_silent(cluster: &Cluster, oracle: &Oracle, checkers: &mut Checkers) {
    cluster.trace.note("fault", "all agents but one fall silent", "begins");
    cluster.fleet().silence(&(1..AGENTS).map(agent_id).collect());
    checkers.watch(cluster, oracle, Instant::now() + SILENT_FOR).await;
    cluster.trace.note("fault", "all agents but one fall silent", "ends");
    cluster.fleet().silence(&BTreeSet::new());
}

/// Gives the founders their certificates, and lets all other machines request one.
pub(crate) fn start_daemons(cluster: &Cluster, seed: u64) {
    cluster.show_certificates();
    let start = |id| spawn(machine_runner::run(cluster.clone(), id, seed));
    cluster.add_background((1..=MACHINES).map(start));
}

/// Waits until a write is committed, every member votes and has applied it, every removed machine knows
/// of its removal, and all updates and jobs have ended. The members must agree within a minute.
pub(crate) async fn converge(cluster: &Cluster, oracle: &Oracle, checkers: &mut Checkers) {
    let has_loops = cluster.worker().is_some();
    let time = if has_loops { CONVERGENCE_TIMEOUT_WITH_LOOPS } else { CONVERGENCE_TIMEOUT };
    let (began, mut has_agreed) = (Instant::now(), false);
    // An earlier call has used some of the names up to its last attempt.
    let is_used = |attempt: &u64| oracle.of(&format!("last-{attempt}")).is_some();
    let first = (0..ATTEMPTS_MAX).rev().find(is_used).map_or(0, |last| last + 1);
    for attempt in first.. {
        let timeout = if has_agreed { time } else { CONVERGENCE_TIMEOUT };
        if began.elapsed() > timeout {
            return fail_to_converge(cluster, has_agreed).await;
        }
        checkers.look(cluster, oracle).await;
        sleep(Duration::from_millis(200)).await;
        faults::start_ended(cluster).await;
        let Some(status) = cluster.leader_status().await else { continue };
        membership::settle(cluster, &status).await;
        resume_updates(cluster, oracle).await;
        let Some((store, _)) = cluster.leader() else { continue };
        let name = format!("last-{attempt}");
        workload::create(cluster, oracle, &store, name.clone()).await;
        if oracle.of(&name) != Some(ClientResult::Acknowledged) {
            continue;
        }
        // The checkers continue meanwhile: a node may be DOWN for less than this.
        checkers.watch(cluster, oracle, Instant::now() + Duration::from_secs(2)).await;
        let indices: Vec<_> = cluster.members().map(|member| index(&member.borrow())).collect();
        let Some(status) = cluster.leader_status().await else { continue };
        let voters: Vec<_> = cluster.members().map(|member| member.borrow().raft_id()).collect();
        let is_whole = status.learners.is_empty() && status.voters.len() == voters.len();
        let agrees = is_whole && indices.iter().all(|index| *index == indices[0]);
        has_agreed |= agrees;
        let is_whole = is_whole && removed::unaware(cluster).await.is_none();
        let is_whole = is_whole && replicas::unfit(cluster).is_none();
        let is_whole = is_whole && identities::unfit(cluster).is_none();
        if is_whole && agrees {
            cluster.counts.count("check: every member votes in the end");
            return;
        }
    }
}

/// Panics with the reason why a cluster has not converged in time.
async fn fail_to_converge(cluster: &Cluster, has_agreed: bool) {
    if has_agreed {
        let unfit = replicas::unfit(cluster);
        assert_eq!(unfit, None, "replicas: a healed cluster does not run what it should");
        let unfit = identities::unfit(cluster);
        assert_eq!(unfit, None, "identities: a healed machine is not what its node is");
    }
    let unaware = removed::unaware(cluster).await;
    assert_eq!(unaware, None, "removed: a machine does not know that it was removed");
    let (members, status) = (cluster.numbers(), cluster.leader_status().await);
    panic!("convergence: a healed cluster does not come to one mind: {members:?} {status:?}");
}

fn index(member: &crate::machine::SimulatedMachine) -> u64 {
    member.store().map_or(0, |store| store.view().index())
}

impl Failure {
    /// The text of a checker begins with its name.
    fn new(text: &str, events: Vec<Event>) -> Self {
        // Removes what `assert_eq!` and `assert_ne!` add in front.
        let text = text.split_once("right` failed: ").map_or(text, |(_, text)| text);
        let name = text.split_once(": ").map(|(name, _)| name);
        let is_word = |name: &&str| name.bytes().all(|byte| byte.is_ascii_lowercase());
        let checker = name.filter(is_word).unwrap_or("none").to_owned();
        let at = events.last().map_or(Duration::ZERO, |event| event.at);
        Self { checker, text: text.to_owned(), at, events }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        for event in &self.events {
            writeln!(formatter, "{event}")?;
        }
        write!(formatter, "{:>9.3}  {}", self.at.as_secs_f64(), self.text)
    }
}

thread_local! {
    /// Whether a run on this thread catches panics, and reports them itself.
    static QUIET: Cell<bool> = const { Cell::new(false) };
    /// Where an unexpected panic of the run occurred.
    static PLACE: RefCell<Option<String>> = const { RefCell::new(None) };
}

/// Returns the text of a panic, and prints nothing. Removes what an earlier run on this thread has left
/// behind.
fn catch_quietly<T>(run: impl FnOnce() -> T) -> Result<T, String> {
    hush_wanted_deaths();
    cancel_panics("");
    take_panic_counts();
    QUIET.set(true);
    let caught = catch_unwind(AssertUnwindSafe(run));
    QUIET.set(false);
    listen(None);
    caught.map_err(|panic| text_of(&*panic))
}

fn text_of(panic: &(dyn Any + Send)) -> String {
    let text = panic.downcast_ref::<String>().cloned();
    let text = text.or_else(|| panic.downcast_ref::<&str>().map(ToString::to_string));
    let text = text.unwrap_or_else(|| "a panic without a text".to_owned());
    match PLACE.take() {
        Some(place) => format!("{text} ({place})"),
        None => text,
    }
}

/// Suppresses the output of injected panics.
pub fn hush_wanted_deaths() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        let before = panic::take_hook();
        panic::set_hook(Box::new(move |info| {
            let text = info.payload().downcast_ref::<String>();
            if text.is_some_and(|text| text.starts_with(PANIC_REASON)) {
                return;
            }
            if QUIET.get() {
                PLACE.set(info.location().map(ToString::to_string));
            } else {
                before(info);
            }
        }));
    });
}

#[expect(clippy::disallowed_methods, reason = "how long a run took in real time is only printed")]
pub(crate) fn wall_clock() -> WallInstant {
    WallInstant::now()
}

#[expect(clippy::disallowed_methods, reason = "clients are no actors")]
fn spawn(future: impl Future<Output = ()> + 'static) -> tokio::task::JoinHandle<()> {
    tokio::task::spawn_local(future)
}
