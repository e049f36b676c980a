//! The *restrictions* of a route are its password and its `allow` list. This module finds those that a change removes,
//! and carries them over into the specs of an automatic rollback.

use std::net::IpAddr;

use ipnet::IpNet;

use super::route::is_wildcard_for;
use crate::{
    finding::{Finding, FindingCode},
    swarm::HttpRoute,
    wire::ServiceSpec,
};

/// The label from which a manager reads the routes of a service.
const ROUTES_LABEL: &str = "swarm.http";

impl HttpRoute {
    /// Describes the restrictions for people, such as `password, only 10.0.0.0/8`. `None` for a public route.
    pub fn restrictions(&self) -> Option<String> {
        let mut parts = Vec::new();
        if self.password_secret().is_some() {
            parts.push("password".to_owned());
        }
        if self.admits_only_own_node() {
            parts.push("only from the node itself".to_owned());
        } else if !self.allow.is_empty() {
            parts.push(format!("only {}", self.allow.join(" ")));
        }

        (!parts.is_empty()).then(|| parts.join(", "))
    }

    /// Whether this route matches all requests of another one.
    fn covers(&self, other: &Self) -> bool {
        let has_host = self.host == other.host || is_wildcard_for(&self.host, &other.host);
        let rest = other.path.strip_prefix(&self.path);

        has_host && rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    }

    fn lacks_password_of(&self, earlier: &Self) -> bool {
        earlier.password_secret().is_some() && self.password_secret().is_none()
    }

    /// Whether this route admits every client that `earlier` admits, and further ones.
    fn admits_more_than(&self, earlier: &Self) -> bool {
        !self.admits_only_own_node() && self.admits_all_of(earlier) && !earlier.admits_all_of(self)
    }

    fn admits_all_of(&self, other: &Self) -> bool {
        let is_admitted = |subnet: IpNet| self.subnets().any(|own| own.contains(&subnet));

        self.allow.is_empty() || (!other.allow.is_empty() && other.subnets().all(is_admitted))
    }

    fn subnets(&self) -> impl Iterator<Item = IpNet> {
        let single_address = |text: &str| text.parse::<IpAddr>().ok().map(IpNet::from);
        self.allow.iter().filter_map(move |text| text.parse().ok().or_else(|| single_address(text)))
    }
}

impl ServiceSpec {
    /// Replaces the routes, and leaves the targets in the task spec, so that no task is replaced.
    pub fn set_routes_only(&mut self, routes: Vec<HttpRoute>) {
        if self.http != routes {
            // The label would bring the earlier routes back.
            self.annotations.get_or_insert_default().labels.remove(ROUTES_LABEL);
            self.http = routes;
        }
    }
}

/// The route that gets the requests of an earlier one.
struct Heir<'s> {
    /// The position of its service among the specs.
    position: usize,
    route: &'s HttpRoute,
}

/// Finds the route among `specs` that passes the requests of `earlier` to a task.
fn heir<'s>(earlier: &HttpRoute, specs: impl Iterator<Item = &'s ServiceSpec>) -> Option<Heir<'s>> {
    let mut candidates = Vec::new();
    for (position, spec) in specs.enumerate() {
        let covering = spec.http.iter().filter(|route| route.covers(earlier));
        candidates.extend(covering.map(|route| Heir { position, route }));
    }

    // As in the proxy, an exact host comes before a wildcard, and a longer path before a shorter one.
    let precedence = |heir: &Heir<'_>| (heir.route.host == earlier.host, heir.route.path.len());
    candidates.into_iter().max_by_key(precedence).filter(|heir| !heir.route.is_redirect())
}

/// Names each route of the services `before` whose requests the services `after` answer with fewer restrictions.
pub fn removed(before: &[&ServiceSpec], after: &[&ServiceSpec]) -> Vec<Finding> {
    let mut findings = Vec::new();

    for earlier in before.iter().flat_map(|spec| &spec.http).filter(|route| route.is_restricted()) {
        let Some(Heir { position, route }) = heir(earlier, after.iter().copied()) else { continue };
        let service = after[position].name();
        let name = earlier.name();

        if route.lacks_password_of(earlier) {
            let statement = format!("{name} no longer asks for a password");
            let remedy = format!(
                "to keep it, give that route the option `auth` with the secret {}",
                earlier.auth_secret
            );
            findings.push(
                FindingCode::RestrictionRemoved.of_service(service, statement).with_remedy(remedy),
            );
        }
        if route.admits_more_than(earlier) {
            let statement = format!("{name} is no longer limited to {}", earlier.allow.join(" "));
            let remedy = "to keep the limit, give that route this `allow` list";
            findings.push(
                FindingCode::RestrictionRemoved.of_service(service, statement).with_remedy(remedy),
            );
        }
    }

    findings
}

