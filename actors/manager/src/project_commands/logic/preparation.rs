//! Limits the deployment of a project, and plans its mounts on a view.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
};

use actors_security::access::logic::projects::Reach;
use actors_state::api::Caller;
use actors_state::store::View;
pub use project_plan::deployment::{NodeQuestions, PreparedDeployment};
use protocol::{
    id::Id,
    local_volume::is_name,
    objects::Kind,
    swarm::{NetworkNodes, PrepareRequest},
    wire::Mount,
};
use rand::Rng;
use rollout::SERVICES_MAX;

use super::snapshot;
use crate::{control::Error, stacks::logic::submit::check_name};

/// The most bind mounts of a project. The plan compares each with all others.
const BIND_MOUNTS_MAX: usize = 10_000;
const EXTERNAL_NETWORKS_MAX: usize = 1000;

/// The longest name that a network of the cluster can have.
const NETWORK_NAME_BYTES_MAX: usize = 63;

/// Fails if the leader cannot plan a request.
pub fn check(request: &PrepareRequest) -> Result<(), Error> {
    check_name(&request.project)?;

    if request.checkout.is_none() {
        return Err(Error::incomplete());
    }

    let services = request.services.iter().chain(&request.unselected_services);
    let specs = Vec::from_iter(services.filter_map(|service| service.spec.as_ref()));
    check_limit(specs.len(), SERVICES_MAX, "services")?;

    check_limit(request.external_networks.len(), EXTERNAL_NETWORKS_MAX, "external networks")?;

    let names = BTreeSet::from_iter(specs.iter().map(|spec| spec.name()));
    if names.len() != specs.len() {
        return Err(Error::invalid("each service must come once"));
    }

    let mounts = Vec::from_iter(specs.iter().flat_map(|spec| spec.bind_mounts()));
    check_limit(mounts.len(), BIND_MOUNTS_MAX, "bind mounts")?;
    check_limit(nested_mounts(&mounts), BIND_MOUNTS_MAX, "nested bind mounts")
}

/// Fails if a project has more of something than the limit.
pub fn check_limit(count: usize, limit: usize, what: &str) -> Result<(), Error> {
    if count <= limit {
        return Ok(());
    }

    Err(Error::FailedPrecondition(format!(
        "nothing was deployed, because a project can have at most {limit} {what}: split it into \
         several projects"
    )))
}

/// Returns how many mounts the plan may add: the reader of a folder also gets each written source inside it.
fn nested_mounts(mounts: &[&Mount]) -> usize {
    let writable = mounts.iter().filter(|mount| !mount.readonly);
    let written = BTreeSet::from_iter(writable.map(|mount| Path::new(&mount.source)));

    let mut count = 0;
    for reader in mounts.iter().filter(|mount| mount.readonly) {
        count += written.iter().filter(|source| source.starts_with(&reader.source)).count();
    }
    count
}

/// Returns the external networks of a project that the cluster lacks, or knows to be those of an engine.
pub fn possible_engine_networks(view: &View, request: &PrepareRequest) -> Vec<String> {
    let mut names = request.external_networks.clone();
    names.retain(|name| name.len() <= NETWORK_NAME_BYTES_MAX);
    names.retain(|name| view.named(Kind::Network, name).is_none() || is_of_engine(view, name));
    names
}

/// Whether an earlier deployment has recorded that a network is that of an engine.
pub fn is_of_engine(view: &View, name: &str) -> bool {
    let id = view.named(Kind::Network, name);
    let network = id.and_then(|id| view.network(&id.as_str().into()));

    network.is_some_and(|network| network.body.is_of_engine())
}

/// Returns the named volumes of the services that join one of some networks. Such a service gets a node, which must be the
/// one with its data.
pub fn volumes_beside_networks(
    request: &PrepareRequest,
    networks: &BTreeMap<String, NetworkNodes>,
) -> Vec<String> {
    let specs = request.services.iter().filter_map(|service| service.spec.as_ref());
    let mut names = BTreeSet::new();

    for task in specs.filter_map(|spec| spec.task.as_ref()) {
        if task.networks.iter().any(|attachment| networks.contains_key(&attachment.target)) {
            names.extend(task.binding_mounts().map(|mount| mount.source.clone()));
        }
    }
    names.into_iter().filter(|name| is_name(name)).collect()
}

/// Returns the paths in volumes for which the plan must know whether they have files, by the IDs of their nodes.
pub fn volume_questions(
    view: &View,
    request: &PrepareRequest,
) -> BTreeMap<String, BTreeSet<String>> {
    let project = snapshot::take_for_deployment(view, request);

    project_plan::deployment::volume_questions(request, &project)
}

/// Plans a request that has passed [`check`].
pub fn prepare(
    view: &View,
    request: PrepareRequest,
    caller: &Caller,
    random: &mut impl Rng,
) -> PreparedDeployment {
    let mut project = snapshot::take_for_deployment(view, &request);
    if let Some(reach) = Reach::of_caller(view, caller) {
        project.moved_paths.retain(|moved| reach.has_project(&moved.project));
    }
    project.id_prefix = Id::random(random).to_string();

    project_plan::deployment::prepare(request, &project)
}

#[cfg(test)]
mod tests {
    use protocol::{
        swarm::StackService,
        wire::{ContainerSpec, ServiceSpec, mount::Type, task_spec::Runtime},
    };

    use super::*;

    fn request(services: &[(&str, Vec<Mount>)]) -> PrepareRequest {
        let mut request = PrepareRequest { project: "shop".into(), ..Default::default() };
        request.checkout.get_or_insert_default();

        for (name, mounts) in services.iter().cloned() {
            let container = Runtime::Container(ContainerSpec { mounts, ..Default::default() });
            let mut spec = ServiceSpec::default();
            spec.annotations.get_or_insert_default().name = name.into();
            spec.task.get_or_insert_default().runtime = Some(container);

            request.services.push(StackService { spec: Some(spec), ..Default::default() });
        }
        request
    }

    fn bind(source: String, readonly: bool) -> Mount {
        Mount { r#type: Type::Bind.into(), source, readonly, ..Default::default() }
    }

    #[test]
    fn service_that_comes_twice_is_refused() {
        assert!(check(&request(&[("a", vec![]), ("b", vec![])])).is_ok());
        assert!(check(&request(&[("a", vec![]), ("a", vec![])])).is_err());
    }

    #[test]
    fn project_whose_mounts_would_multiply_is_refused() {
        let readers = vec![bind("/d".into(), true); 101];
        let writers = Vec::from_iter((0..100).map(|number| bind(format!("/d/{number}"), false)));

        let outcome = check(&request(&[("reader", readers), ("writer", writers)]));

        assert!(matches!(outcome, Err(Error::FailedPrecondition(_))), "{outcome:?}");
    }

    #[test]
    fn project_may_have_as_many_services_as_a_revision() {
        let check_count = |count: usize| {
            let names = Vec::from_iter((0..count).map(|number| number.to_string()));
            let with_mount = |name| (name, vec![bind("/etc/localtime".into(), true)]);
            check(&request(&Vec::from_iter(names.iter().map(String::as_str).map(with_mount))))
        };

        assert!(check_count(SERVICES_MAX).is_ok());
        assert!(matches!(check_count(SERVICES_MAX + 1), Err(Error::FailedPrecondition(_))));
    }
}
