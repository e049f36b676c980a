//! The lines about the runs, canaries and autoscaling of a service.

use protocol::{remedy, wire::Service};

use crate::text::Page;

/// Returns a line that tells the user what comes next for a service: its canaries wait for a promotion, or its
/// schedule has further runs. `None` if neither applies.
pub(crate) fn outlook(service: &Service) -> Option<String> {
    let spec = service.spec.as_ref()?;
    let name = spec.name();
    if service.awaits_promotion() {
        return Some(format!(
            "The canaries of {name} are running. Accept them with {promote}, or reject them with {roll_back}.",
            promote = remedy::promote_service(name),
            roll_back = remedy::roll_back_service(name)
        ));
    }

    let next_runs = spec.next_runs(service.runs()?.next_at)?;
    Some(format!("Next runs of {name}: {next_runs}"))
}

/// Returns the lines about the next and the latest runs of a job. A service without runs has none.
pub(crate) fn runs(service: &Service) -> Page {
    let mut page = Page::default();
    let Some(runs) = service.runs() else { return page };
    let Some(spec) = &service.spec else { return page };

    page.field("Next Runs", spec.next_runs(runs.next_at).as_deref().unwrap_or("none"));
    for run in runs.all() {
        page.field("  Run", run.summary(spec));
    }
    page
}

/// Returns the leader's decisions about canaries and autoscaling, the newest first. Decisions about runs are
/// left out, because [`runs`] shows their results.
pub(crate) fn decisions(service: &Service) -> Page {
    let mut page = Page::default();
    let Some(workload) = &service.workload else { return page };

    for decision in &workload.decisions {
        if !decision.is_about_run() {
            let time = protocol::workload::utc(decision.time);
            page.field("Decision", format!("{time} {}: {}", decision.event, decision.detail));
        }
    }
    page
}
