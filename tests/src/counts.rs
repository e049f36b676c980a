//! How often each fault fired and each checker compared something. A count of zero means that
//! something was not tested.

use std::{cell::RefCell, collections::BTreeMap, fmt, rc::Rc};

/// The events that must occur in a set of runs. If one is missing, something was not tested.
pub const EXPECTED: &[&str] = &[
    "fault: actor died after handling",
    "fault: actor died before handling",
    "fault: agents fall silent",
    "fault: clock set",
    "fault: crash of a process",
    "fault: crash of a machine",
    "fault: disk failed",
    "fault: disk lost a write",
    "fault: disk reordered writes",
    "fault: disk tore a write",
    "fault: disk undid a name",
    "fault: hung disk",
    "fault: leader removed",
    "fault: leadership handed over",
    "fault: member joined",
    "fault: member removed",
    "fault: message delayed",
    "fault: message lost",
    "fault: message overtaken",
    "fault: message repeated",
    "fault: overlaps another",
    "fault: partition",
    "fault: partition in one direction",
    "fault: removed member came back",
    "fault: slow disk",
    "fault: task ended by itself",
    "fault: old message comes late",
    "seen: certificate renewed",
    "seen: dial refused",
    "seen: drain deadline passed",
    "seen: earlier spec restored",
    "seen: ended certificate renewed",
    "seen: leader elected",
    "seen: learner promoted",
    "seen: name refused",
    "seen: no room beside an old task",
    "seen: node changed",
    "seen: message refused by certificate",
    "seen: new root trusted",
    "seen: node demoted",
    "seen: node joined by token",
    "seen: node promoted",
    "seen: node removed",
    "seen: outcome unknown",
    "seen: read refused",
    "seen: removed member told so",
    "seen: removed node told so",
    "seen: service rebalanced",
    "seen: service removed",
    "seen: seven voters",
    "seen: replacement started",
    "seen: service scaled",
    "seen: stack rolled back",
    "seen: rollout superseded",
    "check: a rollout writes its own revision",
    "seen: root rotation replaced",
    "seen: root rotation started",
    "seen: service updated",
    "seen: snapshot sent",
    "seen: task left a drained node in its turn",
    "seen: token rotated",
    "seen: update paused",
    "seen: write acknowledged",
    "seen: write by certificate",
    "seen: write not written",
    "check: a majority writes during a fault",
    "check: a quiet cluster stays quiet",
    "check: a removed member changes nothing",
    "check: a removed member ends",
    "check: a short history is kept",
    "check: a void certificate changes nothing",
    "check: agents know their tasks",
    "check: acknowledged writes survive",
    "check: assigned tasks fit",
    "check: completed updates are complete",
    "check: every member votes in the end",
    "check: every service has its tasks",
    "check: every transaction is answered",
    "check: failed updates stop",
    "check: global tasks have a suitable node",
    "check: increments add up",
    "check: jobs keep their limits",
    "check: logs agree",
    "check: loops run where the leader is",
    "check: mass silence is doubted",
    "check: members agree",
    "check: moves keep tasks running",
    "check: names and indices are right",
    "check: nodes have their grace",
    "check: nodes trust each other during a root rotation",
    "check: no join without a token",
    "check: nobody is counted who was removed",
    "check: one leader per term",
    "check: one process per slot",
    "check: one task per slot",
    "check: only wanted deaths",
    "check: permits come back",
    "check: reads are current",
    "check: reads never go back",
    "check: replacements wait",
    "check: restart attempts are limited",
    "check: roles are in certificates",
    "check: rollbacks restore the old spec",
    "check: rollbacks restore the stable spec",
    "check: speculation stays inside",
    "check: states of tasks grow",
    "check: subscribers know what is committed",
    "check: tasks have their volumes",
    "check: tasks stay on their nodes",
    "check: updates keep tasks running",
    "check: updates keep their parallelism",
    "check: updates wait for images",
    "check: views agree",
    "check: views never go back",
];

/// The events that must occur in a set of runs with overlay networks, and occur in no others.
pub const EXPECTED_WITH_NETWORKS: &[&str] = &[
    "fault: slow node",
    "seen: another node of the machine was ahead",
    "seen: drain gave up on a machine",
    "seen: drain skipped a machine that is down",
    "seen: networks interrupted",
    "seen: task gave up on its drain",
    "check: drained tasks get no connections",
    "check: kernels have their networks",
    "check: nodes receive their networks",
    "check: withdrawn tasks get no connections",
];

/// Events that are too rare for every set of runs. A scenario or a seed that needs one checks its count.
const RARE: &[&str] = &["seen: new role received", "seen: removed manager forwarded a call"];

/// Counters by name. Clones share them.
#[derive(Clone, Default)]
pub struct Counts(Rc<RefCell<BTreeMap<&'static str, u64>>>);

impl Counts {
    /// Increments a counter.
    pub fn count(&self, what: &'static str) {
        self.add(what, 1);
    }

    /// Adds to a counter.
    pub fn add(&self, what: &'static str, how_often: u64) {
        debug_assert!(
            [EXPECTED, EXPECTED_WITH_NETWORKS, RARE].iter().any(|events| events.contains(&what)),
            "{what} is not expected"
        );
        *self.0.borrow_mut().entry(what).or_default() += how_often;
    }

    /// The current value of a counter.
    pub fn of(&self, what: &str) -> u64 {
        self.0.borrow().get(what).copied().unwrap_or_default()
    }

    /// Returns all counters and resets them.
    pub fn take(&self) -> BTreeMap<&'static str, u64> {
        self.0.take()
    }
}

/// The sum of the counts of many runs.
#[derive(Debug, Default)]
pub struct Total(BTreeMap<&'static str, u64>);

impl Total {
    /// Adds the counts of one run.
    pub fn add(&mut self, counts: &BTreeMap<&'static str, u64>) {
        for (what, count) in counts {
            *self.0.entry(what).or_default() += count;
        }
    }

    /// The counts by name.
    pub fn counts(&self) -> &BTreeMap<&'static str, u64> {
        &self.0
    }

    /// The expected events that never occurred.
    pub fn missing(&self) -> Vec<&'static str> {
        self.missing_of(EXPECTED)
    }

    /// Those of these events that never occurred.
    pub fn missing_of(&self, events: &[&'static str]) -> Vec<&'static str> {
        let fired = |what: &&'static str| self.0.get(what).is_some_and(|count| *count > 0);
        events.iter().copied().filter(|what| !fired(what)).collect()
    }
}

impl fmt::Display for Total {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        for what in EXPECTED.iter().chain(EXPECTED_WITH_NETWORKS).chain(RARE) {
            writeln!(formatter, "{:>12}  {what}", self.0.get(what).copied().unwrap_or_default())?;
        }
        Ok(())
    }
}
