//! Freezes the control group of a container. The engine does not learn of that, so the container keeps its health.

use std::{
    fs, io,
    os::unix::fs::MetadataExt,
    path::{Component, Path, PathBuf},
};

use protocol::wire;
use serde::{Deserialize, Serialize};

/// The version of control groups whose freezer a machine uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Freezer {
    V1,
    V2,
}

/// A file of a group that freezes it, with its two values.
struct Switch {
    file: &'static str,
    frozen: &'static str,
    thawed: &'static str,
}

impl Freezer {
    fn mount_point(self) -> &'static Path {
        match self {
            Self::V1 => Path::new("/sys/fs/cgroup/freezer"),
            Self::V2 => Path::new("/sys/fs/cgroup"),
        }
    }

    fn switch(self) -> Switch {
        match self {
            Self::V1 => Switch { file: "freezer.state", frozen: "FROZEN", thawed: "THAWED" },
            Self::V2 => Switch { file: "cgroup.freeze", frozen: "1", thawed: "0" },
        }
    }
}

/// The control group of one run of a container. Its freezer also stops the groups below it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ControlGroup {
    pub(super) container_id: String,
    freezer: Freezer,
    folder: PathBuf,
    /// A container that starts again gets a new group at the same path.
    inode: u64,
}

impl ControlGroup {
    /// Finds the group of a running container. Fails if this daemon cannot see its process or its group.
    pub(crate) fn find(status: &wire::ContainerStatus) -> io::Result<Self> {
        let memberships = fs::read_to_string(format!("/proc/{}/cgroup", status.pid))?;
        let Some((freezer, folder)) = locate(&memberships, &status.container_id) else {
            return Err(io::Error::other("no control group of its process is named after it"));
        };

        let inode = fs::metadata(&folder)?.ino();
        Ok(Self { container_id: status.container_id.clone(), freezer, folder, inode })
    }

    /// Tells the kernel to stop all processes. [`Self::has_stopped`] says when it has done so.
    pub(super) fn freeze(&self) -> io::Result<()> {
        let switch = self.freezer.switch();
        fs::write(self.file(switch.file)?, switch.frozen)
    }

    /// Continues the processes. A group that no longer exists needs nothing.
    pub(super) fn thaw(&self) -> io::Result<()> {
        let switch = self.freezer.switch();

        match self.file(switch.file).and_then(|file| fs::write(file, switch.thawed)) {
            Err(error) if self.exists() => Err(error),
            Ok(()) | Err(_) => Ok(()),
        }
    }

    /// Whether the group is told to freeze. Unlike [`Self::has_stopped`], that stays true while a new command joins it.
    pub(crate) fn is_frozen(&self) -> bool {
        match self.freezer {
            Freezer::V1 => self.has_line("freezer.self_freezing", "1"),
            Freezer::V2 => self.has_line("cgroup.freeze", "1"),
        }
    }

    /// Whether every process has stopped.
    pub(super) fn has_stopped(&self) -> bool {
        match self.freezer {
            Freezer::V1 => self.has_line("freezer.state", "FROZEN"),
            Freezer::V2 => self.has_line("cgroup.events", "frozen 1"),
        }
    }

    /// Returns the status of a task whose container stays frozen. `docker unpause` would refuse it.
    pub(crate) fn frozen_remark(&self) -> String {
        let switch = self.freezer.switch();
        let file = self.folder.join(switch.file);

        format!(
            "the container is frozen: continue it on its node with `echo {} >{}`",
            switch.thawed,
            file.display()
        )
    }

    fn exists(&self) -> bool {
        fs::metadata(&self.folder).is_ok_and(|folder| folder.ino() == self.inode)
    }

    fn file(&self, name: &str) -> io::Result<PathBuf> {
        if !self.exists() {
            return Err(io::Error::other("the container has ended"));
        }
        Ok(self.folder.join(name))
    }

    fn has_line(&self, name: &str, wanted: &str) -> bool {
        let text = self.file(name).and_then(fs::read_to_string);
        text.is_ok_and(|text| text.lines().any(|line| line == wanted))
    }
}

