//! Checks one name or ID in the request of a limited operator.
//!
//! An error never tells whether a foreign object exists, unless its name is one that the operator's own project could have.

use std::collections::BTreeSet;

use actors_state::api::Error;
use protocol::{
    cluster_image,
    defaults::SHARED_NAME_LABEL,
    owning_project::OWNER_LABEL,
    remedy,
    swarm::{SharedKind, StoredImage},
    wire::Annotations,
};

use super::{
    Reach,
    ownership::{NO_PROJECT, OwnedObject, image_versions, images_of},
};
use crate::access::logic::deployer::without_number;

impl Reach {
    /// The call itself deals with an ID that does not exist, here and in the other checks of IDs.
    pub(super) fn check_service_id(&self, id: &str) -> Result<(), Error> {
        let is_own = match self.view.service(&id.into()) {
            Some(service) => self.owns_service(&service.spec),
            None => self.view.tasks_of_service(&id.into()).all(|task| self.owns_task(task)),
        };

        if is_own { Ok(()) } else { Err(Error::not_found("service", id)) }
    }

    pub(super) fn check_task_id(&self, id: &str) -> Result<(), Error> {
        let is_own = self.view.task(&id.into()).is_none_or(|task| self.owns_task(task));

        if is_own { Ok(()) } else { Err(Error::not_found("task", id)) }
    }

    /// Checks the full name of a service that need not exist.
    pub(super) fn check_service_name(&self, name: &str) -> Result<(), Error> {
        let is_own = match self.view.service_named(name) {
            Some(service) => self.owns_service(&service.spec),
            None => self.is_own_name(name),
        };
        if is_own {
            return Ok(());
        }

        Err(self.denial(format!(
            "use the service name {name:.64}: it is outside its projects, so choose another"
        )))
    }

    /// Checks the use of the network, secret or config with an ID.
    pub(super) fn check_use(&self, kind: SharedKind, id: &str) -> Result<(), Error> {
        match OwnedObject::with_id(&self.view, kind, id) {
            Some(object) if !self.may_use(&object) => Err(Error::not_found(kind.noun(), id)),
            Some(_) | None => Ok(()),
        }
    }

    /// Checks the ID of a secret or a config that no task gets.
    pub(super) fn check_visible_payload(&self, id: &str) -> Result<(), Error> {
        let kinds = [SharedKind::SharedSecret, SharedKind::SharedConfig];

        match kinds.into_iter().find_map(|kind| OwnedObject::with_id(&self.view, kind, id)) {
            Some(object) if !self.may_see(&object) => Err(Error::not_found(object.kind.noun(), id)),
            Some(_) | None => Ok(()),
        }
    }

    /// Checks a change of the network, secret or config with an ID.
    pub(super) fn check_change(&self, kind: SharedKind, id: &str) -> Result<(), Error> {
        self.check_use(kind, id)?;

        match OwnedObject::with_id(&self.view, kind, id) {
            Some(object) if !self.has_project(&object.owner) => {
                Err(self.not_own(kind, &object.name))
            }
            Some(_) | None => Ok(()),
        }
    }

    /// Checks the name and the labels of a new or changed network, secret or config.
    pub(super) fn check_annotations(
        &self,
        kind: SharedKind,
        annotations: &Annotations,
    ) -> Result<(), Error> {
        let noun = kind.noun();
        let Some(project) = annotations.owning_project() else {
            return Err(self.denial(format!(
                "create a {noun} outside its projects: add --label {OWNER_LABEL}=PROJECT"
            )));
        };
        self.check_project(project)?;

        // Clients find the versions of a secret or config by their name without its number, and by a label.
        let unnumbered = without_number(&annotations.name).unwrap_or(&annotations.name);
        let of_versions =
            annotations.labels.get(SHARED_NAME_LABEL).map_or(unnumbered, String::as_str);

        for name in BTreeSet::from([unnumbered, of_versions]) {
            let namesakes = OwnedObject::named(&self.view, kind, name);
            let is_new_to_project = namesakes.iter().all(|other| other.owner != project);

            // This comes first, so that the error does not tell which names other projects have.
            if is_new_to_project {
                self.check_new_name(project, noun, name)?;
            }
            if namesakes.iter().any(|other| other.owner != project) {
                return Err(self.taken(noun, name));
            }
        }
        Ok(())
    }

    /// Checks the name by which a route finds its certificate or its passwords.
    pub(super) fn check_secret_name(&self, project: &str, name: &str) -> Result<(), Error> {
        let versions = OwnedObject::named(&self.view, SharedKind::SharedSecret, name);
        let is_usable = if versions.is_empty() {
            self.is_own_name(name)
        } else {
            versions.iter().all(|version| self.may_see(version))
        };

        if is_usable {
            Ok(())
        } else {
            let sharing = remedy::share_secret(format!("{name:.253}"), project);
            Err(self.denial(format!("use secret {name:.253}: ask an admin to run {sharing}")))
        }
    }

    /// Checks a volume that is used or created.
    pub(super) fn check_volume(&self, project: &str, volume: &str) -> Result<(), Error> {
        if self.may_name_volume(volume) {
            Ok(())
        } else {
            Err(self.volume_not_shared(volume, project))
        }
    }

    pub(super) fn check_own_volume(&self, volume: &str) -> Result<(), Error> {
        if self.owns_volume(volume) || self.is_new_volume(volume) {
            Ok(())
        } else {
            Err(self.not_own(SharedKind::SharedVolume, volume))
        }
    }

