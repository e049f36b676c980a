//! Faults as data. A seed determines all of them before its run starts, so that a failed run can be repeated
//! with fewer of them.

mod draw;

use std::{collections::BTreeSet, fmt, ops::Range, time::Duration};

pub use actors::{
    log::simulated::{Crash, DiskOperation},
    supervision::testing::PanicPoint,
};
pub use draw::draw;

/// The duration of a sync that outlasts every run.
pub(crate) const HUNG_SYNC_MILLIS: u64 = 1_000_000_000;

/// One fault: when it begins, how long it lasts, and what it does. All times are whole virtual milliseconds.
/// [`at`] creates a fault, and its text is the Rust code that does so.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fault {
    /// When it begins.
    pub at: Duration,
    /// How long it lasts.
    pub lasts: Duration,
    /// What it does.
    pub kind: FaultKind,
}

/// What a fault does. Members are given by the numbers of their machines.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FaultKind {
    /// Members crash, and restart when the fault ends.
    Crash {
        /// The members that crash.
        members: BTreeSet<u64>,
        /// What crashes: the process or the machine.
        crash: Crash,
    },
    /// A machine loses power while its disk is in use, and restarts when the fault ends.
    PowerCut {
        /// The member that loses power.
        member: u64,
        /// The number of changes to the disk before the power fails.
        changes: u64,
    },
    /// Messages between these members and the others do not arrive.
    Partition {
        /// The members on one side.
        members: BTreeSet<u64>,
        /// The direction that is cut off.
        direction: CutDirection,
    },
    /// Messages are delayed, lost or repeated.
    Weather(NetworkQuality),
    /// Every sync of a disk takes long.
    SlowDisk {
        /// The member with the disk.
        member: u64,
        /// The range of the duration, in milliseconds.
        sync_millis: Range<u64>,
    },
    /// An operation of a disk fails. A member that needs it ends, and restarts when the fault ends.
    BrokenDisk {
        /// The member with the disk.
        member: u64,
        /// The operation that fails.
        operation: DiskOperation,
    },
    /// An actor panics at its next message.
    Death {
        /// The member with the actor.
        member: u64,
        /// The path of the actor in the member's supervision tree.
        actor: &'static str,
        /// Whether it panics before or after it handles the message.
        when: PanicPoint,
    },
    /// The membership changes, as an operator requests it.
    Change(Change),
    /// Agents are cut off in both directions.
    Silence {
        /// The numbers of the agents.
        agents: BTreeSet<u64>,
    },
    /// Wall clocks are moved forward or back. They are never corrected.
    Clock {
        /// The members whose clocks are moved.
        members: BTreeSet<u64>,
        /// The distance in seconds.
        seconds: i64,
    },
    /// Processes of tasks exit by themselves.
    Exits {
        /// The number of processes.
        tasks: usize,
        /// Their exit code.
        code: i32,
    },
}

/// A membership change. It is retried until it is done, has become pointless, or took too long.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    /// A machine that is not a member joins as a new one.
    Joins(u64),
    /// A member is removed.
    Leaves(u64),
    /// The leader is removed.
    LeaderLeaves,
    /// Leadership is transferred to this member, or to one that the leader chooses.
    HandsOver(Option<u64>),
    /// A removed machine restarts with its old disk.
    ComesBack(u64),
}

/// The direction in which a partition drops messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CutDirection {
    /// In both directions.
    Both,
    /// Messages to the members.
    In,
    /// Messages from the members.
    Out,
}

/// The delays and failures of the network.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NetworkQuality {
    /// The maximum delay of a message, in milliseconds.
    pub delay_millis_max: u64,
    /// The percentage of messages that are lost.
    pub lost_percent: u8,
    /// The percentage of messages that arrive twice.
    pub repeated_percent: u8,
}

