//! `swarmd bench`: puts the load of thousands of nodes on a cluster, and measures its behaviour.
//!
//! The nodes are simulated, everything else is real: each has a certificate that it requested with
//! a join token, and connections of its own. Only SwarmKit's protocol is used, so any manager that
//! implements it can be measured.

mod agent;
mod cluster;
mod events;
mod fleet;
mod histogram;
mod logic;
mod measurements;
mod process;
mod raft_log;
mod report;
mod rolling_update;

use std::{
    collections::BTreeMap,
    convert::Infallible,
    future::{pending, ready},
    io::Write,
    path::PathBuf,
    time::Duration,
};

use anyhow::{Context, Result, bail, ensure};
use clap::{Args, value_parser};
use futures_util::{TryStreamExt, future::LocalBoxFuture, stream};
use node_os::clock::SystemClock;
use node_transport::join::{self, JoinConfig};
use protocol::random::os_random;
use protocol::{
    duration::nanoseconds,
    token::JoinToken,
    wire::{
        Annotations, ContainerSpec, Placement, ReplicatedService, ServiceSpec, TaskSpec,
        service_spec::Mode, task_spec::Runtime,
    },
};
use rand::RngExt;
use tokio::{
    sync::mpsc,
    task::JoinSet,
    time::{interval, sleep},
};
use tonic::Status;

use self::{
    cluster::{ClusterClient, is_ready},
    events::{BenchRun, Events, WAITING_MAX},
    fleet::Fleet,
    measurements::{Event, Measurements},
    report::{CpuUsageSample, PhaseReport},
};

/// Open files in addition to the connections of agents, of which each has two.
const OTHER_FILES: u64 = 256;

/// How long a phase may make no progress before it fails.
const STALL_TIMEOUT: Duration = Duration::from_secs(120);

/// How many nodes are removed concurrently.
const REMOVALS_IN_PARALLEL_MAX: usize = 16;

/// The number of the service with many tasks. The numbers after it are those of services with one task.
const MANY: usize = 0;

/// Options of `swarmd bench`.
#[derive(Clone, Debug, Args)]
pub struct Options {
    /// Remote API addresses of the managers, as host:port [default: all managers of the cluster]
    #[arg(long = "manager", value_parser = node_transport::join::arguments::manager_address)]
    managers: Vec<String>,
    /// Worker join token; read from the cluster if not set
    #[arg(long, value_parser = node_transport::join::arguments::JoinTokenParser)]
    worker_token: Option<JoinToken>,
    /// Control socket of a manager; if several are given, the next socket is used when one does not answer,
    /// and all these managers are measured
    #[arg(long = "socket")]
    sockets: Vec<PathBuf>,
    /// Folder with the certificate of a manager, to control the cluster through the remote API
    #[arg(long, conflicts_with = "sockets", requires = "managers")]
    certificates: Option<PathBuf>,
    /// Process ID of a manager on this machine to measure
    #[arg(long = "pid")]
    pids: Vec<i32>,
    /// Number of simulated agents
    #[arg(long, default_value_t = 1000, value_parser = value_parser!(u32).range(1..=100_000))]
    agents: u32,
    /// How many tasks are created at once
    #[arg(long, default_value_t = 10_000)]
    tasks: u64,
    /// How many tasks are created one at a time, before the batch of --tasks
    #[arg(long, default_value_t = 20)]
    singles: u32,
    /// How long to wait between joining and creating tasks
    #[arg(long, default_value = "5s", value_parser = time)]
    settle: Duration,
    /// How long to watch heartbeats once everything runs
    #[arg(long, default_value = "30s", value_parser = time)]
    heartbeats: Duration,
    /// How long a task takes from its assignment until it runs
    #[arg(long, default_value = "0s", value_parser = time)]
    start_delay: Duration,
    /// Replicas of an additional service that is created, given a rolling update and removed
    #[arg(long, default_value_t = 0, value_name = "REPLICAS")]
    rolling_update: u64,
    /// How many replicas of --rolling-update are updated at a time
    #[arg(long, default_value_t = 100, value_parser = value_parser!(u64).range(1..))]
    update_parallelism: u64,
    /// Leave the service and the nodes of the agents in the cluster
    #[arg(long)]
    keep: bool,
}

fn time(text: &str) -> Result<Duration, String> {
    let nanos = nanoseconds(text).and_then(|nanos| u64::try_from(nanos).ok());
    nanos.map(Duration::from_nanos).ok_or_else(|| "it must be a time, as in 30s".to_owned())
}

/// Measures a cluster and prints the results. Removes everything that it has created, also after `shutdown`.
pub async fn run(options: Options, shutdown: impl Future<Output = ()> + Send) -> Result<()> {
    raise_open_files(options.agents)?;
    let mut bench = Bench::begin(options).await?;
    let measured = tokio::select! {
        biased;
        () = shutdown => Err(anyhow::anyhow!("ended before everything was measured, as asked")),
        measured = bench.measure() => measured,
    };
    if bench.options.keep {
        return measured;
    }
    let cleared = bench.clear().await;
    measured.and(cleared)
}

