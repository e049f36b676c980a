//! Detects the cgroup hierarchies that the daemon can use: version 1, version 2, both, or none.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs, io,
    path::{Path, PathBuf},
    process,
    sync::atomic::{AtomicU64, Ordering},
};

use nix::errno::Errno;
use node_os::mount_table::mount_point;
use procfs::process::MountInfo;

/// The number of probe groups created so far, which makes their names unique.
static PROBES: AtomicU64 = AtomicU64::new(0);

/// A cgroup controller that limits tasks.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(super) enum CgroupController {
    Memory,
    Cpu,
    Pids,
}

impl CgroupController {
    pub(super) const ALL: [Self; 3] = [Self::Memory, Self::Cpu, Self::Pids];

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Memory => "memory",
            Self::Cpu => "cpu",
            Self::Pids => "pids",
        }
    }

    /// The file that holds the limit. A kernel can have the controller without the limit.
    fn file(self, version: CgroupVersion) -> &'static str {
        match (self, version) {
            (Self::Memory, CgroupVersion::One) => "memory.limit_in_bytes",
            (Self::Memory, CgroupVersion::Two) => "memory.max",
            (Self::Cpu, CgroupVersion::One) => "cpu.cfs_quota_us",
            (Self::Cpu, CgroupVersion::Two) => "cpu.max",
            (Self::Pids, CgroupVersion::One | CgroupVersion::Two) => "pids.max",
        }
    }
}

/// The version of a cgroup hierarchy.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(super) enum CgroupVersion {
    One,
    Two,
}

/// The group in which the groups of tasks are created.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(super) struct CgroupMount {
    pub(super) version: CgroupVersion,
    pub(super) folder: PathBuf,
}

/// The usable controllers, and why the others cannot be used.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub(super) struct CgroupHierarchies {
    pub(super) places: BTreeMap<CgroupController, CgroupMount>,
    pub(super) missing: BTreeMap<CgroupController, String>,
}

impl CgroupHierarchies {
    /// Detects the hierarchies and creates the group `parent` at the top of each one that is used.
    /// The group remains for the next daemon, like those of container engines. It is not inside the
    /// daemon's own group, because stopping the daemon can kill that whole group.
    pub(super) fn find(parent: &str) -> Self {
        let mounts = fs::read("/proc/self/mountinfo").unwrap_or_default();
        Self::find_among(&mounts, parent, &|group| fs::create_dir_all(group))
    }

    /// Detects the hierarchies in the text of `/proc/self/mountinfo`. `make` creates groups.
    fn find_among(mountinfo: &[u8], parent: &str, make: &dyn Fn(&Path) -> io::Result<()>) -> Self {
        let mounts = mounts(mountinfo);
        let mut found = Self::default();
        for controller in CgroupController::ALL {
            match place(controller, &mounts, parent, make) {
                Ok(place) => drop(found.places.insert(controller, place)),
                Err(reason) => drop(found.missing.insert(controller, reason)),
            }
        }
        found
    }

    /// Returns the description that the node reports.
    pub(super) fn describe(&self) -> String {
        let versions: Vec<_> = self.places.values().map(|place| place.version).collect();
        let version = match (versions.iter().min(), versions.iter().max()) {
            (Some(CgroupVersion::One), Some(CgroupVersion::One)) => "v1",
            (Some(CgroupVersion::Two), Some(CgroupVersion::Two)) => "v2",
            (Some(_), Some(_)) => "hybrid",
            (None, _) | (_, None) => {
                let reason = self.missing.values().next().map_or("not looked for", String::as_str);
                return format!("none: {reason}");
            }
        };
        let missing: Vec<_> = self.missing.keys().map(|controller| controller.name()).collect();
        if missing.is_empty() {
            version.to_owned()
        } else {
            format!("{version} without {}", missing.join(", "))
        }
    }
}

/// A mounted hierarchy.
#[derive(Clone, Debug, Eq, PartialEq)]
struct Mount {
    version: CgroupVersion,
    top: PathBuf,
    /// The mount options. For version 1 they include the controllers.
    options: BTreeSet<String>,
}

