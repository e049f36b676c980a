//! The problems that nodes report in their vitals, and those of nodes that report none.

use std::collections::BTreeMap;

use problems::{Draft, subject};
use protocol::{
    id::NodeId,
    overlay::DataPath,
    release::Release,
    swarm::{
        NetworkProblem, NodeSummary, NodeVitals, Problem,
        problem::{Cause, Severity},
    },
    wire::node_status::State,
    workload::utc,
};

use super::{DAY, ProblemFacts, problems_of};

/// A few slow syncs say nothing about a disk.
const SLOW_SYNCS_MIN: u64 = 10;

/// How long before its end a node's certificate is a problem, at most.
const CERTIFICATE_WARNING: i64 = 7 * DAY;

const OF_DISK_SPACE: [Cause; 3] = [Cause::StateDisk, Cause::EngineDisk, Cause::VolumeDisk];

pub(super) fn problems(facts: &ProblemFacts<'_>, earlier: &[Problem]) -> Vec<Problem> {
    let mut found = Vec::new();

    for (node, vitals) in facts.nodes_with_vitals() {
        let mut drafts = Vec::new();

        // The state directory usually shares its disk with the engine and the volumes.
        let mut known = problems_of(earlier, &node.id);
        if !known.any(|problem| OF_DISK_SPACE.contains(&problem.cause())) {
            drafts.extend(low_state_disk(vitals));
        }

        drafts.extend(slow_disk(vitals));
        drafts.extend(memory_kills(vitals));
        drafts.extend(lost_audit_lines(vitals));
        drafts.extend(expiring_certificate(facts, vitals));
        found.extend(drafts.into_iter().map(|draft| draft.about(subject::node(node))));
    }

    found.extend(mute_nodes(facts, earlier));
    found.extend(retired_nodes(facts));
    found.extend(blocked_traffic(facts));
    found
}

/// Reports the nodes that send heartbeats but no vitals, unless they are known to be ill.
fn mute_nodes(facts: &ProblemFacts<'_>, earlier: &[Problem]) -> Vec<Problem> {
    let mut found = Vec::new();

    for node in &facts.summary.nodes {
        let is_mute = facts.mute_nodes.contains(&NodeId::from(node.id.as_str()));
        let is_known_as_ill = problems_of(earlier, &node.id).next().is_some();

        if is_mute && !is_known_as_ill {
            let draft = Draft {
                cause: Cause::NoReport,
                severity: Severity::Warning,
                condition: "health unknown",
                reason: "it has not reported on its disk, memory and proxy for ten minutes"
                    .to_owned(),
                remedy: "check its load, and read `journalctl -u swarmd` on it".to_owned(),
            };
            found.push(draft.about(subject::node(node)));
        }
    }
    found
}

/// Reports the nodes whose `swarmd` is too old for this cluster. A node that is not ready may have been upgraded since its
/// last report.
fn retired_nodes(facts: &ProblemFacts<'_>) -> Vec<Problem> {
    let mut found = Vec::new();

    for summary in &facts.summary.nodes {
        let Some(node) = facts.view.node(&summary.id.as_str().into()) else { continue };

        if node.status.state() == State::Ready && node.is_retired() {
            let draft = Draft {
                cause: Cause::OldRelease,
                severity: Severity::Warning,
                condition: "swarmd too old",
                reason: "it keeps its tasks, but gets no new ones and serves no HTTP routes"
                    .to_owned(),
                remedy: format!("install swarmd {} on it, and restart the daemon", Release::own()),
            };
            found.push(draft.about(subject::node(summary)));
        }
    }
    found
}

fn low_state_disk(vitals: &NodeVitals) -> Option<Draft> {
    let is_low = vitals.disk_available_bytes < vitals.disk_size_bytes / 20;

    is_low.then(|| Draft {
        cause: Cause::StateDisk,
        severity: Severity::Warning,
        condition: "state disk low",
        reason: "less than 5 % of the disk with its state directory is free".to_owned(),
        remedy: "free space on that disk".to_owned(),
    })
}

