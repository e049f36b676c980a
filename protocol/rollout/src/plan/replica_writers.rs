//! Finds the services whose replicas would write to the same files of a database.

use protocol::{
    finding::{Finding, FindingCode},
    swarm::ImagePaths,
    wire::{Mount, ServiceSpec},
    writers::WrittenData,
};

use crate::second_writer::stores;

/// Returns the harm of a change after which the replicas of a service share a store, unless they have shared it before.
/// `image` is what the image of the service declares.
pub fn of_change(
    deployed: Option<&ServiceSpec>,
    wanted: &ServiceSpec,
    image: Option<&ImagePaths>,
) -> Option<Finding> {
    let shared_before = deployed.map(|spec| shared_stores(spec, image)).unwrap_or_default();
    let is_new = |mount: &&Mount| shared_before.iter().all(|old| old.source != mount.source);

    let store = unguarded_stores(wanted, image).into_iter().find(is_new)?;
    let statement = format!(
        "its replicas would write to the same files in {}, which corrupts a database",
        WrittenData::named_by(store)
    );
    let finding = FindingCode::SecondWriter.of_service(wanted.name(), statement);
    Some(finding.with_remedy(REMEDY).as_harm())
}

/// What to do about replicas that share a store.
pub const REMEDY: &str = "keep one replica; if the program can share its files, put \
    allow_overlap: true under x-swarm, or use --allow-overlap";

/// Returns the stores that replicas share, unless the user has declared that this is safe.
pub fn unguarded_stores<'s>(
    spec: &'s ServiceSpec,
    image: Option<&'s ImagePaths>,
) -> Vec<&'s Mount> {
    let allows_overlap = spec.task.as_ref().is_some_and(|task| task.allows_overlap());

    if allows_overlap { Vec::new() } else { shared_stores(spec, image) }
}

fn shared_stores<'s>(spec: &'s ServiceSpec, image: Option<&'s ImagePaths>) -> Vec<&'s Mount> {
    let placement = spec.task.as_ref().and_then(|task| task.placement.as_ref());
    let has_one_per_node = placement.is_some_and(|placement| placement.max_replicas == 1);
    let is_shared =
        |mount: &&Mount| !mount.is_per_slot() && (mount.is_network_volume() || !has_one_per_node);

    let mut shared = Vec::from_iter(stores(spec, image).filter(is_shared));
    if !shared.is_empty() && !has_several_replicas(spec) {
        shared.clear();
    }
    shared
}

/// A stopped service counts with the replicas that `start` gives it.
fn has_several_replicas(spec: &ServiceSpec) -> bool {
    let mut started = spec.clone();
    started.start();

    started.replicas_max().is_some_and(|replicas| replicas > 1)
}

#[cfg(test)]
mod tests {
    use protocol::wire::{
        ContainerSpec, Placement, ReplicatedService, TaskSpec, mount::Type, service_spec::Mode,
        task_spec::Runtime,
    };

    use super::*;

    fn database(replicas: u64, source: &str, placement: Placement) -> ServiceSpec {
        let mount = Mount {
            r#type: Type::Volume.into(),
            source: source.into(),
            target: "/state/".into(),
            ..Default::default()
        };
        let container = ContainerSpec { mounts: vec![mount], ..Default::default() };
        let runtime = Some(Runtime::Container(container));

        ServiceSpec {
            task: Some(TaskSpec { runtime, placement: Some(placement), ..Default::default() }),
            mode: Some(Mode::Replicated(ReplicatedService { replicas })),
            ..Default::default()
        }
    }

    fn plain(replicas: u64) -> ServiceSpec {
        database(replicas, "rows", Placement::default())
    }

    fn is_harm(deployed: &ServiceSpec, wanted: &ServiceSpec, declared: &str) -> bool {
        let image = ImagePaths { paths: vec![declared.into()] };
        of_change(Some(deployed), wanted, Some(&image)).is_some()
    }

    #[test]
    fn second_replica_is_a_harm_only_at_a_path_that_the_image_declares() {
        assert!(is_harm(&plain(1), &plain(2), "/state"));
        assert!(!is_harm(&plain(1), &plain(2), "/cache"));
    }

    #[test]
    fn replicas_that_share_already_may_change() {
        assert!(!is_harm(&plain(2), &plain(3), "/state"));
    }

    #[test]
    fn replicas_with_files_of_their_own_are_harmless() {
        let per_slot = database(2, "rows-{{.Task.Slot}}", Placement::default());
        let per_node = database(2, "rows", Placement { max_replicas: 1, ..Default::default() });

        assert!(!is_harm(&plain(1), &per_slot, "/state"));
        assert!(!is_harm(&plain(1), &per_node, "/state"));
    }

    #[test]
    fn allow_overlap_permits_sharing() {
        let sharing = database(2, "rows", Placement { allow_overlap: true, ..Default::default() });

        assert!(!is_harm(&plain(1), &sharing, "/state"));
    }
}
