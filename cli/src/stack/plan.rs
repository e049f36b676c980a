//! Compares a stack with the cluster, and checks everything that a deployment will write. Writes nothing.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem::discriminant,
};

use compose::{Declared, PAYLOAD_NAME_BYTES_MAX, PayloadSet, Stack, StackService};
use ipnet::IpNet;
use protocol::{
    swarm::PlanRequest,
    wire::{Network, NetworkSpec, Secret, SecretSpec, Service, ServiceSpec, list_secrets_request},
};
use rollout::compare;
use swarm_client::{
    Client, Error,
    diff::{FieldDiff, diff},
    object::service::name,
    payload::{PayloadKind, versions},
};
use tonic::Code;

use super::{
    images::{self, ImageResolution},
    objects::{self, is_of_stack},
    references::{self, PayloadVersion, StackReferences},
    sent_files::SENT_FILE_LABEL,
};
use crate::{annotations, output::json, text};

/// What a deployment writes, in this order.
#[derive(Default)]
pub(super) struct StackPlan {
    pub(super) pruned: Vec<Service>,
    pub(super) networks: Vec<Declared<NetworkSpec>>,
    pub(super) payloads: Vec<(PayloadKind, PayloadWrite)>,
    pub(super) services: Vec<PlannedService>,
    pub(super) references: StackReferences,
}

/// A write of a secret or config.
pub(super) enum PayloadWrite {
    /// Creates the first version of the object that the files call `name`, or another one.
    Create { name: String, spec: Declared<SecretSpec> },
    /// Changes the labels to those of this object.
    Relabel(Secret),
}

/// A service of the files.
pub(super) struct PlannedService {
    pub(super) wanted: StackService,
    pub(super) running: Option<Service>,
    /// The spec to write, without the IDs of objects that do not exist yet. None if nothing changes.
    pub(super) spec: Option<ServiceSpec>,
}

impl PlannedService {
    pub(super) fn name(&self) -> &str {
        annotations::name(self.wanted.spec.annotations.as_ref())
    }
}

impl StackPlan {
    pub(super) async fn new(
        client: &mut Client,
        mut stack: Stack,
        prunes: bool,
        resolution: ImageResolution,
    ) -> Result<Self, Error> {
        let mut plan = Self::default();
        plan.add_networks(client, &stack).await?;
        plan.add_payloads(client, PayloadKind::Secret, stack.secrets, &stack.name).await?;
        plan.add_payloads(client, PayloadKind::Config, stack.configs, &stack.name).await?;
        let running = objects::services(client, &stack.name).await?;
        let mut running = without_inactive(running, &stack.inactive_services);
        images::pin(client, resolution, &mut stack.services, &stack.pulled_always, &running).await;
        for wanted in stack.services {
            let running = running.remove(annotations::name(wanted.spec.annotations.as_ref()));
            let spec = plan.spec(&wanted, running.as_ref());
            plan.services.push(PlannedService { wanted, running, spec });
        }
        if prunes {
            plan.pruned = running.into_values().collect();
        } else if !running.is_empty() {
            let names = objects::listed(running.keys().map(String::as_str).collect());
            text::warn(&[format!(
                "services that are not in the files stay without --prune: {names}"
            )]);
        }
        plan.services.iter().try_for_each(check_mode)?;
        Ok(plan)
    }

    /// Has a manager without revisions check each service.
    pub(super) async fn check_each(&self, client: &mut Client) -> Result<(), Error> {
        // The files have no conflicts of their own, so all present ports of these services are free or stay theirs.
        let changed =
            self.services.iter().filter(|it| it.spec.is_some()).flat_map(|it| &it.running);
        let allocated = self.pruned.iter().flat_map(|it| &it.endpoint).flat_map(|it| &it.ports);
        let freed =
            self.pruned.iter().chain(changed).flat_map(|it| &it.spec).flat_map(ServiceSpec::ports);
        let freed =
            freed.chain(allocated).map(|port| (port.published_port, port.protocol)).collect();
        for service in &self.services {
            Box::pin(check(client, service, &freed)).await?;
        }
        Ok(())
    }

