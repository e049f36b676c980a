//! Records with which projects an object is shared.

use std::collections::BTreeSet;

use actors_state::{
    api::Error,
    store::{self, Transaction, View},
};
use protocol::{
    cluster_image,
    image::ImageReference,
    objects::Service,
    operator_grants::{GRANTS_MAX, matches, parse_pattern},
    swarm::{ChangeSharingRequest, HttpRoute, ObjectSharing, SharedKind},
};

use super::ownership::{
    NO_PROJECT, OwnedObject, VolumeOwners, all_specs, creating_project, has_binding,
    image_versions, images_of, is_named_after, labelled_objects_of, recent_specs, sharing_key,
    volume_mounts,
};

/// How many objects can be shared.
const RECORDS_MAX: usize = 10_000;

/// The longest name of a volume or an image.
const NAME_BYTES_MAX: usize = 255;

/// Shares an object with further projects, or ends that. Returns the result.
pub fn change_sharing(
    tx: &mut Transaction,
    request: &ChangeSharingRequest,
) -> Result<ObjectSharing, Error> {
    let ChangeSharingRequest { added_projects, removed_projects, .. } = request;
    for pattern in added_projects {
        parse_pattern(pattern).map_err(|rule| Error::invalid(format!("{pattern:.64}: {rule}")))?;
    }

    let object = find(tx, request.kind(), &request.name)?;
    let before = BTreeSet::from_iter(object.shared_with(tx));
    let mut projects = before.clone();
    projects.extend(added_projects.iter().cloned());
    for pattern in removed_projects {
        check_unused(tx, &object, pattern)?;
        if !projects.remove(pattern) {
            return Err(Error::NotFound(format!(
                "{} {} is not shared with {pattern:.64}",
                object.kind.noun(),
                object.name
            )));
        }
    }

    let sharing =
        ObjectSharing { owner: object.owner.clone(), projects: projects.iter().cloned().collect() };
    if projects != before {
        store(tx, &object, &sharing)?;
    }
    Ok(sharing)
}

/// Returns the object that an admin means. A volume and the repository of a registry need not be known yet.
fn find(view: &View, kind: SharedKind, name: &str) -> Result<OwnedObject, Error> {
    if name.is_empty() || name.len() > NAME_BYTES_MAX {
        return Err(Error::invalid(format!("a name has 1 to {NAME_BYTES_MAX} bytes")));
    }

    // As for `image rm`, the name of a pushed image needs no prefix.
    let is_pushed_image = kind == SharedKind::SharedImage
        && image_versions(view, ImageReference::of(name).name)
            .any(|version| !version.tags.is_empty());
    let name =
        &if is_pushed_image { format!("{}{name}", cluster_image::PREFIX) } else { name.to_owned() };

    let mut found = match (kind, cluster_image::reference(name)) {
        (SharedKind::SharedVolume, _) => {
            return Ok(volume_object(view, &VolumeOwners::new(view), name));
        }
        (SharedKind::SharedImage, None) => return Ok(OwnedObject::of_repository(name)),
        (SharedKind::SharedImage, Some(wanted)) => {
            let versions = image_versions(view, wanted.name)
                .filter(|version| wanted.digest.is_none_or(|digest| digest == version.digest));
            versions.map(|version| OwnedObject::of_stored_image(&version)).collect()
        }
        (SharedKind::SharedNetwork | SharedKind::SharedSecret | SharedKind::SharedConfig, _) => {
            OwnedObject::named(view, kind, name)
        }
    };

    let object = found.pop_first().ok_or_else(|| Error::not_found(kind.noun(), name))?;
    if !found.is_empty() {
        return Err(Error::FailedPrecondition(format!(
            "the versions of {name} belong to several projects: name one version"
        )));
    }
    Ok(object)
}

