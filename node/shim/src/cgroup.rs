//! The control groups of a task. The daemon decides which groups exist and their settings; the shim creates
//! them.

use std::{
    collections::BTreeSet,
    fs::{self, DirBuilder, DirEntry},
    io,
    os::unix::fs::DirBuilderExt,
    path::{Path, PathBuf},
    thread::sleep,
    time::Duration,
};

use nix::unistd::getpid;
use prost::Message;
use rustix::process::{Signal, pidfd_send_signal};

use super::{error::Error, process::open};

/// The file with the processes of a group, one PID per line.
const PROCESSES: &str = "cgroup.procs";

/// The files with the number of OOM kills in a group, on version 2 and version 1.
const MEMORY_EVENTS: [&str; 2] = ["memory.events", "memory.oom_control"];
const OOM_KILLS: &str = "oom_kill";

/// The file in which version 2 says whether a group, or one below it, contains processes.
const EVENTS: &str = "cgroup.events";
const POPULATED: &str = "populated";

/// Files of groups that also count the processes of the groups below them: those with the `pids` controller,
/// and all groups of version 2.
const COUNTERS: [&str; 2] = ["pids.current", "cgroup.controllers"];

/// The group of a task's health checks.
const CHECKS: &str = "checks";

/// The maximum number of passes over the processes of a group to kill them: they may start others meanwhile.
const PASSES_MAX: usize = 50;

/// The maximum number of attempts to remove a group. Removal can fail shortly after the last process has
/// ended.
const REMOVALS_MAX: usize = 50;

/// The delay before the next pass or attempt.
const RETRY_DELAY: Duration = Duration::from_millis(20);

/// One control group in one hierarchy.
#[derive(Clone, Eq, PartialEq, Message)]
pub struct Cgroup {
    /// Its directory.
    #[prost(string, tag = "1")]
    pub directory: String,
    /// The values for its files, written in this order.
    #[prost(message, repeated, tag = "2")]
    pub settings: Vec<CgroupSetting>,
}

/// The value for one file of a group.
#[derive(Clone, Eq, PartialEq, Message)]
pub struct CgroupSetting {
    /// The file's name.
    #[prost(string, tag = "1")]
    pub file: String,
    /// The value.
    #[prost(string, tag = "2")]
    pub value: String,
    /// Whether the setting is skipped if the kernel does not have the file.
    #[prost(bool, tag = "3")]
    pub optional: bool,
}

impl Cgroup {
    /// Creates the group if it is missing, and writes its settings.
    pub(super) fn create(&self) -> Result<(), Error> {
        let failed = |verb, path: &Path| {
            let path = path.to_owned();
            move |source| Error::Failed { verb, path, source }
        };
        let directory = Path::new(&self.directory);
        DirBuilder::new()
            .recursive(true)
            .mode(0o755)
            .create(directory)
            .map_err(failed("made", directory))?;
        for CgroupSetting { file, value, optional } in &self.settings {
            let path = directory.join(file);
            if !optional || path.exists() {
                fs::write(&path, value).map_err(failed("written", &path))?;
            }
        }
        Ok(())
    }

    /// Creates a group for health checks below this one, so that processes that a check leaves behind can be
    /// told from those of the task. Their resources still count for the task.
    pub(super) fn create_for_checks(&self) -> Result<Self, Error> {
        let checks = self.below(CHECKS);
        checks.create()?;
        Ok(checks)
    }

    /// Returns the group that a health check joins: the one for health checks, or the task's if there is
    /// none.
    pub(super) fn of_checks(&self) -> Self {
        let checks = self.below(CHECKS);
        if Path::new(&checks.directory).exists() { checks } else { self.clone() }
    }

    /// Returns whether the group also counts the processes of the groups below it.
    pub(super) fn counts_below(&self) -> bool {
        COUNTERS.iter().any(|file| self.file(file).exists())
    }

    fn below(&self, name: &str) -> Self {
        let directory = self.file(name).to_string_lossy().into_owned();
        Self { directory, settings: Vec::new() }
    }

    /// Moves this process into the group.
    pub(super) fn join(&self) -> Result<(), Error> {
        let path = self.file(PROCESSES);
        fs::write(&path, getpid().to_string()).map_err(|source| Error::Failed {
            verb: "written",
            path,
            source,
        })
    }

