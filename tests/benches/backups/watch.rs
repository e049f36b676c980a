//! Watches the daemon's memory and the freezer of a container while a command runs.

use std::{
    fs,
    path::PathBuf,
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::Duration,
};

use crate::common::now;

const SAMPLE_INTERVAL: Duration = Duration::from_millis(5);

/// What was seen during one command.
#[derive(Clone, Copy, Default)]
pub(crate) struct Observed {
    pub(crate) seconds: f64,
    /// The longest time for which the container was frozen.
    pub(crate) pause_seconds: f64,
    /// The most anonymous memory of the daemon.
    pub(crate) memory_mib: f64,
}

/// The file that shows whether a container is frozen.
pub(crate) struct Freezer(PathBuf);

impl Freezer {
    pub(crate) fn of_process(pid: &str) -> Self {
        let groups = fs::read_to_string(format!("/proc/{pid}/cgroup")).expect("the container runs");

        if let Some((_, path)) = groups.lines().find_map(|line| line.split_once(":freezer:")) {
            return Self(format!("/sys/fs/cgroup/freezer{path}/freezer.self_freezing").into());
        }
        let path = groups.lines().find_map(|line| line.strip_prefix("0::")).expect("a group");
        Self(format!("/sys/fs/cgroup{path}/cgroup.freeze").into())
    }

    fn is_frozen(&self) -> bool {
        fs::read_to_string(&self.0).is_ok_and(|state| state.trim() == "1")
    }
}

pub(crate) fn seconds(work: impl FnOnce()) -> f64 {
    let began = now();
    work();
    (now() - began).as_secs_f64()
}

pub(crate) fn observe(daemon_pid: &str, freezer: &Freezer, work: impl FnOnce()) -> Observed {
    let has_ended = AtomicBool::new(false);

    thread::scope(|scope| {
        let sampler = scope.spawn(|| sample(daemon_pid, freezer, &has_ended));
        let end = EndOnDrop(&has_ended);
        let seconds = seconds(work);
        drop(end);

        Observed { seconds, ..sampler.join().expect("it does not panic") }
    })
}

/// Also ends the sampling if the work panics.
struct EndOnDrop<'e>(&'e AtomicBool);

impl Drop for EndOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

fn sample(daemon_pid: &str, freezer: &Freezer, has_ended: &AtomicBool) -> Observed {
    let mut observed = Observed::default();
    let mut last_thawed = now();

    while !has_ended.load(Ordering::Relaxed) {
        if freezer.is_frozen() {
            let frozen_for = now() - last_thawed + SAMPLE_INTERVAL;
            observed.pause_seconds = observed.pause_seconds.max(frozen_for.as_secs_f64());
        } else {
            last_thawed = now();
        }

        observed.memory_mib = observed.memory_mib.max(anonymous_mib(daemon_pid));
        thread::sleep(SAMPLE_INTERVAL);
    }
    observed
}

fn anonymous_mib(pid: &str) -> f64 {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).expect("the daemon runs");
    let line = status.lines().find_map(|line| line.strip_prefix("RssAnon:"));
    let kibibytes = line.and_then(|line| line.split_whitespace().next()?.parse::<f64>().ok());

    kibibytes.expect("this is Linux") / 1024.0
}
