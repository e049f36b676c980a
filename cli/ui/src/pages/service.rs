//! One service: its action buttons, why tasks do not run, its update, HTTP routes, usage, tasks, logs,
//! configuration and history.

use std::iter;

use maud::{Html, html};
use protocol::{
    operator::OperatorRole,
    swarm::{
        HttpOverview, HttpRouteStatus, ListTaskSummariesRequest, NearestMiss, ServiceSummary,
        TaskEnd, TaskExplanation, task_explanation::Restart,
    },
    wire::{ServiceSpec, update_status::UpdateState},
};
use swarm_client::Error;

use super::{answered, logs, usage_and_tasks, workload};
use crate::{
    feeds::{ClusterState, ServiceDetails, last_answer},
    health::Health,
    visit::{Content, Visit},
    widgets::{
        UsageLimits, age, badge, card, change_table, configuration::configuration, counted, empty,
        link, more, node_link, path, port, short, spec_changes, task_counts,
    },
};

/// How many explanations and ports are shown, and of how many versions the changes.
const ITEMS_MAX: usize = 10;

/// Renders the page of a service. The parts that only the leader knows appear once it has answered.
pub(crate) async fn render(visit: Visit) -> Result<Content, Error> {
    let service = visit.service()?;
    let request = ListTaskSummariesRequest { service_id: service.id.clone(), ..visit.task_page() };
    let filter = logs::filter(&visit, &service.id);
    let (tasks, usage, polled_details, tail, verdicts) = tokio::join!(
        visit.tasks(request),
        visit.feeds.usage(&service.id, ""),
        visit.feeds.details(&service.id),
        visit.feeds.logs(&filter),
        visit.feeds.verdicts(&visit.cluster)
    );

    let verdict = verdicts.of(service);
    let details = last_answer(&polled_details);
    let spec = details.and_then(|details| details.service.spec.as_ref());
    let limits = spec.and_then(|spec| total_limits(spec, service.running)).unwrap_or_default();
    let is_deployer = visit.has_role(OperatorRole::Deployer);
    let history = if is_deployer {
        answered(&polled_details, history)
    } else {
        empty("The history needs the role deployer.")
    };

    let body = html! {
        header.title {
            h1 { (service.name) " " (badge(verdict.severity, verdict.label)) }
            @if is_deployer { (actions(service, details)) }
        }
        (facts(service))
        (update_card(service, details))
        @if let Some(details) = details {
            (explanation(&visit.cluster, details))
            (http_card(&details.http))
            (workload::cards(details))
        }
        (usage_and_tasks(&visit, &usage, limits, &tasks))
        (logs::section(&filter, &tail.unwrap_or_default(), &tasks.unwrap_or_default().tasks))
        @if let Some(spec) = spec { (configuration(spec, &visit.cluster.summary.networks)) }
        (card("History", history))
    };
    Ok(Content { title: service.name.clone(), body })
}

/// Returns the resource limits of one task times the number of running tasks, because the charts show the summed
/// usage of all tasks. If no task runs, the limits of one task apply.
fn total_limits(spec: &ServiceSpec, running: u64) -> Option<UsageLimits> {
    let per_task = spec.task.as_ref()?.resources.as_ref()?.limits.as_ref()?;
    Some(UsageLimits::new(per_task.nano_cpus, per_task.memory_bytes).times(running.max(1)))
}

/// Renders the line under the title that sums a service up.
fn facts(service: &ServiceSummary) -> Html {
    html! {
        p.facts {
            strong { (task_counts(service)) }
            span { (counted(service.restarts, "restart")) }
            @if !service.stack.is_empty() { span { "stack " (link("stacks", &service.stack)) } }
            @if service.is_autoscaled() { span { "autoscale " (service.autoscale) } }
            span { "image " code { (service.image) } }
            @if !service.image_in_files.is_empty() { span { "sent as " code { (service.image_in_files) } } }
            @for published in service.ports.iter().take(ITEMS_MAX) {
                span.tag { (port(published)) }
            }
            a href={ "/events?search=" (service.name) } { "Events" }
        }
    }
}

