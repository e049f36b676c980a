//! The first page: what is wrong, then stacks and services.

use std::collections::BTreeMap;

use maud::{Markup, html};
use protocol::swarm::{NetworkSummary, NodeSummary, ServiceSummary};
use swarm_client::Error;

use crate::{
    feeds::ClusterState,
    health::{Health, Severity},
    visit::{Content, Visit},
    widgets::{
        ROWS_MAX, card, counted, empty, link, more, node_link, path, search_form, service_table,
        short, task_counts,
    },
};

const PROBLEMS_MAX: usize = 20;
const STACKS_MAX: usize = 24;

const PARTLY_DOWN: Health = Health(Severity::Bad, "partly down");

pub(crate) async fn render(Visit { cluster, query, .. }: Visit) -> Result<Content, Error> {
    let all = &cluster.summary.services;
    let mut services =
        Vec::from_iter(all.iter().filter(|it| query.matches(&[&it.name, &it.stack, &it.image])));
    services.sort_by_key(|service| !Health::of_service(service).is_problem());
    let (shown, pager) = query.paged(&services, ROWS_MAX);
    let table = html! {
        @if all.is_empty() {
            (empty(html! { "No services yet. Deploy some with " code { "swarmctl stack deploy -c compose.yml app" } }))
        } @else {
            (search_form(query.search.as_deref(), "Name, stack or image", ""))
            @if services.is_empty() { (empty("No service matches.")) } @else { (service_table(shown)) (pager) }
        }
    };
    let body = html! {
        h1 { "Overview" }
        (problems(&cluster))
        (totals(&cluster))
        (stacks(&services))
        (card("Services", table))
    };
    Ok(Content { title: "Overview".to_owned(), body })
}

/// Something that needs the attention of an operator.
struct Problem {
    health: Health,
    subject: Markup,
    reason: String,
}

/// Returns the problems of all objects, the most severe first.
fn find_problems(cluster: &ClusterState) -> Vec<Problem> {
    let summary = &cluster.summary;

    let mut found = Vec::from_iter(unreachable_managers(cluster));
    found.extend(summary.services.iter().filter_map(unhealthy_service));
    found.extend(summary.services.iter().filter_map(service_without_data));
    found.extend(summary.nodes.iter().filter_map(unhealthy_node));
    found.extend(summary.networks.iter().filter_map(nearly_full_network));

    found.sort_by_key(|&Problem { health: Health(severity, _), .. }| severity);
    found
}

/// Reports the unreachable voters, each of which brings the cluster closer to losing its quorum.
fn unreachable_managers(cluster: &ClusterState) -> impl Iterator<Item = Problem> {
    let voters = cluster.members().iter().filter(|member| member.is_voter);
    voters.filter(|member| !member.is_reachable).map(|member| {
        let node = node_link(&member.node_id, cluster.node_name(&member.node_id));
        Problem {
            health: Health(Severity::Bad, "unreachable"),
            subject: html! { "Manager " (node) },
            reason: format!("no raft messages from {}", member.address),
        }
    })
}

/// Reports an unhealthy service with its error, or else with the message of its update.
fn unhealthy_service(service: &ServiceSummary) -> Option<Problem> {
    let health = Health::of_service(service);
    if !health.is_problem() {
        return None;
    }

    let update = service.update.as_ref().map_or("", |update| &update.message);
    let reason = if service.error.is_empty() { update } else { &service.error };
    let subject =
        html! { "Service " (link("services", &service.name)) ", " (task_counts(service)) };
    Some(Problem { health, subject, reason: reason.to_owned() })
}

/// Reports a service whose tasks have moved away from the node that has the data of their volumes. The tasks run,
/// so the service looks healthy and `unhealthy_service` misses it.
fn service_without_data(service: &ServiceSummary) -> Option<Problem> {
    if service.data_left_behind.is_empty() {
        return None;
    }

    Some(Problem {
        health: Health(Severity::Bad, "without its data"),
        subject: html! { "Service " (link("services", &service.name)) },
        reason: service.data_left_behind.clone(),
    })
}

/// Reports a node that does not respond, or has a condition.
fn unhealthy_node(node: &NodeSummary) -> Option<Problem> {
    let health = Health::of_node(node);
    if !health.is_problem() {
        return None;
    }

    let status = node.status.as_ref().map_or("", |status| &status.message);
    let conditions = node.conditions();
    let fault = conditions.first().map_or(&node.disk_error, |worst| &worst.message);
    Some(Problem {
        health,
        subject: html! { "Node " (node_link(&node.id, &node.name)) },
        reason: format!("{status} {fault}"),
    })
}