/// Finds the hierarchies in `/proc/self/mountinfo`. Each line is parsed alone, because `procfs` refuses a whole table
/// for one path that is not UTF-8.
fn mounts(text: &[u8]) -> Vec<Mount> {
    let hierarchy = |line: &str| {
        let mount = MountInfo::from_line(line).ok()?;
        let version = match mount.fs_type.as_str() {
            "cgroup" => CgroupVersion::One,
            "cgroup2" => CgroupVersion::Two,
            _ => return None,
        };

        let top = mount_point(mount.mount_point.to_str()?);
        Some(Mount { version, top, options: mount.super_options.into_keys().collect() })
    };

    String::from_utf8_lossy(text).lines().filter_map(hierarchy).collect()
}

/// Creates the parent group for a controller in the first hierarchy that permits it, or returns the
/// first error.
fn place(
    controller: CgroupController,
    mounts: &[Mount],
    parent: &str,
    make: &dyn Fn(&Path) -> io::Result<()>,
) -> Result<CgroupMount, String> {
    let name = controller.name();
    let offers = |mount: &&Mount| match mount.version {
        CgroupVersion::One => mount.options.contains(name),
        CgroupVersion::Two => is_listed(&mount.top.join("cgroup.controllers"), name),
    };
    // A hierarchy can be mounted several times, and some mounts can be read-only.
    let mut refused = None;
    for mount in mounts.iter().filter(offers) {
        match place_in(mount, controller, parent, make) {
            Ok(place) => return Ok(place),
            Err(reason) => drop(refused.get_or_insert(reason)),
        }
    }
    Err(refused.unwrap_or_else(|| format!("no hierarchy has the controller {name}")))
}

fn place_in(
    mount: &Mount,
    controller: CgroupController,
    parent: &str,
    make: &dyn Fn(&Path) -> io::Result<()>,
) -> Result<CgroupMount, String> {
    let name = controller.name();
    let folder = mount.top.join(parent);
    let failed = |path: &Path, error: &io::Error| {
        let reason = error.raw_os_error().map(|number| Errno::from_raw(number).desc());
        format!("{}: {}", path.display(), reason.unwrap_or("it cannot be used"))
    };
    make(&folder).map_err(|error| failed(&folder, &error))?;
    if mount.version == CgroupVersion::Two {
        for group in [mount.top.as_path(), &folder] {
            let enabled = group.join("cgroup.subtree_control");
            if !is_listed(&enabled, name) {
                fs::write(&enabled, format!("+{name}"))
                    .map_err(|error| failed(&enabled, &error))?;
            }
        }
    }
    // Several threads may probe at the same time.
    let number = PROBES.fetch_add(1, Ordering::Relaxed);
    let probe = folder.join(format!("probe.{}.{number}", process::id()));
    make(&probe).map_err(|error| failed(&probe, &error))?;
    let file = controller.file(mount.version);
    let offered = probe.join(file).exists();
    fs::remove_dir(&probe).ok();
    if offered {
        Ok(CgroupMount { version: mount.version, folder })
    } else {
        Err(format!("this kernel has no {file}"))
    }
}

