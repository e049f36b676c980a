//! Gives the anonymous paths of a project their volumes, and finds out what that needs to know about images.

use std::{collections::BTreeMap, time::Duration};

use compose::Stack;
use protocol::{
    cluster_image,
    finding::{Finding, FindingCode},
    image_volume::is_generated_name,
    swarm::{FoundData, GetStackResponse, ImagePaths, ProjectData, ProjectFacts},
    wire::{Service, ServiceSpec},
};
use rollout::{
    compare::named_image,
    plan::data::anonymous::{
        KnownVolumes, WrittenService, assign, compose::take_over, jobs::is_one_shot,
    },
    planner::Running,
};
use swarm_client::{
    Client, Error,
    object::{service::name, task::image},
};

use super::{PreparedProject, local_engine};
use crate::{
    accept,
    new_images::{self, PullManner, SearchedImage},
    stack::options::DeployOptions,
};

/// The services of a project as its files describe them, and what the cluster has of them.
pub(super) struct AnonymousPaths<'p> {
    project: String,
    /// The selected services, followed by the others.
    written: Vec<WrittenService>,
    record: ProjectData,
    running: Running,
    options: &'p DeployOptions,
}

/// The services with their volumes.
#[derive(PartialEq)]
pub(super) struct AssignedVolumes {
    services: Vec<WrittenService>,
    findings: Vec<Finding>,
}

impl AssignedVolumes {
    /// Gives the services of a stack these specs. It must be the stack from which they were made.
    pub(super) fn apply(&self, stack: &mut Stack, findings: &mut Vec<Finding>) {
        let services = stack.services.iter_mut().chain(&mut stack.unselected);
        for (service, assigned) in services.zip(&self.services) {
            service.spec.clone_from(&assigned.spec);
        }
        findings.extend(self.findings.iter().cloned());
    }
}

impl<'p> AnonymousPaths<'p> {
    pub(super) fn new(
        stack: &Stack,
        running: &[Service],
        stored: &GetStackResponse,
        options: &'p DeployOptions,
    ) -> Self {
        let mut written = Vec::new();
        for service in stack.services.iter().chain(&stack.unselected) {
            written.push(WrittenService {
                key: service.key.clone(),
                spec: service.spec.clone(),
                sources: service.volume_sources.clone(),
                is_recreated: options.recreated.contains(service.spec.name()),
            });
        }

        Self {
            project: stack.name.clone(),
            written,
            record: stored.data.as_deref().cloned().unwrap_or_default(),
            running: running.iter().map(|one| (name(one).to_owned(), one.clone())).collect(),
            options,
        }
    }

    /// Lets the services take over the volumes of Docker Compose where that is safe. A preview owns only new volumes.
    pub(super) fn take_over_from_compose(&mut self, prepared: &PreparedProject) {
        let answers = prepared.request.as_ref().and_then(|request| request.answers.as_ref());
        let is_preview = prepared.facts.data.as_ref().is_some_and(|data| data.is_disposable);

        if !is_preview && let Some(found) = answers.and_then(|answers| answers.found.as_ref()) {
            self.forget_unused_volumes(found);
            take_over(&mut self.record, &self.written, &found.compose_volumes);
        }
    }

    /// Lets a service that is deployed, but has never had data, count as new where Compose has an anonymous volume.
    fn forget_unused_volumes(&mut self, found: &FoundData) {
        for volume in &found.compose_volumes {
            let service = &volume.service;
            if !is_generated_name(&volume.location) || !found.unused_services.contains(service) {
                continue;
            }

            self.running.remove(service);
            self.record.reserved_service_ids.remove(service);
            self.record.uses.retain(|one| one.service != *service || one.target != volume.target);
        }
    }

    /// Decides the volumes, given what the new `images` of some services declare.
    pub(super) fn assign(&self, images: &BTreeMap<String, ImagePaths>) -> AssignedVolumes {
        let Self { project, record, running, .. } = self;
        let mut services = self.written.clone();

        let findings = assign(&mut services, KnownVolumes { project, record, running, images });
        AssignedVolumes { services, findings }
    }

    /// Whether one of the new `images` lacks a volume of the last one, which may have decided the node of its service.
    pub(super) fn lacks_declared_path(&self, images: &BTreeMap<String, ImagePaths>) -> bool {
        images.iter().any(|(service, image)| {
            let last = self.record.images.get(service);
            last.is_some_and(|last| last.paths.iter().any(|path| !image.declares(path)))
        })
    }

    /// Fails if a selected service would leave data behind, and the flags do not accept that.
    pub(super) fn check(&self, assigned: &AssignedVolumes, stack: &Stack) -> Result<(), Error> {
        let acceptance = &self.options.acceptance;
        let leaving = acceptance.service_names(&self.project);
        let stops = |finding: &&Finding| {
            finding.code == FindingCode::DataLeftBehind.name()
                && stack.service(&finding.subject).is_some()
                && !leaving.contains(&finding.subject)
                && !self.record.is_disposable()
        };

        let harms = assigned.findings.iter().filter(stops).cloned().map(Finding::as_harm);
        accept::check(&Vec::from_iter(harms), &acceptance.harms.codes)
    }

