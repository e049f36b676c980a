//! Which project owns a network, a secret, a config, an image or a volume, and which of these a service uses.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::OnceLock,
};

use actors_state::{api::Error, store::View};
use protocol::{
    anonymous_volume::is_in_series,
    cluster_image,
    defaults::SHARED_NAME_LABEL,
    facts::labels::NAMESPACE_LABEL,
    image::ImageReference,
    image_volume::VolumeOwner,
    objects::{Kind, Service, Task},
    swarm::{ObjectSharing, SharedKind, StoredImage, VolumeBinding},
    wire::{Annotations, ContainerSpec, Mount, ServiceSpec, mount::Type},
};

/// The owner of an object that is in no project.
pub(super) const NO_PROJECT: &str = "";

/// An object with all its versions.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct OwnedObject {
    pub(super) kind: SharedKind,
    pub(super) name: String,
    pub(super) owner: String,
}

impl OwnedObject {
    /// Describes a network, a secret or a config. The store compares their names without regard to case.
    pub(super) fn labelled(kind: SharedKind, annotations: &Annotations) -> Self {
        let of_versions =
            annotations.labels.get(SHARED_NAME_LABEL).filter(|_| kind != SharedKind::SharedNetwork);
        let name = of_versions.unwrap_or(&annotations.name).to_lowercase();

        Self { kind, name, owner: annotations.owning_project().unwrap_or(NO_PROJECT).to_owned() }
    }

    /// Returns the network, secret or config with an ID.
    pub(super) fn with_id(view: &View, kind: SharedKind, id: &str) -> Option<Self> {
        let annotations = match kind {
            SharedKind::SharedNetwork => &view.network(&id.into())?.body.spec.as_ref()?.annotations,
            SharedKind::SharedSecret => &view.secret(&id.into())?.body.spec.as_ref()?.annotations,
            SharedKind::SharedConfig => &view.config(&id.into())?.body.spec.as_ref()?.annotations,
            SharedKind::SharedVolume | SharedKind::SharedImage => return None,
        };

        Some(Self::labelled(kind, annotations.as_ref()?))
    }

    /// Returns the networks, secrets or configs that have a name as their own, or share it as versions.
    pub(super) fn named(view: &View, kind: SharedKind, name: &str) -> BTreeSet<Self> {
        let stored_kind = match kind {
            SharedKind::SharedNetwork => Kind::Network,
            SharedKind::SharedSecret => Kind::Secret,
            SharedKind::SharedConfig => Kind::Config,
            SharedKind::SharedVolume | SharedKind::SharedImage => return BTreeSet::new(),
        };
        let all = view
            .all(stored_kind)
            .filter_map(|object| Self::with_id(view, kind, object.id().as_str()));
        let exact =
            view.named(stored_kind, name).and_then(|id| Self::with_id(view, kind, id.as_str()));

        all.filter(|object| object.name.eq_ignore_ascii_case(name)).chain(exact).collect()
    }

    /// An image belongs to the project for which it was first pushed.
    pub(super) fn of_stored_image(image: &StoredImage) -> Self {
        let owner = image.projects.first().cloned().unwrap_or_default();

        Self {
            kind: SharedKind::SharedImage,
            name: format!("{}{}", cluster_image::PREFIX, image.name),
            owner,
        }
    }

    /// Describes the repository of an image in a registry.
    pub(super) fn of_repository(image: &str) -> Self {
        Self {
            kind: SharedKind::SharedImage,
            name: ImageReference::of(image).name.to_owned(),
            owner: NO_PROJECT.to_owned(),
        }
    }

    pub(super) fn sharing_key(&self) -> String {
        sharing_key(self.kind, &self.name)
    }

    /// Returns the patterns of the projects with which it is shared.
    pub(super) fn shared_with(&self, view: &View) -> Vec<String> {
        let stored = view.state::<ObjectSharing>(&self.sharing_key());

        stored
            .filter(|sharing| sharing.owner == self.owner)
            .map(|sharing| sharing.projects)
            .unwrap_or_default()
    }
}

