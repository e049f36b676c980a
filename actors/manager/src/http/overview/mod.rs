//! What `swarmctl http` shows and changes.

mod certificates;
mod flaws;

use std::collections::BTreeMap;

use actors_sessions::ingress::logic::http::{
    newest_secrets, password_file, serving_tasks, settings,
};
use actors_state::store::View;
use protocol::{
    http::passwords::check_file,
    objects::{Secret, Service},
    release::NodeProgram,
    swarm::{
        HttpIssuer, HttpOverview, HttpRoute, HttpRouteStatus, HttpSettings, HttpTraffic,
        ProxyStatus, RouteReason, ServiceLoad,
    },
    workload::RolloutPhase,
};

pub use self::{
    certificates::renew,
    flaws::{CertificateFlaw, CertificateInspector, FlawKind},
};
use super::logic::LOCAL_ISSUER_KEY;

/// How many nodes with problems are named.
const NODES_MAX: usize = 5;

/// Returns the service with this ID if it has routes. An empty ID selects all services with routes.
pub fn routed_services<'v>(view: &'v View, id: &str) -> Vec<&'v Service> {
    let has_routes = |service: &&Service| !service.spec.http.is_empty();
    if id.is_empty() {
        view.services().map(AsRef::as_ref).filter(has_routes).collect()
    } else {
        Vec::from_iter(view.service(&id.into()).map(AsRef::as_ref).filter(has_routes))
    }
}

/// Describes the routes of one service, or of all if the ID is empty. `proxies` has the name and
/// the answer of each listening node.
pub fn overview(
    view: &View,
    service_id: &str,
    proxies: &[(String, ProxyStatus)],
    now: i64,
) -> HttpOverview {
    let sources = OverviewSources::new(view, proxies, now);
    let local_authority: HttpIssuer = view.state(LOCAL_ISSUER_KEY).unwrap_or_default();
    let mut overview = HttpOverview { local_root: local_authority.root, ..Default::default() };

    for service in routed_services(view, service_id) {
        let tasks = serving_tasks(view, service);
        for route in &service.spec.http {
            let task_count = tasks.values().filter(|task| task.port(route).is_some()).count();
            overview.routes.push(sources.route_status(service, route, task_count as u32));
        }
        overview.traffic.push(sources.recent_traffic(service));

        // Only the overview of a single service has measurements.
        if service.id.as_str() == service_id {
            overview.measurements = sources.measurements(service);
        }
    }

    overview.routes.sort_by_cached_key(|status| status.route.as_ref().map(HttpRoute::name));
    overview.traffic.sort_by(|one, other| {
        let busiest_first = other.rate.total_cmp(&one.rate);
        busiest_first.then(one.service.cmp(&other.service))
    });

    if !overview.routes.is_empty() {
        overview.warnings = sources.node_warnings();
    }
    overview
}

/// The facts from which an overview is made.
struct OverviewSources<'a> {
    view: &'a View,
    settings: HttpSettings,
    secrets: BTreeMap<&'a str, &'a Secret>,
    /// The name and the answer of each listening node.
    proxies: &'a [(String, ProxyStatus)],
    now: i64,
}

impl<'a> OverviewSources<'a> {
    fn new(view: &'a View, proxies: &'a [(String, ProxyStatus)], now: i64) -> Self {
        Self { view, settings: settings(view), secrets: newest_secrets(view), proxies, now }
    }

    fn proxy_statuses(&self) -> impl Iterator<Item = &ProxyStatus> {
        self.proxies.iter().map(|(_node, status)| status)
    }

    /// Describes a route, with the problems of its tasks and then those of its certificate.
    fn route_status(
        &self,
        service: &Service,
        route: &HttpRoute,
        serving_tasks: u32,
    ) -> HttpRouteStatus {
        let mut status = HttpRouteStatus {
            route: Some(route.clone()),
            url: self.settings.url(route),
            service: service.name().to_owned(),
            serving_tasks,
            ..Default::default()
        };

        // A service that is autoscaled to zero has no task on purpose.
        if serving_tasks == 0 && !service.spec.is_asleep() && !route.is_redirect() {
            status.add_problem(RouteReason::no_task());
        } else if let Some(problem) = self.connection_problem(route) {
            status.add_problem(RouteReason::other(problem));
        }

        if let Some(name) = route.password_secret()
            && let Some(problem) = self.password_problem(name)
        {
            status.add_problem(RouteReason::other(problem));
        }

        self.add_certificate(&mut status, route);
        status
    }

