//! Adapts the specs of an earlier revision, so that a rollback gives no volume a second writer, sends no service
//! back to a lost node or to one that its data has left, claims no route of another stack, and restores sent folders.
//!
//! The stored revision stays as it is. Adapting it again halfway through the rollback, as a new leader does, gives the same specs.

use std::collections::BTreeMap;

use actors_placement::project_specs;
use actors_state::store::View;
use protocol::{
    finding::{Finding, FindingCode},
    http::restriction,
    swarm::{StackContent, StackRevision, StackService},
    wire::ServiceSpec,
};
use rollout::{NAMESPACE_LABEL, isolation};

use super::{content, kept_volumes};

/// Changes the specs of a revision into those that a rollback to it writes. Returns a finding for each route that is left out.
pub(super) fn adapt(view: &View, content: &mut StackContent) -> Vec<Finding> {
    let project = content::specs(content).find_map(|spec| spec.label(NAMESPACE_LABEL));
    let foreign_routes = routes_of_other_stacks(view, project);
    let mut findings = Vec::new();

    for spec in content.services.iter_mut().filter_map(|service| service.spec.as_mut()) {
        findings.extend(leave_out_routes(spec, &foreign_routes));

        let running = view.service_named(spec.name()).map(|service| &**service);
        project_specs::restore(view, running, spec);
    }

    let deployed = Vec::from_iter(view.services().map(|service| &**service));
    project_plan::deployment::restore_sent_folders(&mut content.services, &deployed);
    findings
}

/// The service that has each route.
type RouteHolders<'a> = BTreeMap<String, &'a ServiceSpec>;

/// Returns the routes that a rollback cannot bring back, such as those that another project has taken over.
fn routes_of_other_stacks<'a>(view: &'a View, stack: Option<&str>) -> RouteHolders<'a> {
    let others = view.services().filter(|service| service.spec.label(NAMESPACE_LABEL) != stack);

    let mut holders = RouteHolders::new();
    for service in others {
        for route in &service.spec.http {
            holders.insert(route.name(), &*service.spec);
        }
    }
    holders
}

/// Takes the routes that other services have out of a spec, and returns a finding for each.
fn leave_out_routes(spec: &mut ServiceSpec, holders: &RouteHolders<'_>) -> Vec<Finding> {
    let mut free_routes = Vec::new();
    let mut findings = Vec::new();

    for route in &spec.http {
        let name = route.name();
        let Some(holder) = holders.get(&name) else {
            free_routes.push(route.clone());
            continue;
        };

        let statement = format!(
            "does not get the route {name} back, because {} has it now",
            holder.described_to(spec)
        );
        let finding = FindingCode::RouteProblem.of_service(spec.name(), statement);
        findings.push(
            finding.with_remedy("to move it back, deploy files that have it with --take-routes"),
        );
    }

    spec.set_routes_only(free_routes);
    findings
}

/// Gives the specs of an automatic rollback what the stack must not lose: the restrictions of its routes and services, and the
/// `volumes` that the `failed` revision has added. Returns a finding for each.
pub(super) fn keep_safe(
    view: &View,
    stack: &str,
    failed: &StackRevision,
    volumes: &[String],
    restored: &mut [StackService],
) -> Vec<Finding> {
    let failed_content = content::load(view, stack, failed).unwrap_or_default();

    let mut findings = keep_restrictions(view, stack, &failed_content, restored);
    for spec in restored.iter_mut().filter_map(|service| service.spec.as_mut()) {
        let present = view.service_named(spec.name());
        findings.extend(present.and_then(|service| isolation::keep(&service.spec, spec)));
    }
    findings.extend(kept_volumes::mount(volumes, &failed_content, restored));
    findings
}

/// The routes of the failed revision count too, because a new leader may find its services removed already.
fn keep_restrictions(
    view: &View,
    stack: &str,
    failed_content: &StackContent,
    restored: &mut [StackService],
) -> Vec<Finding> {
    let deployed = view
        .services()
        .map(|service| &*service.spec)
        .filter(|spec| spec.label(NAMESPACE_LABEL) == Some(stack));
    let present = deployed.chain(content::specs(failed_content));
    let routes = Vec::from_iter(present.flat_map(|spec| spec.http.clone()));

    let mut specs = Vec::from_iter(restored.iter_mut().filter_map(|service| service.spec.as_mut()));
    restriction::keep(&routes, &mut specs)
}
