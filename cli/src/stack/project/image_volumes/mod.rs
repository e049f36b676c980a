//! Finds out for `swarmctl up` what becomes of the volumes that images declare with `VOLUME`.
//!
//! The leader binds these volumes whatever this command knows. An image from a registry may be known only to the node
//! that pulls it, so what the plan cannot say is said after the rollout.

mod local_images;
mod logic;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use compose::Stack;
use protocol::{
    finding::{Finding, FindingCode},
    swarm::{DeferredOrder, LocalVolume, StoredImage},
    wire::{Service, ServiceSpec},
};
use rollout::compare::named_image;
use swarm_client::{
    Client, Error,
    object::{service::name, task::image},
};

use self::logic::DeployedService;
use crate::stack::objects;

/// What one deployment knows about the volumes of images.
#[derive(Default)]
pub(crate) struct ImageVolumes {
    /// The paths that images declare, by the names that the images have in specs.
    paths_of_image: BTreeMap<String, Vec<String>>,
    /// The services of the stack before the deployment, by name.
    before: BTreeMap<String, DeployedService>,
    /// The names of the services in the files; none unless the stack is a Compose project.
    wanted: BTreeSet<String>,
    /// The volumes of all nodes. Most deployments need not ask for them.
    copies: Option<Vec<LocalVolume>>,
    /// The services that ask for start-first with an unknown image, by name.
    pub(super) deferred_orders: BTreeMap<String, DeferredOrder>,
    pub(crate) findings: Vec<Finding>,
}

impl ImageVolumes {
    /// Remembers the volumes of an image of the cluster, if its push has recorded them.
    pub(super) fn add_image(&mut self, stored: &StoredImage) {
        if let Some(declared) = &stored.volumes {
            self.paths_of_image.insert(stored.pinned(), declared.paths.clone());
        }
    }

    /// Finds what the plan means for these volumes, and changes the order of updates that would lose their data.
    pub(super) async fn plan(
        &mut self,
        client: &mut Client,
        stack: &mut Stack,
        running: &[Service],
    ) -> Result<(), Error> {
        self.before = deployed(client, running).await?;
        self.wanted = stack.services.iter().map(|service| service.spec.name().to_owned()).collect();
        self.find_images(stack).await;

        let mut unknown = Vec::new();
        for spec in stack.services.iter_mut().map(|service| &mut service.spec) {
            let paths = self.paths_of(spec);
            Box::pin(self.plan_service(client, spec, paths.as_deref())).await;

            if paths.is_none() && logic::would_be_bound(spec) {
                unknown.push(spec.name());
            }
        }

        let creates_unknown = unknown.iter().any(|name| !self.before.contains_key(*name));
        for name in unknown {
            let statement = "if the image declares volumes, they bind the service to its node";
            self.findings.push(FindingCode::UnknownImageVolumes.of_service(name, statement));
        }

        // A service may have got a new name and a new image at once.
        if creates_unknown {
            self.findings.extend(self.left_by_orphans(stack));
        }
        Ok(())
    }

    /// Warns of the volumes of the services that are no longer in the files.
    fn left_by_orphans(&self, stack: &Stack) -> Vec<Finding> {
        let mut warnings = Vec::new();
        for (name, service) in &self.before {
            if !self.wanted.contains(name) && !stack.inactive_services.contains(name) {
                warnings.extend(service.left_by_removal());
            }
        }
        warnings
    }

    /// Plans one service. `paths` are those that its image declares, if they are known.
    async fn plan_service(
        &mut self,
        client: &mut Client,
        spec: &mut ServiceSpec,
        paths: Option<&[String]>,
    ) {
        let before = self.before.get(spec.name()).cloned();
        if logic::may_become_stop_first(spec, before.as_ref()) {
            self.choose_order(spec, paths);
        }

        let paths = paths.unwrap_or_default();
        self.findings.extend(logic::describe(spec, paths));
        match before {
            Some(before) => {
                self.findings.extend(before.dropped_by(spec, paths));
                self.findings.extend(before.lost_with_task());
            }
            None => self.find_earlier_data(client, spec, paths, None).await,
        }
    }

    /// Replaces the order start-first, unless the image is known to have no volumes of its own.
    fn choose_order(&mut self, spec: &mut ServiceSpec, paths: Option<&[String]>) {
        let note = match paths {
            Some(paths) if logic::unmounted(spec, paths).is_empty() => return,
            Some(_) => logic::stop_first_note(spec),
            None => {
                let order = DeferredOrder {
                    update: spec.update,
                    rollback: spec.rollback,
                    ..Default::default()
                };
                self.deferred_orders.insert(spec.name().to_owned(), order);

                let statement = "gets start-first once its image is known to declare no volume";
                FindingCode::UpdateOrder.of_service(spec.name(), statement)
            }
        };

        logic::make_stop_first(spec);
        self.findings.push(note);
    }

