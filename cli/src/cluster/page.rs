//! The output of `cluster ls` and `cluster inspect`.

use protocol::{
    swarm::{GetDoubtResponse, NotificationSettings, PlacementStrategy},
    wire::{Cluster, ClusterSpec},
};
use serde_json::Value;

use crate::{
    output::json,
    text::{
        Page, human,
        table::{Layout, Table},
    },
};

fn name(cluster: &Cluster) -> &str {
    let spec = cluster.spec.as_ref();
    spec.and_then(|spec| spec.annotations.as_ref()).map_or("", |annotations| &annotations.name)
}

pub(super) fn listing(clusters: &[Cluster], quiet: bool) -> Page {
    if quiet {
        return Page::of_lines(clusters.iter().map(|cluster| &cluster.id));
    }
    let mut table = Table::new(&["ID", "Name"]);
    for cluster in clusters {
        table.row(&[&cluster.id, name(cluster)]);
    }
    table.align(Layout::LIST)
}

/// The list as JSON. Like the table, it contains no join tokens.
pub(super) fn json(clusters: Vec<Cluster>) -> Value {
    json::all("Cluster", &without_tokens(clusters))
}

pub(super) fn without_tokens(mut clusters: Vec<Cluster>) -> Vec<Cluster> {
    for root in clusters.iter_mut().filter_map(|cluster| cluster.root_ca.as_mut()) {
        root.join_tokens = None;
    }
    clusters
}

pub(super) fn page(cluster: &Cluster, partition: Option<GetDoubtResponse>) -> Page {
    let spec = cluster.spec.clone().unwrap_or_default();
    let mut page = Page::default();
    page.field("ID", &cluster.id);
    page.field("Name", name(cluster));
    page.line("Orchestration settings:");
    let settings = spec.orchestration.unwrap_or_default();
    page.line(format!("  Task history entries: {}", settings.task_history_retention_limit));
    if settings.strategy() != PlacementStrategy::Default {
        page.line(format!(
            "  Placement strategy: {}",
            settings.strategy().as_str_name().to_lowercase()
        ));
    }
    if settings.rebalance_per_minute > 0 {
        page.line(format!("  Rebalanced tasks per minute: {}", settings.rebalance_per_minute));
    }
    if let Some(count) = settings.service_history {
        page.line(format!("  Service history entries: {count}"));
    }
    add_switches(&mut page, &spec);
    add_http(&mut page, &spec);
    page.line("Dispatcher settings:");
    let period = spec.dispatcher.and_then(|settings| settings.heartbeat_period).unwrap_or_default();
    page.line(format!("  Dispatcher heartbeat period: {}", human::duration(&period)));
    if let Some(GetDoubtResponse { since, ready_nodes, present_nodes }) = partition {
        let since = since.as_ref().map(human::absolute).unwrap_or_default();
        page.line(format!(
            "  Suspected partition: {present_nodes} of {ready_nodes} nodes responding since \
             {since}, task replacement suspended"
        ));
    }
    page.line("Certificate Authority settings:");
    if let Some(settings) = &spec.ca_config {
        if let Some(expiry) = &settings.node_cert_expiry {
            page.line(format!("  Certificate Validity Duration: {}", human::duration(expiry)));
        }
        if !settings.external_cas.is_empty() {
            page.line("  External CAs:");
        }
        for external in &settings.external_cas {
            page.line(format!("    {}: {}", external.protocol().as_str_name(), external.url));
        }
    }
    let root = cluster.root_ca.clone().unwrap_or_default();
    if root.root_rotation.is_some() {
        page.line("  Root rotation: in progress, see `swarmctl cluster ca --status`");
    }
    if let Some(tokens) = root.join_tokens {
        page.line("  Join Tokens:");
        page.line(format!("    Worker: {}", tokens.worker));
        page.line(format!("    Manager: {}", tokens.manager));
    }
    if let Some(driver) = spec.task_defaults.and_then(|defaults| defaults.log_driver) {
        page.field("Default Log Driver", &driver.name);
        for (key, value) in &driver.options {
            match value.as_str() {
                "" => page.heading(format!("  {key}")),
                value => page.field(format!("  {key}"), value),
            }
        }
    }
    Layout::PAGE.align(&page)
}

pub(super) fn add_notifications(page: &mut Page, urls: &NotificationSettings) {
    page.line("Notifications:");

    for (name, url) in [("Messages", &urls.url), ("Heartbeat", &urls.heartbeat_url)] {
        page.line(format!("  {name}: {}", if url.is_empty() { "off" } else { url }));
    }
}

/// Adds a line for each HTTP setting that is set. A value of several lines, such as a certificate, is not shown.
fn add_http(page: &mut Page, spec: &ClusterSpec) {
    // `CLUSTER` also lists settings that the page shows elsewhere. A spec with only the HTTP part skips them.
    let http_only = ClusterSpec { http: spec.http.clone(), ..Default::default() };

    for setting in protocol::settings::CLUSTER {
        let Some(value) = setting.get(&http_only) else { continue };
        let shown = if value.contains('\n') { "set" } else { &value };
        page.line(format!("  {}: {shown}", setting.name));
    }
}

/// Adds a line for each setting that an operator has turned on or off. Defaults are not shown.
fn add_switches(page: &mut Page, spec: &ClusterSpec) {
    for (name, setting) in [
        ("Exec in tasks", spec.exec),
        ("Docker API in tasks", spec.task_docker_api),
        ("Encryption of all networks", spec.encrypt_networks),
        ("Ports of containers on IPv6", spec.publish_ipv6),
        ("Tasks wait for their volumes", spec.require_volumes),
    ] {
        if let Some(is_on) = setting {
            page.line(format!("  {name}: {}", if is_on { "on" } else { "off" }));
        }
    }
}
