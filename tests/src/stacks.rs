//! What `swarmctl stack` does, as transactions.

use std::path::Path;

use actors::{
    control::{Error, logic::network, validate::ValidNetwork},
    stacks::logic::{
        read::ticket,
        submit::{ServiceRefusal, Submission},
    },
    store::Transaction,
};
use compose::{Diagnostic, Options, Stack};
use prost_types::Timestamp;
use protocol::{
    id::NetworkId,
    objects::Kind,
    settings::own_level,
    swarm::{DeployStackRequest, RollbackStackRequest, RolloutOptions},
    wire::{Annotations, IpamOptions, NetworkSpec, ServiceSpec},
};
use rand::{SeedableRng, rngs::StdRng};

/// Reads the text of a compose file as the stack `name`. Any other file that the text names, such
/// as an `env_file`, is read as empty.
pub(crate) fn parse(name: &str, text: &str) -> Result<Stack, Diagnostic> {
    let options = Options { files: vec!["compose.yml".into()], ..Options::default() };
    let read =
        |path: &Path| Ok(if path.ends_with("compose.yml") { text.into() } else { Vec::new() });
    compose::convert(compose::load(&options, &read)?, name)
}

/// A deployment with `--prune`. It has no secrets or configs, mounts only local volumes, and all
/// its networks are plain overlays.
#[derive(Clone)]
pub(crate) struct Deployment {
    pub(crate) request: DeployStackRequest,
    networks: Vec<DeclaredNetwork>,
}

/// What the simulation keeps of a network of a compose file.
#[derive(Clone)]
struct DeclaredNetwork {
    name: String,
    ipam: Option<IpamOptions>,
}

impl Deployment {
    /// Prepares the deployment of the parts of a stack that the simulation models.
    pub(crate) fn new(stack: &Stack, options: RolloutOptions) -> Self {
        let services =
            stack.services.iter().map(|service| service.message(simplified(&service.spec)));
        let request = DeployStackRequest {
            name: stack.name.clone(),
            services: services.collect(),
            options: Some(options),
            prune: true,
            ..Default::default()
        };

        let networks = stack.networks.iter().filter_map(|network| {
            let name = network.value.annotations.as_ref()?.name.clone();
            Some(DeclaredNetwork { name, ipam: network.value.ipam.clone() })
        });
        Self { request, networks: networks.collect() }
    }

    /// Returns the specs of all services, for changes before the deployment is submitted.
    pub(crate) fn specs_mut(&mut self) -> impl Iterator<Item = &mut ServiceSpec> {
        self.request.services.iter_mut().filter_map(|service| service.spec.as_mut())
    }

    /// Stores the deployment as a new revision, which the leader then rolls out.
    pub(crate) fn submit(mut self, tx: &mut Transaction, now: Timestamp) -> Result<(), Error> {
        let random = &mut StdRng::seed_from_u64(tx.index());
        self.resolve_networks(tx, random)?;

        // A real client fetches a ticket first. Tickets order deployments by their start.
        self.request.ticket = Some(ticket(tx, now, random));
        let author = Default::default();
        let submission =
            Submission::deployment(tx, self.request, author, own_level(), now, random)?;
        store_revision(submission, tx, random)
    }

    /// Creates the missing networks, and replaces the names of networks in all specs with their
    /// IDs. A real client does this before it deploys, because the leader expects IDs.
    fn resolve_networks(&mut self, tx: &mut Transaction, random: &mut StdRng) -> Result<(), Error> {
        let tasks = self
            .request
            .services
            .iter_mut()
            .filter_map(|service| service.spec.as_mut()?.task.as_mut());

        for attachment in tasks.flat_map(|task| &mut task.networks) {
            let name = &attachment.target;
            if tx.named(Kind::Network, name).is_none() {
                let spec = overlay_spec(name, &self.networks)?;
                network::create(tx, &NetworkId::random(random), spec)?;
            }
            attachment.target = tx.named(Kind::Network, name).expect("it exists now").to_string();
        }
        Ok(())
    }
}

/// Returns a spec without references to objects and files that the simulation does not have. Local
/// volumes stay, because they decide where tasks run.
fn simplified(spec: &ServiceSpec) -> ServiceSpec {
    let mut spec = spec.clone();
    if let Some(container) = spec.container_mut() {
        // `binds` selects the volumes that bind a task to a node, not bind mounts.
        container.mounts.retain(|mount| mount.binds());
        container.secrets.clear();
        container.configs.clear();
        container.privileges = None;
    }
    spec
}

/// Returns the spec of the plain overlay network `name`, with any subnets that the compose file
/// declares for that network.
fn overlay_spec(name: &str, declared: &[DeclaredNetwork]) -> Result<ValidNetwork, Error> {
    let declared = declared.iter().find(|network| network.name == name);
    let spec = NetworkSpec {
        annotations: Some(Annotations { name: name.to_owned(), ..Default::default() }),
        ipam: declared.and_then(|network| network.ipam.clone()),
        ..Default::default()
    };
    ValidNetwork::try_from(Some(spec))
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
