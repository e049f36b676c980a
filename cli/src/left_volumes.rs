//! Warns before a change is written that it takes data from a service, as renaming a local volume does.

use protocol::{
    finding::{Finding, FindingCode},
    local_volume::is_system_path,
    wire::{Mount, ServiceSpec, mount::Type},
};

/// Returns a warning for each path at which `after` lacks the volume that `before` writes to.
pub(crate) fn warnings(before: &ServiceSpec, after: &ServiceSpec) -> Vec<Finding> {
    let describe = |old: &Mount| {
        let message = format!(
            "service {}: {} will no longer have the data of volume {}; nothing is copied or \
             deleted, so keep that mount if the data is needed there",
            after.name(),
            old.target,
            old.source
        );
        FindingCode::DataLeftBehind.about(after.name(), message)
    };

    lost_writable_mounts(before, after).filter(|old| old.binds()).map(describe).collect()
}

/// Returns a warning for each volume or folder that a service writes to, and that a rollback takes from it. Folders
/// count here because a rollback can undo `up --reset-mounts`, and so return to an outdated copy.
pub(crate) fn rollback_warnings(running: &ServiceSpec, restored: &ServiceSpec) -> Vec<Finding> {
    let holds_data = |mount: &&Mount| {
        let is_own_folder = mount.r#type() == Type::Bind && !is_system_path(&mount.source);
        is_own_folder || mount.binds()
    };
    let describe = |mount: &Mount| {
        let message = format!(
            "service {}: after the rollback, {} no longer has the data in {}; nothing is copied \
             or deleted, so mount that data again if the service needs it",
            running.name(),
            mount.target,
            mount.source
        );
        FindingCode::DataLeftBehind.about(running.name(), message)
    };

    lost_writable_mounts(running, restored).filter(holds_data).map(describe).collect()
}

fn lost_writable_mounts<'s>(
    before: &'s ServiceSpec,
    after: &ServiceSpec,
) -> impl Iterator<Item = &'s Mount> {
    mounts(before).filter(move |old| {
        let is_kept = mounts(after).any(|new| new.target == old.target && new.has_source_of(old));
        !old.readonly && !is_kept
    })
}

fn mounts(spec: &ServiceSpec) -> impl Iterator<Item = &Mount> {
    spec.container().into_iter().flat_map(|container| &container.mounts)
}

#[cfg(test)]
mod tests {
    use protocol::wire::{ContainerSpec, TaskSpec, task_spec::Runtime};

    use super::*;

    fn spec_with(source: &str, target: &str) -> ServiceSpec {
        let mut mount =
            Mount { source: source.into(), target: target.into(), ..Default::default() };
        mount.set_type(Type::Volume);

        let container = ContainerSpec { mounts: vec![mount], ..Default::default() };
        let runtime = Some(Runtime::Container(container));
        ServiceSpec { task: Some(TaskSpec { runtime, ..Default::default() }), ..Default::default() }
    }

    #[test]
    fn renamed_moved_or_removed_volume_is_named() {
        for after in [spec_with("pg", "/db"), spec_with("data", "/pg"), ServiceSpec::default()] {
            let said = warnings(&spec_with("data", "/db"), &after)[0].to_string();

            assert!(said.contains("/db will no longer have the data of volume data"), "{said}");
        }
    }

    #[test]
    fn scaling_takes_no_anonymous_volume_away() {
        let scaled = spec_with(&format!("data{}", protocol::local_volume::SLOT_SUFFIX), "/db");

        assert!(warnings(&spec_with("data", "/db"), &scaled).is_empty());
    }

    #[test]
    fn rollback_names_only_folders_that_can_hold_data() {
        let warnings_for = |source: &str, readonly| {
            let mut running = spec_with(source, "/db");
            let mount = &mut running.container_mut().unwrap().mounts[0];
            mount.set_type(Type::Bind);
            mount.readonly = readonly;

            rollback_warnings(&running, &ServiceSpec::default()).len()
        };

        assert_eq!(warnings_for("/srv/db", false), 1);
        assert_eq!(warnings_for("/srv/db", true), 0);
        assert_eq!(warnings_for("/var/run/docker.sock", false), 0);
    }

    #[test]
    fn unchanged_mount_causes_no_warning() {
        let spec = spec_with("data", "/db");

        assert!(warnings(&spec, &spec).is_empty());
    }
}
