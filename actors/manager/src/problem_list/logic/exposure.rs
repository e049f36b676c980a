//! Deployed services that are more open than their users may think. The entries are advice, because a pipeline that checks
//! `status` must not fail for what has been deployed all along.

use std::collections::{BTreeMap, BTreeSet};

use actors_state::store::View;
use problems::{Draft, subject};
use protocol::{
    database_port::unconfirmed_ports,
    swarm::{
        ObjectRestrictions, Problem, ServiceSummary, StackRestrictions,
        problem::{Cause, Severity},
    },
    wire::ServiceSpec,
};

use super::ProblemFacts;

pub(super) fn problems(facts: &ProblemFacts<'_>) -> Vec<Problem> {
    let mut records = BTreeMap::new();
    let mut found = Vec::new();

    for service in &facts.summary.services {
        let Some(stored) = facts.view.service(&service.id.as_str().into()) else { continue };
        let record: &StackRestrictions = records
            .entry(service.stack.as_str())
            .or_insert_with(|| facts.view.state(&service.stack).unwrap_or_default());

        let drafts = [
            open_database(service, &stored.spec, record),
            postponed_restrictions(facts.view, &stored.spec, record),
        ];
        found.extend(drafts.into_iter().flatten().map(|one| one.about(subject::service(service))));
    }
    found
}

fn open_database(
    service: &ServiceSummary,
    spec: &ServiceSpec,
    record: &StackRestrictions,
) -> Option<Draft> {
    let port = *unconfirmed_ports(spec, record).first()?;
    let remedy = if service.stack.is_empty() {
        "remove the port, which other services do not need, or restrict it in a firewall".to_owned()
    } else {
        port.remedy()
    };

    Some(Draft {
        cause: Cause::DatabasePort,
        severity: Severity::Advice,
        condition: "database is open",
        reason: format!("it {}", port.statement()),
        remedy,
    })
}

/// Names what the compose files ask of a service or its networks, and the deployed ones lack.
fn postponed_restrictions(
    view: &View,
    spec: &ServiceSpec,
    record: &StackRestrictions,
) -> Option<Draft> {
    let listed = |entry: Option<&ObjectRestrictions>| {
        entry.map(|entry| entry.postponed.join(", ")).filter(|names| !names.is_empty())
    };
    let mut lacking = Vec::new();
    let mut remedies = BTreeSet::new();

    if let Some(names) = listed(record.services.get(spec.name())) {
        lacking.push(names);
        remedies.insert(
            "change the service, such as by an entry under `labels`, or do what `up` advises",
        );
    }

    let attachments = spec.task.iter().flat_map(|task| &task.networks);
    for network in attachments.filter_map(|one| view.network(&one.target.as_str().into())) {
        if let Some(names) = listed(record.networks.get(network.name())) {
            lacking.push(format!("{names} of the network {}", network.name()));
            remedies.insert("give the network a new `name`");
        }
    }

    if lacking.is_empty() {
        return None;
    }
    Some(Draft {
        cause: Cause::PostponedRestriction,
        severity: Severity::Advice,
        condition: "restriction not applied",
        reason: format!("it runs without this part of its compose file: {}", lacking.join("; ")),
        remedy: format!(
            "in the compose file, {}, and deploy it",
            Vec::from_iter(remedies).join(", and ")
        ),
    })
}