    /// Checks a reference to an image of the cluster. With a digest, it may name an image that is not pushed yet: a client
    /// that knows the digest of an image has seen its content.
    pub(super) fn check_stored_image(&self, image: &str) -> Result<(), Error> {
        let Some(wanted) = cluster_image::reference(image) else {
            return Err(unknown_image(image));
        };
        let found = match wanted.digest {
            Some(digest) => self.view.state(&format!("{}@{digest}", wanted.name)),
            None => image_versions(&self.view, wanted.name).find(|version| {
                version.tags.iter().any(|tag| tag == wanted.tag.unwrap_or("latest"))
            }),
        };

        let is_usable =
            found.map_or(wanted.digest.is_some(), |version| self.may_use_image(&version));
        if is_usable { Ok(()) } else { Err(unknown_image(image)) }
    }

    /// Checks the removal of an image, which without a digest can concern all versions of its name.
    pub(super) fn check_image_removal(&self, image: &str) -> Result<(), Error> {
        let wanted = cluster_image::reference(image).ok_or_else(|| unknown_image(image))?;
        let versions = image_versions(&self.view, wanted.name)
            .filter(|version| wanted.digest.is_none_or(|digest| digest == version.digest));
        let versions = Vec::from_iter(versions);

        if !versions.iter().any(|version| self.may_use_image(version)) {
            return Err(unknown_image(image));
        }
        if !versions.iter().all(|version| self.owns_image(version)) {
            return Err(self.not_own(SharedKind::SharedImage, image));
        }
        Ok(())
    }

    /// Projects can push different images under the same name, because specs have digests. A tag would affect the others.
    pub(super) fn check_push(&self, pushed: &StoredImage) -> Result<(), Error> {
        let [project] = &pushed.projects[..] else {
            return Err(self.denial("push an image outside its projects: add --project NAME"));
        };
        self.check_project(project)?;

        if pushed.tags.is_empty() { Ok(()) } else { self.check_tagging(project, &pushed.name) }
    }

    /// The first tag of a name reserves that name, so it must be one that no other project would choose.
    fn check_tagging(&self, project: &str, name: &str) -> Result<(), Error> {
        let (tagged, untagged): (Vec<_>, Vec<_>) =
            image_versions(&self.view, name).partition(|version| !version.tags.is_empty());
        if tagged.is_empty() && !is_image_named_after(project, name) {
            return Err(self.denial(format!(
                "give a new image the name {name:.253}: begin it with {project}- or {project}/"
            )));
        }

        let may_replace = |version: &StoredImage| {
            let has_no_foreign_owner =
                version.projects.iter().all(|owner| owner == NO_PROJECT || self.has_project(owner));
            self.owns_image(version) || (has_no_foreign_owner && self.is_only_user_of(name))
        };
        let is_free = if tagged.is_empty() {
            // Both `shop` and `shop-a` could choose `shop-a-web`.
            let mut owners = untagged.iter().flat_map(|version| &version.projects);
            !owners.any(|owner| !self.has_project(owner) && is_image_named_after(owner, name))
        } else {
            tagged.iter().all(may_replace)
        };
        if is_free { Ok(()) } else { Err(self.taken("image", name)) }
    }

    /// Whether the operator's services run an image of the cluster with this name, and no others do.
    fn is_only_user_of(&self, name: &str) -> bool {
        let has_name =
            |image: &str| cluster_image::reference(image).is_some_and(|stored| stored.name == name);
        let foreign = self.foreign_services().filter_map(|service| service.spec.container());
        let is_used = image_versions(&self.view, name)
            .any(|version| self.uses().stored_images.contains(&version.key()));

        is_used && !foreign.flat_map(images_of).any(has_name)
    }

    pub(super) fn owns_image(&self, image: &StoredImage) -> bool {
        !image.projects.is_empty() && image.projects.iter().all(|project| self.has_project(project))
    }

    pub(super) fn taken(&self, noun: &str, name: &str) -> Error {
        self.denial(format!(
            "take the {noun} {name:.253}, which is used outside its projects: choose another"
        ))
    }

    fn not_own(&self, kind: SharedKind, name: &str) -> Error {
        self.denial(format!(
            "change {} {name:.253}, which its projects do not own: ask an admin",
            kind.noun()
        ))
    }

    /// Returns the refusal of a volume that is neither shared nor new.
    pub(super) fn volume_not_shared(&self, volume: &str, project: &str) -> Error {
        // A file has hit on the volume of a project with a similar name, which is no reason to share it.
        if self.is_own_name(volume)
            && self.volumes.of(volume).is_some_and(|owners| !owners.is_empty())
        {
            return self.taken("volume name", volume);
        }

        let sharing = remedy::share_volume(format!("{volume:.253}"), project);
        self.denial(format!("use volume {volume:.253}: declare a volume without `name` and `external`, or ask an admin to run {sharing}"))
    }
}

fn is_image_named_after(project: &str, name: &str) -> bool {
    name.strip_prefix(&project.to_lowercase())
        .is_some_and(|rest| rest.is_empty() || rest.starts_with(['-', '_', '/']))
}

fn unknown_image(image: &str) -> Error {
    Error::NotFound(format!(
        "the cluster has no image {image:.400}: `swarmctl image ls` lists those that were pushed"
    ))
}
