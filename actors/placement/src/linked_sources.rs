//! The part of an assignment with which a node notices that a symbolic link such as `./data` was pointed at another folder.

use std::{collections::BTreeMap, path::Path};

use actors_state::store::View;
use project_plan::moved_paths::follow_moves;
use protocol::{
    objects::Task,
    swarm::ProjectRecord,
    wire::{Mount, mount::Type},
};
use rollout::plan::data::normalized;

use crate::recorded_service::RecordedService;

/// Returns the sources of a task's bind mounts that its project names through a link, by the path with that link.
pub fn linked_sources(view: &View, task: &Task) -> BTreeMap<String, String> {
    let mounts = task.spec.container().into_iter().flat_map(|container| &container.mounts);
    let binds = Vec::from_iter(mounts.filter(|mount| mount.r#type() == Type::Bind));
    let mut sources = BTreeMap::new();

    // Most tasks have no bind mount, and so need no record to be decoded.
    let service = view.service(&task.service_id).filter(|_| !binds.is_empty());
    let Some(service) = service else { return sources };
    let Some(recorded) = RecordedService::of(view, service) else { return sources };

    for placed in recorded.places(&service.spec).mounts {
        if let Some(mount) = binds.iter().find(|mount| mount.target == placed.target)
            && let Some(link) = link_to(mount, &placed.key, task.node_id.as_str(), &recorded.record)
        {
            sources.insert(link, mount.source.clone());
        }
    }
    sources
}

/// Returns the absolute path of the `key` of a mount, if that has led to its source through a link on this node.
fn link_to(mount: &Mount, key: &str, node_id: &str, record: &ProjectRecord) -> Option<String> {
    // A deployment of other services may have followed the link already.
    let mut source = mount.source.clone();
    if let Some(data) = &record.data {
        follow_moves(&mut source, &data.moved_folders);
    }

    // A reader of `./data/logs` has no place of its own. In reverse order, an inner folder comes first.
    record.places.iter().rev().find_map(|(outer_key, place)| {
        let inner = Path::new(key).strip_prefix(outer_key).ok()?;
        let is_linked_here = !place.link_path.is_empty() && place.node_id == node_id;

        // After a rollback, the mount may have the folder of another checkout.
        let is_in_place = Path::new(&source).starts_with(&place.path);
        (is_linked_here && is_in_place)
            .then(|| normalized(&Path::new(&place.link_path).join(inner)))
    })
}

#[cfg(test)]
mod tests {
    use protocol::swarm::{MountPlace, ProjectData};

    use super::*;

    /// Returns the link of a mount, after `./data` has been pointed from `/mnt/old` at `/mnt/new` and deployed.
    fn link_of(key: &str, source: &str) -> Option<String> {
        let place = MountPlace {
            node_id: "n1".into(),
            path: "/mnt/new".into(),
            link_path: "/srv/shop/data".into(),
            ..Default::default()
        };
        let moved_folders = [("/mnt/old".into(), "/mnt/new".into())].into();
        let record = ProjectRecord {
            places: [("./data".into(), place)].into(),
            data: Some(ProjectData { moved_folders, ..Default::default() }),
            ..Default::default()
        };

        link_to(&Mount { source: source.into(), ..Default::default() }, key, "n1", &record)
    }

    #[test]
    fn mounts_of_the_present_and_the_earlier_target_have_the_link() {
        assert_eq!(link_of("./data", "/mnt/new").unwrap(), "/srv/shop/data");
        assert_eq!(link_of("./data", "/mnt/old").unwrap(), "/srv/shop/data");
    }

    #[test]
    fn mount_inside_a_linked_folder_has_the_link() {
        assert_eq!(link_of("./data/logs", "/mnt/new/logs").unwrap(), "/srv/shop/data/logs");
    }

    #[test]
    fn mount_that_names_the_target_itself_has_no_link() {
        assert_eq!(link_of("/mnt/old", "/mnt/old"), None);
    }

    #[test]
    fn folder_of_another_checkout_has_no_link() {
        assert_eq!(link_of("./data", "/srv/first/data"), None);
    }
}
