//! The problems of services.

use protocol::{
    reason::without_cause,
    remedy,
    swarm::{
        JobRuns, Problem, ServiceCondition, ServiceSummary,
        problem::{Cause, Severity},
    },
    workload::utc,
};
use rollout::health::{self, ServiceFault, ServiceHealth};

use crate::draft::{Draft, subject};

pub(crate) fn problems(service: &ServiceSummary, now: i64) -> impl Iterator<Item = Problem> {
    let of_health = unhealthy(service).or_else(|| overdue_schedule(service, now));

    of_health.into_iter().chain(without_data(service))
}

/// Returns the remedy for most problems of a service.
pub fn explain_remedy(service: &ServiceSummary) -> String {
    let name = &service.name;
    format!(
        "run {explain}, and read {logs}",
        explain = remedy::explain_service(name),
        logs = remedy::service_logs(name)
    )
}

fn unhealthy(service: &ServiceSummary) -> Option<Problem> {
    let health = ServiceHealth::of(service);
    if !health.severity.is_problem() {
        return None;
    }

    let is_bad = health.severity == health::Severity::Bad;
    let error = without_cause(&service.error).to_owned();
    let for_viewers = ServiceSummary { error, ..service.clone() };

    let is_one_off = service.runs.as_ref().is_some_and(JobRuns::is_one_off);
    let draft = Draft {
        cause: if is_one_off { Cause::FailedRun } else { Cause::ServiceHealth },
        severity: if is_bad { Severity::Bad } else { Severity::Warning },
        condition: health.label,
        reason: describe_fault(&for_viewers),
        remedy: explain_remedy(service),
    };
    let mut problem = draft.about(subject::service(service));

    if for_viewers.error != service.error {
        problem.full_reason = describe_fault(service);
    }
    Some(problem)
}

fn describe_fault(service: &ServiceSummary) -> String {
    let fault = ServiceFault::of(service).map(|fault| fault.to_string());
    with_task_counts(service, &fault.unwrap_or_default())
}

fn with_task_counts(service: &ServiceSummary, cause: &str) -> String {
    let mut clauses = Vec::new();

    if !service.is_job {
        clauses.push(format!("{} of {} tasks run", service.running, service.desired));
    }
    if service.condition() == ServiceCondition::Restarting {
        clauses.push("a replica has restarted twice within ten minutes".to_owned());
    }
    if !cause.is_empty() {
        clauses.push(cause.to_owned());
    }
    clauses.join("; ")
}

/// Reports a scheduled job whose run hangs, and so has not failed.
fn overdue_schedule(service: &ServiceSummary, now: i64) -> Option<Problem> {
    let runs = service.runs.as_ref().filter(|runs| runs.next_due().is_some())?;
    if runs.success_due_at == 0 || now <= runs.success_due_at {
        return None;
    }

    let draft = Draft {
        cause: Cause::ServiceHealth,
        severity: Severity::Warning,
        condition: "overdue",
        reason: format!("a run should have succeeded by {}", utc(runs.success_due_at)),
        remedy: format!("see its runs in {}", remedy::inspect_service(&service.name)),
    };
    Some(draft.about(subject::service(service)))
}

/// Reports a service whose tasks have moved away from the node that has the data of their volumes. The tasks run,
/// so the service looks healthy.
fn without_data(service: &ServiceSummary) -> Option<Problem> {
    if service.data_left_behind.is_empty() {
        return None;
    }

    let draft = Draft {
        cause: Cause::DataLeftBehind,
        severity: Severity::Bad,
        condition: "without its data",
        reason: with_task_counts(service, &service.data_left_behind),
        remedy: format!("{} names the remedies", remedy::explain_service(&service.name)),
    };
    Some(draft.about(subject::service(service)))
}
