//! The first page: what is wrong, then sites, stacks, backups and services.

mod backups;
mod problems;
mod sites;

use std::collections::{BTreeMap, BTreeSet};

use maud::{Html, html};
use protocol::swarm::{Problem, ProblemList, ServiceSummary, problem::Cause};
use swarm_client::{
    Error,
    attention::{ServiceVerdicts, Verdict},
    time,
};

use crate::{
    feeds::{ClusterState, last_answer},
    health::{Health, Severity},
    visit::{Content, Visit},
    widgets::{ROWS_MAX, badge, card, counted, empty, more, path, search_form, service_table},
};

const STACKS_MAX: usize = 24;

const HEALTHY: Verdict<'static> = Verdict { severity: Severity::Good, label: "healthy" };
const PARTLY_DOWN: Verdict<'static> = Verdict { severity: Severity::Bad, label: "partly down" };

pub(crate) async fn render(Visit { cluster, query, feeds, .. }: Visit) -> Result<Content, Error> {
    let (known_problems, routes) = tokio::join!(feeds.problems(&cluster), feeds.routes());
    let verdicts = ServiceVerdicts::new(&known_problems.list);
    let deployments = troubled_deployments(&known_problems.list);

    let all = &cluster.summary.services;
    let mut services =
        Vec::from_iter(all.iter().filter(|it| query.matches(&[&it.name, &it.stack, &it.image])));
    services.sort_by_key(|service| !verdicts.of(service).severity.is_problem());
    let (shown, pager) = query.paged(&services, ROWS_MAX);
    let table = html! {
        @if all.is_empty() {
            (empty(html! { "No services yet. Deploy some with " code { "swarmctl stack deploy -c compose.yml app" } }))
        } @else {
            (search_form(query.search.as_deref(), "Name, stack or image", ""))
            @if services.is_empty() { (empty("No service matches.")) } @else { (service_table(shown, &verdicts)) (pager) }
        }
    };
    let body = html! {
        h1 { "Overview" }
        (problems::render(known_problems))
        (totals(&cluster, &verdicts))
        @if let Some(http) = last_answer(&routes) { (sites::render(http, all, &verdicts)) }
        (stacks(all, &services, &verdicts, &deployments))
        (backups::list(&cluster.summary, &time::now()))
        (card("Services", table))
    };
    Ok(Content { title: "Overview".to_owned(), body })
}

fn totals(cluster: &ClusterState, verdicts: &ServiceVerdicts) -> Html {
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
            services.iter().filter(|it| !verdicts.of(it).severity.is_problem()).count(),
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
            (backups::tile(&cluster.summary, &time::now()))
        }
    }
}

/// Returns the condition of each stack whose last deployment has failed or is stuck, by its name.
fn troubled_deployments(list: &ProblemList) -> BTreeMap<String, String> {
    let is_of_deployment = |problem: &&Problem| {
        matches!(problem.cause(), Cause::FailedDeployment | Cause::StuckDeployment)
    };

    let problems = list.problems.iter().filter(is_of_deployment);
    problems
        .filter_map(|problem| Some((problem.subject.clone()?.name, problem.condition.clone())))
        .collect()
}

/// Renders the stacks that have a service among the `found` ones. Their health is that of `all` their services.
fn stacks(
    all: &[ServiceSummary],
    found: &[&ServiceSummary],
    verdicts: &ServiceVerdicts,
    deployments: &BTreeMap<String, String>,
) -> Html {
    let mut shown = BTreeSet::from_iter(found.iter().map(|service| service.stack.as_str()));
    shown.remove("");

    let mut stacks = BTreeMap::<&str, (Verdict<'_>, u64)>::new();
    for service in all.iter().filter(|service| shown.contains(service.stack.as_str())) {
        let verdict = verdicts.of(service);
        let verdict = if verdict.severity == Severity::Good { HEALTHY } else { verdict };
        let (worst, count) = stacks.entry(&service.stack).or_insert((verdict, 0));
        let is_mixed = (verdict.severity == Severity::Bad) != (worst.severity == Severity::Bad)
            || *worst == PARTLY_DOWN;
        *worst = if is_mixed { PARTLY_DOWN } else { verdict.min(*worst) };
        *count += 1;
    }
    for (name, label) in deployments {
        if let Some((worst, _)) = stacks.get_mut(name.as_str())
            && !worst.severity.is_problem()
        {
            *worst = Verdict { severity: Severity::Warning, label };
        }
    }

    let mut stacks = Vec::from_iter(stacks);
    stacks.sort_by_key(|(_, (worst, _))| !worst.severity.is_problem());
    let list = html! {
        div.stacks {
            @for (name, (worst, count)) in stacks.iter().take(STACKS_MAX) {
                a href=(path("stacks", name)) { span { strong { (name) } div.muted { (counted(*count, "service")) } } (badge(worst.severity, worst.label)) }
            }
        }
        (more(stacks.len(), STACKS_MAX))
    };
    html! { @if !stacks.is_empty() { (card("Stacks", list)) } }
}

#[cfg(test)]
mod tests {
    use protocol::swarm::{ProblemSubject, problem};

    use super::*;

    fn of_shop(running: u64) -> ServiceSummary {
        ServiceSummary { stack: "shop".into(), desired: 1, running, ..Default::default() }
    }

    #[test]
    fn search_does_not_change_the_health_of_a_stack() {
        let all = [of_shop(1), of_shop(0)];
        let tiles = |found: &[&ServiceSummary]| {
            stacks(&all, found, &ServiceVerdicts::default(), &BTreeMap::new()).into_string()
        };

        assert_eq!(tiles(&[&all[0]]), tiles(&[&all[0], &all[1]]));
    }

    #[test]
    fn stack_that_runs_its_old_version_shows_the_failed_deployment() {
        let all = [of_shop(1)];
        let deployments = [("shop".to_owned(), "deployment failed".to_owned())].into();

        let tiles = stacks(&all, &[&all[0]], &ServiceVerdicts::default(), &deployments);

        assert!(tiles.into_string().contains("deployment failed"));
    }

    #[test]
    fn service_that_is_listed_as_failing_is_not_shown_as_healthy() {
        let service = ServiceSummary {
            id: "s".into(),
            stack: "shop".into(),
            desired: 1,
            running: 1,
            ..Default::default()
        };
        let failing = Problem {
            subject: Some(ProblemSubject { id: "s".into(), ..Default::default() }),
            severity: problem::Severity::Bad.into(),
            condition: "requests fail".into(),
            ..Default::default()
        };
        let verdicts = ServiceVerdicts::new(&ProblemList { problems: vec![failing], omitted: 0 });

        assert!(verdicts.of(&service).severity.is_problem());
        let tiles =
            stacks(std::slice::from_ref(&service), &[&service], &verdicts, &BTreeMap::new());
        for part in [tiles, service_table(&[&service], &verdicts)] {
            let html = part.into_string();
            assert!(html.contains("requests fail") && !html.contains("healthy"), "{html}");
        }
    }
}