fn is_listed(file: &Path, name: &str) -> bool {
    let text = fs::read(file).unwrap_or_default();
    String::from_utf8_lossy(&text).split_ascii_whitespace().any(|word| word == name)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn mount(version: CgroupVersion, top: &str, options: &[&str]) -> Mount {
        let options = options.iter().map(|option| (*option).to_owned()).collect();
        Mount { version, top: top.into(), options }
    }

    #[test]
    fn hierarchies_are_found_among_mounts() {
        let text = "\
            22 1 0:20 / / rw - ext4 /dev/root rw\n\
            31 23 0:28 / /sys/fs/cgroup rw - tmpfs tmpfs rw,mode=755\n\
            32 31 0:29 / /sys/fs/cgroup/cpu,cpuacct rw shared:9 - cgroup cgroup rw,cpu,cpuacct\n\
            33 31 0:30 /x /a\\040b\\134 ro,nosuid - cgroup cgroup rw,pids\n\
            41 31 0:38 / /sys/fs/cgroup/unified rw,relatime - cgroup2 cgroup2 rw\n\
            nonsense\n";
        let expected = [
            mount(CgroupVersion::One, "/sys/fs/cgroup/cpu,cpuacct", &["rw", "cpu", "cpuacct"]),
            mount(CgroupVersion::One, "/a b\\", &["rw", "pids"]),
            mount(CgroupVersion::Two, "/sys/fs/cgroup/unified", &["rw"]),
        ];
        assert_eq!(mounts(text.as_bytes()), expected);
    }

    #[test]
    fn path_that_is_not_utf8_hides_no_hierarchy() {
        let text = b"1 2 0:3 / /gr\xf6\xdfe rw - ext4 x rw\n4 2 0:5 / /a rw - cgroup2 x rw\n";

        assert_eq!(mounts(text), [mount(CgroupVersion::Two, "/a", &["rw"])]);
    }

    #[test]
    fn description_lists_missing_controllers() {
        #[track_caller]
        fn check(versions: [Option<CgroupVersion>; 3], expected: &str) {
            let mut found = CgroupHierarchies::default();
            for (controller, version) in CgroupController::ALL.into_iter().zip(versions) {
                match version {
                    Some(version) => {
                        let place = CgroupMount { version, folder: "/x".into() };
                        found.places.insert(controller, place);
                    }
                    None => {
                        found.missing.insert(controller, format!("{} is off", controller.name()));
                    }
                }
            }
            assert_eq!(found.describe(), expected);
        }
        let (one, two) = (Some(CgroupVersion::One), Some(CgroupVersion::Two));
        check([one, one, one], "v1");
        check([two, two, two], "v2");
        check([one, two, one], "hybrid");
        check([two, None, two], "v2 without cpu");
        check([None, one, None], "v1 without memory, pids");
        check([None, None, None], "none: memory is off");
    }

    /// Hierarchies in a temporary folder. Like a kernel, the fake puts `files` into every group
    /// that is created.
    struct Fake {
        folder: tempfile::TempDir,
        mountinfo: String,
        files: &'static [&'static str],
    }

    impl Fake {
        fn new(files: &'static [&'static str]) -> Self {
            let folder = tempfile::tempdir().unwrap();
            Self { folder, mountinfo: String::new(), files }
        }

        fn top(&self, name: &str) -> PathBuf {
            self.folder.path().join(name)
        }

        fn mount(&mut self, kind: &str, name: &str, options: &str) {
            let top = self.top(name);
            fs::create_dir(&top).unwrap();
            let line = format!("1 2 0:3 / {} rw - {kind} {kind} rw,{options}\n", top.display());
            self.mountinfo.push_str(&line);
        }

        /// A hierarchy of version 1.
        fn one(mut self, name: &str, controllers: &str) -> Self {
            self.mount("cgroup", name, controllers);
            self
        }

        /// The hierarchy of version 2.
        fn two(mut self, controllers: &str) -> Self {
            self.mount("cgroup2", "two", "nsdelegate");
            fs::write(self.top("two/cgroup.controllers"), controllers).unwrap();
            self
        }

        fn find(&self) -> CgroupHierarchies {
            let make = |group: &Path| {
                fs::create_dir_all(group)?;
                self.files.iter().try_for_each(|file| fs::write(group.join(file), ""))
            };
            CgroupHierarchies::find_among(self.mountinfo.as_bytes(), "swarm", &make)
        }

        /// Returns the reported description without the path of the temporary folder.
        fn note(&self) -> String {
            self.find().describe().replace(self.folder.path().to_str().unwrap(), "")
        }
    }

    const ONE: &[&str] = &["memory.limit_in_bytes", "cpu.cfs_quota_us", "pids.max"];
    const TWO: &[&str] = &["memory.max", "cpu.max", "pids.max"];
    const BOTH: &[&str] = &["memory.limit_in_bytes", "cpu.max", "pids.max"];

    #[test]
    fn description_depends_on_available_controllers() {
        let one = |files| Fake::new(files).one("cpu", "cpu,cpuacct").one("pids", "pids");
        let two = |files| Fake::new(files).two("cpuset cpu io memory pids\n");
        for (fake, expected) in [
            (one(ONE).one("memory", "memory"), "v1"),
            (one(ONE), "v1 without memory"),
            (one(&["memory.limit_in_bytes", "pids.max"]).one("memory", "memory"), "v1 without cpu"),
            (two(TWO), "v2"),
            (two(&["memory.max", "cpu.max"]), "v2 without pids"),
            (Fake::new(TWO).two("memory"), "v2 without cpu, pids"),
            (Fake::new(BOTH).one("memory", "memory").two("cpu pids"), "hybrid"),
            (Fake::new(BOTH).one("pids", "pids").two("cpu"), "hybrid without memory"),
            // The usual layout of hybrid machines: version 2 is mounted, but has no controllers.
            (one(ONE).one("memory", "memory").two(""), "v1"),
            (two(&[]), "none: this kernel has no memory.max"),
            (Fake::new(TWO), "none: no hierarchy has the controller memory"),
            (Fake::new(TWO).two(""), "none: no hierarchy has the controller memory"),
        ] {
            assert_eq!(fake.note(), expected, "{}", fake.mountinfo);
        }
    }

    #[test]
    fn unusable_controllers_have_a_reason() {
        // A file in place of a folder, or a folder in place of a file, makes every attempt fail.
        let fake = Fake::new(TWO).two("memory");
        fs::create_dir(fake.top("two/cgroup.subtree_control")).unwrap();
        assert_eq!(fake.note(), "none: /two/cgroup.subtree_control: Is a directory");
        let fake = Fake::new(ONE).one("memory", "memory").one("pids", "pids");
        fs::write(fake.top("memory/swarm"), "").unwrap();
        let found = fake.find();
        assert_eq!(found.describe(), "v1 without memory, cpu");
        let reason = format!("{}: File exists", fake.top("memory/swarm").display());
        assert_eq!(found.missing[&CgroupController::Memory], reason);
        assert_eq!(found.places[&CgroupController::Pids].folder, fake.top("pids/swarm"));
    }

    #[test]
    fn unusable_hierarchy_is_skipped() {
        let fake = Fake::new(ONE).one("first", "pids").one("second", "pids");
        fs::write(fake.top("first/swarm"), "").unwrap();
        assert_eq!(fake.find().places[&CgroupController::Pids].folder, fake.top("second/swarm"));
        fs::remove_dir_all(fake.top("second")).unwrap();
        fs::write(fake.top("second"), "").unwrap();
        let reason = format!("{}: File exists", fake.top("first/swarm").display());
        assert_eq!(
            fake.find().missing[&CgroupController::Pids],
            reason,
            "the first reason is said"
        );
    }

    #[test]
    fn controllers_of_version_2_are_enabled_down_to_the_tasks() {
        let fake = Fake::new(TWO).two("memory");
        fake.find();
        for group in ["two", "two/swarm"] {
            let enabled = fake.top(group).join("cgroup.subtree_control");
            assert_eq!(fs::read_to_string(enabled).unwrap(), "+memory", "{group}");
        }
    }

    #[test]
    fn probe_groups_are_removed() {
        let fake = Fake::new(&[]).two("memory");
        fake.find();
        let left = fs::read_dir(fake.top("two/swarm")).unwrap();
        let left: Vec<_> = left.map(|entry| entry.unwrap().file_name()).collect();
        assert_eq!(left, ["cgroup.subtree_control"]);
    }

    proptest! {
        #[test]
        fn no_file_panics(text: Vec<u8>, point: String, options: String) {
            mounts(&text);
            mounts(format!("1 2 0:3 / {point} rw - cgroup x {options}").as_bytes());
        }
    }
}
