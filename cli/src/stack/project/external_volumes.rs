//! Refuses a project whose external volumes do not exist, as Compose does. An engine would create them empty.

use compose::Stack;
use swarm_client::{Client, Error};

/// Fails if no node has one of the external volumes that the services of a project mount.
pub(super) async fn check(client: &Client, stack: &Stack) -> Result<(), Error> {
    if stack.external_volumes.is_empty() {
        return Ok(());
    }
    let names = stack.external_volumes.keys().cloned().collect();
    let answer = client.search_local_volumes(names).await?;

    let start_nodes = if answer.warnings.is_empty() { "" } else { "start all nodes, " };
    for (name, place) in &stack.external_volumes {
        if answer.absent_names.contains(name) {
            let mut clauses = vec![format!(
                "the external volume {name} was not found: {start_nodes}restore it with \
                 `swarmctl volume restore --passphrase-file PATH BACKUP {name}` or \
                 `swarmctl volume import {name} --node NODE --input FILE`, correct its name, or \
                 create it empty with `docker volume create {name}` on a node"
            )];
            clauses.extend(answer.warnings);
            return Err(place.diagnostic(clauses.join("; ")).into());
        }
    }
    Ok(())
}
