//! Decides which sets are saved now, and what their runs may do to tasks.

use std::collections::{BTreeMap, BTreeSet};

use actors_state::store::View;
use protocol::{
    backups::{CLUSTER_REPOSITORY, DAY, HOUR, MINUTE},
    swarm::{
        BackupItem, BackupPolicy, BackupSet, BackupSettings, BackupStanding, backup_item::Kind,
    },
};

use super::{policy_of, records::EXPIRED_MAX};

/// How many sets are saved at once, beside the state of the cluster. Each runs restic and rclone.
const RUNS_MAX: usize = 4;

/// When a new item is first saved, and when a failed one is tried again, unless the interval is shorter.
const EARLY_DELAY: i64 = 10 * MINUTE;

/// For how long after the nightly time a backup may begin to stop tasks.
const NIGHT_LENGTH: i64 = 3 * HOUR;

/// How long the state of the cluster waits for the runs of other sets, whose snapshots it should list.
const STATE_DELAY_MAX: i64 = 5 * MINUTE;

/// The delay after the cleaning of a repository has failed.
const CLEANING_RETRY_DELAY: i64 = HOUR;

/// How often a repository is cleaned while its list of expired snapshots is full.
const BACKLOG_CLEANING_INTERVAL: i64 = HOUR;

/// How much a backup may disturb.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Occasion {
    /// It may pause tasks briefly.
    Interval,
    /// It may stop them, as may a run by hand.
    Night,
}

/// A run that begins now.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct DueRun {
    pub repository: String,
    /// By their keys.
    pub items: BTreeMap<String, Occasion>,
    /// The number of the last request that the run fulfils.
    pub request: Option<u64>,
    /// Whether the repository is pruned and checked afterwards.
    pub cleans: bool,
}

/// The time of a decision.
struct Moment {
    policy: BackupPolicy,
    now: i64,
    last_night: i64,
}

/// Returns the runs to start. The `running` sets have a run, and a restore needs the `reserved` ones.
pub fn due_runs(
    view: &View,
    settings: &BackupSettings,
    running: &BTreeSet<String>,
    reserved: &BTreeSet<String>,
    now: i64,
) -> Vec<DueRun> {
    if settings.standing() != BackupStanding::Writer {
        return Vec::new();
    }
    let policy = policy_of(settings);
    let moment = Moment { last_night: policy.last_night(now), policy, now };

    let mut sets = Vec::from_iter(view.all_states::<BackupSet>());
    let state = sets.extract_if(.., |set| set.repository() == CLUSTER_REPOSITORY).next();
    let is_any_requested = sets.iter().any(is_requested);

    // The set that has waited longest comes first, so that slow ones cannot starve the others.
    sets.retain(|set| {
        !running.contains(&set.repository()) && !reserved.contains(&set.repository())
    });
    sets.sort_by_key(|set| set.items.iter().map(|item| item.attempted_at).max());
    let running_count = running.iter().filter(|name| *name != CLUSTER_REPOSITORY).count();
    let due = sets.iter().filter_map(|set| moment.due_run(set));
    let mut runs = Vec::from_iter(due.take(RUNS_MAX.saturating_sub(running_count)));

    if let Some(state) = state.filter(|_| !running.contains(CLUSTER_REPOSITORY)) {
        let are_others_busy = !runs.is_empty() || running_count > 0 || is_any_requested;
        let mut run =
            moment.due_run(&state).filter(|_| !are_others_busy || moment.has_waited(&state));

        // A client that waits for the state needs one that lists its snapshots.
        if is_any_requested && let Some(run) = &mut run {
            run.request = None;
        }
        runs.extend(run);
    }
    runs
}

/// Whether a backup may begin to stop tasks without being asked.
pub fn is_night(policy: &BackupPolicy, now: i64) -> bool {
    now < policy.last_night(now) + NIGHT_LENGTH
}

fn is_requested(set: &BackupSet) -> bool {
    set.requested_run > set.finished_run
}