/// The kinds of faults that can be selected on the command line.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, clap::ValueEnum)]
pub enum FaultCategory {
    /// Members crash.
    Crash,
    /// A machine loses power while its disk is in use.
    PowerCut,
    /// The network is partitioned.
    Partition,
    /// The network delays, loses and repeats messages.
    Weather,
    /// Syncs take long, or hang.
    SlowDisk,
    /// Reads, writes or syncs fail.
    BrokenDisk,
    /// Actors panic.
    Death,
    /// Members join, leave, transfer leadership and return.
    Membership,
    /// Processes of tasks exit.
    Exits,
    /// Wall clocks are set.
    Clock,
    /// Agents are cut off.
    Silence,
}

/// What the faults of a cluster can affect.
#[derive(Clone, Copy, Debug)]
pub struct Targets {
    /// The number of founders.
    pub members: u64,
    /// The number of machines.
    pub machines: u64,
    /// The number of agents that can be cut off.
    pub agents: u64,
    /// The actors that can panic.
    pub actors: &'static [&'static str],
    /// The kinds of faults that can occur, each with its weight.
    pub kinds: &'static [(FaultCategory, u32)],
}

/// Begins a fault at a virtual millisecond.
pub fn at(millis: u64) -> FaultStart {
    FaultStart(millis)
}

/// When a fault begins.
#[derive(Clone, Copy, Debug)]
pub struct FaultStart(u64);

impl FaultStart {
    /// Sets how many milliseconds the fault lasts.
    pub fn lasting(self, millis: u64) -> FaultWindow {
        FaultWindow { at: self.0, lasts: millis }
    }

    /// See [`FaultKind::Death`].
    pub fn death(self, member: u64, actor: &'static str, when: PanicPoint) -> Fault {
        self.lasting(0).of(FaultKind::Death { member, actor, when })
    }

    /// See [`Change::Joins`].
    pub fn joins(self, member: u64) -> Fault {
        self.lasting(0).of(FaultKind::Change(Change::Joins(member)))
    }

    /// See [`Change::Leaves`].
    pub fn leaves(self, member: u64) -> Fault {
        self.lasting(0).of(FaultKind::Change(Change::Leaves(member)))
    }

    /// See [`Change::LeaderLeaves`].
    pub fn leader_leaves(self) -> Fault {
        self.lasting(0).of(FaultKind::Change(Change::LeaderLeaves))
    }

    /// See [`Change::HandsOver`].
    pub fn hands_over(self, to: Option<u64>) -> Fault {
        self.lasting(0).of(FaultKind::Change(Change::HandsOver(to)))
    }

    /// See [`Change::ComesBack`].
    pub fn comes_back(self, member: u64) -> Fault {
        self.lasting(0).of(FaultKind::Change(Change::ComesBack(member)))
    }

    /// See [`FaultKind::Clock`].
    pub fn clock(self, members: impl Into<BTreeSet<u64>>, seconds: i64) -> Fault {
        self.lasting(0).of(FaultKind::Clock { members: members.into(), seconds })
    }

    /// See [`FaultKind::Exits`].
    pub fn exits(self, tasks: usize, code: i32) -> Fault {
        self.lasting(0).of(FaultKind::Exits { tasks, code })
    }
}

/// The start and the duration of a fault.
#[derive(Clone, Copy, Debug)]
pub struct FaultWindow {
    at: u64,
    lasts: u64,
}

impl FaultWindow {
    fn of(self, kind: FaultKind) -> Fault {
        let Self { at, lasts } = self;
        Fault { at: Duration::from_millis(at), lasts: Duration::from_millis(lasts), kind }
    }

    /// See [`FaultKind::Crash`].
    pub fn crash(self, members: impl Into<BTreeSet<u64>>, crash: Crash) -> Fault {
        self.of(FaultKind::Crash { members: members.into(), crash })
    }

    /// See [`FaultKind::Silence`].
    pub fn silence(self, agents: impl Into<BTreeSet<u64>>) -> Fault {
        self.of(FaultKind::Silence { agents: agents.into() })
    }

    /// See [`FaultKind::PowerCut`].
    pub fn power_cut(self, member: u64, changes: u64) -> Fault {
        self.of(FaultKind::PowerCut { member, changes })
    }

