//! What `docker network inspect --verbose` adds: the services in a network, and their nodes.

use std::collections::BTreeMap;

use protocol::wire::{Node, Service, Task, TaskState};
use serde_json::{Value, json};

use crate::{cluster::ControlApi, error::Result};

fn without_prefix(address: &str) -> &str {
    address.split('/').next().unwrap_or_default()
}

/// Returns `Services` and `Peers` of the network with this ID.
pub(super) async fn list(control: &ControlApi, id: &str) -> Result<(Value, Value)> {
    let nodes = control.list::<Node>(()).await?;
    // The tasks of a node that is down are lost, whatever their last state.
    let nodes = nodes.filter(|node| !swarm_client::object::node::is_down(node));
    let hosts = BTreeMap::from_iter(nodes.map(|it| (it.id.clone(), crate::json::to_value(it))));
    let (mut tasks, mut peers) = (BTreeMap::<_, Vec<_>>::new(), BTreeMap::new());
    for task in control.list::<Task>(()).await? {
        let is_running = task.status.as_ref().is_some_and(|it| it.state() == TaskState::Running);
        let attachment = task.networks.iter().find(|it| it.network.iter().any(|it| it.id == id));
        let (true, Some(attachment), Some(node)) =
            (is_running, attachment, hosts.get(&task.node_id))
        else {
            continue;
        };
        let (service, host) =
            (task.service_annotations.unwrap_or_default(), &node["Status"]["Addr"]);
        let place = if task.slot == 0 { task.node_id.clone() } else { task.slot.to_string() };
        tasks.entry(task.service_id).or_default().push(json!({
            "Name": format!("{}.{place}.{}", service.name, task.id), "EndpointID": task.id,
            "EndpointIP": attachment.addresses.first().map(|it| without_prefix(it)),
            "Info": { "Host IP": host },
        }));
        peers.insert(task.node_id, json!({ "Name": node["Description"]["Hostname"], "IP": host }));
    }
    let services = control.list::<Service>(()).await?.filter_map(|service| {
        let (tasks, endpoint) = (tasks.remove(&service.id)?, service.endpoint.unwrap_or_default());
        let address = endpoint.virtual_ips.iter().find(|it| it.network_id == id);
        let address = address.map_or("<nil>", |it| without_prefix(&it.addr));
        let ports = endpoint.ports.iter();
        let ports = ports.map(|it| format!("Target: {}, Publish: {}", it.target_port, it.published_port));
        let shown = json!({ "VIP": address, "Ports": Vec::from_iter(ports), "LocalLBIndex": 0, "Tasks": tasks });
        Some((service.spec?.annotations?.name, shown))
    });
    Ok((services.collect(), peers.into_values().collect()))
}
