//! Translates the resource limits of a task into cgroup settings, without access to the machine.

use std::{collections::BTreeMap, path::PathBuf};

use node_shim::{Cgroup, CgroupSetting};
use protocol::wire::{self, task_spec::Runtime};

use super::cgroup_hierarchies::{CgroupController, CgroupHierarchies, CgroupVersion};

/// The usual period of CPU quotas in microseconds.
const PERIOD_US: i64 = 100_000;

/// The smallest quota that the kernel accepts. Smaller ones are converted to a period of one second.
const QUOTA_US_MIN: i64 = 1_000;
const LONG_PERIOD_US: i64 = 1_000_000;

const NANOS_PER_CPU: i128 = 1_000_000_000;

/// The resource limits of a task; 0 means no limit.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(super) struct TaskLimits {
    memory_bytes: i64,
    /// Swap in addition to memory. `None` means as much swap as memory.
    swap_bytes: Option<i64>,
    nano_cpus: i64,
    pids: i64,
}

impl TaskLimits {
    pub(super) fn of(task: &wire::Task) -> Self {
        let spec = task.spec.as_ref();
        let resources = spec.and_then(|spec| spec.resources.as_ref());
        let limits = resources.and_then(|resources| resources.limits.as_ref());
        let pids = match spec.and_then(|spec| spec.runtime.as_ref()) {
            Some(Runtime::Container(container)) => container.pids_limit,
            Some(Runtime::Attachment(_) | Runtime::Generic(_)) | None => 0,
        };
        Self {
            memory_bytes: limits.map_or(0, |limits| limits.memory_bytes).max(0),
            swap_bytes: resources.and_then(|resources| resources.swap_bytes),
            nano_cpus: limits.map_or(0, |limits| limits.nano_cpus).max(0),
            pids: pids.max(0),
        }
    }

    fn has(&self, controller: CgroupController) -> bool {
        match controller {
            CgroupController::Memory => self.memory_bytes > 0,
            CgroupController::Cpu => self.nano_cpus > 0,
            CgroupController::Pids => self.pids > 0,
        }
    }

    /// Returns the names of the limits that the machine cannot enforce.
    pub(super) fn unenforceable(&self, hierarchies: &CgroupHierarchies) -> Vec<&'static str> {
        let missing = hierarchies.missing.keys();
        missing.filter(|controller| self.has(**controller)).map(|found| found.name()).collect()
    }

    /// Returns the groups that a task joins. Every task has a group with the pids controller, so
    /// that its processes can be found even if its shim is gone.
    pub(super) fn control_groups(
        &self,
        task_id: &str,
        hierarchies: &CgroupHierarchies,
    ) -> Vec<Cgroup> {
        let mut groups: BTreeMap<PathBuf, Vec<CgroupSetting>> = BTreeMap::new();
        for (controller, place) in &hierarchies.places {
            if self.has(*controller) || *controller == CgroupController::Pids {
                // The prefix avoids conflicts with the files that every group has.
                let directory = place.folder.join(format!("task-{task_id}"));
                let settings = groups.entry(directory).or_default();
                settings.extend(self.settings(*controller, place.version));
            }
        }
        let group = |(directory, settings): (PathBuf, _)| Cgroup {
            directory: directory.to_string_lossy().into_owned(),
            settings,
        };
        groups.into_iter().map(group).collect()
    }

    fn settings(&self, controller: CgroupController, version: CgroupVersion) -> Vec<CgroupSetting> {
        if !self.has(controller) {
            return Vec::new();
        }
        match (controller, version) {
            (CgroupController::Memory, CgroupVersion::One) => {
                let both = match self.swap() {
                    Some(swap) => self.memory_bytes.saturating_add(swap).to_string(),
                    None => "-1".to_owned(),
                };
                let memory = self.memory_bytes.to_string();
                vec![
                    required("memory.limit_in_bytes", memory),
                    optional("memory.memsw.limit_in_bytes", both),
                ]
            }
            (CgroupController::Memory, CgroupVersion::Two) => {
                let swap = self.swap().map_or("max".to_owned(), |swap| swap.to_string());
                let memory = self.memory_bytes.to_string();
                vec![required("memory.max", memory), optional("memory.swap.max", swap)]
            }
            (CgroupController::Cpu, version) => {
                let (quota, period) = self.cpu_time();
                match version {
                    CgroupVersion::One => vec![
                        required("cpu.cfs_period_us", period.to_string()),
                        required("cpu.cfs_quota_us", quota.to_string()),
                    ],
                    CgroupVersion::Two => vec![required("cpu.max", format!("{quota} {period}"))],
                }
            }
            (CgroupController::Pids, CgroupVersion::One | CgroupVersion::Two) => {
                vec![required("pids.max", self.pids.to_string())]
            }
        }
    }

    /// The limit of swap; `None` means no limit.
    fn swap(&self) -> Option<i64> {
        match self.swap_bytes {
            None => Some(self.memory_bytes),
            Some(bytes) => (bytes >= 0).then_some(bytes),
        }
    }

    /// The CPU quota and its period in microseconds.
    fn cpu_time(&self) -> (i64, i64) {
        let quota = |period: i64| {
            let quota = i128::from(self.nano_cpus) * i128::from(period) / NANOS_PER_CPU;
            i64::try_from(quota).unwrap_or(i64::MAX)
        };
        match quota(PERIOD_US) {
            short if short < QUOTA_US_MIN => {
                (quota(LONG_PERIOD_US).max(QUOTA_US_MIN), LONG_PERIOD_US)
            }
            usual => (usual, PERIOD_US),
        }
    }
}

