//! The options that only newer engines know. Older ones ignore them without an error.

use bollard::{ClientVersion, models::Mount};
use protocol::wire::{Task, TaskSpec};

use super::UnsupportedContainer;

/// Refuses a mount that an engine with this API version would make differently than it is meant.
pub(super) fn check_mounts(
    task: &Task,
    mounts: &[Mount],
    version: ClientVersion,
) -> Result<(), UnsupportedContainer> {
    // The daemon provides the parts of a project's volumes itself.
    let volumes = task.spec.iter().flat_map(TaskSpec::binding_mounts);
    let parts = volumes.filter(|volume| volume.project_part().is_some());
    let provided = Vec::from_iter(parts.map(|part| Some(&part.target)));

    for mount in mounts.iter().filter(|mount| !provided.contains(&mount.target.as_ref())) {
        let bind = mount.bind_options.clone().unwrap_or_default();
        let volume = mount.volume_options.clone().unwrap_or_default();
        let flags = mount.tmpfs_options.clone().and_then(|tmpfs| tmpfs.options);
        // Older engines do what `noexec` and `bind-recursive=writable` ask for anyway.
        let has_flags = flags.iter().flatten().any(|flag| *flag != ["noexec"]);
        // The newest first, so that one upgrade is enough.
        for (is_used, option, minor_version, release) in [
            (has_flags, "tmpfs options such as exec", 46, 27),
            (volume.subpath.is_some(), "volume-subpath", 45, 26),
            (bind.read_only_force_recursive.is_some(), "bind-recursive=readonly", 44, 25),
        ] {
            let needed = ClientVersion { major_version: 1, minor_version };
            if is_used && version < needed {
                return Err(UnsupportedContainer::OldEngine {
                    target: mount.target.clone().unwrap_or_default(),
                    option,
                    release,
                    needed: needed.to_string(),
                    found: version.to_string(),
                });
            }
        }
    }
    Ok(())
}
