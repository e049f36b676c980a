//! Injects the faults of a plan. Faults overlap and do not wait for each other: at any time, all faults that
//! have begun and not ended apply together.

use std::{
    collections::{BTreeMap, BTreeSet},
    panic,
    time::Duration,
};

use actors::{
    log::simulated::{Crash, DiskBehavior},
    supervision::testing::schedule_panic,
};
use tokio::time::{Instant, sleep_until};

use crate::{
    cluster::{Cluster, FOUNDERS, MACHINES, start},
    fault_plan::{CutDirection, Fault, FaultCategory, FaultKind, HUNG_SYNC_MILLIS, Targets},
    fleet::{AGENTS, agent_id},
    machine::MachineRole,
    membership,
    network::NetworkConditions,
    oracle::Oracle,
};

/// What faults can affect in a cluster without control loops.
pub const TARGETS: Targets = Targets {
    members: FOUNDERS,
    machines: MACHINES,
    agents: 0,
    actors: &["core/raft", "core/store", "log/writer"],
    kinds: &[
        (FaultCategory::Crash, 25),
        (FaultCategory::PowerCut, 20),
        (FaultCategory::Partition, 20),
        (FaultCategory::Weather, 12),
        (FaultCategory::SlowDisk, 15),
        (FaultCategory::BrokenDisk, 8),
        (FaultCategory::Death, 20),
        (FaultCategory::Membership, 30),
        (FaultCategory::Clock, 8),
    ],
};

/// How long a membership change is retried.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(15);

/// What faults can affect in a cluster whose leader runs control loops.
pub const TARGETS_WITH_LOOPS: Targets = Targets {
    members: FOUNDERS,
    machines: FOUNDERS,
    agents: AGENTS,
    actors: &[
        "core/raft",
        "core/store",
        "leadership",
        "leader/scheduler",
        "leader/replicated",
        "leader/global",
        "leader/job",
        "leader/updater",
        "leader/restart",
        "leader/dispatcher",
    ],
    kinds: &[
        (FaultCategory::Crash, 20),
        (FaultCategory::Partition, 20),
        (FaultCategory::Weather, 10),
        (FaultCategory::SlowDisk, 20),
        (FaultCategory::Death, 15),
        (FaultCategory::Exits, 35),
        (FaultCategory::Silence, 8),
    ],
};

/// What faults can affect in a cluster whose machines also have certificates. There, an operator changes the
/// roles of the nodes, which determine the members.
pub const TARGETS_WITH_IDENTITIES: Targets = Targets {
    members: MACHINES,
    machines: MACHINES,
    agents: AGENTS,
    actors: &[
        "core/raft",
        "core/store",
        "log/writer",
        "leadership",
        "leader/ca",
        "leader/roles",
        "leader/dispatcher",
    ],
    kinds: &[
        (FaultCategory::Crash, 15),
        (FaultCategory::PowerCut, 5),
        (FaultCategory::Partition, 15),
        (FaultCategory::Weather, 10),
        (FaultCategory::SlowDisk, 10),
        (FaultCategory::BrokenDisk, 5),
        (FaultCategory::Death, 15),
        (FaultCategory::Clock, 20),
        (FaultCategory::Silence, 5),
    ],
};

/// What faults can affect in a cluster whose nodes carry overlay networks.
pub const TARGETS_WITH_NETWORKS: Targets = Targets {
    actors: &[
        "core/store",
        "leadership",
        "leader/allocator",
        "leader/dispatcher",
        "leader/network-broker",
        "leader/network-broker",
    ],
    kinds: &[
        (FaultCategory::Crash, 10),
        (FaultCategory::Partition, 15),
        (FaultCategory::Weather, 10),
        (FaultCategory::SlowDisk, 15),
        (FaultCategory::Death, 25),
        (FaultCategory::Exits, 20),
        (FaultCategory::Silence, 5),
    ],
    ..TARGETS_WITH_LOOPS
};

/// Injects the faults of a plan until `end`.
pub async fn inject(cluster: Cluster, oracle: Oracle, plan: Vec<Fault>, end: Instant) {
    let began = Instant::now();
    let mut active = Active::default();
    let mut changes = Vec::new();

    for (when, edge, number) in edges(&plan) {
        let when = began + when;
        if when >= end {
            break;
        }
        sleep_until(when).await;
        let fault = &plan[number];
        match edge {
            Edge::End => {
                cluster.trace.note("fault", &fault.kind, "ends");
                active.end(&cluster, number);
                active.apply(&cluster);
                active.restart_machines(&cluster).await;
            }
            Edge::Begin => {
                cluster.trace.note("fault", &fault.kind, "begins");
                if let FaultKind::Change(change) = fault.kind {
                    let (cluster, oracle) = (cluster.clone(), oracle.clone());
                    let end = end.min(when + CHANGE_TIMEOUT);
                    changes.push(spawn(async move {
                        membership::carry_out(&cluster, &oracle, change, end).await;
                    }));
                }
                active.begin(&cluster, number, fault);
                active.apply(&cluster);
            }
        }
    }

    release_hung_disks(&cluster, &mut active, end).await;
    for change in changes {
        if let Err(failed) = change.await {
            panic::resume_unwind(failed.into_panic());
        }
    }
}