    /// See [`FaultKind::Partition`].
    pub fn partition(self, members: impl Into<BTreeSet<u64>>, direction: CutDirection) -> Fault {
        self.of(FaultKind::Partition { members: members.into(), direction })
    }

    /// See [`FaultKind::Weather`].
    pub fn weather(self, weather: NetworkQuality) -> Fault {
        self.of(FaultKind::Weather(weather))
    }

    /// See [`FaultKind::SlowDisk`].
    pub fn slow_disk(self, member: u64, sync_millis: Range<u64>) -> Fault {
        self.of(FaultKind::SlowDisk { member, sync_millis })
    }

    /// Lets the disk of a member hang: its syncs return only after the fault has ended. This is a slow disk whose
    /// sync time outlasts every run.
    pub fn hung_disk(self, member: u64) -> Fault {
        self.slow_disk(member, HUNG_SYNC_MILLIS..HUNG_SYNC_MILLIS + 1)
    }

    /// See [`FaultKind::BrokenDisk`].
    pub fn broken_disk(self, member: u64, operation: DiskOperation) -> Fault {
        self.of(FaultKind::BrokenDisk { member, operation })
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (at, lasts) = (self.at.as_millis(), self.lasts.as_millis());
        match &self.kind {
            FaultKind::Death { .. }
            | FaultKind::Exits { .. }
            | FaultKind::Change(_)
            | FaultKind::Clock { .. } => {
                write!(formatter, "at({at}).{}", self.kind)
            }
            FaultKind::Crash { .. }
            | FaultKind::PowerCut { .. }
            | FaultKind::Partition { .. }
            | FaultKind::Weather(_)
            | FaultKind::SlowDisk { .. }
            | FaultKind::Silence { .. }
            | FaultKind::BrokenDisk { .. } => {
                write!(formatter, "at({at}).lasting({lasts}).{}", self.kind)
            }
        }
    }
}

impl fmt::Display for FaultKind {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let list = |members: &BTreeSet<u64>| members.iter().copied().collect::<Vec<_>>();
        match self {
            Self::Crash { members, crash } => {
                write!(formatter, "crash({:?}, Crash::{crash:?})", list(members))
            }
            Self::PowerCut { member, changes } => {
                write!(formatter, "power_cut({member}, {changes})")
            }
            Self::Partition { members, direction } => {
                write!(formatter, "partition({:?}, CutDirection::{direction:?})", list(members))
            }
            Self::Silence { agents } => write!(formatter, "silence({:?})", list(agents)),
            Self::Weather(weather) => write!(formatter, "weather({weather:?})"),
            Self::SlowDisk { member, sync_millis } => {
                write!(formatter, "slow_disk({member}, {sync_millis:?})")
            }
            Self::BrokenDisk { member, operation } => {
                write!(formatter, "broken_disk({member}, DiskOperation::{operation:?})")
            }
            Self::Death { member, actor, when } => {
                write!(formatter, "death({member}, {actor:?}, PanicPoint::{when:?})")
            }
            Self::Change(change) => write!(formatter, "{change}"),
            Self::Exits { tasks, code } => write!(formatter, "exits({tasks}, {code})"),
            Self::Clock { members, seconds } => {
                write!(formatter, "clock({:?}, {seconds})", list(members))
            }
        }
    }
}

