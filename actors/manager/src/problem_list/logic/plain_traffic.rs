//! The nodes whose overlay traffic crosses the internet without encryption. The entries are advice, because the cluster
//! works as it always has, and an upgrade must not fail the scripts that check its status.

use actors_placement::scheduler::is_engine;
use actors_state::store::View;
use problems::{Draft, subject};
use protocol::swarm::{
    Problem,
    problem::{Cause, Severity},
};

const ACCEPTANCE: &str = "`swarmctl cluster update --encrypt-networks=false` accepts plain traffic";

/// Returns one entry for the `swarmd` nodes and one for the Docker engines, until an admin decides on encryption.
pub(super) fn problems(view: &View) -> Vec<Problem> {
    let is_decided =
        view.default_cluster().is_some_and(|cluster| cluster.spec.encrypt_networks.is_some());
    if is_decided {
        return Vec::new();
    }

    let mut swarmd_nodes = Vec::new();
    let mut engines = Vec::new();
    for node in view.nodes().filter(|node| node.public_data_path().is_some()) {
        let names = if is_engine(node) { &mut engines } else { &mut swarmd_nodes };
        names.push(view.node_name(node.id.as_str()));
    }

    let drafts = [of_swarmd_nodes(swarmd_nodes), of_engines(engines)];
    drafts.into_iter().flatten().map(|draft| draft.about(subject::cluster())).collect()
}

fn of_swarmd_nodes(names: Vec<&str>) -> Option<Draft> {
    Some(Draft {
        cause: Cause::PlainTraffic,
        severity: Severity::Advice,
        condition: "not encrypted",
        reason: format!(
            "it does not encrypt its networks, and these nodes have a public data path address: {}",
            listed(names)?
        ),
        remedy: format!("run `swarmctl cluster update --encrypt-networks`; {ACCEPTANCE}"),
    })
}

fn of_engines(names: Vec<&str>) -> Option<Draft> {
    Some(Draft {
        cause: Cause::EnginePlainTraffic,
        severity: Severity::Advice,
        condition: "not encrypted",
        reason: format!(
            "these Docker engines have a public address, and encrypt only the networks with the \
             option `encrypted`: {}",
            listed(names)?
        ),
        remedy: format!(
            "create their networks with that option, or replace the engines with swarmd nodes; \
             {ACCEPTANCE}"
        ),
    })
}

fn listed(mut names: Vec<&str>) -> Option<String> {
    names.sort_unstable();
    (!names.is_empty()).then(|| names.join(", "))
}
