//! Checks those parts of a limited operator's spec that mean something only together: its name, labels and mounts.

use actors_state::api::Error;
use protocol::{
    cluster_image,
    compose_container::{CONTAINER_NAME_LABEL, PROJECT_LABEL},
    facts::{admit_labels, labels::NAMESPACE_LABEL},
    objects::Service,
    release::ClientProgram,
    settings,
    wire::{Mount, ServiceSpec},
};

use super::{
    Reach,
    ownership::{creating_project, images_of, recent_specs, volume_mounts},
};

/// A spec, and what it is checked against.
pub(super) struct SpecCheck<'a> {
    pub(super) reach: &'a Reach,
    pub(super) project: &'a str,
    /// The service that gets the spec, if it exists.
    pub(super) stored: Option<&'a Service>,
}

/// Returns a spec as it is sent, and as it is once the leader has turned its labels into settings and facts.
pub(super) fn readings(spec: &ServiceSpec) -> [ServiceSpec; 2] {
    let mut resolved = spec.clone();
    // The call itself refuses invalid labels.
    settings::resolve(None, &mut resolved, ClientProgram::of("")).ok();
    admit_labels(None, &mut resolved);

    [spec.clone(), resolved]
}

impl Reach {
    /// Checks the spec of a new or stored service, apart from the images of registries.
    pub(super) fn check_service(&self, spec: &ServiceSpec) -> Result<(), Error> {
        let Some(project) = spec.owning_project() else {
            return Err(
                self.denial("have a service outside its projects: deploy it with `swarmctl up`")
            );
        };
        self.check_project(project)?;

        let stored = self.view.service_named(spec.name()).map(AsRef::as_ref);
        if !stored.is_some_and(|stored: &Service| stored.spec.owning_project() == Some(project)) {
            self.check_new_name(project, "service", spec.name())?;
            if stored.is_some() {
                return Err(self.taken("service name", spec.name()));
            }
        }

        let check = SpecCheck { reach: self, project, stored };
        readings(spec).iter().try_for_each(|reading| check.check(reading))
    }

    /// Checks a service of the files that is not deployed now. The plan looks at its mounts.
    pub(super) fn check_unselected_service(&self, spec: &ServiceSpec) -> Result<(), Error> {
        let project = spec.owning_project().unwrap_or_default();
        self.check_project(project)?;
        self.check_service_name(spec.name())?;

        volume_mounts(spec).try_for_each(|mount| self.check_volume(project, &mount.source))
    }

    /// Checks the job of a one-off run, whose name follows from that of its source.
    pub(super) fn check_job(&self, job: &ServiceSpec, source: &Service) -> Result<(), Error> {
        let project = source.spec.owning_project().unwrap_or_default();
        if job.owning_project() != Some(project) {
            return Err(self.denial(format!(
                "start a run outside project {project}: give it the label {PROJECT_LABEL}={project}"
            )));
        }

        SpecCheck { reach: self, project, stored: Some(source) }.check(job)
    }
}

impl SpecCheck<'_> {
    fn check(&self, spec: &ServiceSpec) -> Result<(), Error> {
        self.check_project_names(spec)?;
        self.check_relations(spec)?;
        self.check_container(spec)?;
        volume_mounts(spec).try_for_each(|mount| self.check_mount(mount))?;
        spec.http.iter().try_for_each(|route| self.check_route(route))?;
        self.check_networks(spec)?;
        self.check_ports(spec)
    }

    /// Nodes and plans find the parts of a project by these names.
    fn check_project_names(&self, spec: &ServiceSpec) -> Result<(), Error> {
        let mut names = Vec::from_iter(spec.compose.iter().map(|facts| facts.project.as_str()));
        if let Some(container) = spec.container() {
            names.extend(container.project_labels());
            names.extend(container.instructions().volume_sharing_stack());
        }
        for options in volume_mounts(spec).filter_map(|mount| mount.volume_options.as_ref()) {
            names.extend(
                [NAMESPACE_LABEL, PROJECT_LABEL]
                    .iter()
                    .filter_map(|key| options.labels.get(*key))
                    .map(String::as_str),
            );
        }

        names
            .into_iter()
            .filter(|name| !name.is_empty())
            .try_for_each(|name| self.reach.check_project(name))
    }

    fn check_relations(&self, spec: &ServiceSpec) -> Result<(), Error> {
        let Some(facts) = &spec.compose else { return Ok(()) };

        let dependencies = facts.healthy_dependencies.iter().chain(&facts.restarting_dependencies);
        for name in dependencies.chain([&facts.hook_owner]).filter(|name| !name.is_empty()) {
            self.reach.check_service_name(name)?;
        }

        if let Some(group) = spec.group()
            && self.stored.is_none_or(|stored| stored.spec.group() != Some(group))
            && self.reach.foreign_services().any(|other| other.spec.group() == Some(group))
        {
            return Err(self.reach.taken("group", group));
        }
        Ok(())
    }

    fn check_container(&self, spec: &ServiceSpec) -> Result<(), Error> {
        let Some(container) = spec.container() else { return Ok(()) };

        for image in images_of(container).filter(|image| image.starts_with(cluster_image::PREFIX)) {
            self.reach.check_stored_image(image)?;
        }
        for fill in container.instructions().volume_fills() {
            self.reach.check_volume(self.project, fill.volume)?;
        }

        if let Some(name) = container_name(spec)
            && self.stored.is_none_or(|stored| container_name(&stored.spec) != Some(name))
            && self.reach.foreign_services().any(|other| has_container_named(&other.spec, name))
        {
            return Err(self.reach.taken("container name", name));
        }
        Ok(())
    }

    /// A mount with the label of a project would make that project an owner of its volume.
    fn check_mount(&self, mount: &Mount) -> Result<(), Error> {
        let is_same = |other: &Mount| {
            other.source == mount.source && creating_project(other) == creating_project(mount)
        };
        if self.stored.into_iter().flat_map(recent_specs).flat_map(volume_mounts).any(is_same) {
            return Ok(());
        }

        // A new volume without the label would have no owner, and another project could create it too.
        if creating_project(mount).is_none() && !self.reach.may_use_volume(&mount.source) {
            return Err(self.reach.volume_not_shared(&mount.source, self.project));
        }

        self.reach.check_volume(self.project, &mount.source)?;
        if creating_project(mount).is_some() && self.reach.check_own_volume(&mount.source).is_err()
        {
            return Err(self.reach.denial(format!(
                "create volume {}, which is shared with it: declare it as external",
                mount.source
            )));
        }
        Ok(())
    }
}

pub(super) fn container_name(spec: &ServiceSpec) -> Option<&str> {
    spec.container()?.labels.get(CONTAINER_NAME_LABEL).map(String::as_str)
}

fn has_container_named(spec: &ServiceSpec, name: &str) -> bool {
    container_name(spec) == Some(name)
        || spec.container().is_some_and(|container| container.is_replica_name(name))
}