fn raise_open_files(agents: u32) -> Result<()> {
    let limit = node_executor::raise_open_files().context("cannot raise the open file limit")?;
    let needed = 2 * u64::from(agents) + OTHER_FILES;
    ensure!(
        limit.hard >= needed,
        "{agents} agents need {needed} open files, and this process may have {}: raise its limit, \
         or take fewer --agents",
        limit.hard
    );
    Ok(())
}

/// A run of the bench.
struct Bench {
    options: Options,
    run: BenchRun,
    cluster: ClusterClient,
    invitations: Vec<JoinConfig>,
    pids: Vec<i32>,
    record: Measurements,
    events: Events,
    heard: mpsc::Receiver<Event>,
    /// All agents, as soon as they are started.
    agents: JoinSet<Result<Infallible>>,
    /// Reports the tasks that are running.
    watch: JoinSet<Status>,
    /// When each service was created.
    created: BTreeMap<usize, Duration>,
}

impl Bench {
    async fn begin(options: Options) -> Result<Self> {
        let mut cluster = match (&options.certificates, options.managers.first()) {
            (Some(certificates), Some(manager)) => {
                ClusterClient::with(certificates, manager).await?
            }
            (Some(_) | None, _) => {
                ensure!(
                    !options.sockets.is_empty(),
                    "the cluster has to be controlled: give a manager's control socket with \
                     --socket, or a manager's certificate with --certificates"
                );
                ClusterClient::at(&options.sockets).await?
            }
        };
        let token = match &options.worker_token {
            Some(token) => token.clone(),
            None => cluster.tokens().await?.worker.parse()?,
        };
        let managers = match options.managers.as_slice() {
            [] => cluster.managers().await?,
            given => given.to_vec(),
        };
        let invitation = |address| JoinConfig {
            address,
            token: token.clone(),
            availability: 0,
            data_path: None,
        };
        let mut pids = options.pids.clone();
        for socket in &options.sockets {
            pids.extend(process::owner(socket).await.filter(|pid| !pids.contains(pid)));
        }
        let (tell, heard) = mpsc::channel(WAITING_MAX);
        Ok(Self {
            invitations: managers.into_iter().map(invitation).collect(),
            options,
            run: BenchRun::begin(os_random().random()),
            cluster,
            pids,
            record: Measurements::default(),
            events: Events(tell),
            heard,
            agents: JoinSet::new(),
            watch: JoinSet::new(),
            created: BTreeMap::new(),
        })
    }

    async fn measure(&mut self) -> Result<()> {
        let Options { agents, tasks, singles, settle, heartbeats, .. } = self.options;
        let agents = usize::try_from(agents)?;
        say(&self.join(agents).await?.text(&format!("{agents} agents joined")));
        self.watch.spawn(self.cluster.clone().follow(self.run, self.events.clone()));
        self.record.reset_heartbeats();
        say(&self.rest(settle).await.text("settled"));
        say(&report::heartbeats(&self.record));
        if singles > 0 {
            let cost = CpuUsageSample::begin(self.run, &self.pids);
            for single in 1..=usize::try_from(singles)? {
                self.create(MANY + single, 1).await?;
            }
            say(&cost.end().text(&format!("{singles} tasks, one after the other")));
            say(&report::times(&self.record, &self.of(|service| service != MANY)));
        }
        if tasks > 0 {
            self.record.reset_heartbeats();
            let cost = CpuUsageSample::begin(self.run, &self.pids);
            self.create(MANY, tasks).await?;
            say(&cost.end().text(&format!("{tasks} tasks at once")));
            say(&report::times(&self.record, &self.of(|service| service == MANY)));
            say(&report::heartbeats(&self.record));
        }
        self.record.reset_heartbeats();
        say(&self.rest(heartbeats).await.text("all running"));
        say(&report::heartbeats(&self.record));
        let Options { rolling_update, update_parallelism, .. } = self.options;
        if rolling_update > 0 {
            self.measure_rolling_update(rolling_update, update_parallelism).await?;
        }
        let mut cluster = self.cluster.clone();
        let nodes = self.during(Box::pin(cluster.nodes())).await?;
        let own = nodes.iter().filter(|node| self.record.nodes.contains(&node.id));
        let away = own.filter(|node| !is_ready(node)).count();
        say(&format!("  nodes of agents that the cluster takes for lost: {away}\n"));
        say(&report::memory(&self.pids));
        Ok(())
    }

    /// Returns when the selected services were created.
    fn of(&self, which: impl Fn(usize) -> bool) -> BTreeMap<usize, Duration> {
        self.created.iter().filter(|(it, _)| which(**it)).map(|(it, at)| (*it, *at)).collect()
    }