fn required(file: &str, value: String) -> CgroupSetting {
    CgroupSetting { file: file.to_owned(), value, optional: false }
}

fn optional(file: &str, value: String) -> CgroupSetting {
    CgroupSetting { optional: true, ..required(file, value) }
}

#[cfg(test)]
mod tests {
    use super::{super::cgroup_hierarchies::CgroupMount, *};

    const MIB: i64 = 1 << 20;

    fn hierarchies(version: CgroupVersion) -> CgroupHierarchies {
        let place = |controller: CgroupController| {
            let folder = match version {
                CgroupVersion::One => format!("/{}/swarm", controller.name()),
                CgroupVersion::Two => "/unified/swarm".to_owned(),
            };
            (controller, CgroupMount { version, folder: folder.into() })
        };
        CgroupHierarchies {
            places: CgroupController::ALL.map(place).into(),
            missing: BTreeMap::new(),
        }
    }

    /// One line per group, with its settings.
    fn groups(limits: TaskLimits, hierarchies: &CgroupHierarchies) -> Vec<String> {
        let line = |group: Cgroup| {
            let settings = group.settings.iter().map(|setting| {
                let mark = if setting.optional { "?" } else { "" };
                format!(" {}{mark}={}", setting.file, setting.value)
            });
            group.directory + &settings.collect::<String>()
        };
        limits.control_groups("t", hierarchies).into_iter().map(line).collect()
    }

    const ALL: TaskLimits =
        TaskLimits { memory_bytes: 8 * MIB, swap_bytes: None, nano_cpus: 1_500_000_000, pids: 7 };

    #[test]
    fn limits_become_settings_of_either_version() {
        let expected = [
            "/cpu/swarm/task-t cpu.cfs_period_us=100000 cpu.cfs_quota_us=150000",
            "/memory/swarm/task-t memory.limit_in_bytes=8388608 \
             memory.memsw.limit_in_bytes?=16777216",
            "/pids/swarm/task-t pids.max=7",
        ];
        assert_eq!(groups(ALL, &hierarchies(CgroupVersion::One)), expected);
        let expected = ["/unified/swarm/task-t memory.max=8388608 memory.swap.max?=8388608 \
                         cpu.max=150000 100000 pids.max=7"];
        assert_eq!(groups(ALL, &hierarchies(CgroupVersion::Two)), expected);
    }

    #[test]
    fn task_without_limits_has_a_group() {
        let none = TaskLimits::default();
        assert_eq!(groups(none, &hierarchies(CgroupVersion::One)), ["/pids/swarm/task-t"]);
        assert_eq!(groups(none, &hierarchies(CgroupVersion::Two)), ["/unified/swarm/task-t"]);
        assert_eq!(groups(none, &CgroupHierarchies::default()), Vec::<String>::new());
    }

    #[test]
    fn swap_limit_follows_the_spec() {
        for (swap, one, two) in [
            (Some(0), "8388608", "0"),
            (Some(5 * MIB), "13631488", "5242880"),
            (Some(-1), "-1", "max"),
        ] {
            let limits =
                TaskLimits { swap_bytes: swap, memory_bytes: 8 * MIB, ..TaskLimits::default() };
            let found = limits.settings(CgroupController::Memory, CgroupVersion::One);
            assert_eq!(found[1].value, one);
            assert_eq!(limits.settings(CgroupController::Memory, CgroupVersion::Two)[1].value, two);
        }
    }

    #[test]
    fn small_cpu_limits_have_a_period_of_one_second() {
        for (nano_cpus, expected) in [
            (1_000_000_000, (100_000, 100_000)),
            (10_000_000, (1_000, 100_000)),
            (9_000_000, (9_000, 1_000_000)),
            (1_000_000, (1_000, 1_000_000)),
            (1, (1_000, 1_000_000)),
            (i64::MAX, (922_337_203_685_477, 100_000)),
        ] {
            let limits = TaskLimits { nano_cpus, ..TaskLimits::default() };
            assert_eq!(limits.cpu_time(), expected, "{nano_cpus}");
        }
    }

    #[test]
    fn unenforceable_limits_are_named() {
        let mut some = hierarchies(CgroupVersion::One);
        some.places.remove(&CgroupController::Memory);
        some.missing.insert(CgroupController::Memory, "it is off".to_owned());
        assert_eq!(ALL.unenforceable(&some), ["memory"]);
        assert_eq!(TaskLimits { memory_bytes: 0, ..ALL }.unenforceable(&some), Vec::<&str>::new());
    }

    #[test]
    fn limits_are_read_from_the_spec() {
        let resources = wire::ResourceRequirements {
            limits: Some(wire::Resources {
                memory_bytes: 8 * MIB,
                nano_cpus: 1_500_000_000,
                ..Default::default()
            }),
            ..Default::default()
        };
        let container = wire::ContainerSpec { pids_limit: 7, ..Default::default() };
        let spec = wire::TaskSpec {
            resources: Some(resources),
            runtime: Some(Runtime::Container(container)),
            ..Default::default()
        };
        let task = wire::Task { spec: Some(spec), ..Default::default() };
        assert_eq!(TaskLimits::of(&task), ALL);
        assert_eq!(TaskLimits::of(&wire::Task::default()), TaskLimits::default());
    }
}