/// Describes a volume. Once it has a record, the owner in that record stays.
fn volume_object(view: &View, volumes: &VolumeOwners, name: &str) -> OwnedObject {
    let recorded = view
        .state::<ObjectSharing>(&sharing_key(SharedKind::SharedVolume, name))
        .map(|sharing| sharing.owner);
    let owner =
        recorded.or_else(|| volumes.of(name)?.pop_first()).unwrap_or_else(|| NO_PROJECT.to_owned());

    OwnedObject { kind: SharedKind::SharedVolume, name: name.to_owned(), owner }
}

/// Returns what a service uses and a record can describe.
pub(super) fn objects_of(
    view: &View,
    volumes: &VolumeOwners,
    service: &Service,
) -> BTreeSet<OwnedObject> {
    let mut objects = BTreeSet::new();

    for spec in recent_specs(service) {
        objects.extend(labelled_objects_of(view, spec));
        for mount in volume_mounts(spec) {
            // This saves the search for the owner in the common case.
            let object = match creating_project(mount)
                .filter(|project| is_named_after(project, &mount.source))
            {
                Some(owner) => OwnedObject {
                    kind: SharedKind::SharedVolume,
                    name: mount.source.clone(),
                    owner: owner.to_owned(),
                },
                None => volume_object(view, volumes, &mount.source),
            };
            objects.insert(object);
        }
    }
    objects
}

/// A project may go on using what it uses, so the end of a sharing would have no effect.
fn check_unused(view: &View, object: &OwnedObject, pattern: &str) -> Result<(), Error> {
    let volumes = VolumeOwners::new(view);
    let runs_image = |service: &Service| {
        let containers = all_specs(service).filter_map(|spec| spec.container());
        containers
            .flat_map(images_of)
            .any(|image| OwnedObject::of_repository(image).name == object.name)
    };
    let has_in_route = |service: &Service| {
        let routes = recent_specs(service).flat_map(|spec| &spec.http);
        routes.flat_map(HttpRoute::secrets).any(|name| name.eq_ignore_ascii_case(&object.name))
    };
    let uses_object = |service: &Service| match object.kind {
        SharedKind::SharedImage => runs_image(service),
        SharedKind::SharedSecret if has_in_route(service) => true,
        SharedKind::SharedNetwork
        | SharedKind::SharedVolume
        | SharedKind::SharedSecret
        | SharedKind::SharedConfig => objects_of(view, &volumes, service).contains(object),
    };
    let is_concerned = |service: &Service| {
        service
            .spec
            .owning_project()
            .is_some_and(|project| matches(pattern, project) && project != object.owner)
    };

    match view.services().find(|service| is_concerned(service) && uses_object(service)) {
        Some(user) => Err(Error::FailedPrecondition(format!(
            "service {} uses {} {}, or would after a rollback: remove that service first",
            user.name(),
            object.kind.noun(),
            object.name
        ))),
        None => Ok(()),
    }
}

/// A record without projects stays only for a volume, whose owner it records.
pub(super) fn store(
    tx: &mut Transaction,
    object: &OwnedObject,
    sharing: &ObjectSharing,
) -> Result<(), Error> {
    let key = object.sharing_key();
    if sharing.projects.is_empty() && object.kind != SharedKind::SharedVolume {
        return Ok(tx.remove_state::<ObjectSharing>(&key)?);
    }

    let is_one_too_many = tx.state_version::<ObjectSharing>(&key).is_none()
        && tx.states::<ObjectSharing>("").count() >= RECORDS_MAX;
    if sharing.projects.len() > GRANTS_MAX || is_one_too_many {
        return Err(Error::FailedPrecondition(format!(
            "at most {RECORDS_MAX} objects can be shared, each with {GRANTS_MAX} projects: use a pattern such as 'shop-*'"
        )));
    }
    Ok(tx.put_state(&key, sharing)?)
}

/// Forgets the owner of a volume whose last copy is deleted, and with whom it was shared.
pub fn forget_volume(tx: &mut Transaction, volume: &str) -> Result<(), store::Error> {
    if has_binding(tx, volume) {
        return Ok(());
    }

    tx.remove_state::<ObjectSharing>(&sharing_key(SharedKind::SharedVolume, volume))
}
