//! What a limited operator may use: what its projects own, what is shared with them, and what they use already.

use std::{collections::BTreeSet, fmt::Display, sync::OnceLock};

use actors_state::{
    api::{Caller, Error},
    store::View,
};
use protocol::{
    cluster_image,
    objects::{Kind, Service, Task},
    operator::{Operator, resource_name},
    swarm::{HttpRoute, ObjectSharing, OperatorGrants, SharedKind, StoredImage},
    wire::ServiceSpec,
};

use super::ownership::{
    NO_PROJECT, OwnedObject, VolumeOwners, all_specs, images_of, is_named_after,
    labelled_objects_of, project_of_task, recent_specs, sharing_key, volume_mounts,
};

/// The part of one view that a limited operator reaches.
pub struct Reach {
    pub(super) view: View,
    pub(super) grants: OperatorGrants,
    pub(super) volumes: VolumeOwners,
    operator: String,
    /// It is built for the first question about an object of another owner.
    uses: OnceLock<Uses>,
}

/// What the services of the operator's projects use now, or would after a rollback.
#[derive(Default)]
pub(super) struct Uses {
    objects: BTreeSet<OwnedObject>,
    volumes: BTreeSet<String>,
    /// Each as `NAME@DIGEST`.
    pub(super) stored_images: BTreeSet<String>,
    /// The host and the path of each.
    pub(super) routes: BTreeSet<(String, String)>,
    /// The names of the secrets that routes have. The operator may keep using them there, but may not mount them.
    route_secrets: BTreeSet<String>,
    pub(super) ports: BTreeSet<u32>,
}

impl Uses {
    fn add(&mut self, view: &View, service: &Service) {
        for spec in recent_specs(service) {
            self.objects.extend(labelled_objects_of(view, spec));
            self.volumes.extend(volume_mounts(spec).map(|mount| mount.source.clone()));
            self.routes
                .extend(spec.http.iter().map(|route| (route.host.clone(), route.path.clone())));
            self.route_secrets
                .extend(spec.http.iter().flat_map(HttpRoute::secrets).map(str::to_lowercase));
            self.ports.extend(spec.ports().iter().map(|port| port.published_port));
        }

        // An image that was pushed before projects owned images is known only by its uses.
        for image in all_specs(service).filter_map(ServiceSpec::container).flat_map(images_of) {
            match cluster_image::reference(image) {
                Some(stored) => self
                    .stored_images
                    .extend(stored.digest.map(|digest| format!("{}@{digest}", stored.name))),
                None => drop(self.objects.insert(OwnedObject::of_repository(image))),
            }
        }
    }
}

impl Reach {
    /// Returns `None` if the caller may use all projects. An operator who has just been removed reaches nothing.
    pub fn of_caller(view: &View, caller: &Caller) -> Option<Self> {
        let Caller::Operator { name, .. } = caller else { return None };
        let id = view.named(Kind::Resource, &resource_name(name));

        match id.and_then(|id| Operator::of(&view.resource(&id.as_str().into())?.body)) {
            Some(operator) => Self::of(view, operator),
            None => Some(Self::new(view, name.clone(), OperatorGrants::default())),
        }
    }

    /// Returns `None` if the operator may use all projects.
    pub fn of(view: &View, operator: Operator) -> Option<Self> {
        Some(Self::new(view, operator.name, operator.grants?))
    }

    fn new(view: &View, operator: String, grants: OperatorGrants) -> Self {
        Self {
            view: view.clone(),
            grants,
            volumes: VolumeOwners::new(view),
            operator,
            uses: OnceLock::new(),
        }
    }

    pub fn has_project(&self, project: &str) -> bool {
        self.grants.has_project(project)
    }

    pub(super) fn owns(&self, project: Option<&str>) -> bool {
        project.is_some_and(|project| self.has_project(project))
    }

    pub fn owns_service(&self, spec: &ServiceSpec) -> bool {
        self.owns(spec.owning_project())
    }

