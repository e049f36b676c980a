//! Decides what a deployment writes, from a stack and a snapshot of the cluster. `swarmctl` and the simulator both use
//! this plan. Secrets and configs are together called payloads.

mod network_settings;
mod networks;
mod payloads;
mod references;
mod restrictions;
#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet},
    mem::discriminant,
};

use protocol::{
    finding::Finding,
    image::CREDENTIALS_STAND_IN,
    remedy,
    swarm::StackRestrictions,
    wire::{Annotations, Network, NetworkSpec, Secret, Service, ServiceSpec},
};
use rollout::{NAMESPACE_LABEL, compare, payload::PayloadKind};

pub use self::{
    payloads::PayloadWrite,
    references::{PayloadVersion, StackReferences, remove_unresolved},
};
use crate::{Declared, Diagnostic, Stack, StackService};

/// What a plan needs to know about the cluster.
#[derive(Default)]
pub struct StackSnapshot {
    /// All networks, by name.
    pub networks: BTreeMap<String, Network>,
    pub secrets: PresentPayloads,
    pub configs: PresentPayloads,
    /// The services of the stack, by name.
    pub services: BTreeMap<String, Service>,
    /// What earlier deployments have recorded.
    pub restrictions: Option<StackRestrictions>,
}

/// The secrets or the configs of a cluster.
#[derive(Default)]
pub struct PresentPayloads {
    /// All of them. Without a new one to create, the versions of those that the stack names are enough.
    pub objects: Vec<Secret>,
    /// The IDs of the newest versions that have the data of the files. Managers return no data of secrets.
    pub unchanged_ids: BTreeSet<String>,
}

/// What a deployment writes, in this order.
#[derive(Default)]
pub struct StackPlan {
    /// The services that are no longer in the files, if the deployment removes them.
    pub pruned: Vec<Service>,
    pub networks: Vec<Declared<NetworkSpec>>,
    pub payloads: Vec<(PayloadKind, PayloadWrite)>,
    pub services: Vec<PlannedService>,
    /// The objects that exist. The caller adds those that it creates.
    pub references: StackReferences,
    /// The record that replaces the one in the snapshot.
    pub restrictions: StackRestrictions,
    /// The warnings about what the deployed objects go on lacking.
    pub findings: Vec<Finding>,
    /// The names of the services that are no longer in the files, and stay.
    pub orphans: Vec<String>,
}

/// What becomes of the services that are no longer in the files.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Orphans {
    Pruned,
    Kept,
}

/// A service of the files.
pub struct PlannedService {
    pub wanted: StackService,
    pub running: Option<Service>,
    /// The spec to write, without the IDs of objects that do not exist yet. None if nothing changes.
    pub spec: Option<ServiceSpec>,
}

impl PlannedService {
    pub fn name(&self) -> &str {
        self.wanted.spec.name()
    }

    pub fn running_spec(&self) -> Option<&ServiceSpec> {
        self.running.as_ref()?.spec.as_ref()
    }

    /// Whether the spec to write has a restriction among its container options, which Docker's managers drop.
    pub fn has_restricting_options(&self) -> bool {
        let Some(task) = self.spec.as_ref().and_then(|spec| spec.task.as_ref()) else {
            return false;
        };

        task.instructions().port_addresses().next().is_some()
            || task.engine_flags().is_network_disabled()
            || !self.wanted.restrictions.listed.is_empty()
    }
}

