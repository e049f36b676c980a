//! The services that can get a second writer on a file server, because they were deployed as no singletons.

use problems::{Draft, subject};
use protocol::{
    remedy,
    swarm::{
        Problem, ServiceSummary,
        problem::{Cause, Severity},
    },
};

use super::ProblemFacts;

pub(super) fn problems(facts: &ProblemFacts<'_>) -> Vec<Problem> {
    facts.summary.services.iter().filter_map(|service| of_service(facts, service)).collect()
}

fn of_service(facts: &ProblemFacts<'_>, service: &ServiceSummary) -> Option<Problem> {
    let stored = facts.view.service(&service.id.as_str().into())?;
    let mount = stored.spec.unguarded_network_volume()?;

    let draft = Draft {
        cause: Cause::NetworkVolume,
        severity: Severity::Advice,
        condition: "two writers possible",
        reason: format!(
            "if its node becomes unreachable, a second task starts while the first may still write \
             to volume {} on a file server",
            mount.source
        ),
        remedy: format!(
            "for a database, run {}; if two writers are safe, set allow_overlap",
            remedy::make_singleton(stored.name())
        ),
    };
    Some(draft.about(subject::service(service)))
}