/// Reports a network that uses more than nine tenths of its addresses, before new tasks get none.
fn nearly_full_network(network: &NetworkSummary) -> Option<Problem> {
    let NetworkSummary { addresses, used_addresses, .. } = *network;
    let is_nearly_full = addresses > 0 && 10 * used_addresses > 9 * addresses;
    if !is_nearly_full {
        return None;
    }

    Some(Problem {
        health: Health(Severity::Warning, "nearly full"),
        subject: html! { "Network " a href="/networks" { (network.name) } },
        reason: format!("{used_addresses} of {addresses} addresses are in use"),
    })
}

/// Renders the list of problems. An empty list is shown as good news only while the cluster has a leader, because
/// the state may otherwise be outdated.
fn problems(cluster: &ClusterState) -> Markup {
    let found = find_problems(cluster);
    let list = html! {
        ul.problems {
            @for Problem { health, subject, reason } in found.iter().take(PROBLEMS_MAX) {
                li { div { (health) } div { (subject) div.muted { (short(reason)) } } }
            }
        }
        (more(found.len(), PROBLEMS_MAX))
    };
    html! {
        @if !found.is_empty() {
            (card("Needs attention", list))
        } @else if cluster.leader().is_some() {
            p.card #fine { (Health(Severity::Good, "healthy")) " Nothing needs attention." }
        }
    }
}

fn totals(cluster: &ClusterState) -> Markup {
    let (services, nodes) = (&cluster.summary.services, &cluster.summary.nodes);
    let tasks = |of: fn(&ServiceSummary) -> u64| {
        services.iter().filter(|it| !it.is_job).map(of).fold(0, u64::saturating_add) as usize
    };
    let voters = cluster.members().iter().filter(|member| member.is_voter);
    let (reachable, voters) = (voters.clone().filter(|it| it.is_reachable).count(), voters.count());
    let quorum = match cluster.leader() {
        Some(leader) => {
            format!("quorum is {}, led by {}", voters / 2 + 1, cluster.node_name(&leader.node_id))
        }
        None => format!("quorum is {}, no leader", voters / 2 + 1),
    };
    let totals = [
        (
            "Services",
            "#services",
            services.iter().filter(|it| !Health::of_service(it).is_problem()).count(),
            services.len(),
            "without a problem",
        ),
        ("Tasks", "/nodes", tasks(|it| it.running), tasks(|it| it.desired), "running"),
        (
            "Nodes",
            "/nodes",
            nodes.iter().filter(|it| !Health::of_node(it).is_problem()).count(),
            nodes.len(),
            "up",
        ),
        ("Managers", "/actors", reachable, voters, &quorum),
    ];
    html! {
        div.totals #totals {
            @for (name, address, good, all, detail) in totals {
                a.card href=(address) { (name) strong { (good) small { " / " (all) } } span.muted { (detail) } }
            }
        }
    }
}

fn stacks(services: &[&ServiceSummary]) -> Markup {
    let mut stacks = BTreeMap::<&str, (Health, u64)>::new();
    for service in services.iter().filter(|service| !service.stack.is_empty()) {
        let health = Health::of_service(service);
        let health =
            if health.0 == Severity::Good { Health(Severity::Good, "healthy") } else { health };
        let (worst, count) = stacks.entry(&service.stack).or_insert((health, 0));
        let is_mixed =
            (health.0 == Severity::Bad) != (worst.0 == Severity::Bad) || *worst == PARTLY_DOWN;
        *worst = if is_mixed { PARTLY_DOWN } else { health.min(*worst) };
        *count += 1;
    }
    let mut stacks = Vec::from_iter(stacks);
    stacks.sort_by_key(|(_, (health, _))| !health.is_problem());
    let list = html! {
        div.stacks {
            @for (name, (health, count)) in stacks.iter().take(STACKS_MAX) {
                a href=(path("stacks", name)) { span { strong { (name) } div.muted { (counted(*count, "service")) } } (health) }
            }
        }
        (more(stacks.len(), STACKS_MAX))
    };
    html! { @if !stacks.is_empty() { (card("Stacks", list)) } }
}

#[cfg(test)]
mod tests {
    use protocol::wire::{NodeStatus, node_status::State};

    use super::*;

    #[test]
    fn ready_node_with_a_condition_is_a_problem() {
        for (name, health) in [
            ("engine_stopped", Health(Severity::Bad, "engine stopped")),
            ("engine_disk_low", Health(Severity::Warning, "engine disk low")),
        ] {
            let node = NodeSummary {
                status: Some(NodeStatus { state: State::Ready.into(), ..Default::default() }),
                condition_messages: [(name.to_owned(), "details".to_owned())].into(),
                ..Default::default()
            };

            let problem = unhealthy_node(&node).expect("a problem");
            assert_eq!((problem.health, problem.reason.trim()), (health, "details"));
        }
    }
}