    /// The services with the specs that they will have, without secrets and configs that do not exist yet.
    pub(super) fn messages(&self) -> Vec<protocol::swarm::StackService> {
        let message = |PlannedService { wanted, running, .. }: &PlannedService| {
            let mut spec = self
                .spec(wanted, running.as_ref())
                .or_else(|| running.as_ref()?.spec.clone())
                .unwrap_or_default();
            references::remove_unresolved(&mut spec);
            wanted.message(spec)
        };
        self.services.iter().map(message).collect()
    }

    /// Returns the spec that a service gets with the objects that are known now; none if it has it.
    fn spec(&self, wanted: &StackService, running: Option<&Service>) -> Option<ServiceSpec> {
        let spec = self.references.resolve(&wanted.spec);
        match running.and_then(|service| service.spec.as_ref()) {
            Some(running) => compare::updated(running, spec),
            None => Some(spec),
        }
    }

    async fn add_networks(&mut self, client: &mut Client, stack: &Stack) -> Result<(), Error> {
        let present = objects::networks(client, BTreeMap::new()).await?;
        for Declared { place, value: name } in &stack.external_networks {
            if !present.contains_key(name) {
                let advice = format!("create it with `swarmctl network create --name {name}`");
                return Err(place
                    .diagnostic(format!("the external network does not exist: {advice}"))
                    .into());
            }
        }
        // Managers compare names without regard to case.
        let folded: BTreeMap<_, _> =
            present.iter().map(|(name, one)| (name.to_lowercase(), one)).collect();
        for network in &stack.networks {
            let name = annotations::name(network.value.annotations.as_ref());
            let Some(spec) = folded.get(&name.to_lowercase()).and_then(|one| one.spec.as_ref())
            else {
                check_subnets(network, &present)?;
                self.networks.push(network.clone());
                continue;
            };
            if !present.contains_key(name) || !is_of_stack(spec.annotations.as_ref(), &stack.name) {
                return Err(network
                    .place
                    .diagnostic(describe_name_conflict("network", name))
                    .into());
            }
            if let Some(difference) = network_difference(spec, &network.value) {
                let text = format!(
                    "the network {name} exists with other settings and keeps them ({difference}): \
                     rename it, or remove the stack first"
                );
                text::warn(&[network.place.diagnostic(text).to_string()]);
            }
        }
        // A network that names no subnet could otherwise get the one that a later network names.
        self.networks
            .sort_by_key(|network| compose::overlay_subnets(&network.value).next().is_none());
        self.references.networks =
            present.into_iter().map(|(name, network)| (name, network.id)).collect();
        Ok(())
    }

    async fn add_payloads(
        &mut self,
        client: &mut Client,
        kind: PayloadKind,
        set: PayloadSet,
        stack: &str,
    ) -> Result<(), Error> {
        for Declared { place, value: name } in set.external {
            let found = match client.newest_payload(kind, &name).await {
                Err(Error::Usage(_)) => {
                    let noun = kind.noun();
                    let advice = format!("create it with `swarmctl {noun} create {name}`");
                    return Err(place
                        .diagnostic(format!("the external {noun} does not exist: {advice}"))
                        .into());
                }
                found => found?,
            };
            self.references.add(kind, &name, version(&found));
        }
        let first = self.payloads.len();
        for spec in set.own {
            self.add_payload(client, kind, spec, stack).await?;
        }
        let created = self.payloads[first..].iter().filter_map(|(_, write)| match write {
            PayloadWrite::Create { spec, .. } => Some(spec),
            PayloadWrite::Relabel(_) => None,
        });
        let created: Vec<_> = created.collect();
        if created.is_empty() {
            return Ok(());
        }
        // No filter finds a name in another case.
        let present = client.payloads(kind, list_secrets_request::Filters::default()).await?;
        check_new_names(kind, &created, &present)
    }

