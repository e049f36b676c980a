//! The scheduled jobs.

use maud::{Html, html};
use protocol::{
    swarm::{JobRuns, ServiceSummary},
    workload::utc,
};
use swarm_client::Error;

use super::{list_page, paged_table, workload::age_of};
use crate::{
    health::Health,
    visit::{Content, Visit},
    widgets::link,
};

const HEADINGS: &[&str] = &["Job", "State", "Schedule", "Next run (UTC)", "Last success"];

/// Renders the scheduled jobs whose name or state matches the search.
pub(crate) async fn render(visit: Visit) -> Result<Content, Error> {
    let matches_search = |job: &ServiceSummary| {
        let Health(_, state) = Health::of_service(job);
        visit.query.matches(&[&job.name, state])
    };
    let services = visit.cluster.summary.services.iter();
    let jobs = services.filter(|service| service.has_schedule() && matches_search(service));
    let with_runs = jobs.filter_map(|job| Some((job, job.runs.as_ref()?)));

    let list = paged_table(&visit, HEADINGS, with_runs, |(job, runs)| cells(job, runs));
    Ok(list_page(&visit, "Schedules", "Job or state", list))
}

/// Renders a job as the cells under [`HEADINGS`]. The next run is in UTC, without the letters of
/// `2026-01-31T08:00:00Z`; a paused schedule has none.
fn cells(job: &ServiceSummary, runs: &JobRuns) -> Html {
    let has_next_run = runs.next_due().is_some();
    let has_succeeded = runs.last_success_at != 0;

    html! {
        th scope="row" { (link("services", &job.name)) }
        td { (Health::of_service(job)) }
        td { code { (job.schedule) } }
        td { @if has_next_run { (utc(runs.next_at).replace(['T', 'Z'], " ")) } }
        td { @if has_succeeded { (age_of(runs.last_success_at)) } @else { "never" } }
    }
}
