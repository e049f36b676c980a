//! The devices that nodes report, and those that containers ask for.

use crate::wire::NodeDescription;

/// The engine label with the names below `/dev` and the CDI devices of a node, separated by commas.
pub const LABEL: &str = "swarm.devices";

/// The value of [`LABEL`] on a node with too many devices to list.
pub const UNLISTED: &str = "*";

/// The kind of the generic resources that stand for GPUs.
pub const GPU: &str = "gpu";

/// The permissions of a device unless others are named: read, write and `mknod`.
pub const ALL_PERMISSIONS: &str = "rwm";

/// The number of levels below `/dev` that nodes report.
const DEPTH_MAX: usize = 3;

/// The names below `/dev` that every machine has, or that change all the time. Trailing digits do
/// not count.
const UNREPORTED: [&str; 28] = [
    "block",
    "char",
    "console",
    "core",
    "cpu",
    "disk",
    "fd",
    "full",
    "hugepages",
    "kmsg",
    "log",
    "loop",
    "mqueue",
    "null",
    "ptmx",
    "pts",
    "ram",
    "random",
    "shm",
    "stderr",
    "stdin",
    "stdout",
    "tty",
    "urandom",
    "vcs",
    "vcsa",
    "vcsu",
    "zero",
];

/// Whether a node that has the device `/dev/NAME` lists it in its label of devices. Nodes leave out
/// deeply nested names, and the families that every machine has or that change all the time. The family
/// of `tty1` is `tty`.
pub fn is_reported(name: &str) -> bool {
    let top_level = name.split('/').next().unwrap_or(name);
    let family = top_level.trim_end_matches(|character: char| character.is_ascii_digit());
    if family.is_empty() || UNREPORTED.contains(&family) {
        return false;
    }

    // Commas separate the names in the label.
    name.split('/').count() <= DEPTH_MAX && !name.contains(',')
}

/// Whether a device has a name of the Container Device Interface, `VENDOR/CLASS=NAME`, instead of a
/// path.
pub fn is_cdi(device: &str) -> bool {
    !device.starts_with('/') && device.split_once('=').is_some_and(|(kind, _)| kind.contains('/'))
}

/// A device file of a node, and how a container gets it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DeviceMapping<'a> {
    /// The absolute path on the node.
    pub on_node: &'a str,
    /// The absolute path in the container.
    pub in_container: &'a str,
    /// Some of the letters of [`ALL_PERMISSIONS`].
    pub permissions: &'a str,
}

impl<'a> DeviceMapping<'a> {
    /// Parses `PATH[:PATH][:PERMISSIONS]`; `None` unless the first path is absolute.
    pub fn parse(text: &'a str) -> Option<Self> {
        let (paths, permissions) = match text.rsplit_once(':') {
            Some((paths, last)) if is_permissions(last) => (paths, last),
            Some(_) | None => (text, ALL_PERMISSIONS),
        };

        // Names of devices can contain colons, so only a colon before a slash separates two paths.
        let (on_node, in_container) = match paths.find(":/") {
            Some(colon) => (&paths[..colon], &paths[colon + 1..]),
            None => (paths, paths),
        };
        on_node.starts_with('/').then_some(Self { on_node, in_container, permissions })
    }
}

/// Whether a text names the permissions of a device, such as `rw`.
fn is_permissions(text: &str) -> bool {
    (1..=ALL_PERMISSIONS.len()).contains(&text.len())
        && text.chars().all(|letter| ALL_PERMISSIONS.contains(letter))
}

impl NodeDescription {
    /// Whether the node may have a device that a container requires. A node with too many devices to
    /// list (`UNLISTED`) is assumed to have every device.
    pub fn has_device(&self, name: &str) -> bool {
        let Some(devices) = self.engine_label(LABEL) else { return false };
        devices == UNLISTED || devices.split(',').any(|device| device == name)
    }
}
