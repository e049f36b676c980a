//! The metrics of the leader's list of problems.

use protocol::swarm::{Problem, ProblemList, problem::Severity};

use super::families::{MetricFamilies, gauge};

/// Returns this part of the page.
pub(super) fn text(list: &ProblemList) -> String {
    let mut page = MetricFamilies::default();

    let counts = [Severity::Bad, Severity::Warning, Severity::Advice].map(|severity| {
        let count = list.problems.iter().filter(|problem| problem.severity() == severity).count();
        gauge(&[("severity", &severity.as_str_name().to_lowercase())], count as f64)
    });
    page.gauges("swarm_problems", "The entries of `swarmctl cluster status`", counts);

    let series = list.problems.iter().map(series_of);
    page.gauges("swarm_problem", "One entry of `swarmctl cluster status`", series);
    page.text()
}

/// Two nodes can have one name, so the ID keeps their series apart.
fn series_of(problem: &Problem) -> prometheus::proto::Metric {
    let subject = problem.subject.clone().unwrap_or_default();

    let labels = [
        ("cause", &*problem.cause().as_str_name().to_lowercase()),
        ("severity", &*problem.severity().as_str_name().to_lowercase()),
        ("kind", &*subject.kind().as_str_name().to_lowercase()),
        ("name", &*subject.name),
        ("id", &*subject.id),
    ];
    gauge(&labels, 1.0)
}
