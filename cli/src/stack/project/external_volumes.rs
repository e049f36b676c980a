//! Checks that external volumes exist, because an engine would create them empty. An absent one stops a project, as in
//! Compose. For a stack it is a harm, which the user can accept.

use compose::Stack;
use protocol::{
    finding::{Finding, FindingCode},
    remedy,
    wire::Service,
};
use swarm_client::{
    Client, Error,
    convergence::{POLL_TIMEOUT, within},
};

/// Asks the nodes for the volumes that a project declares as `external`, and fails for the first that no node reports. A
/// node that does not answer may have the volume, so the error then also advises to start all nodes. If every volume is
/// found, the warnings of the search only go to `findings`.
pub(in crate::stack) async fn check(
    client: &Client,
    stack: &Stack,
    findings: &mut Vec<Finding>,
) -> Result<(), Error> {
    if stack.external_volumes.is_empty() {
        return Ok(());
    }
    let names = stack.external_volumes.keys().cloned().collect();
    let answer = client.search_local_volumes(names).await?;

    let advice_to_start_nodes = if answer.has_all_answers() { "" } else { "start all nodes, " };
    for (name, place) in &stack.external_volumes {
        if answer.absent_names.contains(name) {
            let mut clauses = vec![format!(
                "the external volume {name} was not found: {advice_to_start_nodes}restore it with \
                 {restore} or {import}, correct its name, or create it empty with {create} on a \
                 node",
                restore = remedy::restore_volume(name),
                import = remedy::import_volume_anywhere(name),
                create = remedy::docker_create_volume(name)
            )];
            clauses.extend(answer.warnings);
            return Err(place.diagnostic(clauses.join("; ")).into());
        }
    }

    findings.extend(answer.warnings.iter().map(|text| FindingCode::CheckIncomplete.general(text)));
    Ok(())
}

/// Names the external volumes of a stack that may start empty. A search that fails or hangs stops no deployment.
pub(super) async fn search(client: &Client, stack: &Stack, running: &[Service]) -> Vec<Finding> {
    if stack.external_volumes.is_empty() {
        return Vec::new();
    }
    let names = stack.external_volumes.keys().cloned().collect();

    let answer = match within(POLL_TIMEOUT, client.search_local_volumes(names)).await {
        Ok(answer) => answer,
        Err(error) => {
            let message = format!("cannot check the external volumes: {error}");
            return vec![FindingCode::CheckIncomplete.general(message)];
        }
    };

    let mut findings = Vec::new();
    for name in &answer.absent_names {
        let finding = describe_absent(name);
        let is_harm = answer.has_all_answers() && !is_mounted(name, running);
        findings.push(if is_harm { finding.as_harm() } else { finding });
    }
    findings.extend(FindingCode::CheckIncomplete.for_each_of(&answer.warnings));
    findings
}

fn describe_absent(volume: &str) -> Finding {
    let message = format!(
        "the external volume {volume} was not found, so its tasks may start with an empty one"
    );
    let remedy = format!(
        "if it should have data, correct its name, or fill it with {}",
        remedy::import_over_volume_anywhere(volume)
    );

    FindingCode::VolumeEmpty.about(volume, message).with_remedy(remedy)
}

fn is_mounted(volume: &str, running: &[Service]) -> bool {
    let containers = running.iter().filter_map(|service| service.spec.as_ref()?.container());
    containers.flat_map(|container| &container.mounts).any(|mount| mount.source == volume)
}
