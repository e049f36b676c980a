//! The HTTP routes of a cluster.

use std::time::Duration;

use protocol::swarm::{
    HttpOverview, HttpRoute, HttpRouteStatus, ListHttpRoutesRequest,
    http_routes_client::HttpRoutesClient,
};
use tokio::time::timeout;
use tonic::transport::Channel;

use crate::{Client, connect::ANSWER_BYTES_MAX};

/// How long a command waits for routes that only add to its output.
const OVERVIEW_TIMEOUT: Duration = Duration::from_secs(3);

impl Client {
    /// Returns a client for the HTTP routes and their certificates.
    pub fn http_routes(&self) -> HttpRoutesClient<Channel> {
        HttpRoutesClient::new(self.channel.clone()).max_decoding_message_size(ANSWER_BYTES_MAX)
    }

    /// Returns the routes of a service, or of all services if the ID is empty. An error or a timeout gives an
    /// empty overview, so that the caller can show the rest of its output.
    pub async fn http_overview(&self, service_id: &str) -> HttpOverview {
        let request = ListHttpRoutesRequest { service_id: service_id.to_owned() };
        let mut routes = self.http_routes();

        match timeout(OVERVIEW_TIMEOUT, routes.list_http_routes(request)).await {
            Ok(Ok(answer)) => answer.into_inner(),
            Ok(Err(_)) | Err(_) => HttpOverview::default(),
        }
    }
}

/// Says who may use a route.
pub fn access(status: &HttpRouteStatus) -> String {
    status.route.as_ref().and_then(HttpRoute::restrictions).unwrap_or_else(|| "public".to_owned())
}

/// Returns one line for each problem: first the general warnings, then each route's own problems as `URL: PROBLEM`.
pub fn problems(overview: &HttpOverview) -> Vec<String> {
    let mut lines = overview.warnings.clone();
    for route in &overview.routes {
        lines.extend(route.problems.iter().map(|problem| format!("{}: {problem}", route.url)));
    }
    lines
}
