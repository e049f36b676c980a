//! Plans the writes of a deployment in this process, under Docker or a leader before 0.5.0.

use compose::plan::StackPlan;
use protocol::{
    compose_project::RERUNS_FEATURE,
    features,
    objects::{Node, unix_nanos},
    swarm::{DeployStackRequest, DeploymentPlan, ImagePaths},
    wire::{self, ListNodesRequest},
};
use rollout::plan::{ClusterFacts, Executor, Plan, force_new_tasks, is_forced};
use swarm_client::{
    Client, Error,
    object::{
        service::name,
        task::{is_wanted, service_name},
    },
};
use tonic::Code;

use super::checksums;
use crate::{
    permissions::{self, GuardedKind},
    stack::objects,
    text,
};

/// Plans a deployment with the leader's function, and puts its replacements into the specs to submit.
pub(super) async fn plan(
    client: &mut Client,
    request: &DeployStackRequest,
    objects: &mut StackPlan,
) -> Result<DeploymentPlan, Error> {
    let data = request.facts.as_ref().and_then(|facts| facts.data.as_ref());
    if data.is_some_and(|data| data.protects == Some(true) || data.is_disposable) {
        let text = "x-swarm.protect and --disposable need swarmd 0.5.0: upgrade the managers";
        return Err(Error::Failed(text.to_owned()));
    }

    let request = DeployStackRequest {
        services: objects.messages(),
        restrictions: Some(objects.restrictions.clone()),
        ..request.clone()
    };
    let specs = client.service_specs().await?;
    let listed = client.control.list_nodes(ListNodesRequest::default()).await?.into_inner().nodes;

    let mut cluster = stack_snapshot(client, &request).await?;
    cluster.executor = executor(&listed);
    cluster.mounted_files = checksums::load(&request.name);
    cluster.unix_nanos = unix_nanos(&text::now());
    let nodes = Vec::from_iter(listed.into_iter().map(Node::from));
    cluster.nodes = nodes.iter().collect();
    cluster.specs = specs.iter().collect();

    // Each question about a right costs a request, so a first plan shows which ones matter.
    let draft = Plan::of_deployment(request.clone(), &cluster).map_err(Error::Failed)?;
    for step in draft.steps(&cluster.running) {
        if is_forced(step.cause()) && !may_change(client, step.service_id).await? {
            cluster.protected_services.insert(step.name);
        }
    }

    let plan = Plan::of_deployment(request.clone(), &cluster).map_err(Error::Failed)?;
    checksums::save(&request.name, &plan.mounted_files);

    let steps = plan.steps(&cluster.running);
    for step in steps.iter().filter(|step| is_forced(step.cause())) {
        if let Some(service) =
            objects.services.iter_mut().find(|service| service.name() == step.name)
            && let Some(deployed) = service.running_spec().cloned()
        {
            force_new_tasks(&mut service.wanted.spec, &deployed);
        }
    }

    Ok(DeploymentPlan { steps, findings: plan.findings })
}

/// Reads the parts of a snapshot that concern the stack itself.
async fn stack_snapshot<'c>(
    client: &mut Client,
    request: &DeployStackRequest,
) -> Result<ClusterFacts<'c>, Error> {
    let mut cluster = ClusterFacts::default();
    let services = objects::services(client, &request.name).await?;

    if request.facts.as_ref().is_some_and(|facts| !facts.services.is_empty()) {
        for task in objects::tasks(client, &services).await? {
            if let Some(declared) = task.declared_volumes().filter(|_| is_wanted(&task)) {
                let paths = declared.paths.clone();
                cluster.data.images.insert(service_name(&task).to_owned(), ImagePaths { paths });
            }
            cluster.tasks.entry(service_name(&task).to_owned()).or_default().push(task);
        }
    }

    cluster.running =
        services.into_iter().map(|service| (name(&service).to_owned(), service)).collect();
    cluster.is_required_by_default = client.is_required_by_default().await;
    Ok(cluster)
}

/// Returns what the leader can execute. One that has not described itself yet is taken to be of 0.4.
fn executor(nodes: &[wire::Node]) -> Executor {
    let is_leader =
        |node: &&wire::Node| node.manager_status.as_ref().is_some_and(|status| status.leader);
    let description = nodes.iter().find(is_leader).and_then(|leader| leader.description.as_ref());

    let has_reruns =
        description.is_none_or(|leader| features::contains(leader.features(), RERUNS_FEATURE));
    if has_reruns { Executor::WithoutPlans } else { Executor::WithoutReruns }
}

async fn may_change(client: &Client, service_id: String) -> Result<bool, Error> {
    match permissions::check(client, &[GuardedKind::Service.removal(service_id)]).await {
        Ok(()) => Ok(true),
        Err(error) if error.has_code(Code::PermissionDenied) => Ok(false),
        Err(error) => Err(error),
    }
}