fn slow_disk(vitals: &NodeVitals) -> Option<Draft> {
    let NodeVitals { log_syncs, slow_log_syncs, .. } = *vitals;

    if vitals.is_disk_stalled {
        return Some(Draft {
            cause: Cause::SlowDisk,
            severity: Severity::Bad,
            condition: "disk stalled",
            reason: "a write of the raft log does not complete".to_owned(),
            remedy: "check the disk of its state directory".to_owned(),
        });
    }

    let is_slow = slow_log_syncs >= SLOW_SYNCS_MIN && slow_log_syncs > log_syncs / 100;
    is_slow.then(|| Draft {
        cause: Cause::SlowDisk,
        severity: Severity::Warning,
        condition: "slow disk",
        reason: format!(
            "{slow_log_syncs} of {log_syncs} syncs of the raft log in the last ten minutes took more than 250 ms"
        ),
        remedy: "give its state directory a faster disk, or one that tasks do not use".to_owned(),
    })
}

fn memory_kills(vitals: &NodeVitals) -> Option<Draft> {
    let count = vitals.memory_kills;

    (count > 0).then(|| Draft {
        cause: Cause::MemoryKills,
        severity: Severity::Warning,
        condition: "out of memory",
        reason: format!("processes killed for lack of memory in the last ten minutes: {count}"),
        remedy: "find them with `journalctl -k` on it, and give them more memory".to_owned(),
    })
}

fn lost_audit_lines(vitals: &NodeVitals) -> Option<Draft> {
    let count = vitals.lost_audit_lines;

    (count > 0).then(|| Draft {
        cause: Cause::AuditLog,
        severity: Severity::Warning,
        condition: "audit lines lost",
        reason: format!("lines missing from its audit log in the last ten minutes: {count}"),
        remedy: "check its disk, and look for a flood of refused calls".to_owned(),
    })
}

/// A node renews its certificate while a fifth of the validity is left, at the latest.
fn expiring_certificate(facts: &ProblemFacts<'_>, vitals: &NodeVitals) -> Option<Draft> {
    let settings = facts.view.default_cluster().and_then(|cluster| cluster.spec.ca_config.as_ref());
    let validity = settings.and_then(|settings| settings.node_cert_expiry);
    let notice = validity.map_or(CERTIFICATE_WARNING, |validity| validity.seconds / 10);

    let expires_at = vitals.certificate_expires_at;
    let is_late = expires_at != 0 && expires_at < facts.now + notice.min(CERTIFICATE_WARNING);

    is_late.then(|| Draft {
        cause: Cause::NodeCertificate,
        severity: Severity::Warning,
        condition: "certificate expires",
        reason: format!("it has not renewed its certificate, which expires at {}", utc(expires_at)),
        remedy: "read `journalctl -u swarmd` on it".to_owned(),
    })
}

/// Reports the machines on which a published port or a network fails. Only one node of a machine can open the port of a
/// process, so a failure counts only if all its nodes report it.
fn blocked_traffic(facts: &ProblemFacts<'_>) -> Vec<Problem> {
    let mut machines = BTreeMap::<_, Vec<(&NodeSummary, &NodeVitals)>>::new();
    for (node, vitals) in facts.nodes_with_vitals() {
        let stored = facts.view.node(&node.id.as_str().into());
        let description = stored.and_then(|stored| stored.description.as_deref());

        if let Some(path) = description.and_then(DataPath::of) {
            machines.entry(path.address).or_default().push((node, vitals));
        }
    }

    let mut found = Vec::new();
    for nodes in machines.values() {
        let (node, vitals) = nodes[0];
        let is_shared = |failure: &&NetworkProblem| {
            nodes.iter().all(|(_, other)| other.network_problems.contains(failure))
        };

        let mut shared = vitals.network_problems.iter().filter(is_shared);
        if let Some(reason) = shared.find_map(|failure| describe_failure(facts, failure)) {
            let draft = Draft {
                cause: Cause::Traffic,
                severity: Severity::Warning,
                condition: "traffic blocked",
                reason,
                remedy: "remove that obstacle; the node tries again by itself".to_owned(),
            };
            found.push(draft.about(subject::node(node)));
        }
    }
    found
}

/// Returns `None` if no service suffers from a failure.
fn describe_failure(facts: &ProblemFacts<'_>, failure: &NetworkProblem) -> Option<String> {
    let error = &failure.error;

    if let Some(port) = failure.port {
        return Some(format!("port {}: {error}", port.published));
    }
    if !failure.network_id.is_empty() {
        let mut networks = facts.summary.networks.iter();
        let network = networks.find(|network| network.id == failure.network_id)?;
        return Some(format!("network {}: {error}", network.name));
    }

    let mut services = facts.summary.services.iter();
    let has_traffic =
        services.any(|service| !service.network_ids.is_empty() || !service.ports.is_empty());
    has_traffic.then(|| error.clone())
}