pub(super) fn sharing_key(kind: SharedKind, name: &str) -> String {
    format!("{}/{name}", kind.noun())
}

/// A task follows its service, and keeps its own labels for the time after that service.
pub(super) fn project_of_task<'v>(view: &'v View, task: &'v Task) -> Option<&'v str> {
    match view.service(&task.service_id) {
        Some(service) => service.spec.owning_project(),
        None => task.service_annotations.owning_project_with(task.spec.container()),
    }
}

/// Returns the spec of a service, and those that a rollback can restore without a choice.
pub(super) fn recent_specs(service: &Service) -> impl Iterator<Item = &ServiceSpec> {
    [Some(&*service.spec), service.previous_spec.as_deref(), service.stable_spec_copy()]
        .into_iter()
        .flatten()
}

/// Returns the recent specs of a service, and those of its history.
pub(in crate::access::logic) fn all_specs(service: &Service) -> impl Iterator<Item = &ServiceSpec> {
    recent_specs(service).chain(service.history.iter().map(|earlier| &*earlier.spec))
}

/// Returns the mounts of a spec that name a volume.
pub(super) fn volume_mounts(spec: &ServiceSpec) -> impl Iterator<Item = &Mount> {
    let mounts = spec.container().into_iter().flat_map(|container| &container.mounts);

    mounts.filter(|mount| mount.r#type() != Type::Bind && !mount.source.is_empty())
}

/// Returns the project for which a mount creates its volume. An external volume has none.
pub(super) fn creating_project(mount: &Mount) -> Option<&str> {
    mount.volume_options.as_ref()?.labels.get(NAMESPACE_LABEL).map(String::as_str)
}

/// Returns all images that a container runs, mounts, or fills its volumes from.
pub(super) fn images_of(container: &ContainerSpec) -> impl Iterator<Item = &str> {
    let of_volumes = container.instructions().volume_fills().map(|fill| fill.image);
    let mounted = container.image_mounts().map(|mount| mount.image);

    of_volumes.chain(mounted).chain([container.image.as_str()]).filter(|image| !image.is_empty())
}

/// Returns all versions of an image of the cluster that have this name.
pub(super) fn image_versions<'v>(
    view: &'v View,
    name: &str,
) -> impl Iterator<Item = StoredImage> + use<'v> {
    view.states::<StoredImage>(&format!("{name}@")).filter_map(|(key, _)| view.state(key))
}

/// Returns the networks, secrets and configs that the tasks of a spec get.
pub(super) fn labelled_objects_of(view: &View, spec: &ServiceSpec) -> Vec<OwnedObject> {
    let mut ids = Vec::new();
    for attachment in spec.task.iter().flat_map(|task| &task.networks) {
        ids.push((SharedKind::SharedNetwork, &attachment.target));
    }
    if let Some(container) = spec.container() {
        ids.extend(
            container.secrets.iter().map(|used| (SharedKind::SharedSecret, &used.secret_id)),
        );
        ids.extend(
            container.configs.iter().map(|used| (SharedKind::SharedConfig, &used.config_id)),
        );
    }

    ids.into_iter().filter_map(|(kind, id)| OwnedObject::with_id(view, kind, id)).collect()
}

/// The owners of volumes. A volume is no object of the store, so they follow from the records of projects, and from the
/// mounts of services.
pub(super) struct VolumeOwners {
    view: View,
    /// It is built for the first question.
    index: OnceLock<VolumeIndex>,
}

#[derive(Default)]
struct VolumeIndex {
    /// Has every volume that a record lists as its own, or that a service mounts.
    owners: BTreeMap<String, BTreeSet<String>>,
    /// The project of each removed service after whose ID volumes are named.
    reserved_ids: BTreeMap<String, String>,
}

