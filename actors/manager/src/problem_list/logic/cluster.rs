//! The problems of the cluster as a whole: a partition, its root certificate and its notifications.

use actors_sessions::dispatcher::PartitionStatus;
use problems::{Draft, add_effect, subject, subject_id};
use protocol::{
    state::NOTIFICATIONS_KEY,
    swarm::{
        NotificationLedger, Problem,
        problem::{Cause, Severity},
    },
    wire::node_status::State,
    workload::utc,
};

use super::{DAY, ProblemFacts};

/// How long before the end of the root certificate it is advice, and then a problem.
const ROOT_ADVICE: i64 = 180 * DAY;
const ROOT_WARNING: i64 = 30 * DAY;

pub(super) fn problems(facts: &ProblemFacts<'_>) -> impl Iterator<Item = Problem> {
    let ledger: NotificationLedger = facts.view.state(NOTIFICATIONS_KEY).unwrap_or_default();

    let drafts = [
        expiring_root(facts),
        failing_url(Cause::NotifyUrl, "--notify", ledger.message_error),
        failing_url(Cause::HeartbeatUrl, "--notify-heartbeat", ledger.heartbeat_error),
    ];
    drafts.into_iter().flatten().map(|draft| draft.about(subject::cluster()))
}

fn expiring_root(facts: &ProblemFacts<'_>) -> Option<Draft> {
    let ends = facts.vitals.values().map(|vitals| vitals.root_expires_at);
    let expires_at = ends.filter(|end| *end != 0).min()?;

    let severity = match expires_at.saturating_sub(facts.now) {
        ..ROOT_WARNING => Severity::Warning,
        ROOT_WARNING..ROOT_ADVICE => Severity::Advice,
        ROOT_ADVICE.. => return None,
    };
    Some(Draft {
        cause: Cause::RootCertificate,
        severity,
        condition: "root expires",
        reason: format!("its root certificate expires at {}", utc(expires_at)),
        remedy: "run `swarmctl cluster ca --rotate`".to_owned(),
    })
}

fn failing_url(cause: Cause, flag: &str, error: String) -> Option<Draft> {
    if error.is_empty() {
        return None;
    }

    Some(Draft {
        cause,
        severity: Severity::Warning,
        condition: "notifications fail",
        reason: format!("the leader cannot call the URL of {flag}: {error}"),
        remedy: format!("repair the receiver, or change {flag} with `swarmctl cluster update`"),
    })
}

/// Makes the silent nodes effects of a suspected partition, if there is one.
pub(super) fn attribute_to_partition(
    facts: &ProblemFacts<'_>,
    found: Vec<Problem>,
) -> Vec<Problem> {
    let Some(PartitionStatus { ready, responding, .. }) = facts.partition else { return found };

    let draft = Draft {
        cause: Cause::Partition,
        severity: Severity::Bad,
        condition: "partition suspected",
        reason: format!(
            "only {responding} of {ready} nodes respond, and the tasks of the others are not replaced"
        ),
        remedy: "repair the network; if the nodes are lost, run `swarmctl cluster update --replace-silent`"
            .to_owned(),
    };
    let mut partition = draft.about(subject::cluster());

    let mut others = Vec::new();
    for problem in found {
        let node = facts.view.node(&subject_id(&problem).into());
        let was_lost_before = node.is_some_and(|node| node.status.state() == State::Down);

        if problem.cause() == Cause::NodeOutage && !was_lost_before {
            add_effect(&mut partition, problem);
        } else {
            others.push(problem);
        }
    }

    others.insert(0, partition);
    others
}
