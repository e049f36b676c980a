//! The addresses that services and tasks have in a network.

use std::{net::IpAddr, ops::Not};

use protocol::wire::{
    ListServicesRequest, Network, Service, Task, TaskState, list_tasks_request::Filters,
};
use serde::Serialize;
use swarm_client::{
    Client, Error,
    object::{service, task},
    resolve::NodeNames,
};

use crate::{
    task::lost::{is_lost, last_state_cell},
    text::{
        Page,
        table::{Layout, Table},
    },
};

/// One address in use.
#[derive(Debug, PartialEq, Serialize)]
pub(super) struct UsedAddress {
    address: IpAddr,
    service: String,
    /// The other fields are empty for a virtual IP.
    task_id: String,
    state: &'static str,
    #[serde(rename = "lost", skip_serializing_if = "Not::not")]
    is_lost: bool,
    node_id: String,
    node: String,
}

/// Asks for the addresses in a network, in their order.
pub(super) async fn request(
    client: &mut Client,
    network: &Network,
) -> Result<Vec<UsedAddress>, Error> {
    if !network.is_overlay() {
        return Ok(Vec::new());
    }
    let services = client.control.list_services(ListServicesRequest::default()).await?;
    let mut services = services.into_inner().services;
    services.retain(|service| is_attached(service, network));
    // The tasks without a service are the attachments of plain containers.
    let service_ids = services.iter().map(|service| service.id.clone()).chain([String::new()]);
    let filters = Filters { service_ids: service_ids.collect(), ..Filters::default() };
    let tasks = client.tasks(filters).await?;

    let mut nodes = NodeNames::default();
    nodes.request(client, tasks.iter().map(|task| &*task.node_id)).await;
    Ok(find(&network.id, &services, &tasks, &nodes))
}

fn is_attached(service: &Service, network: &Network) -> bool {
    let mut virtual_ips = service.endpoint.iter().flat_map(|endpoint| &endpoint.virtual_ips);
    let mut attached = service.spec.iter().flat_map(|spec| &spec.task).flat_map(|it| &it.networks);
    virtual_ips.any(|address| address.network_id == network.id)
        || attached.any(|attachment| attachment.target == network.id)
}

pub(super) fn find(
    network_id: &str,
    services: &[Service],
    tasks: &[Task],
    nodes: &NodeNames,
) -> Vec<UsedAddress> {
    let used = |text: &str, service: &str, task: Option<&Task>| {
        Some(UsedAddress {
            address: text.split('/').next()?.parse().ok()?,
            service: service.to_owned(),
            task_id: task.map(|task| task.id.clone()).unwrap_or_default(),
            state: task.map_or("", |task| task::state(task).as_str_name()),
            is_lost: task.is_some_and(|task| is_lost(task, nodes)),
            node_id: task.map(|task| task.node_id.clone()).unwrap_or_default(),
            node: task.map_or("", |task| nodes.name(&task.node_id)).to_owned(),
        })
    };
    let mut addresses = Vec::new();
    for service in services {
        let all = service.endpoint.iter().flat_map(|endpoint| &endpoint.virtual_ips);
        let here = all.filter(|address| address.network_id == network_id);
        addresses
            .extend(here.filter_map(|address| used(&address.addr, service::name(service), None)));
    }
    for task in tasks.iter().filter(|task| task::state(task) <= TaskState::Running) {
        let here = task
            .networks
            .iter()
            .filter(|it| it.network.as_ref().is_some_and(|it| it.id == network_id));
        let texts = here.flat_map(|attachment| &attachment.addresses);
        addresses.extend(texts.filter_map(|text| used(text, task::service_name(task), Some(task))));
    }
    addresses.sort_by_key(|used| used.address);
    addresses
}

/// The table below the page of a network.
pub(super) fn table(addresses: &[UsedAddress]) -> Page {
    if addresses.is_empty() {
        return Page::default();
    }
    let mut table = Table::new(&["Address", "Service", "Task", "State", "Node"]);
    for UsedAddress { address, service, task_id, state, is_lost, node, .. } in addresses {
        let task = if task_id.is_empty() { "(virtual IP)" } else { task_id };
        let state = last_state_cell(state, *is_lost);
        table.row(&[&address.to_string(), service, task, &state, node]);
    }
    let mut page = Page::default();
    page.paragraph(&table.align(Layout::LIST));
    page
}
