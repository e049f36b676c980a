//! The answers about a stack: its revisions, how its running services differ from a revision, and its unused
//! secrets and configs. Also issues the ticket with which a client begins a deployment.
//!
//! The *places* of a stack record where `swarmctl up` has put each mounted path: on a node, or in a volume. A *payload*
//! is a secret or a config.

use std::collections::BTreeSet;

use actors_loops::orchestrator::task::is_wanted;
use actors_sessions::ingress::logic::http::newest_secrets;
use actors_state::store::View;
use prost_types::Timestamp;
use protocol::{
    id::Id,
    objects::{Meta, Service, TaskState, unix_nanos},
    swarm::{
        DeploymentTicket, GetStackRequest, GetStackResponse, ListUnusedResponse, ServiceDifference,
        Stack, StackContent,
    },
    wire::{Annotations, ContainerSpec, ServiceSpec},
};
use rand::Rng;
use rollout::{NAMESPACE_LABEL, compare, planner::Running};

use super::{commands, content, observe, restored_specs, revisions};
use crate::control::Error;

/// The number by which a request asks for the newest revision.
const NEWEST_REVISION: u64 = 0;

/// Returns a stack that has at least one revision.
pub(super) fn existing(view: &View, name: &str) -> Result<Stack, Error> {
    match view.state::<Stack>(name) {
        Some(stack) if !stack.revisions.is_empty() => Ok(stack),
        Some(_) | None => Err(Error::NotFound(format!(
            "stack {name} has no revision: `swarmctl stack deploy` stores one"
        ))),
    }
}

/// Returns the ticket for a deployment that begins now. Tickets order deployments by their start,
/// and let the leader recognize a repeated request.
pub fn ticket(view: &View, now: Timestamp, random: &mut impl Rng) -> DeploymentTicket {
    DeploymentTicket {
        id: Id::random(random).to_string(),
        index: view.index(),
        unix_nanos: unix_nanos(&now),
    }
}

/// Answers `Stacks/Get`, except for the ticket, which the caller adds.
pub fn get(view: &View, request: &GetStackRequest) -> Result<GetStackResponse, Error> {
    if request.with_specs {
        revision_with_differences(view, request)
    } else {
        Ok(stored_records(view, &request.name))
    }
}

/// Returns what the cluster records about a stack, without specs. An unknown stack has empty records.
fn stored_records(view: &View, name: &str) -> GetStackResponse {
    let record = view.project(name).unwrap_or_default();

    GetStackResponse {
        stack: view.state(name),
        places: record.places,
        folder: record.folder,
        restrictions: view.state(name),
        data: view.project_data(name).map(Box::new),
        is_being_removed: commands::is_being_removed(view, name),
        ..Default::default()
    }
}

/// Returns the specs of the requested revision, and how the running services differ. Fails for an unknown stack.
fn revision_with_differences(
    view: &View,
    request: &GetStackRequest,
) -> Result<GetStackResponse, Error> {
    let name = &request.name;
    let stack = existing(view, name)?;
    let revision = match request.revision {
        NEWEST_REVISION => &stack.revisions[0],
        number => revisions::numbered(&stack, number)?,
    };
    let content = content::load(view, name, revision)?;

    // The differences also serve as the plan of a rollback, so they compare the specs that a rollback would write.
    let mut restorable = content.clone();
    restored_specs::adapt(view, &mut restorable);

    Ok(GetStackResponse {
        stack: Some(stack),
        differences: differences(&restorable, observe::running(view, name)),
        services: content.services,
        ..Default::default()
    })
}

/// Returns the services of a revision that are missing or have another spec, followed by the
/// running services that the revision does not have.
fn differences(content: &StackContent, mut unmatched: Running) -> Vec<ServiceDifference> {
    let mut differences = Vec::new();
    for spec in content::specs(content) {
        let running = unmatched.remove(spec.name()).and_then(|service| service.spec);
        let needed_change = match &running {
            Some(running) => compare::updated(running, spec.clone()),
            None => Some(spec.clone()),
        };
        if needed_change.is_some() {
            differences.push(ServiceDifference { deployed: needed_change, running });
        }
    }

    for service in unmatched.into_values() {
        differences.push(ServiceDifference { deployed: None, running: service.spec });
    }
    differences
}

