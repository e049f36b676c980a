//! Reads the processor time and the memory of tasks from the kernel. The statistics of the engine would cost a call
//! for each container.

use std::{cell::LazyCell, collections::BTreeMap, fs, path::Path, time::Duration};

use actors_agent::agent::traits::{MeteredTask, UsageReading};
use node_os::blocking::spawn_blocking;
use procfs::{
    ProcessCGroups,
    process::{Process, Stat, all_processes},
};

pub(super) async fn measure(tasks: Vec<MeteredTask>) -> Vec<(MeteredTask, UsageReading)> {
    if tasks.is_empty() {
        return Vec::new();
    }
    let measured = spawn_blocking(|| {
        let children = LazyCell::new(processes_by_parent);
        let read = |task: MeteredTask| {
            let (pid, container_id) = (task.container.pid, &task.container.container_id);
            // A process has the ID of its task in the place of that of a container.
            let reading = if *container_id == task.id {
                of_shim(Process::new(pid).ok()?.stat().ok()?.ppid, &children)?
            } else {
                let groups = Process::new(pid).ok()?.cgroups().ok()?;
                of_container(Path::new("/sys/fs/cgroup"), &groups, container_id)?
            };
            Some((task, reading))
        };
        tasks.into_iter().filter_map(read).collect()
    });
    measured.await.unwrap_or_default()
}

fn processes_by_parent() -> BTreeMap<i32, Vec<Stat>> {
    let mut children = BTreeMap::<_, Vec<_>>::new();
    for stat in all_processes().into_iter().flatten().flatten().flat_map(|process| process.stat()) {
        children.entry(stat.ppid).or_default().push(stat);
    }
    children
}

/// Sums up the descendants of a shim, which adopts the orphans of its task. Not every task has a control group.
fn of_shim(shim: i32, children: &BTreeMap<i32, Vec<Stat>>) -> Option<UsageReading> {
    let of_reaped = |stat: &Stat| (stat.cutime + stat.cstime).unsigned_abs();
    let (mut ticks, mut pages) = (of_reaped(&Process::new(shim).ok()?.stat().ok()?), 0);
    let mut parents = vec![shim];
    while let Some(parent) = parents.pop() {
        for child in children.get(&parent).into_iter().flatten().filter(|it| it.pid != shim) {
            ticks += child.utime + child.stime + of_reaped(child);
            pages += child.rss;
            parents.push(child.pid);
        }
    }
    let cpu_time = Duration::from_millis(ticks * 1_000 / procfs::ticks_per_second());
    Some(UsageReading { cpu_time, memory_bytes: pages * procfs::page_size() })
}

/// Reads the control groups of a container. If `groups` does not have its ID, the PID is one of another machine.
/// As in `docker stats`, inactive file pages do not count.
fn of_container(root: &Path, groups: &ProcessCGroups, id: &str) -> Option<UsageReading> {
    let number = |controller: &str, file: &str, key: &str| {
        // The hierarchy of version 2 lists no controllers, and so has the empty name.
        let membership = groups.0.iter().find(|group| match &group.controllers[..] {
            [] => controller.is_empty(),
            names => names.iter().any(|name| name == controller),
        })?;
        let path = membership.pathname.strip_prefix('/')?;
        // The container can have groups of its own.
        let group =
            Path::new(path).ancestors().filter(|it| it.to_string_lossy().contains(id)).last()?;
        let text = fs::read_to_string(root.join(controller).join(group).join(file)).ok()?;
        text.lines().find_map(|line| line.strip_prefix(key))?.parse::<u64>().ok()
    };
    let cpu_time = number("cpuacct", "cpuacct.usage", "").map(Duration::from_nanos);
    let cpu_time =
        cpu_time.or_else(|| number("", "cpu.stat", "usage_usec ").map(Duration::from_micros))?;
    let (used, inactive) = match number("memory", "memory.usage_in_bytes", "") {
        Some(used) => (used, number("memory", "memory.stat", "total_inactive_file ")?),
        None => (number("", "memory.current", "")?, number("", "memory.stat", "inactive_file ")?),
    };
    Some(UsageReading { cpu_time, memory_bytes: used.saturating_sub(inactive) })
}

#[cfg(test)]
mod tests {
    use procfs::FromBufRead;

    use super::*;

    #[test]
    fn groups_of_both_versions_are_read_only_for_their_container() {
        let root = tempfile::tempdir().unwrap();
        for (path, text) in [
            ("cpuacct/docker/c1/cpuacct.usage", "2000000\n"),
            ("memory/docker/c1/memory.usage_in_bytes", "100\n"),
            ("memory/docker/c1/memory.stat", "inactive_file 1\ntotal_inactive_file 30\n"),
            ("system.slice/docker-c1.scope/cpu.stat", "usage_usec 2000\nuser_usec 1\n"),
            ("system.slice/docker-c1.scope/memory.current", "100\n"),
            ("system.slice/docker-c1.scope/memory.stat", "anon 1\ninactive_file 30\n"),
        ] {
            let path = root.path().join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }
        let expected = UsageReading { cpu_time: Duration::from_millis(2), memory_bytes: 70 };
        for groups in [
            "4:memory:/docker/c1\n2:cpu,cpuacct:/docker/c1\n0::/\n",
            "0::/system.slice/docker-c1.scope/init\n",
        ] {
            let groups = ProcessCGroups::from_buf_read(groups.as_bytes()).unwrap();

            assert_eq!(of_container(root.path(), &groups, "c1"), Some(expected));
            assert_eq!(of_container(root.path(), &groups, "c2"), None);
        }
    }
}