    async fn add_payload(
        &mut self,
        client: &mut Client,
        kind: PayloadKind,
        mut spec: Declared<SecretSpec>,
        stack: &str,
    ) -> Result<(), Error> {
        let mut wanted = spec.value.annotations.clone().unwrap_or_default();
        let name = wanted.name.clone();
        let found = client.payloads(kind, versions::filters(&name)).await?;
        check_not_a_version(kind, &spec, &found)?;
        if let Some(newest) = versions::newest(&name, &found) {
            let mut present = newest.spec.clone().unwrap_or_default();
            let is_own = is_of_stack(present.annotations.as_ref(), stack);
            if present.templating == spec.value.templating
                && client.has_data(kind, newest, &spec.value).await?
            {
                self.references.add(kind, &name, version(newest));
                let labels = &mut present.annotations.get_or_insert_default().labels;
                wanted.labels.extend(
                    labels
                        .get_key_value(versions::SHARED_NAME)
                        .map(|(key, name)| (key.clone(), name.clone())),
                );
                // An unchanged file needs no write, even if an earlier release has sent it without the label.
                if !labels.contains_key(SENT_FILE_LABEL) {
                    wanted.labels.remove(SENT_FILE_LABEL);
                }
                // Stacks can share an object through `name`. It stays with the first one.
                if is_own && *labels != wanted.labels {
                    *labels = wanted.labels;
                    let relabelled = Secret { spec: Some(present), ..newest.clone() };
                    self.payloads.push((kind, PayloadWrite::Relabel(relabelled)));
                }
                return Ok(());
            }
            if !is_own {
                return Err(spec
                    .place
                    .diagnostic(describe_name_conflict(kind.noun(), &name))
                    .into());
            }
        }
        versions::name_next(&mut wanted, &found);
        if wanted.name.len() > PAYLOAD_NAME_BYTES_MAX {
            let text =
                format!("the name of its next version, {}, is too long: shorten it", wanted.name);
            return Err(spec.place.diagnostic(text).into());
        }
        self.references.add(
            kind,
            &name,
            PayloadVersion { id: String::new(), name: wanted.name.clone() },
        );
        spec.value.annotations = Some(wanted);
        self.payloads.push((kind, PayloadWrite::Create { name, spec }));
        Ok(())
    }
}

/// Returns services by their names. Those of inactive profiles are neither updated nor pruned.
pub(super) fn without_inactive(
    running: Vec<Service>,
    inactive: &BTreeSet<String>,
) -> BTreeMap<String, Service> {
    let active = running.into_iter().filter(|one| !inactive.contains(name(one)));
    active.map(|one| (name(&one).to_owned(), one)).collect()
}

/// Checks that the subnets of a new network are free. Managers would accept it, but never allocate it.
pub(super) fn check_subnets(
    new: &Declared<NetworkSpec>,
    present: &BTreeMap<String, Network>,
) -> Result<(), Error> {
    for subnet in compose::overlay_subnets(&new.value) {
        for (name, network) in present {
            let configs = network.ipam.iter().flat_map(|ipam| &ipam.configs);
            let mut taken = configs.filter_map(|config| config.subnet.parse::<IpNet>().ok());
            if let Some(taken) = taken.find(|one| one.contains(&subnet) || subnet.contains(one)) {
                let text = format!(
                    "the subnet {subnet} overlaps with {taken} of the network {name}: change it"
                );
                return Err(new.place.diagnostic(text).into());
            }
        }
    }
    Ok(())
}

