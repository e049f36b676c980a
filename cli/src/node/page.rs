//! The output of `node ls` and `node inspect`.

use protocol::wire::{Node, NodeRole, Resources};
use swarm_client::object::node::{hostname, name};

use crate::{
    service::page::generic_lines,
    text::{
        Page, human,
        table::{Layout, Table},
    },
};

fn manager_status(node: &Node) -> String {
    let desired = node.spec.as_ref().map(|spec| spec.desired_role());
    match &node.manager_status {
        Some(status) if status.leader => format!("{} *", status.reachability().as_str_name()),
        Some(status) => status.reachability().as_str_name().to_owned(),
        None if desired == Some(NodeRole::Manager) => "UNKNOWN".to_owned(),
        None => String::new(),
    }
}

/// Returns the version that a node reports; empty if it has not described itself yet.
fn version(node: &Node) -> String {
    node.description.as_ref().map(|description| description.version()).unwrap_or_default()
}

/// Returns the conditions of a node in a few words; empty if it has none.
fn condition_phrases(node: &Node) -> String {
    Vec::from_iter(node.conditions().iter().map(|condition| condition.kind.phrase())).join(", ")
}

pub(super) fn listing(nodes: &[Node], quiet: bool) -> Page {
    if quiet {
        return Page::of_lines(nodes.iter().map(|node| &node.id));
    }

    // The list of a healthy cluster has exactly SwarmKit's columns.
    let has_conditions = nodes.iter().any(|node| !node.conditions().is_empty());
    let head =
        ["ID", "Name", "Membership", "Status", "Availability", "Manager Status", "Conditions"];
    let columns = if has_conditions { head.len() } else { head.len() - 1 };

    let mut table = Table::new(&head[..columns]);
    for node in nodes {
        let spec = node.spec.clone().unwrap_or_default();
        let status = node.status.clone().unwrap_or_default();
        let manager = manager_status(node);
        let conditions = condition_phrases(node);
        let cells = [
            node.id.as_str(),
            name(node),
            spec.membership().as_str_name(),
            status.state().as_str_name(),
            spec.availability().as_str_name(),
            manager.as_str(),
            conditions.as_str(),
        ];
        table.row(&cells[..columns]);
    }
    table.align(Layout::LIST)
}

/// The fields of a node in the template of a list. `own_id` is the ID of the node behind the socket.
pub(super) fn template_fields(node: &Node, own_id: &str) -> serde_json::Value {
    let spec = node.spec.clone().unwrap_or_default();
    let engine = node.description.as_ref().and_then(|description| description.engine.as_ref());
    let manager = match &node.manager_status {
        Some(status) if status.leader => "Leader".to_owned(),
        Some(_) | None => human::capitalized(&manager_status(node)),
    };
    serde_json::json!({
        "ID": node.id,
        "Name": name(node),
        "Hostname": hostname(node),
        "Self": node.id == own_id,
        "Status": human::capitalized(node.status.clone().unwrap_or_default().state().as_str_name()),
        "Availability": human::capitalized(spec.availability().as_str_name()),
        "ManagerStatus": manager,
        "Conditions": condition_phrases(node),
        "Version": version(node),
        "EngineVersion": engine.map_or("", |engine| &engine.engine_version),
    })
}

pub(super) fn page(node: &Node) -> Page {
    let spec = node.spec.clone().unwrap_or_default();
    let status = node.status.clone().unwrap_or_default();
    let mut page = Page::default();
    page.field("ID", &node.id);
    page.optional_field("Hostname", hostname(node));
    page.optional_field("Version", &version(node));
    let labels = spec.annotations.as_ref().map(|annotations| pairs(&annotations.labels));
    page.optional_field("Node Labels", &labels.unwrap_or_default());
    page.heading("Status:");
    page.field("  State", status.state().as_str_name());
    page.optional_field("  Message", &status.message);
    let disk_error = node.description.as_ref().and_then(|it| it.disk_error());
    page.optional_field("  Disk", disk_error.unwrap_or_default());
    for condition in node.conditions() {
        page.field("  Condition", format!("{condition}; {}", condition.kind.remedy()));
    }
    page.field("  Availability", spec.availability().as_str_name());
    page.optional_field("  Address", &status.addr);
    if let Some(manager) = &node.manager_status {
        page.heading("Manager status:");
        let leader = if manager.leader { "yes" } else { "no" };
        page.field("  Address", &manager.addr);
        page.field("  Raft status", manager.reachability().as_str_name());
        page.field("  Leader", leader);
    }
    describe(node, &mut page);
    Layout::PAGE.align(&page)
}

fn describe(node: &Node, page: &mut Page) {
    let Some(description) = &node.description else { return };
    if let Some(platform) = &description.platform {
        page.heading("Platform:");
        page.field("  Operating System", &platform.os);
        page.field("  Architecture", &platform.architecture);
    }
    if let Some(resources) = &description.resources {
        describe_resources(resources, page);
    }
    let Some(engine) = &description.engine else { return };
    page.heading("Plugins:");
    let mut kinds: Vec<_> = engine.plugins.iter().map(|plugin| &plugin.r#type).collect();
    kinds.sort();
    kinds.dedup();
    for kind in kinds {
        let of_kind = engine.plugins.iter().filter(|plugin| plugin.r#type == *kind);
        let names: Vec<_> = of_kind.map(|plugin| plugin.name.as_str()).collect();
        page.field(format!("  {kind}"), format!("[{}]", names.join(" ")));
    }
    page.optional_field("Engine Version", &engine.engine_version);
    if !engine.labels.is_empty() {
        page.field("Engine Labels", pairs(&engine.labels));
    }
}

fn describe_resources(resources: &Resources, page: &mut Page) {
    page.heading("Resources:");
    page.field("  CPUs", resources.nano_cpus / 1_000_000_000);
    page.field("  Memory", human::bytes(resources.memory_bytes));
    if !resources.generic.is_empty() {
        page.heading("  Generic Resources:");
    }
    page.append(&generic_lines(&resources.generic, "    "));
}

fn pairs(labels: &std::collections::BTreeMap<String, String>) -> String {
    labels.iter().map(|(key, value)| format!("{key}={value}")).collect::<Vec<_>>().join(" ")
}