    /// Starts the agents, and waits until each has a session.
    async fn join(&mut self, agents: usize) -> Result<PhaseReport> {
        let Some(first) = self.invitations.first() else { bail!("there is no manager") };
        let fleet = Fleet {
            cluster: join::TrustedCluster::of(first, &SystemClock).await?,
            invitations: self.invitations.clone(),
            start_delay: self.options.start_delay,
            run: self.run,
            events: self.events.clone(),
        };
        let cost = CpuUsageSample::begin(self.run, &self.pids);
        self.agents = fleet.start(agents);
        self.until("agents join", |record| record.registered() == agents).await?;
        Ok(cost.end())
    }

    /// Counts events for some time.
    async fn rest(&mut self, how_long: Duration) -> PhaseReport {
        let cost = CpuUsageSample::begin(self.run, &self.pids);
        self.during(Box::pin(sleep(how_long))).await;
        cost.end()
    }

    /// Creates a service, and waits until all its tasks run.
    async fn create(&mut self, service: usize, tasks: u64) -> Result<()> {
        let spec = spec(self.run, service, tasks);
        self.created.insert(service, self.run.elapsed());
        let mut cluster = self.cluster.clone();
        self.during(Box::pin(cluster.create(spec))).await?;
        self.until("tasks come to run", |record| record.running(service) >= tasks).await
    }

    /// Counts events while `what` runs.
    async fn during<T>(&mut self, what: LocalBoxFuture<'_, T>) -> T {
        let (heard, record) = (&mut self.heard, &mut self.record);
        let counted = async {
            while let Some(event) = heard.recv().await {
                record.take(event);
            }
            pending().await
        };
        tokio::select! {
            biased;
            done = what => done,
            never = counted => match never {},
        }
    }

    /// Counts events until a condition holds. Fails if there is no progress.
    async fn until(&mut self, what: &str, holds: impl Fn(&Measurements) -> bool) -> Result<()> {
        let mut progress = interval(STALL_TIMEOUT);
        progress.tick().await;
        let mut before = (0, 0);
        while !holds(&self.record) {
            tokio::select! {
                biased;
                Some(event) = self.heard.recv() => self.record.take(event),
                Some(ended) = self.agents.join_next() => match ended? {
                    Ok(never) => match never {},
                    Err(error) => return Err(error),
                },
                Some(ended) = self.watch.join_next() => {
                    let status = ended?;
                    bail!("the store cannot be watched: {}", status.message())
                }
                _ = progress.tick() => {
                    let now = self.record.progress_so_far();
                    ensure!(now != before, "{}", stalled(what, &self.record));
                    before = now;
                }
            }
        }
        Ok(())
    }

    /// Removes the services and nodes of the run.
    async fn clear(&mut self) -> Result<()> {
        let (mut cluster, run) = (self.cluster.clone(), self.run);
        let cleared = self.during(Box::pin(cluster.clear(run))).await;
        self.agents.shutdown().await;
        self.watch.shutdown().await;
        // The last events can name nodes that must be removed.
        while let Ok(event) = self.heard.try_recv() {
            self.record.take(event);
        }
        let nodes = std::mem::take(&mut self.record.nodes);
        // The first failure ends the removal: the cluster may be gone, and each node would wait for it.
        let removals = nodes.into_iter().map(|node| Ok(self.cluster.clone().remove(node)));
        let removed = stream::iter(removals).try_buffer_unordered(REMOVALS_IN_PARALLEL_MAX);
        let removed = removed.try_for_each(|()| ready(Ok(())));
        removed.await.and(cleared)
    }
}

fn stalled(what: &str, record: &Measurements) -> String {
    let mut text = format!("no more {what} within {} seconds", STALL_TIMEOUT.as_secs());
    if !record.last_loss.is_empty() {
        text = format!("{text}; a session ended by itself: {}", record.last_loss);
    }
    text
}

/// Returns the spec of a service whose tasks only run on the nodes of the run.
fn spec(run: BenchRun, service: usize, tasks: u64) -> ServiceSpec {
    let container = ContainerSpec {
        image: "host".to_owned(),
        command: vec!["true".to_owned()],
        ..ContainerSpec::default()
    };
    let own_nodes = format!("engine.labels.{} == {}", fleet::LABEL, run.label());
    ServiceSpec {
        annotations: Some(Annotations { name: run.name(service), ..Annotations::default() }),
        task: Some(TaskSpec {
            runtime: Some(Runtime::Container(container)),
            placement: Some(Placement { constraints: vec![own_nodes], ..Placement::default() }),
            ..TaskSpec::default()
        }),
        mode: Some(Mode::Replicated(ReplicatedService { replicas: tasks })),
        ..ServiceSpec::default()
    }
}

/// Writes to standard output. A closed one is not a reason to stop.
fn say(text: &str) {
    let mut stdout = std::io::stdout();
    stdout.write_all(text.as_bytes()).and_then(|()| stdout.flush()).ok();
}