    /// Adds what the nodes have reported during the rollout.
    pub(crate) async fn finish(&mut self, client: &mut Client, stack: &str) -> Result<(), Error> {
        let mut running = objects::services(client, stack).await?;
        running.retain(|service| self.wanted.contains(name(service)));

        for service in deployed(client, &running).await?.values() {
            Box::pin(self.report_service(client, service)).await;
        }
        Ok(())
    }

    async fn report_service(&mut self, client: &mut Client, service: &DeployedService) {
        let spec = &service.spec;
        let Some(report) = &service.report else {
            let paths = self.paths_of(spec).unwrap_or_default();
            return self.findings.extend(service.unreported(&paths));
        };

        self.findings.extend(logic::describe(spec, &report.paths));

        let has_volumes = !logic::unmounted(spec, &report.paths).is_empty();
        if has_volumes && self.deferred_orders.contains_key(spec.name()) {
            self.findings.push(logic::stop_first_note(spec));
        }
        if !self.before.contains_key(spec.name()) {
            self.find_earlier_data(client, spec, &report.paths, Some(service)).await;
        }
    }

    /// Warns if a new service starts empty although an earlier one has left data for the same path, as after `down`
    /// or under another name. Once the service is `created`, the command that copies the data is known too.
    async fn find_earlier_data(
        &mut self,
        client: &mut Client,
        spec: &ServiceSpec,
        paths: &[String],
        created: Option<&DeployedService>,
    ) {
        if !logic::would_be_bound(spec) {
            return;
        }

        for path in logic::unmounted(spec, paths) {
            let mut earlier = logic::copies_at(self.copies(client).await, spec, path);
            let staying =
                self.before.values().filter(|service| self.wanted.contains(service.spec.name()));
            for service in staying {
                earlier.retain(|copy| !service.owns(copy));
            }
            // The services that this deployment has created use their own volumes.
            earlier.retain(|copy| !logic::is_used_by_any(copy, &self.wanted));

            self.findings.extend(logic::earlier_data(spec, path, &earlier, created));
        }
    }

    /// Finds out what the images of the project declare: from the tasks that run them, or else from the local engine.
    async fn find_images(&mut self, stack: &Stack) {
        for service in self.before.values() {
            let Some(report) = &service.report else { continue };
            self.paths_of_image.insert(report.image.clone(), report.paths.clone());

            // The files have the name without the digest that the deployment has added.
            let is_current = report.image == image(service.spec.task.as_ref());
            if is_current && let Some(name) = named_image(&service.spec) {
                self.paths_of_image.insert(name.clone(), report.paths.clone());
            }
        }

        let images = stack.services.iter().map(|service| image(service.spec.task.as_ref()));
        let unknown = images.filter(|image| !self.paths_of_image.contains_key(*image)).collect();
        self.paths_of_image.extend(local_images::declared_paths(unknown).await);
    }

    /// Returns the paths that the image of a spec declares. As in the leader, an unknown image is taken to declare the
    /// same as the last one of its service.
    fn paths_of(&self, spec: &ServiceSpec) -> Option<Vec<String>> {
        let of_last_image = || Some(&self.before.get(spec.name())?.report.as_ref()?.paths);
        self.paths_of_image.get(image(spec.task.as_ref())).or_else(of_last_image).cloned()
    }

    /// Returns the volumes of all nodes, which are asked at most once. Bound volumes are listed even if their node is
    /// down. They serve only warnings, so an error does not stop the deployment.
    async fn copies(&mut self, client: &mut Client) -> &[LocalVolume] {
        if self.copies.is_none() {
            let listed = Box::pin(client.local_volumes(None)).await;
            if let Err(error) = &listed {
                let message = format!("cannot look for the data of earlier services: {error}");
                self.findings.push(FindingCode::CheckIncomplete.general(message));
            }
            self.copies = Some(listed.unwrap_or_default().volumes);
        }
        self.copies.as_deref().unwrap_or_default()
    }
}

/// Warns before services are removed that their successors will not get the volumes of their images.
pub(crate) async fn left_by_removal(client: &mut Client, services: &[Service]) -> Vec<Finding> {
    let mut specs = services.iter().filter_map(|service| service.spec.as_ref());
    if specs.all(|spec| spec.label(compose::COMPOSE_LABEL).is_none()) {
        return Vec::new();
    }

    // A failed request must not keep the services from being removed.
    let deployed = deployed(client, services).await.unwrap_or_default();
    deployed.values().flat_map(DeployedService::left_by_removal).collect()
}

/// Returns services by their names, each with what its tasks have reported.
async fn deployed(
    client: &mut Client,
    services: &[Service],
) -> Result<BTreeMap<String, DeployedService>, Error> {
    let tasks = objects::tasks(client, services).await?;

    let entry = |service| (name(service).to_owned(), DeployedService::new(service, &tasks));
    Ok(services.iter().map(entry).collect())
}