/// Lets the disks that still hang work again at `end`. Otherwise the run could deadlock: it ends
/// the remaining faults only after its clients have finished, and a client may wait for a hung
/// disk.
async fn release_hung_disks(cluster: &Cluster, active: &mut Active, end: Instant) {
    if !active.kinds().any(is_hung_disk) {
        return;
    }

    sleep_until(end).await;
    active.faults.retain(|_, fault| !is_hung_disk(&fault.kind));
    active.apply(cluster);
}

/// Whether a fault is a slow disk whose syncs outlast every run.
fn is_hung_disk(kind: &FaultKind) -> bool {
    matches!(kind, FaultKind::SlowDisk { sync_millis, .. } if sync_millis.start >= HUNG_SYNC_MILLIS)
}

/// Ends every fault and restarts crashed machines.
pub async fn heal(cluster: &Cluster) {
    cluster.trace.note("fault", "everything", "ends");
    cluster.fleet().heal();
    let none = Active::default();
    none.apply(cluster);
    none.restart_machines(cluster).await;
}

/// Restarts members that have ended since. After a write that failed while its disk was broken, a member may
/// notice this only at its next write.
pub async fn start_ended(cluster: &Cluster) {
    Active::default().restart_machines(cluster).await;
}

/// A disk without faults.
pub fn good_disk() -> DiskBehavior {
    let sync_time = Duration::from_micros(200)..Duration::from_millis(2);
    DiskBehavior { sync_time, ..DiskBehavior::default() }
}

/// At the same time, ends come before beginnings.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Edge {
    End,
    Begin,
}

/// When each fault begins and ends, in order. A fault without a duration only begins.
fn edges(plan: &[Fault]) -> Vec<(Duration, Edge, usize)> {
    let mut edges: Vec<_> = plan
        .iter()
        .enumerate()
        .flat_map(|(number, fault)| {
            let end =
                (!fault.lasts.is_zero()).then_some((fault.at + fault.lasts, Edge::End, number));
            [(fault.at, Edge::Begin, number)].into_iter().chain(end)
        })
        .collect();
    edges.sort();
    edges
}

/// The faults that have begun and not ended.
#[derive(Default)]
struct Active {
    faults: BTreeMap<usize, Fault>,
    /// For each power cut, the change of the disk at which the machine loses power.
    power_cuts: BTreeMap<usize, u64>,
}

impl Active {
    fn begin(&mut self, cluster: &Cluster, number: usize, fault: &Fault) {
        self.faults.insert(number, fault.clone());
        match &fault.kind {
            FaultKind::Crash { members, crash } => {
                for member in members {
                    cluster.member(*member).borrow_mut().crash(*crash);
                }
            }
            FaultKind::Death { member, actor, when } => {
                let member = cluster.member(*member).borrow();
                if member.is_alive() {
                    schedule_panic(&member.path(actor), *when);
                }
            }
            FaultKind::PowerCut { member, changes } => {
                let changed = cluster.member(*member).borrow().disk_changes();
                self.power_cuts.insert(number, changed + changes);
            }
            FaultKind::Partition { direction: CutDirection::Both, .. } => {
                cluster.counts.count("fault: partition")
            }
            FaultKind::Partition { direction: CutDirection::In | CutDirection::Out, .. } => {
                cluster.counts.count("fault: partition in one direction");
            }
            FaultKind::SlowDisk { .. } if is_hung_disk(&fault.kind) => {
                cluster.counts.count("fault: hung disk");
            }
            FaultKind::SlowDisk { .. } => cluster.counts.count("fault: slow disk"),
            FaultKind::Silence { .. } => cluster.counts.count("fault: agents fall silent"),
            FaultKind::Weather(_) | FaultKind::BrokenDisk { .. } | FaultKind::Change(_) => {}
            FaultKind::Clock { members, seconds } => {
                cluster.set_clocks(members, *seconds);
                cluster.counts.count("fault: clock set");
            }
            FaultKind::Exits { tasks, code } => {
                let worker = cluster.worker().expect("no tasks run here");
                for task in worker.running().iter().take(*tasks) {
                    worker.exit(task, *code);
                    cluster.counts.count("fault: task ended by itself");
                }
            }
        }
    }

    fn end(&mut self, cluster: &Cluster, number: usize) {
        let fault = self.faults.remove(&number).expect("it has begun");
        if let FaultKind::PowerCut { member, .. } = fault.kind {
            let mut member = cluster.member(member).borrow_mut();
            if self.power_cuts.get(&number).is_some_and(|at| member.disk_changes() >= *at) {
                member.crash(Crash::Power);
            }
        }
    }

    fn kinds(&self) -> impl Iterator<Item = &FaultKind> {
        self.faults.values().map(|fault| &fault.kind)
    }

