//! The first page: what is wrong, then sites, stacks and services.

mod problems;
mod sites;

use std::collections::BTreeMap;

use maud::{Markup, html};
use prost_types::Timestamp;
use protocol::swarm::ServiceSummary;
use swarm_client::{Error, human, time};

use crate::{
    feeds::{ClusterState, last_answer},
    health::{Health, Severity},
    visit::{Content, Visit},
    widgets::{ROWS_MAX, card, counted, empty, more, path, search_form, service_table},
};

const STACKS_MAX: usize = 24;

const PARTLY_DOWN: Health = Health(Severity::Bad, "partly down");

pub(crate) async fn render(Visit { cluster, query, feeds, .. }: Visit) -> Result<Content, Error> {
    let (leader_problems, routes) = tokio::join!(feeds.problems(), feeds.routes());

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
        (problems::render(&cluster, &leader_problems))
        (totals(&cluster))
        @if let Some(http) = last_answer(&routes) { (sites::render(http)) }
        (stacks(&services))
        (card("Services", table))
    };
    Ok(Content { title: "Overview".to_owned(), body })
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
            (backups(cluster.summary.backup_due_at))
        }
    }
}

/// Renders the state of backups. The program that stores one sets the time from which the next is overdue.
fn backups(due_at: i64) -> Markup {
    let now = time::now();
    let due = human::relative(&Timestamp { seconds: due_at, nanos: 0 }, &now);

    let (state, detail) = if due_at == 0 {
        ("none", "run swarm-backup init on a manager".to_owned())
    } else if due_at < now.seconds {
        ("overdue", format!("one was due {due}"))
    } else {
        ("on time", format!("overdue {due} without a new one"))
    };
    html! { div.card #backups { "Backups" strong { (state) } span.muted { (detail) } } }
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
