//! Drains and activates nodes.

use maud::html;
use protocol::{
    swarm::PlanDrainResponse,
    wire::{UpdateNodeRequest, node_spec::Availability},
};
use swarm_client::{Error, object::node::set_availability};

use super::{confirmation, unknown_action, warnings_among};
use crate::{
    visit::{Content, Visit},
    widgets::{ROWS_MAX, counted, empty, link, more, path, table},
};

fn availability(visit: &Visit) -> Result<Availability, Error> {
    match &*visit.action {
        "drain" => Ok(Availability::Drain),
        "activate" => Ok(Availability::Active),
        _ => Err(unknown_action()),
    }
}

pub(crate) async fn plan(visit: Visit) -> Result<Content, Error> {
    let (node, summary) = (visit.node()?, &visit.cluster.summary);
    let (verb, plan) = if availability(&visit)? == Availability::Drain {
        let PlanDrainResponse { tasks, warnings } =
            visit.client()?.plan_drain(&node.id, false).await?;
        let findings = visit.client()?.plan_node_change(&node.id, None).await;
        let of_tasks =
            tasks.iter().map(|task| &task.volume_warning).filter(|text| !text.is_empty());
        let rows = html! {
            @for task in tasks.iter().take(ROWS_MAX) {
                tr {
                    td { (link("services", &task.service)) @if task.slot > 0 { "." (task.slot) } }
                    td { (task.action().as_str_name().to_lowercase()) }
                    td.text { (task.reason) }
                }
            }
        };
        let plan = html! {
            p { "The node gets no new tasks." }
            @for warning in warnings.iter().chain(of_tasks).take(ROWS_MAX) { p { (warning) } }
            @if tasks.is_empty() { (empty("No task is affected.")) } @else { (table(&["Task", "Action", "Reason"], rows)) }
            (more(tasks.len(), ROWS_MAX))
            (warnings_among(&findings))
        };
        ("Drain", plan)
    } else {
        let waiting = summary.services.iter().map(|service| service.waiting).sum();
        let global = summary.services.iter().filter(|service| service.is_global).count() as u64;
        let plan = html! {
            p { "Its availability changes from " del { (node.availability) } " to " ins { "active" } "." }
            p {
                "The cluster has " (counted(waiting, "waiting task")) " and " (counted(global, "global service"))
                ", which can start there if the node suits them. Running tasks move only by rebalancing."
            }
        };
        ("Activate", plan)
    };
    let own = path("nodes", &node.id);
    Ok(confirmation(
        format!("{verb} {}", node.name),
        plan,
        &format!("{own}/{}", visit.action),
        &own,
    ))
}

pub(crate) async fn apply(visit: Visit) -> Result<String, Error> {
    let mut client = visit.client()?;
    let mut node = client.node(&visit.name).await?;
    set_availability(node.spec.get_or_insert_default(), availability(&visit)?);
    let (next, node_version) = (path("nodes", &node.id), node.meta.and_then(|meta| meta.version));
    client
        .control
        .update_node(UpdateNodeRequest { node_id: node.id, node_version, spec: node.spec })
        .await?;
    Ok(next)
}