/// Gives the `restored` specs those restrictions of the `present` routes that they lack, and names each such route.
pub fn keep(present: &[HttpRoute], restored: &mut [&mut ServiceSpec]) -> Vec<Finding> {
    let mut restricted = Vec::from_iter(present.iter().filter(|route| route.is_restricted()));
    // A longer path must not inherit what a shorter one gets here.
    restricted.sort_by_key(|route| std::cmp::Reverse(route.path.len()));

    let mut findings = Vec::new();
    for earlier in restricted {
        let Some(heir) = heir(earlier, restored.iter().map(|spec| &**spec)) else { continue };
        let Some(protected) = with_restrictions_of(heir.route, earlier) else { continue };

        let position = heir.position;
        let spec = &mut *restored[position];
        let mut routes = spec.http.clone();
        match routes.iter_mut().find(|route| route.name() == protected.name()) {
            Some(same) => *same = protected,
            None => routes.push(protected),
        }
        spec.set_routes_only(routes);

        let statement = format!("the rollback keeps the restrictions of {}", earlier.name());
        let finding = FindingCode::RestrictionKept.of_service(spec.name(), statement);
        findings.push(finding.with_remedy("to lift them, deploy the route without them"));
    }

    findings
}

/// Returns a route for the requests of `earlier` that works like `heir`. `None` if `heir` restricts them enough.
fn with_restrictions_of(heir: &HttpRoute, earlier: &HttpRoute) -> Option<HttpRoute> {
    let mut route = heir.clone();
    if heir.lacks_password_of(earlier) {
        route.auth_secret.clone_from(&earlier.auth_secret);
    }
    if heir.admits_more_than(earlier) {
        route.allow.clone_from(&earlier.allow);
    }
    if route == *heir {
        return None;
    }

    Some(HttpRoute { host: earlier.host.clone(), path: earlier.path.clone(), ..route })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn public(path: &str) -> HttpRoute {
        HttpRoute { host: "a.test".into(), path: path.into(), target: 80, ..Default::default() }
    }

    fn with_password(path: &str) -> HttpRoute {
        HttpRoute { auth_secret: "users".into(), ..public(path) }
    }

    fn limited_to(subnet: &str) -> HttpRoute {
        HttpRoute { allow: vec![subnet.into()], ..public("") }
    }

    fn spec(routes: &[HttpRoute]) -> ServiceSpec {
        ServiceSpec { http: routes.to_vec(), ..Default::default() }
    }

    fn removal_count(before: HttpRoute, after: HttpRoute) -> usize {
        removed(&[&spec(&[before])], &[&spec(&[after])]).len()
    }

    fn after_rollback(present: HttpRoute, restored: HttpRoute) -> Vec<HttpRoute> {
        let mut restored = spec(&[restored]);
        keep(&[present], &mut [&mut restored]);
        restored.http
    }

    #[test]
    fn removed_password_is_named() {
        assert_eq!(removal_count(with_password(""), public("")), 1);
        assert_eq!(removal_count(with_password(""), with_password("")), 0);
    }

    #[test]
    fn removed_path_is_named_only_if_another_route_gets_its_requests() {
        assert_eq!(removal_count(with_password("/admin"), public("")), 1);
        assert_eq!(removal_count(with_password("/admin"), public("/adm")), 0);
    }

    #[test]
    fn wider_allow_list_is_named_and_a_narrower_one_is_not() {
        assert_eq!(removal_count(limited_to("10.1.0.0/16"), public("")), 1);
        assert_eq!(removal_count(limited_to("10.1.0.0/16"), limited_to("10.0.0.0/8")), 1);
        assert_eq!(removal_count(limited_to("10.0.0.0/8"), limited_to("10.1.0.0/16")), 0);
    }

    #[test]
    fn name_under_localhost_is_not_opened_by_the_removal_of_its_allow_list() {
        let local = |route| HttpRoute { host: "a.localhost".into(), ..route };

        assert_eq!(removal_count(local(limited_to("10.1.0.0/16")), local(public(""))), 0);
    }

    #[test]
    fn rollback_keeps_a_restricted_path_below_a_public_route() {
        let routes = after_rollback(with_password("/admin"), public(""));

        assert_eq!(routes, [public(""), with_password("/admin")]);
    }

    #[test]
    fn rollback_ends_with_the_narrower_allow_list() {
        let narrow = || limited_to("10.1.0.0/16");
        let wide = || limited_to("10.0.0.0/8");

        assert_eq!(after_rollback(narrow(), wide()), [narrow()]);
        assert_eq!(after_rollback(wide(), narrow()), [narrow()]);
    }
}
