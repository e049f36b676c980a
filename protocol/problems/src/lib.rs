//! What needs attention in the summary of a cluster. The leader adds what only it knows. A client uses this part alone
//! while the cluster has no leader.

mod backups;
mod cluster;
mod draft;
mod effects;
mod nodes;
mod requests;
mod services;
#[cfg(test)]
mod tests;
mod verdicts;

use protocol::swarm::{ClusterSummary, Problem, ProblemList, problem::Severity};

pub use self::{
    backups::{BackupCondition, backup_label},
    cluster::no_leader,
    draft::{Draft, node_argument, subject},
    effects::{add_effect, attribute_to_nodes},
    nodes::node_health,
    requests::{failed_requests, has_many_failures},
    services::explain_remedy,
    verdicts::{ServiceVerdicts, Verdict},
};

/// The most problems in a list.
pub const PROBLEMS_MAX: usize = 1_000;

/// Returns the problems that a summary shows. `now` is in seconds since 1970.
pub fn of_summary(summary: &ClusterSummary, now: i64) -> Vec<Problem> {
    let mut found = nodes::problems(summary);
    found.extend(summary.services.iter().flat_map(|service| services::problems(service, now)));
    found.extend(backups::problems(summary, now));
    found.extend(cluster::problems(summary));
    found
}

/// Puts the most severe problems first, and applies the limit.
pub fn listed(mut problems: Vec<Problem>) -> ProblemList {
    problems.sort_by_key(Problem::severity);

    let omitted = problems.len().saturating_sub(PROBLEMS_MAX) as u64;
    problems.truncate(PROBLEMS_MAX);
    ProblemList { problems, omitted }
}

/// Whether something is wrong already.
pub fn needs_attention(problem: &Problem) -> bool {
    problem.severity() != Severity::Advice
}

/// Whether something is broken, and not only threatened.
pub fn is_bad(problem: &Problem) -> bool {
    problem.severity() == Severity::Bad
}

/// Returns the ID of the object that has a problem.
pub fn subject_id(problem: &Problem) -> &str {
    problem.subject.as_ref().map_or("", |subject| &subject.id)
}

/// Returns the most detailed reason that the reader of a problem has got.
pub fn detailed_reason(problem: &Problem) -> &str {
    if problem.full_reason.is_empty() { &problem.reason } else { &problem.full_reason }
}

/// Names the first effects of a problem, such as `shop_db (down)`. Empty if it has none.
pub fn effects_text(problem: &Problem) -> String {
    const NAMED_MAX: usize = 5;

    let mut parts = Vec::new();
    for effect in problem.effects.iter().take(NAMED_MAX) {
        let name = effect.subject.as_ref().map_or("", |subject| &subject.name);
        parts.push(format!("{name} ({})", effect.condition));
    }

    let others = problem.effects.len().saturating_sub(NAMED_MAX);
    if others > 0 {
        parts.push(format!("{others} more"));
    }
    parts.join(", ")
}