/// Thaws all groups, even if one fails. Returns the last error.
pub(super) fn thaw_all(groups: &[ControlGroup]) -> io::Result<()> {
    let mut outcome = Ok(());
    for group in groups {
        if let Err(error) = group.thaw() {
            outcome = Err(error);
        }
    }
    outcome
}

/// Returns the folder of a container's group, from the text of `/proc/PID/cgroup`. If the container has a group in both
/// versions, its runtime uses the freezer of version 1.
fn locate(memberships: &str, container_id: &str) -> Option<(Freezer, PathBuf)> {
    [(Freezer::V1, "freezer"), (Freezer::V2, "")].into_iter().find_map(|(freezer, controller)| {
        let path = path_in_hierarchy(memberships, controller)?;
        let folder = folder_named_after(container_id, freezer, path)?;

        Some((freezer, folder))
    })
}

/// Returns the folder of the outermost group in `path` that has the ID of a container in its name.
fn folder_named_after(container_id: &str, freezer: Freezer, path: &str) -> Option<PathBuf> {
    // The process may be in a group below that of its container, as systemd is.
    let mut folder = freezer.mount_point().to_owned();
    for component in Path::new(path).strip_prefix("/").ok()?.components() {
        // A group outside the namespace of this daemon begins with `..`.
        let Component::Normal(name) = component else { return None };

        folder.push(name);
        if !container_id.is_empty() && name.to_string_lossy().contains(container_id) {
            return Some(folder);
        }
    }
    None
}

/// Each line is `NUMBER:CONTROLLERS:PATH`. That of version 2 names no controller.
fn path_in_hierarchy<'m>(memberships: &'m str, controller: &str) -> Option<&'m str> {
    memberships.lines().find_map(|line| {
        let (_number, rest) = line.split_once(':')?;
        let (controllers, path) = rest.split_once(':')?;
        (controllers == controller).then_some(path)
    })
}

#[cfg(test)]
impl ControlGroup {
    /// Creates a frozen group of plain files in `parent`.
    pub(crate) fn frozen_in(parent: &Path, container_id: &str) -> Self {
        let folder = parent.join(container_id);
        fs::create_dir(&folder).unwrap();
        fs::write(folder.join("cgroup.freeze"), "1\n").unwrap();

        let inode = fs::metadata(&folder).unwrap().ino();
        Self { container_id: container_id.to_owned(), freezer: Freezer::V2, folder, inode }
    }
}

#[cfg(test)]
mod tests {
    use tempfile::TempDir;

    use super::*;

    #[test]
    fn group_of_a_container_is_the_outermost_with_its_id() {
        for (memberships, freezer, folder) in [
            ("0::/system.slice/docker-1f.scope", Freezer::V2, "system.slice/docker-1f.scope"),
            ("0::/docker/1f/init.scope", Freezer::V2, "docker/1f"),
            ("6:freezer:/\n0::/docker/1f", Freezer::V2, "docker/1f"),
            ("6:freezer:/docker/1f/1f\n1:cpu:/\n0::/docker/1f", Freezer::V1, "freezer/docker/1f"),
        ] {
            let folder = Path::new("/sys/fs/cgroup").join(folder);

            assert_eq!(locate(memberships, "1f"), Some((freezer, folder)));
        }
    }

    #[test]
    fn group_of_another_process_or_namespace_is_not_found() {
        for memberships in ["0::/", "0::/docker/2e", "0::/../docker/1f", "1:cpu:/docker/1f", ""] {
            assert_eq!(locate(memberships, "1f"), None, "{memberships}");
        }
        assert_eq!(locate("0::/docker/1f", ""), None);
    }

    #[test]
    fn group_of_a_later_run_is_left_alone() {
        let parent = TempDir::new().unwrap();
        let later = ControlGroup::frozen_in(parent.path(), "1f");
        let earlier = ControlGroup { inode: later.inode + 1, ..later.clone() };

        earlier.thaw().unwrap();

        assert!(later.is_frozen());
        assert!(!earlier.is_frozen());
        assert!(earlier.freeze().is_err());
    }
}