impl VolumeIndex {
    fn of(view: &View) -> Self {
        let mut index = Self::default();

        for (project, record) in view.projects() {
            let data = record.data.unwrap_or_default();
            for volume in data.own_volumes {
                index.owners.entry(volume).or_default().insert(project.clone());
            }
            index
                .reserved_ids
                .extend(data.reserved_service_ids.into_values().map(|id| (id, project.clone())));
        }

        for spec in view.services().flat_map(|service| recent_specs(service)) {
            for mount in volume_mounts(spec) {
                let owners = index.owners.entry(mount.source.clone()).or_default();
                owners.extend(creating_project(mount).map(str::to_owned));
            }
        }
        index
    }

    /// The anonymous volumes of further replicas are named after that of the first.
    fn owners_of(&self, volume: &str) -> Option<&BTreeSet<String>> {
        let first_of_series = || {
            volume
                .rsplit_once('-')
                .map(|(first, _)| first)
                .filter(|first| is_in_series(first, volume))
        };

        self.owners.get(volume).or_else(|| self.owners.get(first_of_series()?))
    }
}

impl VolumeOwners {
    pub(super) fn new(view: &View) -> Self {
        Self { view: view.clone(), index: OnceLock::new() }
    }

    /// Returns the projects that own a volume: none if it is outside projects, and several if their files give it the same
    /// `name`. `None` if the cluster does not know the volume.
    pub(super) fn of(&self, volume: &str) -> Option<BTreeSet<String>> {
        let view = &self.view;
        let index = self.index.get_or_init(|| VolumeIndex::of(view));
        let mut owners = index.owners_of(volume).cloned();

        if let Some(sharing) =
            view.state::<ObjectSharing>(&sharing_key(SharedKind::SharedVolume, volume))
        {
            let known = owners.get_or_insert_default();
            if sharing.owner != NO_PROJECT {
                known.insert(sharing.owner);
            }
        }
        if let Some(VolumeOwner { service_id, .. }) = VolumeOwner::of_volume(volume) {
            let of_service =
                view.service(&service_id.into()).and_then(|service| service.spec.owning_project());
            if let Some(project) =
                of_service.or(index.reserved_ids.get(service_id).map(String::as_str))
            {
                owners.get_or_insert_default().insert(project.to_owned());
            }
        }

        let is_stored = || has_binding(view, volume) || view.named(Kind::Volume, volume).is_some();
        owners.or_else(|| is_stored().then(BTreeSet::new))
    }
}

pub(super) fn has_binding(view: &View, volume: &str) -> bool {
    view.states::<VolumeBinding>(&format!("{volume}/")).next().is_some()
}

/// Whether a name has the form that a project gives to its objects. That says nothing about the owner.
pub(super) fn is_named_after(project: &str, name: &str) -> bool {
    name.strip_prefix(project).is_some_and(|rest| rest.starts_with('_'))
}

/// Whether a name could be that of an object of two projects, which takes two separators.
pub(super) fn is_ambiguous(name: &str) -> bool {
    name.matches('_').count() > 1
}

/// Keeps two projects from meeting in a volume by accident, as `shop` with `a_b` and `shop_a` with `b` would. This holds for
/// every operator. Returns the first spec that would create a volume which is that of another project.
pub fn check_volume_names<'s>(
    view: &View,
    project: &str,
    specs: &'s [ServiceSpec],
) -> Result<(), (&'s ServiceSpec, Error)> {
    let volumes = VolumeOwners::new(view);

    for spec in specs {
        let created = volume_mounts(spec).filter(|mount| creating_project(mount) == Some(project));
        let ambiguous = created
            .map(|mount| &mount.source)
            .filter(|name| is_named_after(project, name) && is_ambiguous(name));

        for volume in ambiguous {
            let owners = volumes.of(volume).unwrap_or_default();
            if !owners.contains(project) && owners.iter().any(|owner| is_named_after(owner, volume))
            {
                let text = format!(
                    "volume {volume} belongs to another project: give it another key, or declare it as external to share its data"
                );
                return Err((spec, Error::FailedPrecondition(text)));
            }
        }
    }
    Ok(())
}
