//! Draws faults from a seed. Which members will exist during the run is not known yet, only which ones
//! should.

use std::{collections::BTreeSet, time::Duration};

use rand::{
    RngExt, SeedableRng,
    rngs::StdRng,
    seq::{IndexedRandom, SliceRandom},
};

use super::{
    Change, Crash, CutDirection, DiskOperation, Fault, FaultCategory, FaultKind, FaultStart,
    NetworkQuality, PanicPoint, Targets, at,
};

/// One of this many slow disks hangs altogether.
const HUNG_DISK_INTERVAL: u64 = 8;

/// How many times longer a fault lasts if the disk hangs than if the disk is only slow.
const HUNG_DISK_TIME_FACTOR: u64 = 3;

/// The members that exist if every drawn change succeeds.
struct Group {
    members: BTreeSet<u64>,
    /// The number of removed leaders. They are among `members`, because nothing tells yet which ones they
    /// are.
    leaders_gone: usize,
    /// Machines that were members.
    gone: BTreeSet<u64>,
}

/// Draws the faults of a seed: of these kinds, or of all that the targets have.
pub fn draw(seed: u64, time: Duration, targets: &Targets, kinds: &[FaultCategory]) -> Vec<Fault> {
    let mut random = StdRng::seed_from_u64(seed ^ 0x00fa_0175);
    // Every second seed keeps its founders only: with more members, it takes more faults to break a group.
    let changes = kinds.contains(&FaultCategory::Membership) || seed.is_multiple_of(2);
    let wanted = |kind: &FaultCategory| {
        let is_possible = changes || *kind != FaultCategory::Membership;
        is_possible && (kinds.is_empty() || kinds.contains(kind))
    };
    let weighed: Vec<_> = targets.kinds.iter().filter(|(kind, _)| wanted(kind)).collect();
    let mut group = Group::of_founders(targets);
    let (mut faults, mut millis) = (Vec::new(), 0);
    loop {
        millis += random.random_range(200..2_500);
        let Ok((kind, _)) = weighed.choose_weighted(&mut random, |(_, weight)| *weight) else {
            return faults;
        };
        if Duration::from_millis(millis) >= time {
            return faults;
        }
        faults.push(group.draw(&mut random, at(millis), *kind, targets));
    }
}

/// Draws a fault in which the syncs of a member take long, or sometimes do not return at all.
fn slow_or_hung_disk(random: &mut StdRng, at: FaultStart, member: u64) -> Fault {
    let sync_millis = random.random_range(10..200)..random.random_range(300..1_500);
    let fault_millis: u64 = random.random_range(500..6_000);

    // The random duration also serves as the draw for whether the disk hangs.
    if fault_millis.is_multiple_of(HUNG_DISK_INTERVAL) {
        at.lasting(HUNG_DISK_TIME_FACTOR * fault_millis).hung_disk(member)
    } else {
        at.lasting(fault_millis).slow_disk(member, sync_millis)
    }
}

impl Group {
    fn of_founders(targets: &Targets) -> Self {
        let members = (1..=targets.members).collect();
        Self { members, leaders_gone: 0, gone: BTreeSet::new() }
    }