/// Renders the controls for those actions that the mode and the state of a service allow. A job with `runs` has no
/// Restart, because its schedule or `service run` starts its tasks.
fn actions(service: &ServiceSummary, details: Option<&ServiceDetails>) -> Html {
    let state = service.update.as_ref().map(|update| update.state()).unwrap_or_default();
    let is_updating = matches!(state, UpdateState::Updating | UpdateState::RollbackStarted);
    let is_paused = matches!(state, UpdateState::Paused | UpdateState::RollbackPaused);
    let has_previous_spec = details.is_some_and(|details| details.service.previous_spec.is_some());
    let is_scaled_by_hand = !service.is_global && !service.is_autoscaled();

    let page = path("services", &service.name);
    let button = |action: &str, label: &str| {
        html! { a.button id=(action) href={ (page) "/" (action) } { (label) } }
    };
    html! {
        div.controls {
            @if is_scaled_by_hand {
                form.controls action={ (page) "/scale" } {
                    input type="number" name="replicas" min="0" required value=(service.desired)
                        aria-label="Replicas";
                    button { "Scale" }
                }
            }
            @if service.has_canaries { (button("promote", "Promote")) }
            @if is_updating { (button("pause", "Pause update")) }
            @if is_paused { (button("resume", "Resume update")) }
            @if has_previous_spec && !service.is_job { (button("rollback", "Roll back")) }
            @if service.runs.is_none() { (button("restart", "Restart")) }
        }
    }
}

/// Renders the state and the progress of the last update, if the service has had one.
fn update_card(service: &ServiceSummary, details: Option<&ServiceDetails>) -> Html {
    let Some(status) = &service.update else { return html! {} };
    let Some(health) = Health::of_update(service) else { return html! {} };
    let replaced = service.desired.saturating_sub(service.outdated);
    let changed_at = status.completed_at.or(status.started_at);

    let body = html! {
        p { (health) " " (short(&status.message)) " " span.muted { (age(changed_at)) } }
        @if status.completed_at.is_none() {
            label.meter {
                span { "Replaced" }
                progress value=(replaced) max=(service.desired.max(1)) {}
                span { (replaced) " of " (service.desired) }
            }
        }
        @if let Some(details) = details {
            (further_reasons(&details.explanation.update, &status.message))
        }
    };
    card("Update", body)
}

/// Renders what the leader's explanations of an update add to its status `message`, which the page shows above
/// them. A reason that is part of the message is dropped, and `MESSAGE: DETAIL` is cut to its detail.
fn further_reasons(reasons: &[String], message: &str) -> Html {
    let further = reasons
        .iter()
        .filter(|reason| !message.contains(*reason))
        .map(|reason| reason.trim_start_matches(message).trim_start_matches(": "));

    html! { @for reason in further.take(ITEMS_MAX) { p.muted { (short(reason)) } } }
}

fn explanation(
    cluster: &ClusterState,
    ServiceDetails { explanation, warnings, .. }: &ServiceDetails,
) -> Html {
    // Tasks often wait for the same reason.
    let mut reasons: Vec<(Html, u64)> = Vec::new();
    for reason in explanation.tasks.iter().map(|task| why_not_running(cluster, task)) {
        let is_same = |known: &Html| known.clone().into_string() == reason.clone().into_string();
        match reasons.iter_mut().find(|(known, _)| is_same(known)) {
            Some((_, count)) => *count += 1,
            None => reasons.push((reason, 1)),
        }
    }
    reasons.truncate(ITEMS_MAX);
    let shown: u64 = reasons.iter().map(|(_, count)| count).sum();
    let excluded = &explanation.excluded_nodes;
    let list = html! {
        ul.problems {
            @for warning in warnings.iter().take(ITEMS_MAX) { li { strong { "Network" } div { (short(warning)) } } }
            @for (reason, count) in &reasons { li { strong { (counted(*count, "task")) } div { (reason) } } }
            @for node in excluded.iter().take(ITEMS_MAX) {
                li { strong { "No task" } div { (unmet_requirements(cluster, node)) } }
            }
        }
        (more(explanation.tasks.len() + explanation.left_out as usize, shown as usize))
        (more(excluded.len() + explanation.excluded_nodes_left_out as usize, ITEMS_MAX))
    };
    html! { @if reasons.len() + warnings.len() + excluded.len() > 0 { (card("What does not run", list)) } }
}

/// Renders the HTTP traffic, routes and problems of a service. `http` covers only this service, so its first entry
/// of traffic is the only one. Without that entry there is no card.
fn http_card(http: &HttpOverview) -> Html {
    let Some(traffic) = http.traffic.first() else { return html! {} };
    let [rate, errors, median, percentile_99] = traffic.figures();

    let body = html! {
        p.facts {
            strong { "requests " (rate) }
            span { "errors " (errors) }
            span { "median " (median) }
            span { "99% " (percentile_99) }
        }
        @for route in http.routes.iter().take(ITEMS_MAX) { (route_line(route)) }
        (more(http.routes.len(), ITEMS_MAX))
        ul.problems {
            @for problem in swarm_client::routes::problems(http).iter().take(ITEMS_MAX) {
                li { strong { "Problem" } div { (short(problem)) } }
            }
        }
    };
    card("HTTP", body)
}

