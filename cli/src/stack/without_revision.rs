//! Plans and checks a plain stack that gets no revision: under Docker, or because it exceeds the limits of revisions.
//! [`super::local`] then writes its services.

use std::collections::{BTreeMap, BTreeSet};

use compose::plan::{PlannedService, StackPlan, remove_unresolved};
use protocol::{
    harm,
    swarm::{DeployStackRequest, DeploymentPlan, PlanRequest},
    wire::ServiceSpec,
};
use rollout::{
    plan::{
        ClusterFacts, Pruning,
        consequences::{self, Occasion},
        data, database_ports, harms_of_specs, planned_steps, routes, unset_variables, wanted_specs,
        writers,
    },
    planner::Planner,
};
use swarm_client::{Client, Error, object::service::name};
use tonic::Code;

use super::objects;

/// Returns the steps of the rollout, or the reason why the stack cannot be deployed. Writes nothing.
pub(super) async fn check(
    client: &mut Client,
    request: &DeployStackRequest,
    plan: &StackPlan,
) -> Result<DeploymentPlan, Error> {
    let outline = plan_writes(client, request, plan).await?;

    check_each(client, plan).await?;
    Ok(outline)
}

/// Reads the cluster, and plans the deployment.
async fn plan_writes(
    client: &mut Client,
    request: &DeployStackRequest,
    plan: &StackPlan,
) -> Result<DeploymentPlan, Error> {
    let services = objects::services(client, &request.name).await?.into_iter();
    let specs = client.service_specs().await?;
    let nodes = client.nodes_for_constraints().await?;

    let cluster = ClusterFacts {
        running: services.map(|service| (name(&service).to_owned(), service)).collect(),
        specs: specs.iter().collect(),
        nodes: nodes.iter().collect(),
        is_required_by_default: client.is_required_by_default().await,
        is_without_revision: true,
        ..Default::default()
    };
    let request = DeployStackRequest {
        services: plan.messages(),
        restrictions: Some(plan.restrictions.clone()),
        ..request.clone()
    };

    plan_request(request, &cluster).map_err(Error::Failed)
}

/// Plans a deployment in the client, and returns its steps and warnings. The leader normally does that, but not for a
/// stack that gets no revision (stored deployment), as under Docker. This runs the leader's checks in the leader's
/// order, except for those that need a revision or a project.
///
/// Fails with a message for the user if two services would write to the same data, if another stack has a needed
/// route, or if a check finds a harm: a risk, such as leaving data behind, that the request does not accept.
fn plan_request(
    mut request: DeployStackRequest,
    cluster: &ClusterFacts<'_>,
) -> Result<DeploymentPlan, String> {
    let facts = request.facts.clone().unwrap_or_default();
    let data_facts = facts.data.unwrap_or_default();
    let running = &cluster.running;

    let mut findings = writers::check(&request, cluster)?;
    findings.extend(database_ports::newly_opened(&request, cluster));
    // Fail if another stack has a needed route. Without a revision no route can be taken over, so the list is empty.
    routes::takeovers(&request, cluster)?;
    // This changes specs: where only one task may write to some data, the old task stops before the new one starts.
    findings.extend(writers::keep_single_writers(&mut request.services, cluster));

    let wanted = Vec::from_iter(wanted_specs(&request));
    let inactive = &request.inactive_services;
    findings.extend(unset_variables::emptied_values(&wanted, &facts.unset_variables, cluster));
    findings.extend(harms_of_specs(&wanted, &data_facts, cluster));
    findings.extend(data::left_without_record(&wanted, inactive, &data_facts, running));

    let pruning = Pruning::of_request(&request);
    let planner = Planner::new(request.services);
    let steps = planned_steps(&planner, running, &pruning, &BTreeMap::new());
    findings.extend(routes::handovers(&steps, &planner, running));
    // Without a revision to compare with, a manual change such as `service update` cannot be detected.
    let no_undone_change = |_: &str| None;
    findings.extend(consequences::of_steps(
        &steps,
        &planner,
        cluster,
        Occasion::Deployment,
        no_undone_change,
    ));

    harm::check(&findings, &request.accepted).map_err(|refusal| refusal.to_string())?;
    Ok(DeploymentPlan { steps, findings })
}

