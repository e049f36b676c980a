//! The problems of HTTP routes: proxies that cannot serve, requests that fail, and certificates.

use std::collections::BTreeSet;

use actors_sessions::ingress::logic::http::settings;
use problems::{Draft, explain_remedy, failed_requests, has_many_failures, is_bad, subject};
use protocol::{
    objects::Service,
    swarm::{
        HttpTraffic, NodeSummary, NodeVitals, Problem, ProxyStatus, ServiceSummary,
        problem::{Cause, Severity},
    },
};

use super::{ProblemFacts, problems_of};
use crate::http::overview::{CertificateFlaw, CertificateInspector, FlawKind};

pub(super) fn problems(facts: &ProblemFacts<'_>, earlier: &[Problem]) -> Vec<Problem> {
    let routed = Vec::from_iter(facts.summary.services.iter().filter_map(|summary| {
        let service = facts.view.service(&summary.id.as_str().into())?;
        (!service.spec.http.is_empty()).then_some((summary, &**service))
    }));
    if routed.is_empty() {
        return Vec::new();
    }

    let proxies = Vec::from_iter(
        facts
            .nodes_with_vitals()
            .filter_map(|(node, vitals)| Some((node.name.clone(), vitals.proxy.clone()?))),
    );

    let mut found = failed_proxies(facts);
    found.extend(missing_proxy(facts));

    for (summary, service) in &routed {
        let is_known_to_be_down = problems_of(earlier, &summary.id)
            .any(|problem| problem.cause() == Cause::ServiceHealth && is_bad(problem));

        if !is_known_to_be_down {
            found.extend(failing_service(summary, service, &proxies));
        }
    }
    found.extend(flawed_certificates(facts, &routed, &proxies));
    found
}

fn failed_proxies(facts: &ProblemFacts<'_>) -> Vec<Problem> {
    let of_node = |(node, vitals): (&NodeSummary, &NodeVitals)| {
        Some(proxy_fault(vitals.proxy.as_ref()?)?.about(subject::node(node)))
    };
    facts.nodes_with_vitals().filter_map(of_node).collect()
}

/// Returns the worst fault of a proxy.
fn proxy_fault(proxy: &ProxyStatus) -> Option<Draft> {
    let ProxyStatus { error, balancer_without_header, untrusted_proxy, .. } = proxy;
    let draft = |severity, condition, reason, remedy: &str| Draft {
        cause: Cause::HttpProxy,
        severity,
        condition,
        reason,
        remedy: remedy.to_owned(),
    };

    if !error.is_empty() {
        let remedy = "remove that obstacle, or choose other ports or nodes with --http-ports and \
                      --http-nodes of `swarmctl cluster update`";
        return Some(draft(Severity::Bad, "HTTP proxy fails", error.clone(), remedy));
    }
    if !balancer_without_header.is_empty() {
        let reason =
            format!("{balancer_without_header} is refused, because it sends no PROXY header");
        let remedy = "turn the protocol on there, also for its health checks";
        return Some(draft(Severity::Warning, "balancer refused", reason, remedy));
    }
    // Any visitor can claim to be a proxy, so this must raise no alarm.
    if !untrusted_proxy.is_empty() {
        let reason =
            format!("{untrusted_proxy} forwards HTTPS as plain HTTP, and gets a redirect loop");
        let remedy =
            "if it is your CDN or balancer, have it use HTTPS, or add it to --http-trusted-proxies";
        return Some(draft(Severity::Advice, "untrusted proxy", reason, remedy));
    }
    None
}

fn missing_proxy(facts: &ProblemFacts<'_>) -> Option<Problem> {
    let settings = settings(facts.view);
    if facts.view.nodes().any(|node| settings.selects(node)) {
        return None;
    }

    let draft = Draft {
        cause: Cause::HttpProxy,
        severity: Severity::Bad,
        condition: "no HTTP proxy",
        reason: "no node serves the HTTP routes".to_owned(),
        remedy: "correct --http-nodes of `swarmctl cluster update`".to_owned(),
    };
    Some(draft.about(subject::cluster()))
}

/// Reports a service whose tasks run, and many of whose requests fail.
fn failing_service(
    summary: &ServiceSummary,
    service: &Service,
    proxies: &[(String, ProxyStatus)],
) -> Option<Problem> {
    let statuses = || proxies.iter().map(|(_node, status)| status);

    let mut traffic = HttpTraffic::default();
    for recent in statuses().filter_map(|status| status.recent.get(&summary.id)) {
        traffic.add(recent);
    }
    let mut reason = failed_requests(&traffic).filter(|_| has_many_failures(&traffic))?;

    let route_names = Vec::from_iter(service.spec.http.iter().map(|route| route.name()));
    let mut errors = statuses().flat_map(|status| &status.route_errors);
    if let Some((_, error)) = errors.find(|(name, _)| route_names.contains(name)) {
        reason += &format!("; {error}");
    }

    let draft = Draft {
        cause: Cause::HttpErrors,
        severity: Severity::Bad,
        condition: "requests fail",
        reason,
        remedy: explain_remedy(summary),
    };
    Some(draft.about(subject::service(summary)))
}

fn flawed_certificates(
    facts: &ProblemFacts<'_>,
    routed: &[(&ServiceSummary, &Service)],
    proxies: &[(String, ProxyStatus)],
) -> Vec<Problem> {
    let inspector = CertificateInspector::new(facts.view, proxies, facts.now);

    let mut seen_hosts = BTreeSet::new();
    let mut found = Vec::new();
    for (summary, service) in routed {
        for route in service.spec.http.iter().filter(|route| route.has_tls()) {
            if seen_hosts.insert(&route.host)
                && let Some(flaw) = inspector.flaw(route)
            {
                found.push(describe_flaw(flaw).about(subject::host(&route.host, &summary.stack)));
            }
        }
    }
    found
}

fn describe_flaw(flaw: CertificateFlaw) -> Draft {
    let (severity, condition) = match flaw.kind {
        FlawKind::Expired => (Severity::Bad, "certificate expired"),
        FlawKind::Failing => (Severity::Warning, "certificate fails"),
        FlawKind::Harmless => (Severity::Advice, "certificate"),
    };

    Draft {
        cause: Cause::HostCertificate,
        severity,
        condition,
        reason: flaw.text,
        remedy: "see `swarmctl http ls`".to_owned(),
    }
}
