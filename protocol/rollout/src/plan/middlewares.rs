//! Finds the services whose own routes bypass the checks that their labels ask Traefik to make.

use std::collections::BTreeMap;

use protocol::{
    finding::{Finding, FindingCode},
    wire::ServiceSpec,
};

/// The types of Traefik's middlewares that admit every request.
const OPEN_TYPES: [&str; 11] = [
    "addprefix",
    "buffering",
    "compress",
    "errors",
    "headers",
    "redirectregex",
    "redirectscheme",
    "replacepath",
    "replacepathregex",
    "retry",
    "stripprefix",
];

pub const STATEMENT: &str =
    "its routes do not pass Traefik, so the middlewares in its labels have no effect";

pub const REMEDY: &str = "set `auth` and `allow` on the routes that need them, and then delete the \
    labels for Traefik; or give the routes to a proxy of your own";

/// Names a service that has both routes and middlewares. That is a harm if the change newly bypasses a check.
pub fn of_change(deployed: Option<&ServiceSpec>, wanted: &ServiceSpec) -> Option<Finding> {
    let labels = &wanted.container()?.labels;
    if wanted.http.is_empty() || used_middlewares(labels).next().is_none() {
        return None;
    }

    let finding =
        FindingCode::MiddlewareBypassed.of_service(wanted.name(), STATEMENT).with_remedy(REMEDY);
    let is_new = bypasses_check(wanted) && !deployed.is_some_and(bypasses_check);
    Some(if is_new { finding.as_harm() } else { finding })
}

/// Whether a service has a public route, and a middleware that may turn requests away.
pub fn bypasses_check(spec: &ServiceSpec) -> bool {
    let Some(container) = spec.container() else { return false };

    let has_public_route =
        spec.http.iter().any(|route| !route.is_restricted() && !route.is_redirect());
    has_public_route
        && used_middlewares(&container.labels).any(|name| !is_open(name, &container.labels))
}

/// Returns the names in labels such as `traefik.http.routers.web.middlewares=gzip,sso@file`.
fn used_middlewares(labels: &BTreeMap<String, String>) -> impl Iterator<Item = &str> {
    let lists = labels
        .iter()
        .filter(|(key, _)| key.starts_with("traefik.") && key.ends_with(".middlewares"));

    lists.flat_map(|(_, list)| list.split(',')).map(|name| name.trim().trim_end_matches("@docker"))
}

/// Whether these labels define a middleware with one of the [`OPEN_TYPES`].
fn is_open(middleware: &str, labels: &BTreeMap<String, String>) -> bool {
    let prefix = format!("traefik.http.middlewares.{middleware}.");
    let options = labels.keys().filter_map(|key| key.strip_prefix(&prefix));

    let mut types = options.filter_map(|option| option.split('.').next());
    types.any(|name| OPEN_TYPES.contains(&name.to_lowercase().as_str()))
}

#[cfg(test)]
mod tests {
    use protocol::{
        swarm::HttpRoute,
        wire::{ContainerSpec, TaskSpec, task_spec::Runtime},
    };

    use super::*;

    /// Returns a service with a public route. Its labels define the middleware `gzip`, and use these middlewares.
    fn routed(middlewares: &str) -> ServiceSpec {
        let labels = [
            ("traefik.http.middlewares.gzip.compress".into(), "true".into()),
            ("traefik.http.routers.a.middlewares".into(), middlewares.into()),
        ];
        let container = ContainerSpec { labels: labels.into(), ..Default::default() };
        let runtime = Some(Runtime::Container(container));

        ServiceSpec {
            task: Some(TaskSpec { runtime, ..Default::default() }),
            http: vec![HttpRoute { host: "a.test".into(), target: 80, ..Default::default() }],
            ..Default::default()
        }
    }

    #[test]
    fn route_beside_a_check_is_a_harm_only_at_first() {
        let guarded = routed("gzip, sso@file");

        assert!(of_change(None, &guarded).unwrap().is_harm);
        assert!(!of_change(Some(&guarded), &guarded).unwrap().is_harm);
    }

    #[test]
    fn middleware_that_admits_everybody_gets_only_a_warning() {
        assert!(!of_change(None, &routed("gzip@docker")).unwrap().is_harm);
    }

    #[test]
    fn restricted_route_gets_only_a_warning() {
        let mut restricted = routed("sso");
        restricted.http[0].allow = vec!["10.0.0.0/8".into()];

        assert!(!of_change(None, &restricted).unwrap().is_harm);
    }
}
