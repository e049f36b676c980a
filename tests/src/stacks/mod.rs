//! What `swarmctl stack` does, as transactions.

mod stand_ins;

use std::{mem, path::Path};

use actors::{
    control::{
        Error,
        logic::{config, network, secret},
    },
    stacks::logic::{
        read::ticket,
        submit::{ServiceRefusal, Submission},
    },
    store::{Transaction, View},
};
use compose::{
    Diagnostic, Options, Stack,
    plan::{
        Orphans, PayloadVersion, PayloadWrite, PresentPayloads, StackPlan, StackSnapshot,
        is_of_stack,
    },
};
use prost::Message;
use prost_types::Timestamp;
use protocol::{
    id::{Id, NetworkId},
    release::ClientProgram,
    swarm::{DeployStackRequest, RollbackStackRequest, RolloutOptions},
    wire::{Config, ConfigSpec, Network, Secret, Service, ServiceSpec},
};
use rand::{SeedableRng, rngs::StdRng};
use rollout::payload::PayloadKind;

/// Reads the text of a compose file as the stack `name`. Any other file that the text names, such
/// as an `env_file`, is read as empty.
pub(crate) fn parse(name: &str, text: &str) -> Result<Stack, Diagnostic> {
    let options = Options { files: vec!["compose.yml".into()], ..Options::default() };
    let read =
        |path: &Path| Ok(if path.ends_with("compose.yml") { text.into() } else { Vec::new() });
    compose::convert(compose::load(&options, &read)?, name)
}

/// A deployment with `--prune`, by the plan that `swarmctl` makes.
#[derive(Clone)]
pub(crate) struct Deployment {
    pub(crate) stack: Stack,
    options: RolloutOptions,
}

impl Deployment {
    /// Prepares the deployment of a stack on simulated nodes.
    pub(crate) fn new(stack: &Stack, options: RolloutOptions) -> Self {
        let mut stack = stack.clone();
        stand_ins::add(&mut stack);
        Self { stack, options }
    }

    /// Returns the specs of all services, for changes before the deployment is submitted.
    pub(crate) fn specs_mut(&mut self) -> impl Iterator<Item = &mut ServiceSpec> {
        self.stack.services.iter_mut().map(|service| &mut service.spec)
    }

    /// Writes the objects of the plan, and stores its services as a new revision, which the leader then rolls out.
    pub(crate) fn submit(self, tx: &mut Transaction, now: Timestamp) -> Result<(), Error> {
        let random = &mut StdRng::seed_from_u64(tx.index());
        let name = self.stack.name.clone();
        let inactive_services = self.stack.inactive_services.iter().cloned().collect();

        let cluster = snapshot(tx, &self.stack);
        let planned = StackPlan::new(self.stack, cluster, Orphans::Pruned);
        let mut plan = planned.map_err(|refusal| Error::FailedPrecondition(refusal.to_string()))?;
        create_objects(tx, &mut plan, random)?;

        let request = DeployStackRequest {
            name,
            // A real client fetches a ticket first. Tickets order deployments by their start.
            ticket: Some(ticket(tx, now, random)),
            services: plan.messages(),
            payload_ids: plan.references.payload_ids(),
            options: Some(self.options),
            prune: true,
            // No other machine reaches a simulated port.
            accepted: vec![protocol::finding::FindingCode::DatabasePort.name().to_owned()],
            inactive_services,
            ..Default::default()
        };
        let author = Default::default();
        let submission =
            Submission::deployment(tx, request, author, ClientProgram::Swarmctl, now, random)?;
        store_revision(submission, tx, random)
    }
}

/// Reads what `swarmctl` asks the managers for. No simulated deployment changes the data of a secret or config.
fn snapshot(view: &View, stack: &Stack) -> StackSnapshot {
    let unchanged = |objects: Vec<Secret>| PresentPayloads {
        unchanged_ids: objects.iter().map(|object| object.id.clone()).collect(),
        objects,
    };
    let secrets = view.secrets().map(|secret| Secret::from(&**secret));
    let configs = view.configs().map(|config| transcoded(&Config::from(&**config)));

    let networks =
        view.networks().map(|network| (network.name().to_owned(), Network::from(&**network)));
    let own = view
        .services()
        .filter(|service| is_of_stack(service.spec.annotations.as_ref(), &stack.name));
    StackSnapshot {
        networks: networks.collect(),
        secrets: unchanged(secrets.collect()),
        configs: unchanged(configs.collect()),
        services: own
            .map(|service| (service.name().to_owned(), Service::from(&**service)))
            .collect(),
        restrictions: None,
    }
}

/// Creates the networks, secrets and configs of a plan, and tells the plan their IDs.
fn create_objects(
    tx: &mut Transaction,
    plan: &mut StackPlan,
    random: &mut StdRng,
) -> Result<(), Error> {
    for declared in mem::take(&mut plan.networks) {
        let name = declared.value.annotations.clone().unwrap_or_default().name;
        let id = NetworkId::random(random);
        network::create(tx, &id, Some(declared.value).try_into()?)?;
        plan.references.add_network(name, id.to_string());
    }

    for (kind, write) in mem::take(&mut plan.payloads) {
        let PayloadWrite::Create { name: shared_name, spec } = write else { continue };
        let name = spec.value.annotations.clone().unwrap_or_default().name;
        let id = Id::random(random).to_string();

        match kind {
            PayloadKind::Secret => {
                secret::create(tx, &id.as_str().into(), Some(spec.value).try_into()?)?
            }
            PayloadKind::Config => {
                let spec = spec.value;
                let spec = ConfigSpec {
                    annotations: spec.annotations,
                    data: spec.data,
                    templating: spec.templating,
                };
                config::create(tx, &id.as_str().into(), Some(spec).try_into()?)?;
            }
        }
        plan.references.add(kind, &shared_name, PayloadVersion { id, name });
    }
    Ok(())
}

/// Returns a config in the message of a secret, as `swarmctl` reads it. Both have the same encoding.
fn transcoded(config: &Config) -> Secret {
    Secret::decode(&*config.encode_to_vec()).expect("the messages are compatible")
}

/// Stores a revision that rolls a stack back, like `stack rollback`.
pub(crate) fn roll_back(tx: &mut Transaction, name: String, now: Timestamp) -> Result<(), Error> {
    let random = &mut StdRng::seed_from_u64(tx.index());
    let request =
        RollbackStackRequest { name, ticket: Some(ticket(tx, now, random)), ..Default::default() };

    let author = Default::default();
    let submission = Submission::rollback(tx, request, author, now)?;
    store_revision(submission, tx, random)
}

/// Stores a revision together with its specs, unless the control API would refuse one of its
/// services.
fn store_revision(
    submission: Submission,
    tx: &mut Transaction,
    random: &mut StdRng,
) -> Result<(), Error> {
    // The check also requires that the networks and TLS secrets of the services exist.
    let needs_objects = true;
    if let Err(ServiceRefusal { name, error, .. }) = submission.check(tx, needs_objects, random) {
        return Err(Error::FailedPrecondition(format!("service {name}: {error}")));
    }

    // The specs of the revision are stored apart from the stack, in one or more parts.
    for (key, part) in &submission.uploads {
        tx.put_state(key, part)?;
    }
    submission.commit(tx)
}