    /// Applies the active faults to the network and the disks. Of several faults of one kind, the newest
    /// counts.
    fn apply(&self, cluster: &Cluster) {
        if self.faults.len() > 1 {
            cluster.counts.count("fault: overlaps another");
        }
        let machines: BTreeSet<_> = cluster.machines().map(|one| one.borrow().id).collect();
        let mut cut = BTreeSet::new();
        let mut weather = NetworkConditions::reliable();
        let mut silent = BTreeSet::new();
        let mut disks = BTreeMap::new();
        for kind in self.kinds() {
            match kind {
                FaultKind::Partition { members, direction } => {
                    cut.extend(ways(members, &machines, *direction))
                }
                FaultKind::Weather(of) => weather = (*of).into(),
                FaultKind::SlowDisk { member, sync_millis } => {
                    let disk = disks.entry(*member).or_insert_with(good_disk);
                    let millis = Duration::from_millis;
                    disk.sync_time = millis(sync_millis.start)..millis(sync_millis.end);
                }
                FaultKind::BrokenDisk { member, operation } => {
                    disks.entry(*member).or_insert_with(good_disk).broken = Some(*operation);
                }
                FaultKind::PowerCut { .. }
                | FaultKind::Crash { .. }
                | FaultKind::Death { .. }
                | FaultKind::Change(_)
                | FaultKind::Clock { .. }
                | FaultKind::Exits { .. } => {}
                FaultKind::Silence { agents } => {
                    silent.extend(agents.iter().copied().map(agent_id))
                }
            }
        }
        cluster.fleet().silence(&silent);
        for (number, at) in &self.power_cuts {
            let kind = self.faults.get(number).map(|fault| &fault.kind);
            if let Some(FaultKind::PowerCut { member, .. }) = kind {
                let left = at.saturating_sub(cluster.member(*member).borrow().disk_changes());
                disks.entry(*member).or_insert_with(good_disk).changes_until_off = Some(left);
            }
        }
        cluster.network.set_cut(cut);
        cluster.network.set_conditions(weather);
        for member in cluster.machines() {
            let id = member.borrow().id;
            member.borrow_mut().set_disk(disks.remove(&id).unwrap_or_else(good_disk));
        }
    }

    /// Restarts every member that no active fault keeps down.
    async fn restart_machines(&self, cluster: &Cluster) {
        for member in cluster.members() {
            let id = member.borrow().id;
            let is_held = self.kinds().any(|kind| match kind {
                FaultKind::Crash { members, .. } => members.contains(&id),
                FaultKind::BrokenDisk { member, .. } | FaultKind::PowerCut { member, .. } => {
                    *member == id
                }
                FaultKind::Partition { .. }
                | FaultKind::Weather(_)
                | FaultKind::SlowDisk { .. }
                | FaultKind::Death { .. }
                | FaultKind::Change(_)
                | FaultKind::Clock { .. }
                | FaultKind::Silence { .. }
                | FaultKind::Exits { .. } => false,
            });
            if is_held {
                continue;
            }
            if member.borrow().knows_removal() {
                member.borrow_mut().role = MachineRole::Removed;
                continue;
            }
            // The process ended when its disk failed.
            if member.borrow().end().is_some() {
                cluster.counts.count("fault: disk failed");
                member.borrow_mut().crash(Crash::Process);
            }
            start(member).await;
        }
    }
}

/// The connections that a partition cuts off, as pairs of sender and receiver.
pub fn ways(
    members: &BTreeSet<u64>,
    machines: &BTreeSet<u64>,
    direction: CutDirection,
) -> BTreeSet<(u64, u64)> {
    let between = |(from, to): (u64, u64)| match direction {
        CutDirection::Both => vec![(from, to), (to, from)],
        CutDirection::In => vec![(to, from)],
        CutDirection::Out => vec![(from, to)],
    };
    let others = machines.difference(members);
    let pairs = others.flat_map(|other| members.iter().map(|member| (*member, *other)));
    pairs.flat_map(between).collect()
}

#[expect(clippy::disallowed_methods, reason = "an operator is no actor")]
fn spawn(future: impl Future<Output = ()> + 'static) -> tokio::task::JoinHandle<()> {
    tokio::task::spawn_local(future)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fault_plan::at;

    #[test]
    fn a_partition_cuts_the_ways_that_it_says() {
        let (members, machines) = (BTreeSet::from([2]), BTreeSet::from([1, 2, 3]));
        assert_eq!(ways(&members, &machines, CutDirection::In), [(1, 2), (3, 2)].into());
        assert_eq!(ways(&members, &machines, CutDirection::Out), [(2, 1), (2, 3)].into());
        assert_eq!(ways(&members, &machines, CutDirection::Both).len(), 4);
    }

    #[test]
    fn overlapping_faults_end_independently() {
        let plan = [
            at(10).lasting(30).crash([1], Crash::Power),
            at(20).lasting(10).partition([2], CutDirection::Both),
            at(30).death(3, "core/raft", actors::supervision::testing::PanicPoint::BeforeHandling),
        ];
        let (begin, end, millis) = (Edge::Begin, Edge::End, Duration::from_millis);
        let expected = [
            (millis(10), begin, 0),
            (millis(20), begin, 1),
            (millis(30), end, 1),
            (millis(30), begin, 2),
            (millis(40), end, 0),
        ];
        assert!(edges(&plan) == expected);
    }
}