    /// Returns whether the group has a memory limit of its own.
    pub fn limits_memory(&self) -> bool {
        self.settings.iter().any(|setting| setting.file.starts_with("memory."))
    }

    /// Returns whether the OOM killer has killed a process of the group.
    pub(super) fn has_oom_kill(&self) -> bool {
        MEMORY_EVENTS
            .iter()
            .filter_map(|file| fs::read(self.file(file)).ok())
            .any(|events| counter(&events, OOM_KILLS) > 0)
    }

    /// Kills every process in the group and below it, and waits until they have ended. Returns false if
    /// processes remain.
    pub fn kill(&self) -> bool {
        for _ in 0..PASSES_MAX {
            self.kill_now();
            if !self.is_populated() {
                return true;
            }
            sleep(RETRY_DELAY);
        }
        false
    }

    fn is_populated(&self) -> bool {
        match fs::read(self.file(EVENTS)) {
            Ok(events) => counter(&events, POPULATED) > 0,
            Err(_) => !self.processes().is_empty(),
        }
    }

    /// Sends SIGKILL to every process in the group and below it, without waiting for their end.
    pub fn kill_now(&self) {
        let all_at_once = self.file("cgroup.kill");
        if all_at_once.exists() && fs::write(&all_at_once, "1").is_ok() {
            return;
        }
        let mut killed = BTreeSet::new();
        for _ in 0..PASSES_MAX {
            // A killed process starts no others, so all processes are killed when a pass finds no new one.
            let found = &self.processes() - &killed;
            if found.is_empty() {
                return;
            }
            let opened: Vec<_> =
                found.iter().filter_map(|pid| Some((*pid, open(*pid).ok().flatten()?))).collect();
            // Read again, because the PID of an opened process may have been reused after the first read.
            let still = self.processes();
            for (pid, process) in opened.into_iter().filter(|(pid, _)| still.contains(pid)) {
                pidfd_send_signal(process, Signal::KILL).ok();
                killed.insert(pid);
            }
        }
    }

    /// Removes the group and all groups below it. A missing group is no error.
    pub fn remove(&self) -> io::Result<()> {
        for _ in 1..REMOVALS_MAX {
            match self.remove_now() {
                Err(error) if error.kind() == io::ErrorKind::ResourceBusy => sleep(RETRY_DELAY),
                removed => return removed,
            }
        }
        self.remove_now()
    }

    /// Removes the group and all groups below it, except those that contain processes. A failure does not
    /// stop the removal of the others; the first one is returned.
    pub fn remove_now(&self) -> io::Result<()> {
        let mut result = Ok(());
        self.visit(|directory| match fs::remove_dir(directory) {
            Err(error) if error.kind() != io::ErrorKind::NotFound && result.is_ok() => {
                result = Err(error);
            }
            Ok(()) | Err(_) => {}
        });
        result
    }

    fn processes(&self) -> BTreeSet<i32> {
        let mut found = BTreeSet::new();
        self.visit(|directory| {
            found.extend(numbers(&fs::read(directory.join(PROCESSES)).unwrap_or_default()));
        });
        found
    }

    /// Visits all groups below this one and then the group itself, each after those below it. A task may
    /// create any number of groups, so only the current path and its siblings are kept in memory.
    fn visit(&self, mut visit: impl FnMut(&Path)) {
        let mut ahead = vec![(PathBuf::from(&self.directory), false)];
        while let Some((directory, is_next)) = ahead.pop() {
            if is_next {
                visit(&directory);
                continue;
            }
            // Directories that are not control groups are not entered.
            let is_group = directory.join(PROCESSES).exists();
            let entries = is_group.then(|| fs::read_dir(&directory)).into_iter().flatten();
            let is_folder = |entry: &DirEntry| entry.file_type().is_ok_and(|kind| kind.is_dir());
            let below = entries.flatten().flatten().filter(is_folder);
            let below: Vec<_> = below.map(|entry| (entry.path(), false)).collect();
            ahead.push((directory, true));
            ahead.extend(below);
        }
    }

    fn file(&self, name: &str) -> PathBuf {
        Path::new(&self.directory).join(name)
    }
}