/// Has the manager check each service by itself.
async fn check_each(client: &mut Client, plan: &StackPlan) -> Result<(), Error> {
    // The files have no conflicts of their own, so all present ports of these services are free or stay theirs.
    let changed = plan.services.iter().filter(|service| service.spec.is_some());
    let written = plan.pruned.iter().chain(changed.flat_map(|service| &service.running));
    let declared = written.flat_map(|service| &service.spec).flat_map(ServiceSpec::ports);
    let allocated = plan
        .pruned
        .iter()
        .flat_map(|service| &service.endpoint)
        .flat_map(|endpoint| &endpoint.ports);
    let freed =
        declared.chain(allocated).map(|port| (port.published_port, port.protocol)).collect();

    for service in &plan.services {
        check_service(client, service, &freed).await?;
    }
    Ok(())
}

/// Has a manager check the spec of a service. `freed` are the ports that the deployment makes free.
async fn check_service(
    client: &mut Client,
    service: &PlannedService,
    freed: &BTreeSet<(u32, i32)>,
) -> Result<(), Error> {
    let (Some(mut spec), place) = (service.spec.clone(), &service.wanted.place) else {
        return Ok(());
    };
    let running = service.running.clone().unwrap_or_default();
    remove_unresolved(&mut spec);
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

#[cfg(test)]
mod tests {
    use protocol::{
        finding::FindingCode,
        swarm::{HttpRoute, StackService},
        wire::{
            Mount, ReplicatedService, Service, mount::Type, service_spec::Mode, task_spec::Runtime,
        },
    };

    use super::*;

    fn spec(name: &str) -> ServiceSpec {
        let mode = Some(Mode::Replicated(ReplicatedService { replicas: 1 }));
        let mut spec = ServiceSpec { mode, ..Default::default() };
        spec.annotations.get_or_insert_default().name = name.to_owned();
        spec.task.get_or_insert_default().runtime = Some(Runtime::Container(Default::default()));
        spec
    }

    /// Plans a deployment with `--prune`.
    fn plan_change(deployed: &ServiceSpec, wanted: ServiceSpec) -> Result<DeploymentPlan, String> {
        let service = Service { spec: Some(deployed.clone()), ..Default::default() };
        let cluster = ClusterFacts {
            running: [(deployed.name().to_owned(), service)].into(),
            specs: vec![deployed],
            is_without_revision: true,
            ..Default::default()
        };

        let services = vec![StackService { spec: Some(wanted), ..Default::default() }];
        plan_request(DeployStackRequest { services, prune: true, ..Default::default() }, &cluster)
    }

    #[test]
    fn renamed_service_without_a_revision_is_removed_first() {
        let [deployed, renamed] = ["a_web", "a_site"].map(|name| {
            let mut routed = spec(name);
            routed.set_http(vec![HttpRoute {
                host: "a.test".into(),
                target: 80,
                ..Default::default()
            }]);
            routed
        });

        let plan = plan_change(&deployed, renamed).unwrap();

        assert_eq!(plan.steps[0].successor, "");
        assert!(plan.findings.iter().any(|finding| finding.code == FindingCode::RouteGap.name()));
    }

    #[test]
    fn data_that_stays_behind_is_a_harm_without_a_record() {
        let mut deployed = spec("a_web");
        deployed.container_mut().unwrap().mounts.push(Mount {
            r#type: Type::Bind.into(),
            source: "/srv/shop".into(),
            target: "/data".into(),
            ..Default::default()
        });

        let refusal = plan_change(&deployed, spec("a_web")).unwrap_err();

        assert!(refusal.contains("stays behind in /srv/shop"), "{refusal}");
    }
}