impl StackPlan {
    /// Plans the deployment of a stack. Fails for the first object that cannot be written.
    pub fn new(stack: Stack, cluster: StackSnapshot, orphans: Orphans) -> Result<Self, Diagnostic> {
        let mut plan = Self { restrictions: cluster.present_restrictions(), ..Self::default() };
        plan.add_networks(&stack, &cluster.networks)?;
        plan.check_network_settings(&stack, &cluster)?;
        plan.add_payloads(PayloadKind::Secret, stack.secrets, &stack.name, &cluster.secrets)?;
        plan.add_payloads(PayloadKind::Config, stack.configs, &stack.name, &cluster.configs)?;

        // The services of inactive profiles are neither updated nor pruned.
        let mut running = cluster.services;
        running.retain(|name, _| !stack.inactive_services.contains(name));
        for wanted in stack.services {
            let present = running.remove(wanted.spec.name());
            plan.add_service(wanted, present)?;
        }

        match orphans {
            Orphans::Pruned => plan.pruned = running.into_values().collect(),
            Orphans::Kept => plan.orphans = running.into_keys().collect(),
        }
        Ok(plan)
    }

    /// The services with the specs that they will have, without secrets and configs that do not exist yet.
    pub fn messages(&self) -> Vec<protocol::swarm::StackService> {
        let message = |service: &PlannedService| {
            let changed = self.changed_spec(service);
            let mut spec = changed.or_else(|| service.running_spec().cloned()).unwrap_or_default();
            remove_unresolved(&mut spec);
            service.wanted.message(spec)
        };
        self.services.iter().map(message).collect()
    }

    fn add_service(
        &mut self,
        mut wanted: StackService,
        running: Option<Service>,
    ) -> Result<(), Diagnostic> {
        self.settle_restrictions(&mut wanted, running.as_ref())?;

        let mut service = PlannedService { wanted, running, spec: None };
        check_mode(&service)?;

        let is_unchanged = |spec: &ServiceSpec| {
            service
                .running_spec()
                .is_some_and(|running| differs_only_in_hidden_credentials(running, spec))
        };
        service.spec = self.changed_spec(&service).filter(|spec| !is_unchanged(spec));
        self.services.push(service);
        Ok(())
    }

    /// Returns the spec that a service gets with the objects that are known now; none if it has it.
    fn changed_spec(&self, service: &PlannedService) -> Option<ServiceSpec> {
        let spec = self.references.resolve(&service.wanted.spec);
        match service.running_spec() {
            Some(running) => compare::updated(running, spec),
            None => Some(spec),
        }
    }
}

/// Whether a spec differs from the running one only in credentials that a deployer cannot read. Only the leader knows
/// whether these are new, so the plan does not announce an update.
fn differs_only_in_hidden_credentials(running: &ServiceSpec, wanted: &ServiceSpec) -> bool {
    let stored = running.container().and_then(|container| container.pull_options.as_ref());
    let Some(stand_in) = stored.filter(|options| options.registry_auth == CREDENTIALS_STAND_IN)
    else {
        return false;
    };

    let mut with_stand_in = wanted.clone();
    if let Some(container) = with_stand_in.container_mut() {
        container.pull_options = Some(stand_in.clone());
    }
    compare::updated(running, with_stand_in).is_none()
}

fn check_mode(service: &PlannedService) -> Result<(), Diagnostic> {
    let mode = |spec: &ServiceSpec| spec.mode.as_ref().map(discriminant);
    if service.running_spec().is_none_or(|running| mode(running) == mode(&service.wanted.spec)) {
        return Ok(());
    }

    Err(service.wanted.place.diagnostic(format!(
        "the mode of a service cannot change: run {} first",
        remedy::remove_service(service.name())
    )))
}

/// Whether an object has the label of a stack.
pub fn is_of_stack(annotations: Option<&Annotations>, stack: &str) -> bool {
    let label = annotations.and_then(|annotations| annotations.labels.get(NAMESPACE_LABEL));
    label.is_some_and(|label| label == stack)
}

pub(crate) fn name_in(annotations: Option<&Annotations>) -> &str {
    annotations.map_or("", |annotations| &annotations.name)
}

fn describe_name_conflict(noun: &str, name: &str) -> String {
    format!(
        "the {noun} {name} exists outside this stack: add `external: true` to use it, or rename it"
    )
}
