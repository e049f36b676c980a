//! Shows why tasks do not run, and what an update would change. The manager computes both.

mod page;
#[cfg(test)]
mod tests;

use protocol::{
    finding::Finding,
    finding::FindingCode,
    swarm::{ExplainRequest, PlanRequest, TaskExplanation, planned_task::Action},
    wire::{ServiceSpec, UpdateConfig},
};
use serde_json::json;
use swarm_client::{Client, Error, diff, resolve::NodeNames};

use crate::{
    output::{Format, json},
    text::{self, Page},
};

/// Explains a service.
pub(crate) async fn explain_service(
    client: &mut Client,
    name: &str,
    format: Format,
) -> Result<(), Error> {
    let service = client.service(name).await?;
    let request = ExplainRequest { service_id: service.id.clone(), task_id: String::new() };
    let answer = client.advisor.explain(request).await?.into_inner();

    let mut warnings = client.service_warnings(&service.id).await;
    let http = client.http_overview(&service.id).await;
    warnings.extend(swarm_client::routes::problems(&http));
    warnings.extend(http.traffic.iter().filter_map(swarm_client::attention::failed_requests));
    warnings.extend_from_slice(&answer.absent_nodes);

    if format == Format::Json {
        let mut answer = json::ours("ExplainResponse", &answer);
        if !warnings.is_empty() {
            answer["warnings"] = json!(warnings);
        }
        return json::print(&answer);
    }

    let status = client.service_status(&service.id).await?;
    let mut shown = page::service(&service, &status, &answer.update);
    for measurement in &http.measurements {
        shown.line(format!("Measured: {measurement}"));
    }
    shown.append(&text::findings::page_of_all(&FindingCode::ServiceProblem.for_each_of(&warnings)));
    for task in pages(client, &answer.tasks).await {
        shown.paragraph(&task);
    }
    if answer.left_out > 0 {
        shown.line("");
        shown.line(format!("... and {} more tasks", answer.left_out));
    }
    let mut nodes = NodeNames::default();
    nodes.request(client, answer.excluded_nodes.iter().map(|node| &*node.node_id)).await;
    shown.append(&page::excluded_nodes(&answer, &nodes));
    text::print(&shown)
}

/// Returns the failures of a service as lines for its page. A SwarmKit manager cannot explain any.
pub(crate) async fn failures(client: &mut Client, service_id: &str) -> Page {
    let service_id = service_id.to_owned();
    let request = ExplainRequest { service_id, task_id: String::new() };
    let Ok(answer) = client.advisor.explain(request).await else { return Page::default() };
    let tasks = answer.into_inner().tasks;
    let mut nodes = NodeNames::default();
    nodes.request(client, tasks.iter().map(|task| &*task.node_id)).await;
    page::failures(&tasks, &nodes)
}

/// Explains one task.
pub(crate) async fn explain_task(
    client: &mut Client,
    id: &str,
    format: Format,
) -> Result<(), Error> {
    let request = ExplainRequest { service_id: String::new(), task_id: id.to_owned() };
    let answer = client.advisor.explain(request).await?.into_inner();
    if format == Format::Json {
        return json::print(&json::ours("ExplainResponse", &answer));
    }
    pages(client, &answer.tasks).await.iter().try_for_each(text::print)
}

/// Returns a page for each task.
async fn pages(client: &mut Client, tasks: &[TaskExplanation]) -> Vec<Page> {
    let mut nodes = NodeNames::default();
    nodes.request(client, tasks.iter().flat_map(|task| [&*task.node_id, nearest(task)])).await;
    tasks
        .iter()
        .map(|task| page::task(task, nodes.name(&task.node_id), nodes.name(nearest(task))))
        .collect()
}

/// The ID of the node that comes closest to running a task, or an empty one.
fn nearest(task: &TaskExplanation) -> &str {
    task.nearest.as_ref().map_or("", |miss| &miss.node_id)
}

/// Shows the changes of a spec, and the planned tasks. If some are replaced, it also shows the
/// `settings` for that.
/// Returns the harms of the change.
pub(crate) async fn plan(
    client: &mut Client,
    before: &ServiceSpec,
    request: PlanRequest,
    settings: Option<UpdateConfig>,
    format: Format,
) -> Result<Vec<Finding>, Error> {
    let after = request.spec.clone().unwrap_or_default();
    let plan = client.advisor.plan(request).await?.into_inner();
    let changes = diff::diff(&json::of("ServiceSpec", before), &json::of("ServiceSpec", &after));
    let is_update = plan.tasks.iter().any(|task| task.action() == Action::Replace);
    let settings = settings.filter(|_| is_update);
    if format == Format::Json {
        let settings = settings.map(|settings| json::of("UpdateConfig", &settings));
        let shown = json::ours("PlanResponse", &plan);
        json::print(&json!({ "changes": changes, "plan": shown, "update": settings }))?;
        return Ok(plan.findings);
    }
    let mut nodes = NodeNames::default();
    let ids = plan.tasks.iter().flat_map(|task| [&*task.node_id, &*task.instance_node_id]);
    nodes.request(client, ids).await;
    text::print(&page::plan(&changes, &plan, settings.as_ref(), &nodes))?;
    Ok(plan.findings)
}
