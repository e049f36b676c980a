//! The problems of the cluster as a whole, and of its networks.

use protocol::swarm::{
    ClusterSummary, NetworkSummary, Problem,
    problem::{Cause, Severity},
    problem_subject::Kind,
};

use crate::draft::{Draft, subject};

pub(crate) fn problems(summary: &ClusterSummary) -> Vec<Problem> {
    let mut found = Vec::from_iter(summary.networks.iter().filter_map(nearly_full_network));
    found.extend(two_managers(summary));
    found
}

/// Returns the one problem that no leader can report.
pub fn no_leader() -> Problem {
    let draft = Draft {
        cause: Cause::NoLeader,
        severity: Severity::Bad,
        condition: "no leader",
        reason: "no leader answers, so this list may be outdated or incomplete".to_owned(),
        remedy: "start and unlock the managers that are down".to_owned(),
    };
    draft.about(subject::cluster())
}

fn two_managers(summary: &ClusterSummary) -> Option<Problem> {
    let members = &summary.raft.as_ref()?.members;
    if members.len() != 2 {
        return None;
    }

    let draft = Draft {
        cause: Cause::TwoManagers,
        severity: Severity::Advice,
        condition: "two managers",
        reason: "the cluster has no leader if either manager fails".to_owned(),
        remedy: "add a third with `swarmctl node promote NODE`, or demote one".to_owned(),
    };
    Some(draft.about(subject::cluster()))
}

/// Reports a network that uses more than nine tenths of its addresses, before new tasks get none.
fn nearly_full_network(network: &NetworkSummary) -> Option<Problem> {
    let NetworkSummary { addresses, used_addresses, .. } = *network;
    let is_nearly_full = addresses > 0 && 10 * used_addresses > 9 * addresses;
    if !is_nearly_full {
        return None;
    }

    let draft = Draft {
        cause: Cause::Subnet,
        severity: Severity::Warning,
        condition: "nearly full",
        reason: format!("{used_addresses} of {addresses} addresses are in use"),
        remedy: "move services to a network with a larger subnet".to_owned(),
    };
    Some(draft.about(subject::new(Kind::Network, &network.id, &network.name)))
}
