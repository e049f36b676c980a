//! Decides which paths of Docker Compose's containers a first deployment can leave, because their services lose no files.
//! The leader stops the deployment for any other, unless the service goes on mounting it.

use std::path::Path;

use compose::Stack;
use protocol::{
    image_volume::is_generated_name,
    swarm::{
        MountSource, PrepareRequest, ProjectData, UsedPlace, data_use::Kind,
        mount_source::Declaration,
    },
    wire::Mount,
    writers::{is_named_like_configuration, is_named_like_state},
};
use rollout::plan::data::anonymous::compose::HIDDEN_ANONYMOUS_VOLUME;

use crate::stack::options::DeployOptions;

/// Drops the anonymous volumes in whose place `up -V` asks for empty ones, also for the services that share them.
pub(super) fn drop_renewed(places: &mut Vec<UsedPlace>, stack: &Stack, options: &DeployOptions) {
    let mut renewed = places.clone();
    renewed.retain(|place| {
        let is_anonymous =
            is_generated_name(&place.location) || place.location == HIDDEN_ANONYMOUS_VOLUME;
        is_anonymous && options.renewed.contains(&place.service)
    });

    places.retain(|place| {
        let sources =
            stack.service(&place.service).map_or(&[][..], |service| &service.volume_sources);
        let is_from = |owner: &String| {
            place.service == *owner || sources.iter().any(|source| source.service == *owner)
        };

        !renewed.iter().any(|volume| volume.location == place.location && is_from(&volume.service))
    });
}

/// Takes those paths out of the answers in a request, which has the specs as the files have them. `own_node` is the node that
/// this machine is, if any.
pub(super) fn drop_harmless(
    request: &mut PrepareRequest,
    record: Option<&ProjectData>,
    own_node: Option<&str>,
) {
    let Some(checkout) = &request.checkout else { return };
    let Some(found) = request.answers.as_mut().and_then(|answers| answers.found.as_mut()) else {
        return;
    };

    let may_be_missed = |place: &UsedPlace| {
        let specs = request.services.iter().filter_map(|service| service.spec.as_ref());
        let own = specs.filter(|spec| spec.name() == place.service);
        let mut mounts =
            own.filter_map(|spec| spec.container()).flat_map(|container| &container.mounts);
        let Some(mount) = mounts.find(|one| Path::new(&one.target) == Path::new(&place.target))
        else {
            return false;
        };

        let Some(source) = checkout.sources.get(&mount.source) else { return true };
        let is_of_project =
            source.written_path.is_some() || Path::new(&mount.source).starts_with(&checkout.folder);
        if is_of_project {
            // A volume that tasks have used does not get what Compose has written since.
            let keeps_volume =
                !request.resets_places && record.is_some_and(|record| has_volume_at(record, place));
            let gets_folder = is_same_folder(place, source, own_node) && !keeps_volume;
            !gets_folder && !is_replaced_by_source(mount, source)
        } else {
            // The leader sees whether the service runs on the node of this path, but not that it has another name.
            let is_other_name =
                is_same_folder(place, source, own_node) && !place.is_source_of(mount);
            !mount.readonly && !is_other_name
        }
    };
    found.compose_volumes.retain(|place| !place.is_path() || may_be_missed(place));
}

/// Whether the cluster has a volume for the path at which Compose mounts a folder.
fn has_volume_at(record: &ProjectData, place: &UsedPlace) -> bool {
    let mut sent = record.uses.iter().filter(|one| one.kind() == Kind::SentFolder);
    sent.any(|one| one.service == place.service && one.target == place.target)
}

/// Whether a mount is not meant for data, and the project has files for it.
fn is_replaced_by_source(mount: &Mount, source: &MountSource) -> bool {
    let path = Path::new(&mount.source);
    let has_settings = path.is_file()
        && is_named_like_configuration(&mount.source)
        && !is_named_like_state(&mount.source)
        && source.declaration() != Declaration::Data;

    (mount.readonly || has_settings) && !source.lacks_files()
}

/// Whether a source is the very path of Compose. Another machine may have other files at the same path.
fn is_same_folder(place: &UsedPlace, source: &MountSource, own_node: Option<&str>) -> bool {
    let is_source = |resolved| Path::new(&source.resolved_path) == resolved;
    own_node == Some(&place.node_id)
        && Path::new(&place.location).canonicalize().is_ok_and(is_source)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use protocol::swarm::mount_source::Kind;

    use super::*;

    #[test]
    fn same_path_is_the_same_folder_only_on_the_same_node() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().canonicalize().unwrap().display().to_string();
        let place = UsedPlace { location: path.clone(), node_id: "a".into(), ..Default::default() };
        let source = MountSource { resolved_path: path, ..Default::default() };

        let verdicts = [Some("a"), Some("b"), None].map(|own| is_same_folder(&place, &source, own));

        assert_eq!(verdicts, [true, false, false]);
    }

    #[test]
    fn only_settings_and_read_only_paths_are_replaced_and_only_by_files() {
        let folder = tempfile::tempdir().unwrap();
        let is_replaced = |name: &str, readonly: bool, kind: Kind| {
            let path = folder.path().join(name);
            fs::write(&path, "text").unwrap();
            let mount =
                Mount { source: path.display().to_string(), readonly, ..Default::default() };
            is_replaced_by_source(&mount, &MountSource { kind: kind.into(), ..Default::default() })
        };

        assert!(is_replaced("nginx.conf", false, Kind::File));
        assert!(is_replaced("logo.png", true, Kind::File));
        assert!(!is_replaced("app.db", false, Kind::File));
        assert!(!is_replaced("media", true, Kind::Absent));
    }
}