impl fmt::Display for Change {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Joins(member) => write!(formatter, "joins({member})"),
            Self::Leaves(member) => write!(formatter, "leaves({member})"),
            Self::LeaderLeaves => write!(formatter, "leader_leaves()"),
            Self::HandsOver(to) => write!(formatter, "hands_over({to:?})"),
            Self::ComesBack(member) => write!(formatter, "comes_back({member})"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TARGETS: Targets = Targets {
        members: 5,
        machines: 5,
        agents: 5,
        actors: &["core/raft"],
        kinds: &[
            (FaultCategory::Crash, 1),
            (FaultCategory::Partition, 1),
            (FaultCategory::Death, 1),
        ],
    };

    #[test]
    fn a_seed_draws_the_same_faults_again() {
        let drawn = |seed| draw(seed, Duration::from_secs(60), &TARGETS, &[]);
        assert_eq!(drawn(7), drawn(7));
        assert_ne!(drawn(7), drawn(8));
        assert!(drawn(7).is_sorted_by_key(|fault| fault.at));
        assert!(drawn(7).iter().all(|fault| fault.at < Duration::from_secs(60)));
    }

    #[test]
    fn only_the_kinds_that_were_asked_for_are_drawn() {
        let faults = draw(7, Duration::from_secs(600), &TARGETS, &[FaultCategory::Partition]);
        assert!(faults.len() > 100);
        for Fault { kind, .. } in faults {
            let FaultKind::Partition { members, .. } = kind else { panic!("{kind}") };
            assert!((1..=2).contains(&members.len()), "a minority of five");
        }
        assert_eq!(draw(7, Duration::from_secs(600), &TARGETS, &[FaultCategory::Exits]), []);
    }

    #[test]
    fn a_group_grows_and_shrinks_between_its_limits() {
        let targets = Targets {
            members: 3,
            machines: 7,
            kinds: &[(FaultCategory::Membership, 1), (FaultCategory::Crash, 1)],
            ..TARGETS
        };
        let (mut sizes, mut size) = (BTreeSet::new(), 3);
        for Fault { kind, .. } in draw(8, Duration::from_secs(6_000), &targets, &[]) {
            if let FaultKind::Change(change) = kind {
                match change {
                    Change::Joins(_) => size += 1,
                    Change::Leaves(_) | Change::LeaderLeaves => size -= 1,
                    Change::HandsOver(_) | Change::ComesBack(_) => {}
                }
            }
            sizes.insert(size);
        }
        assert_eq!(sizes, (3..=7).collect());
    }

    #[test]
    fn a_fault_is_shown_as_the_rust_that_writes_it() {
        let fault = at(1_200).lasting(300).crash([1, 3], Crash::Power);
        assert_eq!(fault.to_string(), "at(1200).lasting(300).crash([1, 3], Crash::Power)");
        let fault = at(5).lasting(1).partition([2], CutDirection::In);
        assert_eq!(fault.to_string(), "at(5).lasting(1).partition([2], CutDirection::In)");
        let fault = at(5).death(2, "core/raft", PanicPoint::AfterHandling);
        assert_eq!(fault.to_string(), r#"at(5).death(2, "core/raft", PanicPoint::AfterHandling)"#);
        let fault = at(5).lasting(9).slow_disk(3, 10..200);
        assert_eq!(fault.to_string(), "at(5).lasting(9).slow_disk(3, 10..200)");
        let fault = at(5).lasting(9).broken_disk(3, DiskOperation::Sync);
        assert_eq!(fault.to_string(), "at(5).lasting(9).broken_disk(3, DiskOperation::Sync)");
        let fault = at(5).lasting(9).silence([1, 2]);
        assert_eq!(fault.to_string(), "at(5).lasting(9).silence([1, 2])");
        assert_eq!(at(5).joins(4).to_string(), "at(5).joins(4)");
        assert_eq!(at(5).leaves(4).to_string(), "at(5).leaves(4)");
        assert_eq!(at(5).leader_leaves().to_string(), "at(5).leader_leaves()");
        assert_eq!(at(5).hands_over(Some(4)).to_string(), "at(5).hands_over(Some(4))");
        assert_eq!(at(5).comes_back(4).to_string(), "at(5).comes_back(4)");
        assert_eq!(at(5).clock([1, 2], -60).to_string(), "at(5).clock([1, 2], -60)");
        let weather = NetworkQuality { delay_millis_max: 9, lost_percent: 1, repeated_percent: 2 };
        assert_eq!(
            at(5).lasting(9).weather(weather).to_string(),
            "at(5).lasting(9).weather(NetworkQuality { delay_millis_max: 9, lost_percent: 1, \
             repeated_percent: 2 })"
        );
    }
}