/// Returns the secrets and configs of a stack that nothing refers to. Objects written after the last deployment began
/// are left out, because a client may have created them for its next deployment.
pub fn unused(view: &View, name: &str) -> Result<ListUnusedResponse, Error> {
    let deployment_index = existing(view, name)?.ticket.unwrap_or_default().index;
    let mut used = payloads_of_revisions(view);
    used.append(&mut payloads_of_services_and_tasks(view));

    let entry_if_unused = |id: &str, meta: &Meta, annotations: &Annotations| {
        let is_own = annotations.labels.get(NAMESPACE_LABEL).is_some_and(|stack| stack == name);
        let is_unused = is_own && meta.version <= deployment_index && !used.contains(id);
        is_unused.then(|| (id.to_owned(), annotations.name.clone()))
    };

    let secrets = view.secrets().filter_map(|secret| {
        let annotations = secret.body.spec.as_ref()?.annotations.as_ref()?;
        entry_if_unused(secret.id.as_str(), &secret.meta, annotations)
    });
    let configs = view.configs().filter_map(|config| {
        let annotations = config.body.spec.as_ref()?.annotations.as_ref()?;
        entry_if_unused(config.id.as_str(), &config.meta, annotations)
    });
    Ok(ListUnusedResponse { secrets: secrets.collect(), configs: configs.collect() })
}

/// Returns the IDs of the secrets and configs in any revision. All stacks count, because a stack can refer to the
/// secrets and configs of another stack as `external`.
fn payloads_of_revisions(view: &View) -> BTreeSet<String> {
    let mut ids = BTreeSet::new();
    for stack in view.all_states::<Stack>() {
        for revision in &stack.revisions {
            let Ok(content) = content::load(view, &stack.name, revision) else { continue };

            let containers = content::specs(&content).filter_map(ServiceSpec::container);
            ids.extend(containers.flat_map(payload_ids));
            ids.extend(content.payload_ids);
        }
    }
    ids
}

/// Returns the IDs of the secrets and configs that services, their routes or tasks refer to. A task that has
/// ended for good needs none.
fn payloads_of_services_and_tasks(view: &View) -> BTreeSet<String> {
    let specs = view.services().flat_map(|service| kept_specs(service));
    let mut ids: BTreeSet<_> =
        specs.filter_map(ServiceSpec::container).flat_map(payload_ids).collect();

    // A route names a secret without a version, and uses the newest.
    let newest = newest_secrets(view);
    let routes = view.services().flat_map(|service| &service.spec.http);
    let of_routes = routes.flat_map(|route| route.secrets()).filter_map(|name| newest.get(name));
    ids.extend(of_routes.map(|secret| secret.id.to_string()));

    let tasks =
        view.tasks().filter(|task| is_wanted(task) || task.status.state <= TaskState::RUNNING);
    ids.extend(tasks.filter_map(|task| task.spec.container()).flat_map(payload_ids));
    ids
}

/// Returns the spec of a service, and all earlier specs to which it can return.
fn kept_specs(service: &Service) -> impl Iterator<Item = &ServiceSpec> {
    let history = service.history.iter().map(|entry| &*entry.spec);
    let stable = service.stable_spec_copy();
    history.chain(service.previous_spec.as_deref()).chain(stable).chain([&*service.spec])
}

/// Returns the IDs of the secrets and configs of a container.
fn payload_ids(container: &ContainerSpec) -> impl Iterator<Item = String> {
    let secrets = container.secrets.iter().map(|reference| reference.secret_id.clone());
    let configs = container.configs.iter().map(|reference| reference.config_id.clone());
    secrets.chain(configs)
}