    /// Returns what the images of a prepared stack declare. Where the `assumed` volumes, `volumes_from`, canaries or a job
    /// depend on that and this machine cannot tell, a node is asked.
    pub(super) async fn images(
        &self,
        client: &Client,
        stack: &Stack,
        facts: &ProjectFacts,
        assumed: &AssignedVolumes,
    ) -> Result<BTreeMap<String, ImagePaths>, Error> {
        let mut images = facts.data.as_ref().map(|data| data.images.clone()).unwrap_or_default();
        if self.options.manner.dry_run {
            return Ok(images);
        }

        for (written, assigned) in self.written.iter().zip(&assumed.services) {
            let name = written.spec.name();
            let mut sources = self.written.iter().flat_map(|service| &service.sources);
            let is_shared = sources.any(|source| source.service == name);
            let is_needed = written != assigned
                || is_shared
                || written.spec.uses_canaries()
                || is_one_shot(&written.spec);

            if let Some(service) = stack.service(name)
                && is_needed
                && !images.contains_key(name)
            {
                let spec = started(&service.spec);
                let declared = new_images::declared_volumes(client, &spec, self.pull_manner());
                images.extend(declared.await?.map(|paths| (name.to_owned(), paths)));
            }
        }
        Ok(images)
    }

    /// Tells the leader for which anonymous volumes of an earlier image the present one has files.
    pub(super) async fn add_filled_paths(
        &self,
        client: &Client,
        stack: &Stack,
        facts: &mut ProjectFacts,
    ) -> Result<(), Error> {
        let specs = stack.services.iter().map(|service| &service.spec);

        for spec in specs.filter(|spec| gets_replicas(spec, self.options)) {
            let name = spec.name();
            let deployed = self.running.get(name).and_then(|service| service.spec.as_ref());
            let paths =
                spec.paths_to_search(&self.record, deployed.filter(|old| !old.is_placeholder()));
            if paths.is_empty() {
                continue;
            }

            let searched = self.search_image(client, stack, spec, paths).await?;
            if let Some(of_service) = facts.services.get_mut(name) {
                of_service.filled_paths = searched.filled_paths;
            }
            // The leader must not renew a path that the image declares.
            if let Some(declared) = searched.declared
                && let Some(data) = &mut facts.data
            {
                data.images.entry(name.to_owned()).or_insert(declared);
            }
        }
        Ok(())
    }

    async fn search_image(
        &self,
        client: &Client,
        stack: &Stack,
        spec: &ServiceSpec,
        paths: Vec<String>,
    ) -> Result<SearchedImage, Error> {
        // An image of the cluster comes from this machine, and reaches a node only with a task.
        if image(spec.task.as_ref()).starts_with(cluster_image::PREFIX) {
            let built = stack.builds.get(spec.name()).map(|build| &build.value.image);
            let Some(local_name) = built.or(named_image(spec)) else {
                return Ok(SearchedImage::default());
            };
            let filled_paths = local_engine::filled_paths(local_name, paths).await;
            return Ok(SearchedImage { filled_paths, declared: None });
        }

        if self.options.manner.dry_run {
            return Ok(SearchedImage::default());
        }
        new_images::search(client, &started(spec), paths, self.pull_manner()).await
    }

    fn pull_manner(&self) -> PullManner {
        let manner = self.options.manner;
        let limit = manner.wait_unless_detached().unwrap_or(Duration::MAX);

        PullManner { limit, is_quiet: manner.quiet }
    }
}

/// Whether a command deploys a spec for replicas, which mount the anonymous volumes of the service.
fn gets_replicas(spec: &ServiceSpec, options: &DeployOptions) -> bool {
    !options.is_run_itself && !spec.is_placeholder()
}

/// Returns a spec as it will run. No node is asked about the image of a stopped service.
fn started(spec: &ServiceSpec) -> Box<ServiceSpec> {
    let mut started = Box::new(spec.clone());
    started.start();
    started
}

#[cfg(test)]
mod tests {
    use protocol::wire::{ReplicatedService, service_spec::Mode};

    use super::*;

    #[test]
    fn run_searches_only_the_images_of_its_dependencies() {
        let mode = Some(Mode::Replicated(ReplicatedService { replicas: 1 }));
        let spec = ServiceSpec { mode, ..Default::default() };
        let mut placeholder = spec.clone();
        placeholder.make_placeholder();

        let of_dependencies = DeployOptions { is_for_run: true, ..Default::default() };
        let of_run = DeployOptions { is_for_run: true, is_run_itself: true, ..Default::default() };

        assert!(gets_replicas(&spec, &of_dependencies));
        assert!(!gets_replicas(&placeholder, &of_dependencies));
        assert!(!gets_replicas(&spec, &of_run));
    }
}
