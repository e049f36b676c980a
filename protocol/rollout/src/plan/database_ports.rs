//! Stops a deployment that newly opens the usual port of a database, unless its files confirm that with an address.

use protocol::{
    database_port::{OpenDatabasePort, open_ports, unconfirmed_ports},
    finding::{Finding, FindingCode},
    swarm::DeployStackRequest,
};

use super::snapshot::{ClusterFacts, wanted_specs};

/// Returns a harm for each such port.
pub fn newly_opened(request: &DeployStackRequest, cluster: &ClusterFacts<'_>) -> Vec<Finding> {
    let record = request.restrictions.clone().unwrap_or_default();
    let mut harms = Vec::new();

    for spec in wanted_specs(request) {
        for port in unconfirmed_ports(spec, &record) {
            if !is_deployed(port, spec.name(), cluster) {
                let finding = FindingCode::DatabasePort.of_service(spec.name(), port.statement());
                harms.push(finding.with_remedy(port.remedy()).as_harm());
            }
        }
    }
    harms
}

/// Whether the stack has this port open already. The port may get another number, or pass to a renamed service.
fn is_deployed(wanted: OpenDatabasePort, service: &str, cluster: &ClusterFacts<'_>) -> bool {
    cluster.deployed_specs().any(|spec| {
        open_ports(spec).any(|deployed| {
            let has_same_number = wanted.published != 0 && deployed.published == wanted.published;
            deployed.target == wanted.target && (spec.name() == service || has_same_number)
        })
    })
}
