//! `http`: the routes of the cluster and their certificates. Also prints the HTTP traffic for `swarmctl top`, and
//! the URLs and problems of routes after a deployment.

use std::collections::BTreeSet;

use clap::Subcommand;
use prost_types::Timestamp;
use protocol::{
    finding::{Finding, FindingCode},
    pem_file::PemFile,
    swarm::{
        HttpOverview, HttpRoute, HttpTraffic, ListHttpRoutesRequest, RenewHostRequest,
        route_reason::Kind,
    },
};
use swarm_client::{
    Client, Error,
    routes::{access, problems},
};
use tonic::Status;

use crate::{
    connection::Connection,
    output::{Format, json},
    text::{
        self, Page, human,
        table::{Layout, Table},
    },
};

#[derive(Subcommand)]
pub(crate) enum Command {
    /// Print the root certificate of the cluster's own authority for HTTPS
    Ca,
    /// List routes with their tasks, certificates and problems
    Ls {
        /// Show only the routes of this service
        service: Option<String>,
        /// Output format
        #[arg(long, value_enum, default_value = "table")]
        format: Format,
    },
    /// Get a new certificate for a host now; this counts against the rate limits of the authority
    Renew {
        /// Host of a route
        host: String,
    },
}

/// Runs an HTTP command.
pub(crate) async fn run(command: Command, connection: &Connection) -> Result<(), Error> {
    let mut client = connection.open().await?;
    match command {
        Command::Ca => print_local_root(&client).await,
        Command::Ls { service, format } => ls(&mut client, service.as_deref(), format).await,
        Command::Renew { host } => renew(&client, &host).await,
    }
}

/// Converts the status of a call, and names the feature if Docker lacks it.
fn call_error(status: Status) -> Error {
    Error::of_call("HTTP routes", status)
}

/// Prints the root certificate that clients must trust for hosts with a certificate of the cluster's own authority.
async fn print_local_root(client: &Client) -> Result<(), Error> {
    let answer = client.http_routes().list_http_routes(ListHttpRoutesRequest::default()).await;
    let root = answer.map_err(call_error)?.into_inner().local_root;

    if root.is_empty() {
        return Err(Error::usage(
            "the cluster has no local authority yet: give a service a route with --http",
        ));
    }
    text::print(&Page::of_document(root))
}

/// Lists the routes of one service, or of all.
async fn ls(client: &mut Client, service: Option<&str>, format: Format) -> Result<(), Error> {
    let mut request = ListHttpRoutesRequest::default();
    if let Some(name) = service {
        request.service_id = client.service(name).await?.id;
    }

    let overview =
        client.http_routes().list_http_routes(request).await.map_err(call_error)?.into_inner();
    match format {
        Format::Json => json::print(&json::ours("HttpOverview", &overview)),
        Format::Table | Format::Template(_) => text::print(&listing(&overview)),
    }
}

/// Asks the leader for a new certificate for a host, and does not wait for the result.
async fn renew(client: &Client, host: &str) -> Result<(), Error> {
    let request = RenewHostRequest { host: host.to_owned() };
    client.http_routes().renew_host(request).await.map_err(call_error)?;

    text::print_line(format!("{host}: requested, `swarmctl http ls` shows the result"))
}

/// Returns the table of `http ls`, with the problems below it.
fn listing(overview: &HttpOverview) -> Page {
    let mut table = Table::new(&[
        "URL",
        "Service",
        "Target",
        "Tasks",
        "Certificate",
        "Expires",
        "Next Order",
        "Access",
    ]);
    for status in &overview.routes {
        let route = status.route.clone().unwrap_or_default();
        let target = if route.is_redirect() { route.redirect } else { route.target.to_string() };
        table.row(&[
            &status.url,
            &status.service,
            &target,
            &status.serving_tasks.to_string(),
            &certificate_cell(status),
            &time_cell(status.expires_at),
            &time_cell(status.next_attempt_at),
            &access(status),
        ]);
    }

    let mut page = table.align(Layout::LIST);
    let problems = problems(overview);
    if !problems.is_empty() {
        page.paragraph(&Page::of_lines(problems));
    }

    // Several routes can have the same wildcard.
    let delegations = BTreeSet::from_iter(overview.routes.iter().map(|status| &status.dns_records));
    for records in delegations.into_iter().filter(|records| !records.is_empty()) {
        let mut lines = Page::of_lines([
            "A wildcard's certificate needs these DNS records. Behind NAT, use the public addresses of the nodes:",
        ]);
        records.iter().for_each(|record| lines.line(format!("  {record}")));
        page.paragraph(&lines);
    }
    page
}

