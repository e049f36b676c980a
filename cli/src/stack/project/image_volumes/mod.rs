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
    swarm::{DeferredOrder, ImagePaths, StoredImage},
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

        for spec in stack.services.iter_mut().map(|service| &mut service.spec) {
            let paths = self.paths_of(spec);
            self.plan_service(spec, paths.as_deref());

            if paths.is_none() && logic::would_be_bound(spec) {
                let statement = "if the image declares volumes, they bind the service to its node";
                self.findings
                    .push(FindingCode::UnknownImageVolumes.of_service(spec.name(), statement));
            }
        }
        Ok(())
    }

    /// Plans one service. `paths` are those that its image declares, if they are known.
    fn plan_service(&mut self, spec: &mut ServiceSpec, paths: Option<&[String]>) {
        let before = self.before.get(spec.name()).cloned();
        if logic::may_become_stop_first(spec, before.as_ref()) {
            self.choose_order(spec, paths);
        }

        let paths = paths.unwrap_or_default();
        self.findings.extend(logic::describe(spec, paths));
        if let Some(deployed) = before {
            // If the old image is unknown, it most likely declares the same paths as the new one.
            let old_paths = self.paths_of(&deployed.spec).unwrap_or_else(|| paths.to_vec());
            self.findings.extend(deployed.lost_with_task(&old_paths));
        }
    }

    /// Returns what the known images of a project declare, by the names of their services.
    pub(super) fn known_paths(&self, stack: &Stack) -> BTreeMap<String, ImagePaths> {
        let of_spec = |spec: &ServiceSpec| {
            let paths = self.paths_of_image.get(image(spec.task.as_ref()))?.clone();
            Some((spec.name().to_owned(), ImagePaths { paths }))
        };

        stack.services.iter().filter_map(|service| of_spec(&service.spec)).collect()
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
            self.report_service(service);
        }
        Ok(())
    }

    fn report_service(&mut self, service: &DeployedService) {
        let spec = &service.spec;
        let Some(report) = &service.report else { return };

        self.findings.extend(logic::describe(spec, &report.paths));

        let has_volumes = !logic::unmounted(spec, &report.paths).is_empty();
        if has_volumes && self.deferred_orders.contains_key(spec.name()) {
            self.findings.push(logic::stop_first_note(spec));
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

        let wanted_specs = stack.services.iter().map(|service| &service.spec);
        let deployed_specs = self.before.values().map(|service| &service.spec);
        let of_stack_deploy = deployed_specs
            .filter(|spec| !spec.is_of_project() && self.wanted.contains(spec.name()));

        let images = wanted_specs.chain(of_stack_deploy).map(|spec| image(spec.task.as_ref()));
        let unknown = images.filter(|image| !self.paths_of_image.contains_key(*image)).collect();
        self.paths_of_image.extend(local_images::declared_paths(unknown).await);
    }

    /// Returns the paths that the image of a spec declares. As in the leader, an unknown image is taken to declare the
    /// same as the last one of its service.
    fn paths_of(&self, spec: &ServiceSpec) -> Option<Vec<String>> {
        let of_last_image = || Some(&self.before.get(spec.name())?.report.as_ref()?.paths);
        self.paths_of_image.get(image(spec.task.as_ref())).or_else(of_last_image).cloned()
    }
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