    pub(super) fn owns_task(&self, task: &Task) -> bool {
        self.owns(project_of_task(&self.view, task))
    }

    pub(super) fn foreign_services(&self) -> impl Iterator<Item = &Service> {
        self.view
            .services()
            .map(AsRef::as_ref)
            .filter(|service: &&Service| !self.owns_service(&service.spec))
    }

    pub(super) fn uses(&self) -> &Uses {
        self.uses.get_or_init(|| {
            let mut uses = Uses::default();
            for service in self.view.services().filter(|service| self.owns_service(&service.spec)) {
                uses.add(&self.view, service);
            }
            uses
        })
    }

    fn is_among(&self, patterns: &[String]) -> bool {
        patterns.iter().any(|pattern| self.grants.overlaps(pattern))
    }

    /// Whether it may use a network, a secret, a config, or the repository of a registry.
    pub(super) fn may_use(&self, object: &OwnedObject) -> bool {
        self.has_project(&object.owner)
            || self.is_among(&object.shared_with(&self.view))
            || self.uses().objects.contains(object)
    }

    /// Whether it may list an object, and name it in a route if it is a secret.
    pub(super) fn may_see(&self, object: &OwnedObject) -> bool {
        // A route can name a secret before it exists, which must not reveal the later secret of another project.
        let is_common_secret =
            object.kind == SharedKind::SharedSecret && object.owner == NO_PROJECT;

        self.may_use(object)
            || (is_common_secret && self.uses().route_secrets.contains(&object.name))
    }

    pub fn may_use_repository(&self, image: &str) -> bool {
        self.may_use(&OwnedObject::of_repository(image))
    }

    pub fn may_use_image(&self, image: &StoredImage) -> bool {
        image.projects.iter().any(|project| self.has_project(project))
            || self.may_use(&OwnedObject::of_stored_image(image))
            || self.uses().stored_images.contains(&image.key())
    }

    pub(super) fn owns_volume(&self, volume: &str) -> bool {
        self.volumes
            .of(volume)
            .is_some_and(|owners| owners.iter().any(|owner| self.has_project(owner)))
    }

    pub fn may_use_volume(&self, volume: &str) -> bool {
        let sharing =
            self.view.state::<ObjectSharing>(&sharing_key(SharedKind::SharedVolume, volume));

        self.uses().volumes.contains(volume)
            || sharing.is_some_and(|sharing| self.is_among(&sharing.projects))
            || self.owns_volume(volume)
    }

    /// Whether the cluster does not know a volume, and a project of the operator may create it.
    pub(super) fn is_new_volume(&self, volume: &str) -> bool {
        self.is_own_name(volume) && self.volumes.of(volume).is_none()
    }

    /// Whether it may use a volume, or create it.
    pub fn may_name_volume(&self, volume: &str) -> bool {
        self.may_use_volume(volume) || self.is_new_volume(volume)
    }

    /// Whether a name is one that a project of the operator would give to a new object.
    pub(super) fn is_own_name(&self, name: &str) -> bool {
        name.match_indices('_').any(|(end, _)| self.has_project(&name[..end]))
    }

    pub(super) fn check_project(&self, project: &str) -> Result<(), Error> {
        if self.has_project(project) {
            return Ok(());
        }

        let projects = self.grants.projects.join(", ");
        Err(self.denial(format!("use project {project:.64}; it has {projects:.300}: name one of these with -p, or ask an admin")))
    }

    /// Checks that a new object of a project has a name which no other project could want for its own.
    pub(super) fn check_new_name(
        &self,
        project: &str,
        noun: &str,
        name: &str,
    ) -> Result<(), Error> {
        if is_named_after(project, name) {
            return Ok(());
        }

        Err(self.denial(format!("give a new {noun} the name {name:.64}: begin it with {project}_")))
    }

    pub(super) fn denial(&self, what: impl Display) -> Error {
        Error::PermissionDenied(format!(
            "Permission denied: operator {} may not {what}",
            self.operator
        ))
    }
}