/// Renders one route with its number of tasks and the issuer of its certificate. The URL is a link only if a
/// browser can open it, which excludes a wildcard host such as `*.example.com`.
fn route_line(route: &HttpRouteStatus) -> Html {
    let can_be_opened = route.url.starts_with("http") && !route.url.contains('*');
    html! {
        p {
            @if can_be_opened {
                a href=(route.url) rel="noreferrer" { (route.url) }
            } @else {
                (route.url)
            }
            " " span.muted { (counted(route.serving_tasks.into(), "task")) }
            @if !route.issuer.is_empty() { " " span.tag { (route.issuer) } }
        }
    }
}

/// Explains why a task does not run: its state, the end of its predecessor, its restart policy, and
/// what the closest node lacks.
pub(super) fn why_not_running(cluster: &ClusterState, task: &TaskExplanation) -> Html {
    html! {
        (state_and_reason(task))
        @if let Some(end) = unmentioned_previous_end(task) {
            div { "The previous task ended with: " (short(&end.error)) }
        }
        @match task.restart() {
            Restart::Allowed => {}
            Restart::GaveUp => {
                div { "All " (task.restarts_max) " attempts of the restart policy are used." }
            }
            Restart::Excluded => div { "The restart condition excludes a restart." },
        }
        @if let Some(node) = &task.nearest { div { "The closest node is " (unmet_requirements(cluster, node)) } }
    }
}

/// Returns `STATE: REASON` for a task, or only the reason if it begins with the state. The status messages
/// `created` and `prepared` only mean that the task has not started, so a sentence replaces them. The start is a
/// restart if an earlier task has ended.
fn state_and_reason(task: &TaskExplanation) -> String {
    let state = task.state().as_str_name().to_lowercase();
    match task.reason.as_str() {
        "prepared" if task.last_end.is_some() => "Waits for its restart.".to_owned(),
        "prepared" | "created" => "Waits for its start.".to_owned(),
        reason if reason.starts_with(&state) => short(reason),
        reason => format!("{state}: {}", short(reason)),
    }
}

/// Returns how the predecessor of a task has ended. `None` if the last recorded end is the task's own, or if the
/// task's reason already quotes the error, so that the page shows no error twice.
fn unmentioned_previous_end(task: &TaskExplanation) -> Option<&TaskEnd> {
    let end = task.last_end.as_ref()?;
    let is_own_end = end.task_id == task.task_id;
    let is_mentioned = task.reason.contains(&end.error);

    if is_own_end || is_mentioned { None } else { Some(end) }
}

/// Renders a link to a node that cannot take a task, and each requirement that the node misses, with a remedy.
fn unmet_requirements(cluster: &ClusterState, node: &NearestMiss) -> Html {
    html! {
        (node_link(&node.node_id, cluster.node_name(&node.node_id)))
        @for lack in node.lacks.iter().take(ITEMS_MAX) { div.muted { (short(&lack.text)) "; " (short(&lack.remedy)) } }
    }
}

/// Lists the earlier versions of a service, newest first. All can be restored, but only the newest
/// show their changes, which bounds the size of the page.
fn history(ServiceDetails { service, history, .. }: &ServiceDetails) -> Html {
    let earlier = match history {
        Ok(earlier) if earlier.is_empty() => {
            return empty("No earlier versions. Each update adds one.");
        }
        Ok(earlier) => earlier,
        Err(error) => return empty(error.to_string()),
    };

    let page = path("services", &service.id);
    let successors = iter::once(&service.spec).chain(earlier.iter().map(|version| &version.spec));
    html! {
        @for (position, (old, successor)) in earlier.iter().zip(successors).enumerate() {
            header.title {
                h3 { "Version " (old.version) " was replaced " (age(old.replaced_at)) }
                a.button href={ (page) "/restore?to=" (old.version) } { "Restore" }
            }
            @if position < ITEMS_MAX {
                @if let (Some(before), Some(after)) = (&old.spec, successor) {
                    (change_table(&spec_changes(before, after)))
                }
            }
        }
    }
}
