//! The runs of a job, and the decisions about canaries and autoscaling.

use maud::{Html, html};
use prost_types::Timestamp;
use protocol::{
    swarm::{Decision, JobRun, JobRuns},
    wire::ServiceSpec,
};

use crate::{
    feeds::ServiceDetails,
    widgets::{age, card, short, table},
};

/// Renders how long ago a Unix time was. The API sends 0 for no time, which renders nothing.
pub(crate) fn age_of(seconds: i64) -> Html {
    if seconds == 0 {
        return html! {};
    }
    age(Some(Timestamp { seconds, nanos: 0 }))
}

/// Renders what the leader has done for a service by itself: its runs and its decisions.
pub(crate) fn cards(ServiceDetails { service, http, .. }: &ServiceDetails) -> Html {
    let Some(status) = &service.workload else { return html! {} };
    let Some(spec) = &service.spec else { return html! {} };

    html! {
        @if let Some(runs) = &status.runs { (runs_card(spec, runs)) }
        (decisions_card(&status.decisions, &http.measurements))
    }
}

/// Renders the next due times of a job, and its recent runs.
fn runs_card(spec: &ServiceSpec, runs: &JobRuns) -> Html {
    let rows = html! { @for run in runs.all() { (run_row(spec, run)) } };
    let body = html! {
        @if let Some(next) = spec.next_runs(runs.next_at) { p { "Next: " (next) } }
        (table(&["Run", "Due", "Result", "Time", "Reason"], rows))
    };
    card("Runs", body)
}

/// Renders one run as a table row, with times in the zone of the schedule. A `JobRun` can also stand for one or
/// more due times that were skipped or missed; such a row has no number and no duration.
fn run_row(spec: &ServiceSpec, run: &JobRun) -> Html {
    let has_started = run.has_started();
    let has_ended = has_started && run.ended_at >= run.started_at;
    let has_several_due_times = run.due_until > run.due_at;

    html! {
        tr {
            td { @if has_started { (run.number) } }
            td {
                (spec.local_time(run.due_at))
                @if has_several_due_times { " to " (spec.local_time(run.due_until)) }
            }
            td { (run.state()) }
            td { @if has_ended { (run.ended_at - run.started_at) " s" } }
            td.text { (short(&run.reason)) }
        }
    }
}

/// Renders the leader's decisions under the current measurements. Decisions about runs are left
/// out, because runs have a card of their own.
fn decisions_card(decisions: &[Decision], measurements: &[String]) -> Html {
    let shown = Vec::from_iter(decisions.iter().filter(|decision| !decision.is_about_run()));
    if shown.is_empty() {
        return html! {};
    }

    let rows = html! {
        @for decision in shown {
            tr {
                td { (age_of(decision.time)) }
                td { (decision.event) }
                td.text { (short(&decision.detail)) }
            }
        }
    };
    let body = html! {
        @for measured in measurements { p { "Now: " (measured) } }
        (table(&["Time", "Decision", "Reason"], rows))
    };
    card("Decisions", body)
}