fn last_turn(item: &BackupItem) -> i64 {
    if item.attempted_at > 0 { item.attempted_at } else { item.first_seen_at }
}

impl Moment {
    /// A time in the future counts as long past, so that a clock which was once ahead does not end the backups.
    fn has_passed(&self, since: i64, period: i64) -> bool {
        !(0..period).contains(&(self.now - since))
    }

    /// Whether something has happened since the last nightly time.
    fn is_tonight(&self, time: i64) -> bool {
        (self.last_night..=self.now).contains(&time)
    }

    /// Whether the state of the cluster has waited long enough for the runs of other sets.
    fn has_waited(&self, state: &BackupSet) -> bool {
        state.items.iter().all(|item| self.has_passed(last_turn(item), STATE_DELAY_MAX))
    }

    fn due_run(&self, set: &BackupSet) -> Option<DueRun> {
        let request = is_requested(set).then_some(set.requested_run);

        let mut items = BTreeMap::new();
        for item in &set.items {
            let occasion =
                if request.is_some() { Some(Occasion::Night) } else { self.occasion(item) };
            items.extend(occasion.map(|occasion| (item.key.clone(), occasion)));
        }

        // A client should not wait for the cleaning, so a run by hand has none.
        let cleans = request.is_none() && self.is_cleaning_due(set);
        let is_due = request.is_some() || cleans || !items.is_empty();
        is_due.then(|| DueRun { repository: set.repository(), items, request, cleans })
    }

    fn occasion(&self, item: &BackupItem) -> Option<Occasion> {
        match item.kind() {
            Kind::Dump => self.is_dump_due(item).then_some(Occasion::Night),
            Kind::Data if self.is_stop_due(item) => Some(Occasion::Night),
            Kind::Data | Kind::State => self.is_interval_over(item).then_some(Occasion::Interval),
        }
    }

    fn early_delay(&self) -> i64 {
        self.policy.interval().min(EARLY_DELAY)
    }

    /// All sets have their turns at the same times, so that one copy of the state can follow them.
    fn is_interval_over(&self, item: &BackupItem) -> bool {
        let interval = self.policy.interval().max(1);
        let is_new = item.attempted_at == 0;
        let has_failed = !item.failure.is_empty() && !item.is_nightly();
        let is_early_turn_due =
            (is_new || has_failed) && self.has_passed(last_turn(item), self.early_delay());

        is_early_turn_due || (!is_new && self.now / interval != item.attempted_at / interval)
    }

    /// A dump disturbs no task, so a failed one is also repeated by day.
    fn is_dump_due(&self, item: &BackupItem) -> bool {
        let is_wanted = !self.is_tonight(item.saved_at) && !self.is_tonight(item.first_seen_at);
        let may_try = !self.is_tonight(item.attempted_at)
            || self.has_passed(item.attempted_at, self.policy.interval());
        let has_failed = !item.failure.is_empty();

        (is_wanted || has_failed) && may_try
    }

    /// Tasks are stopped at most once in a night, and never by day.
    fn is_stop_due(&self, item: &BackupItem) -> bool {
        let is_night = is_night(&self.policy, self.now);
        let is_done = self.is_tonight(item.saved_at) || self.is_tonight(item.interrupted_at);
        let may_try = !self.is_tonight(item.attempted_at)
            || self.has_passed(item.attempted_at, self.early_delay());

        item.is_nightly() && item.omission.is_empty() && is_night && !is_done && may_try
    }

    fn is_cleaning_due(&self, set: &BackupSet) -> bool {
        let is_nightly_turn =
            !self.is_tonight(set.cleaned_at) && self.has_passed(set.cleaned_at, DAY / 2);
        let has_backlog = set.expired_ids.len() >= EXPIRED_MAX
            && self.has_passed(set.cleaned_at, BACKLOG_CLEANING_INTERVAL);

        set.has_repository
            && (is_nightly_turn || has_backlog)
            && self.has_passed(set.cleaning_failed_at, CLEANING_RETRY_DELAY)
    }
}