/// Parses a list of numbers, one per line. Other lines are ignored.
fn numbers(text: &[u8]) -> BTreeSet<i32> {
    String::from_utf8_lossy(text).lines().filter_map(|line| line.trim().parse().ok()).collect()
}

/// Parses one of several `NAME VALUE` lines; 0 if it is missing or not a number.
fn counter(text: &[u8], name: &str) -> u64 {
    String::from_utf8_lossy(text)
        .lines()
        .filter_map(|line| line.split_once(' '))
        .find(|(key, _)| *key == name)
        .and_then(|(_, value)| value.trim().parse().ok())
        .unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use std::{
        io::Write,
        os::unix::process::ExitStatusExt,
        process::{Command, Stdio},
        thread::yield_now,
    };

    use proptest::prelude::*;

    use super::{super::clock, *};

    fn group(directory: &Path) -> Cgroup {
        let set =
            |file: &str, optional| CgroupSetting { file: file.into(), value: "7".into(), optional };
        Cgroup {
            directory: directory.to_str().unwrap().into(),
            settings: vec![set("a", false), set("b", true)],
        }
    }

    #[test]
    fn settings_are_written_and_optional_ones_only_where_they_are_known() {
        let folder = tempfile::tempdir().unwrap();
        let group = group(&folder.path().join("parent/task"));
        group.create().unwrap();
        let read = |file| fs::read_to_string(Path::new(&group.directory).join(file)).ok();
        assert_eq!((read("a").as_deref(), read("b")), (Some("7"), None));
        fs::write(Path::new(&group.directory).join("b"), "").unwrap();
        group.create().unwrap();
        assert_eq!(read("b").as_deref(), Some("7"));
        group.join().unwrap();
        assert_eq!(group.processes(), [getpid().as_raw()].into());
    }

    #[test]
    fn a_setting_that_is_refused_names_its_file() {
        let folder = tempfile::tempdir().unwrap();
        fs::create_dir(folder.path().join("a")).unwrap();
        let error = group(folder.path()).create().unwrap_err().to_string();
        assert_eq!(error, format!("{}/a cannot be written", folder.path().display()));
    }

    #[test]
    fn removal_of_a_missing_group_succeeds() {
        let folder = tempfile::tempdir().unwrap();
        let group = Cgroup { settings: Vec::new(), ..group(&folder.path().join("task")) };
        group.create().unwrap();
        group.remove().unwrap();
        assert!(!Path::new(&group.directory).exists());
        group.remove().unwrap();
        group.kill();
    }

    #[test]
    fn oom_kills_are_detected_in_both_versions() {
        let folder = tempfile::tempdir().unwrap();
        let group = group(folder.path());
        assert!(!group.has_oom_kill());
        for (file, text, expected) in [
            ("memory.events", "low 0\noom 1\noom_kill 0\noom_group_kill 1\n", false),
            ("memory.events", "low 0\noom 1\noom_kill 2\noom_group_kill 0\n", true),
            ("memory.events", "", false),
            ("memory.oom_control", "oom_kill_disable 1\nunder_oom 1\noom_kill 0\n", false),
            ("memory.oom_control", "oom_kill_disable 0\nunder_oom 0\noom_kill 1\n", true),
        ] {
            fs::write(folder.path().join(file), text).unwrap();
            assert_eq!(group.has_oom_kill(), expected, "{text}");
        }
    }

    /// Creates a group at the top of every hierarchy of this machine where that is allowed.
    fn real_groups() -> Vec<Cgroup> {
        let mounts = fs::read_to_string("/proc/mounts").unwrap();
        let tops = mounts.lines().filter_map(|line| {
            let fields: Vec<_> = line.split(' ').collect();
            let [_, top, kind, options, ..] = fields[..] else { return None };
            let counts = options.split(',').any(|option| option == "pids");
            (kind == "cgroup2" || kind == "cgroup" && counts).then_some(top)
        });
        let directories = tops.map(|top| format!("{top}/swarm-test-{}", getpid()));
        directories
            .filter(|directory| fs::create_dir(directory).is_ok())
            .map(|directory| Cgroup { directory, settings: Vec::new() })
            .collect()
    }

    #[test]
    fn processes_in_a_group_and_below_are_killed() {
        let groups = real_groups();
        if groups.is_empty() {
            println!("not run: this machine lets us make no control groups");
        }
        for group in groups {
            let below = Path::new(&group.directory).join("below/deeper");
            fs::create_dir_all(&below).unwrap();
            let mut shells = [Path::new(&group.directory), &below].map(|directory| {
                let mut shell = Command::new("sh")
                    .args(["-c", "read go; sleep 1000 & sleep 1000; exit"])
                    .stdin(Stdio::piped())
                    .spawn()
                    .unwrap();
                fs::write(directory.join(PROCESSES), shell.id().to_string()).unwrap();
                shell.stdin.take().unwrap().write_all(b"go\n").unwrap();
                shell
            });
            let end = clock::monotonic() + Duration::from_secs(30);
            while group.processes().len() < 6 {
                assert!(clock::monotonic() < end, "they start");
                yield_now();
            }
            assert!(group.remove_now().is_err(), "it contains processes");
            group.kill();
            for shell in &mut shells {
                assert_eq!(shell.wait().unwrap().signal(), Some(9), "{group:?}");
            }
            group.remove().unwrap();
            assert!(!Path::new(&group.directory).exists());
        }
    }

    #[test]
    fn group_that_cannot_be_removed_does_not_block_others() {
        let folder = tempfile::tempdir().unwrap();
        fs::write(folder.path().join(PROCESSES), "").unwrap();
        for name in ["a", "b", "c", "d", "e"] {
            fs::create_dir_all(folder.path().join(name).join("below")).unwrap();
            fs::write(folder.path().join(name).join(PROCESSES), "").unwrap();
        }
        // These are ordinary files, so a directory that contains one is not empty and remains.
        group(folder.path()).remove_now().unwrap_err();
        for name in ["a", "b", "c", "d", "e"] {
            assert!(!folder.path().join(name).join("below").exists(), "{name}");
        }
    }

    #[test]
    fn cgroup_kill_is_used_where_it_exists() {
        let folder = tempfile::tempdir().unwrap();
        let file = |name| folder.path().join(name);
        fs::write(file("cgroup.kill"), "").unwrap();
        fs::write(file(PROCESSES), "").unwrap();
        assert!(group(folder.path()).kill());
        assert_eq!(fs::read_to_string(file("cgroup.kill")).unwrap(), "1");
        fs::write(file(EVENTS), "populated 1\nfrozen 0\n").unwrap();
        assert!(!group(folder.path()).kill(), "a process remains");
    }

    #[test]
    fn process_is_found_among_many_groups() {
        // A disk may take half a minute to delete this many directories.
        let memory = Path::new("/dev/shm");
        let folder = if memory.is_dir() {
            tempfile::tempdir_in(memory).unwrap()
        } else {
            tempfile::tempdir().unwrap()
        };
        fs::write(folder.path().join(PROCESSES), "").unwrap();
        for number in 0..10_000 {
            fs::create_dir(folder.path().join(number.to_string())).unwrap();
        }
        let below = folder.path().join("0/below");
        fs::create_dir(&below).unwrap();
        fs::write(folder.path().join("0").join(PROCESSES), "").unwrap();
        fs::write(below.join(PROCESSES), "7\n").unwrap();
        assert_eq!(group(folder.path()).processes(), [7].into());
    }

    #[test]
    fn directories_that_are_no_groups_are_kept() {
        let folder = tempfile::tempdir().unwrap();
        fs::create_dir(folder.path().join("below")).unwrap();
        group(folder.path()).remove_now().unwrap_err();
        assert!(folder.path().join("below").exists());
    }

    proptest! {
        #[test]
        fn no_file_panics(text: Vec<u8>, lines: String) {
            numbers(&text);
            counter(&text, OOM_KILLS);
            counter(format!("{OOM_KILLS} {lines}").as_bytes(), OOM_KILLS);
        }

        #[test]
        fn what_the_system_lists_is_read(listed: BTreeSet<i32>, kills: u64) {
            let text: String = listed.iter().map(|pid| format!("{pid}\n")).collect();
            prop_assert_eq!(numbers(text.as_bytes()), listed);
            let text = format!("low 3\n{OOM_KILLS} {kills}\nmax 4\n");
            prop_assert_eq!(counter(text.as_bytes(), OOM_KILLS), kills);
        }
    }
}
