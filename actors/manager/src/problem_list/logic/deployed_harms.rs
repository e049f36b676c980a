//! The harms that are deployed, because a user has accepted them or an earlier release has not refused them.

use problems::{Draft, subject};
use protocol::{
    objects::Service,
    swarm::{
        Problem,
        problem::{Cause, Severity},
    },
    writers::WrittenData,
};
use rollout::plan::{middlewares, replica_writers};

use super::ProblemFacts;
use crate::stacks::logic::data_snapshot::declared_paths;

pub(super) fn problems(facts: &ProblemFacts<'_>) -> Vec<Problem> {
    let mut found = Vec::new();

    for summary in &facts.summary.services {
        let Some(service) = facts.view.service(&summary.id.as_str().into()) else { continue };

        let drafts = [shared_store(facts, service), bypassed_check(service)];
        found.extend(
            drafts.into_iter().flatten().map(|draft| draft.about(subject::service(summary))),
        );
    }
    found
}

fn shared_store(facts: &ProblemFacts<'_>, service: &Service) -> Option<Draft> {
    // Only the tasks of such services are read.
    let has_mounts = !service.spec.container()?.mounts.is_empty();
    if !has_mounts || service.spec.replicas_max()? < 2 {
        return None;
    }

    let image = declared_paths(facts.view, service);
    let stores = replica_writers::unguarded_stores(&service.spec, image.as_ref());
    Some(Draft {
        cause: Cause::SecondWriter,
        severity: Severity::Advice,
        condition: "shared files",
        reason: format!(
            "its replicas can write to the same files in {}, which corrupts a database",
            WrittenData::named_by(stores.first()?)
        ),
        remedy: replica_writers::REMEDY.to_owned(),
    })
}

fn bypassed_check(service: &Service) -> Option<Draft> {
    middlewares::bypasses_check(&service.spec).then(|| Draft {
        cause: Cause::MiddlewareBypassed,
        severity: Severity::Advice,
        condition: "unguarded route",
        reason: middlewares::STATEMENT.to_owned(),
        remedy: middlewares::REMEDY.to_owned(),
    })
}
