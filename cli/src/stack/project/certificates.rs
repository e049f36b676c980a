//! Fails a deployment whose certificate is not served, so that a script that renews it notices.

use std::collections::BTreeSet;

use swarm_client::{Client, Error};

/// Fails if a route of these services does not serve the newest version of its secret.
pub(crate) async fn check_served(
    client: &Client,
    services: &BTreeSet<String>,
) -> Result<(), Error> {
    let all_services = "";
    let overview = client.http_overview(all_services).await;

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