    fn add_certificate(&self, status: &mut HttpRouteStatus, route: &HttpRoute) {
        if let Some(secret) = route.secret() {
            self.add_secret_certificate(status, route, secret);
        } else if route.has_tls() {
            self.add_automatic_certificate(status, route);
        }
    }

    /// Returns the error of the first proxy that could not connect to a task of the route.
    fn connection_problem(&self, route: &HttpRoute) -> Option<String> {
        let name = route.name();
        self.proxies.iter().find_map(|(node, proxy)| {
            let error = proxy.route_errors.get(&name)?;
            Some(format!("{error:.300} (seen by node {node})"))
        })
    }

    /// Adds up the recent traffic of a service over all proxies.
    fn recent_traffic(&self, service: &Service) -> HttpTraffic {
        let mut sum = HttpTraffic {
            service: service.name().to_owned(),
            service_id: service.id.to_string(),
            ..Default::default()
        };
        for proxy in self.proxy_statuses() {
            if let Some(traffic) = proxy.recent.get(service.id.as_str()) {
                sum.add(traffic);
            }
        }
        sum
    }

    /// Returns lines of text that explain the leader's decisions to an operator: how the requests to canaries compare
    /// with those to the old tasks, and the load that the autoscaler sees.
    fn measurements(&self, service: &Service) -> Vec<String> {
        let loads = self.proxy_statuses().filter_map(|proxy| proxy.loads.get(service.id.as_str()));
        let load = ServiceLoad::sum(loads, service.update_iteration);

        let mut lines = Vec::new();
        if let RolloutPhase::Trial(_) = service.rollout_phase() {
            lines.push(load.comparison());
        }
        if service.spec.is_autoscaled() {
            lines.push(format!("{:.2} concurrent requests in the last 30s", load.concurrent));
        }
        lines
    }

    /// Returns warnings about the nodes that should serve routes and do not.
    fn node_warnings(&self) -> Vec<String> {
        let mut warnings = Vec::new();
        for (node, proxy) in self.proxies {
            if !proxy.error.is_empty() {
                warnings.push(format!("HTTP on node {node}: {:.300}", proxy.error));
            }
            if let Some(dns) = proxy.dns.as_ref().filter(|dns| !dns.error.is_empty()) {
                warnings.push(format!("DNS for wildcards on node {node}: {:.300}", dns.error));
            }
            if !proxy.balancer_without_header.is_empty() {
                warnings.push(format!(
                    "HTTP on node {node}: {:.45} is refused, because it sends no PROXY header; turn \
                     the protocol on there, also for its health checks",
                    proxy.balancer_without_header
                ));
            }
            if !proxy.untrusted_proxy.is_empty() {
                warnings.push(format!(
                    "HTTP on node {node}: {:.45} forwards HTTPS requests as plain HTTP, so its visitors \
                     get a redirect loop; if it is your CDN or balancer, have it use HTTPS, or add it \
                     to --http-trusted-proxies",
                    proxy.untrusted_proxy
                ));
            }
        }

        warnings.extend(self.nodes_without_proxy());

        // Warnings beyond the limit are replaced by a line with their count, unless that line would replace only one.
        if warnings.len() > NODES_MAX + 1 {
            let others = warnings.split_off(NODES_MAX).len();
            warnings.push(format!("{others} more nodes have problems with HTTP"));
        }

        if self.proxies.is_empty() {
            let warning =
                "no node serves HTTP routes: check --http-nodes of `swarmctl cluster update`";
            warnings.push(warning.to_owned());
        }
        warnings
    }

    fn password_problem(&self, name: &str) -> Option<String> {
        match password_file(self.secrets.get(name).copied()) {
            Err(why) => Some(format!("no one can log in, because the secret {name} {why}")),
            Ok(text) => {
                let why = check_file(text.as_bytes()).err()?;
                Some(format!("a user cannot log in, because the secret {name} {why}"))
            }
        }
    }

    /// Returns a warning for each selected node that runs Docker or a retired `swarmd`.
    fn nodes_without_proxy(&self) -> Vec<String> {
        let mut warnings = Vec::new();
        for node in self.view.nodes().filter(|node| self.settings.selects(node)) {
            let Some(description) = &node.description else { continue };
            let remedy = match description.program() {
                NodeProgram::Docker => "run swarmd there",
                NodeProgram::RETIRED => "upgrade it",
                NodeProgram::Unknown | NodeProgram::Swarmd(_) => continue,
            };

            warnings.push(format!(
                "HTTP on node {:.64}: {:.64} serves no routes; {remedy}, or exclude it with \
                 --http-nodes",
                description.hostname,
                description.version()
            ));
        }
        warnings
    }
}