/// Checks that the files do not declare a later version of another object, such as `key.2`.
pub(super) fn check_not_a_version(
    kind: PayloadKind,
    spec: &Declared<SecretSpec>,
    present: &[Secret],
) -> Result<(), Error> {
    let (name, noun) = (annotations::name(spec.value.annotations.as_ref()), kind.noun());
    let exists = present.iter().any(|one| versions::name(one) == name);
    if exists && versions::newest(name, present).is_none() {
        let text = format!(
            "{name} is a version of another {noun}: add `external: true` to use it, or rename it"
        );
        return Err(spec.place.diagnostic(text).into());
    }
    Ok(())
}

/// Checks that the names of new secrets or configs are free. Managers compare them without regard to case.
pub(super) fn check_new_names(
    kind: PayloadKind,
    created: &[&Declared<SecretSpec>],
    present: &[Secret],
) -> Result<(), Error> {
    let mut taken: BTreeMap<_, _> =
        present.iter().map(versions::name).map(|name| (name.to_lowercase(), name)).collect();
    for spec in created {
        let name = annotations::name(spec.value.annotations.as_ref());
        if let Some(other) = taken.insert(name.to_lowercase(), name) {
            let text =
                format!("the name {name} is taken by the {} {other}: rename it", kind.noun());
            return Err(spec.place.diagnostic(text).into());
        }
    }
    Ok(())
}

fn version(object: &Secret) -> PayloadVersion {
    PayloadVersion { id: object.id.clone(), name: versions::name(object).to_owned() }
}

fn describe_name_conflict(noun: &str, name: &str) -> String {
    format!(
        "the {noun} {name} exists outside this stack: add `external: true` to use it, or rename it"
    )
}

fn check_mode(service: &PlannedService) -> Result<(), Error> {
    let mode = |spec: &ServiceSpec| spec.mode.as_ref().map(discriminant);
    if service
        .running
        .iter()
        .flat_map(|it| &it.spec)
        .any(|it| mode(it) != mode(&service.wanted.spec))
    {
        let text = format!(
            "the mode of a service cannot change: run `swarmctl service rm {}` first",
            service.name()
        );
        return Err(service.wanted.place.diagnostic(text).into());
    }
    Ok(())
}

/// Has a manager check the spec of a service. `freed` are the ports that the deployment makes free.
async fn check(
    client: &mut Client,
    service: &PlannedService,
    freed: &BTreeSet<(u32, i32)>,
) -> Result<(), Error> {
    let (Some(mut spec), place) = (service.spec.clone(), &service.wanted.place) else {
        return Ok(());
    };
    let running = service.running.clone().unwrap_or_default();
    references::remove_unresolved(&mut spec);
    let ports = &mut spec.endpoint.get_or_insert_default().ports;
    ports.retain(|port| !freed.contains(&(port.published_port, port.protocol)));
    let service_version = running.meta.and_then(|meta| meta.version);
    let request = PlanRequest { spec: Some(spec), service_id: running.id, service_version };
    let Err(status) = client.advisor.plan(request).await else { return Ok(()) };
    // SwarmKit's managers cannot plan. A service that has just changed is read again for its update.
    let is_unknown = status.code() == Code::Unimplemented;
    match Error::from(status) {
        error if is_unknown || error.is_conflict() => Ok(()),
        error => Err(place.diagnostic(error).into()),
    }
}

/// Returns a setting in which a network differs from that in a file.
fn network_difference(present: &NetworkSpec, wanted: &NetworkSpec) -> Option<FieldDiff> {
    let given = wanted.ipam.as_ref().map_or(&[][..], |ipam| &ipam.configs);
    let [present, wanted] = [present, wanted].map(|spec| {
        let mut spec = spec.clone();
        let ipam = spec.ipam.get_or_insert_default();
        ipam.driver = None;
        for (config, given) in ipam.configs.iter_mut().zip(given) {
            config.family = 0;
            // SwarmKit writes the gateway that it has selected into the spec.
            if given.gateway.is_empty() {
                config.gateway.clear();
            }
        }
        json::of("NetworkSpec", &spec)
    });
    diff(&present, &wanted).into_iter().next()
}
