//! Fails a deployment whose certificate is not served, so that a script that renews it notices.

use std::{collections::BTreeSet, time::Duration};

use protocol::swarm::{HttpOverview, ListHttpRoutesRequest};
use swarm_client::{Client, Error, convergence::within};

/// Limits the wait for a leader that hangs. It leaves room for the 30 seconds of retries during an election.
const CHECK_TIMEOUT: Duration = Duration::from_secs(45);

/// Fails if a route of these services does not serve the newest version of its secret.
pub(crate) async fn check_served(
    client: &mut Client,
    services: &BTreeSet<String>,
) -> Result<(), Error> {
    let answer = within(CHECK_TIMEOUT, client.until_answered(all_routes)).await;
    let overview = answer.map_err(|error| {
        Error::Failed(format!(
            "the project is deployed, but its certificates could not be checked: {error}; see \
             `swarmctl http ls`"
        ))
    })?;

    let mut own_routes = overview.routes.iter().filter(|status| services.contains(&status.service));
    match own_routes.find(|status| status.awaited.starts_with("secret:")) {
        None => Ok(()),
        Some(status) => Err(Error::Failed(format!(
            "the project is deployed, but {} cannot use the certificate in {}: correct its file, \
             and deploy again",
            status.url, status.awaited
        ))),
    }
}

async fn all_routes(client: &mut Client) -> Result<HttpOverview, Error> {
    let answer = client.http_routes().list_http_routes(ListHttpRoutesRequest::default()).await?;
    Ok(answer.into_inner())
}