/// Names the certificate that is served, and the one that is awaited in its place.
fn certificate_cell(status: &protocol::swarm::HttpRouteStatus) -> String {
    // The kind is enough for the usual case.
    let is_usual = status.awaited.is_empty() && !status.served.contains("staging");
    let served = if is_usual { &status.issuer } else { &status.served };
    let served = if served.is_empty() { "-" } else { served };

    if status.awaited.is_empty() {
        served.to_owned()
    } else {
        format!("{served}, awaits {}", status.awaited)
    }
}

/// Formats a Unix time for a table. The leader sends 0 if there is no such time.
fn time_cell(seconds: i64) -> String {
    if seconds == 0 { "-".to_owned() } else { human::absolute(&Timestamp { seconds, nanos: 0 }) }
}

/// Returns the table of each service's recent HTTP requests, which `swarmctl top` shows below the tasks.
pub(crate) fn traffic_table(traffic: &[HttpTraffic]) -> Page {
    let mut table = Table::new(&["Service", "Requests", "Errors", "Median", "99%", "Open"]);
    for service in traffic {
        let [rate, errors, median, percentile_99] = service.figures();
        table.row(&[
            &service.service,
            &rate,
            &errors,
            &median,
            &percentile_99,
            &service.active.to_string(),
        ]);
    }
    table.align(Layout::LIST)
}

/// Returns the warnings about a new version of the secret `name`, for the routes that have their certificate in it.
/// What the proxies report is left out, because they may not have that version yet.
pub(crate) async fn renewal_findings(client: &Client, name: &str, data: &[u8]) -> Vec<Finding> {
    let all_services = "";
    let overview = client.http_overview(all_services).await;
    let flaw = PemFile::read(data).and_then(|file| file.chain_with_key()).err();

    let mut findings = Vec::new();
    for status in &overview.routes {
        if status.route.as_ref().and_then(HttpRoute::secret) != Some(name) {
            continue;
        }

        let lost_chain =
            status.reasons().into_iter().find(|reason| reason.kind() == Kind::LostChain);
        let problem = match &flaw {
            Some(flaw) => Some(format!("the new version is not served, because it {flaw}")),
            None => lost_chain.as_ref().map(ToString::to_string),
        };
        if let Some(problem) = problem {
            let message = format!("{}: {problem}", status.url);
            findings.push(FindingCode::RouteProblem.about(&status.service, message));
        }
    }
    findings
}

/// Returns the problems of routes after a deployment and, with `with_urls`, their URLs and restrictions.
pub(crate) fn findings(overview: &HttpOverview, with_urls: bool) -> Vec<Finding> {
    if overview.routes.is_empty() {
        return Vec::new();
    }

    let general = overview.warnings.iter();
    let mut findings = Vec::from_iter(general.map(|text| FindingCode::RouteProblem.general(text)));

    for status in &overview.routes {
        let url = &status.url;
        if with_urls {
            let address = match status.route.as_ref().and_then(HttpRoute::restrictions) {
                Some(restrictions) => format!("{url} ({restrictions})"),
                None => url.clone(),
            };
            findings.push(FindingCode::RouteAddress.of_service(&status.service, address));
        }

        // Right after a deployment, a route without tasks is no problem: the tasks may still be starting.
        for problem in status.reasons().iter().filter(|reason| reason.kind() != Kind::NoTask) {
            findings.push(
                FindingCode::RouteProblem.about(&status.service, format!("{url}: {problem}")),
            );
        }
    }

    findings
}
