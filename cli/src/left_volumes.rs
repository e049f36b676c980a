//! Warns before a change is written that it takes a local volume from a service, as renaming the volume does.

use protocol::wire::{Mount, ServiceSpec};

/// Returns a warning for each path at which `after` lacks the volume that `before` writes to.
pub(crate) fn warnings(before: &ServiceSpec, after: &ServiceSpec) -> Vec<String> {
    let is_kept =
        |old: &Mount| mounts(after).any(|new| new.target == old.target && new.has_source_of(old));
    let describe = |old: &Mount| {
        format!(
            "service {}: {} will no longer have the data of volume {}; nothing is copied or \
             deleted, so keep that mount if the data is needed there",
            after.name(),
            old.target,
            old.source
        )
    };

    mounts(before)
        .filter(|old| old.binds() && !old.readonly && !is_kept(old))
        .map(describe)
        .collect()
}

fn mounts(spec: &ServiceSpec) -> impl Iterator<Item = &Mount> {
    spec.container().into_iter().flat_map(|container| &container.mounts)
}

#[cfg(test)]
mod tests {
    use protocol::wire::{ContainerSpec, TaskSpec, mount::Type, task_spec::Runtime};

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
            let said = warnings(&spec_with("data", "/db"), &after).concat();

            assert!(said.contains("/db will no longer have the data of volume data"), "{said}");
        }
    }

    #[test]
    fn scaling_takes_no_anonymous_volume_away() {
        let scaled = spec_with(&format!("data{}", protocol::local_volume::SLOT_SUFFIX), "/db");

        assert!(warnings(&spec_with("data", "/db"), &scaled).is_empty());
    }

    #[test]
    fn unchanged_mount_causes_no_warning() {
        let spec = spec_with("data", "/db");

        assert!(warnings(&spec, &spec).is_empty());
    }
}
