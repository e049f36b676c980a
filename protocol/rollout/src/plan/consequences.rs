//! Names what a change takes away: the tasks of a service, or the restrictions of a route.

use std::collections::{BTreeMap, BTreeSet};

use protocol::{
    constraint::Constraint,
    finding::{Finding, FindingCode},
    http::restriction,
    objects::Node,
    remedy,
    swarm::{RolloutStep, rollout_step::Action},
    wire::{ServiceSpec, node_spec::Availability, node_status::State},
};

use super::snapshot::ClusterFacts;
use crate::{isolation, planner::Planner};

/// What has led to a change.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Occasion {
    /// The user has written the specs, and has asked for each removal.
    Deployment,
    Rollback,
}

/// Returns warnings about what the `steps` of a deployment or rollback take away from deployed services: their
/// replicas, every node that suits them, or the restrictions of their routes. For a rollback, it also names the
/// services that stop and the hosts that lose their routes.
///
/// `planner` has the new specs, and `cluster` the deployed ones. `undone_change` gets the name of a service, and
/// returns a warning if the plan reverts a manual change of it.
pub fn of_steps(
    steps: &[RolloutStep],
    planner: &Planner,
    cluster: &ClusterFacts<'_>,
    occasion: Occasion,
    undone_change: impl Fn(&str) -> Option<Finding>,
) -> Vec<Finding> {
    let mut findings = Vec::new();
    let mut specs_after = Vec::from_iter(planner.specs());

    for step in steps {
        // A new service has nothing to lose.
        let Some(deployed) = cluster.deployed_spec(&step.name) else { continue };
        let has_replacement = !step.successor.is_empty();

        if let Some(wanted) = planner.spec(&step.name) {
            findings.extend(scaled_to_zero(deployed, wanted));
            findings.extend(without_node(deployed, wanted, &cluster.nodes));
            findings.extend(other_replicas(deployed, wanted));
            findings.extend(undone_change(&step.name));
        } else if step.action() == Action::Leave {
            // The plan has no spec for the service, and leaves it running as it is.
            specs_after.push(deployed);
        } else if occasion == Occasion::Rollback && !has_replacement {
            // The service is removed. Only a rollback warns of that: in a deployment, the user has asked for it.
            let statement = "stops, because the restored revision does not have it";
            let finding = FindingCode::ServiceStops.of_service(&step.name, statement);
            findings.push(finding.with_remedy("to bring it back, deploy its compose file"));
        }
    }

    let specs_before = Vec::from_iter(cluster.deployed_specs());
    findings.extend(lifted_restrictions(&specs_before, &specs_after, occasion));
    if occasion == Occasion::Rollback {
        findings.extend(unserved_hosts(&specs_before, &specs_after));
    }
    findings
}

/// Names the routes that lose a restriction. That is a harm in a rollback, where the user has not asked for it. So is
/// the loss of a service's isolation.
pub fn lifted_restrictions(
    before: &[&ServiceSpec],
    after: &[&ServiceSpec],
    occasion: Occasion,
) -> Vec<Finding> {
    let mut lifted = restriction::removed(before, after);
    if occasion == Occasion::Deployment {
        return lifted;
    }

    let restored = BTreeMap::from_iter(after.iter().map(|spec| (spec.name(), *spec)));
    for present in before {
        lifted
            .extend(restored.get(present.name()).and_then(|spec| isolation::lifted(present, spec)));
    }
    lifted.into_iter().map(Finding::as_harm).collect()
}

/// Names the hosts that lose their last route. A route that was taken over does not return to its earlier project.
fn unserved_hosts(before: &[&ServiceSpec], after: &[&ServiceSpec]) -> Vec<Finding> {
    let hosts_of = |specs: &[&ServiceSpec]| {
        BTreeSet::from_iter(
            specs.iter().flat_map(|spec| &spec.http).map(|route| route.host.clone()),
        )
    };

    let describe = |host: &String| {
        let message =
            format!("{host} loses its routes, because the restored revision has none for it");
        FindingCode::RouteProblem.about(host, message)
    };
    hosts_of(before).difference(&hosts_of(after)).map(describe).collect()
}

/// Names a service that loses all its replicas.
pub fn scaled_to_zero(before: &ServiceSpec, after: &ServiceSpec) -> Option<Finding> {
    if before.replicas_max()? == 0 || after.replicas_max()? > 0 {
        return None;
    }

    let name = after.name();
    let finding = FindingCode::ServiceStops.of_service(name, "stops, because it gets 0 replicas");
    Some(finding.with_remedy(format!("to start it, run {}", remedy::scale_service(name, 1))))
}

/// Names a service whose new constraints leave it no node.
pub fn without_node(before: &ServiceSpec, after: &ServiceSpec, nodes: &[&Node]) -> Option<Finding> {
    let has_node = |spec: &ServiceSpec| {
        let constraints = Constraint::parse_all(spec.constraints()).unwrap_or_default();
        let mut usable = nodes.iter().filter(|node| keeps_tasks(node));
        usable.any(|node| constraints.iter().all(|constraint| constraint.matches(node)))
    };
    if before.constraints() == after.constraints() || !has_node(before) || has_node(after) {
        return None;
    }

    let statement =
        format!("cannot run, because no node matches {}", after.constraints().join(", "));
    let finding = FindingCode::ServiceStops.of_service(after.name(), statement);
    Some(finding.with_remedy("change the constraints, or change a node to match them"))
}

fn keeps_tasks(node: &Node) -> bool {
    node.status.state() != State::Down && node.spec.availability() != Availability::Drain
}

/// Names a service of a project whose number of replicas changes, because that may undo a `--scale`.
fn other_replicas(deployed: &ServiceSpec, wanted: &ServiceSpec) -> Option<Finding> {
    if !wanted.is_of_project() {
        return None;
    }

    let before = deployed.replicas()?;
    let after = wanted.replicas()?;
    if before == 0 || before == after || wanted.is_autoscaled() {
        return None;
    }

    let statement = format!("goes from {before} to {after} replicas");
    Some(FindingCode::ReplicasChanged.of_service(wanted.name(), statement))
}