    fn draw(
        &mut self,
        random: &mut StdRng,
        at: FaultStart,
        kind: FaultCategory,
        targets: &Targets,
    ) -> Fault {
        let member = any(random, &self.members);
        match kind {
            FaultCategory::Crash => {
                let crash = if random.random_bool(0.7) { Crash::Power } else { Crash::Process };
                // Sometimes all members crash, as when a room loses power.
                let all = random.random_bool(0.15);
                let members = if all { self.members.clone() } else { BTreeSet::from([member]) };
                at.lasting(random.random_range(10..4_000)).crash(members, crash)
            }
            FaultCategory::PowerCut => {
                let changes = random.random_range(1..40);
                at.lasting(random.random_range(300..4_000)).power_cut(member, changes)
            }
            FaultCategory::Partition => {
                let ways =
                    [CutDirection::Both, CutDirection::Both, CutDirection::In, CutDirection::Out];
                let way = *ways.choose(random).expect("there are some");
                at.lasting(random.random_range(300..6_000)).partition(self.minority(random), way)
            }
            FaultCategory::Weather => {
                at.lasting(random.random_range(500..6_000)).weather(NetworkQuality {
                    delay_millis_max: random.random_range(5..400),
                    lost_percent: random.random_range(0..30),
                    repeated_percent: random.random_range(0..20),
                })
            }
            FaultCategory::SlowDisk => slow_or_hung_disk(random, at, member),
            FaultCategory::BrokenDisk => {
                let operations = [
                    DiskOperation::Read,
                    DiskOperation::Write,
                    DiskOperation::Sync,
                    DiskOperation::Sync,
                ];
                let operation = *operations.choose(random).expect("there are some");
                at.lasting(random.random_range(100..3_000)).broken_disk(member, operation)
            }
            FaultCategory::Death => {
                let when = if random.random_bool(0.5) {
                    PanicPoint::BeforeHandling
                } else {
                    PanicPoint::AfterHandling
                };
                let actor = targets.actors.choose(random).expect("an actor can fail");
                at.death(member, actor, when)
            }
            FaultCategory::Membership => {
                at.lasting(0).of(FaultKind::Change(self.change(random, targets)))
            }
            FaultCategory::Silence => silence(random, at, targets),
            FaultCategory::Clock => clocks(random, at, member, targets),
            FaultCategory::Exits => at.exits(
                random.random_range(1..3),
                *[0, 1, 137].choose(random).expect("there are some"),
            ),
        }
    }

    fn change(&mut self, random: &mut StdRng, targets: &Targets) -> Change {
        let size = self.members.len() - self.leaders_gone;
        let (least, most) = (targets.members as usize, targets.machines as usize);
        match random.random_range(0..10) {
            0..=2 if size < most => self.joins(random, targets),
            3..=5 if size > least => {
                let member = any(random, &self.members);
                self.members.remove(&member);
                self.gone.insert(member);
                Change::Leaves(member)
            }
            6 if size > least => {
                self.leaders_gone += 1;
                Change::LeaderLeaves
            }
            7 if !self.gone.is_empty() => Change::ComesBack(any(random, &self.gone)),
            8 => Change::HandsOver(Some(any(random, &self.members))),
            9 => Change::HandsOver(None),
            _ if size < most => self.joins(random, targets),
            _ => Change::HandsOver(None),
        }
    }

    fn joins(&mut self, random: &mut StdRng, targets: &Targets) -> Change {
        let mut outside: BTreeSet<_> = (1..=targets.machines).collect();
        outside.retain(|machine| !self.members.contains(machine));
        if outside.is_empty() {
            // Some of them are leaders that were removed.
            outside = self.members.clone();
            self.leaders_gone -= 1;
        }
        let machine = any(random, &outside);
        self.members.insert(machine);
        self.gone.remove(&machine);
        Change::Joins(machine)
    }

    /// Less than half of the members, and at least one.
    fn minority(&self, random: &mut StdRng) -> BTreeSet<u64> {
        let most = (self.members.len().max(3) - 1) / 2;
        let mut members: Vec<_> = self.members.iter().copied().collect();
        members.shuffle(random);
        members.into_iter().take(random.random_range(1..=most)).collect()
    }
}

/// Cuts off one or two agents, or all but one.
fn silence(random: &mut StdRng, at: FaultStart, targets: &Targets) -> Fault {
    let mut agents: Vec<_> = (1..=targets.agents).collect();
    agents.shuffle(random);
    let is_mass = random.random_bool(0.4);
    let count = if is_mass { agents.len() - 1 } else { random.random_range(1..=2) };
    agents.truncate(count);
    at.lasting(random.random_range(1_000..45_000))
        .silence(agents.into_iter().collect::<BTreeSet<_>>())
}

/// Moves all clocks forward, or the clock of one machine away from the others.
fn clocks(random: &mut StdRng, at: FaultStart, member: u64, targets: &Targets) -> Fault {
    if random.random_bool(0.6) {
        let all: BTreeSet<_> = (1..=targets.machines).collect();
        at.clock(all, random.random_range(300..1_500))
    } else {
        at.clock([member], random.random_range(-120..120))
    }
}

fn any(random: &mut StdRng, of: &BTreeSet<u64>) -> u64 {
    let drawn = random.random_range(0..of.len());
    of.iter().copied().nth(drawn).expect("there are some")
}
