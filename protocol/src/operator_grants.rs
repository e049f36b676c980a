//! The projects, hosts and ports that an admin gives to an operator, and their notations.
//!
//! A *pattern* is the name of a project, or the beginning of such names followed by `*`.

use std::ops::RangeInclusive;

use crate::swarm::{HttpRoute, OperatorGrants, SharedKind};

/// How many projects, hosts and ports an operator can be given, and with how many projects an object can be shared.
pub const GRANTS_MAX: usize = 200;

/// The longest name of a project.
const PATTERN_BYTES_MAX: usize = 61;

/// Checks a pattern as a user writes it.
pub fn parse_pattern(text: &str) -> Result<String, &'static str> {
    let start = text.strip_suffix('*').unwrap_or(text);
    let is_word = start.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte));

    if is_word && (1..=PATTERN_BYTES_MAX).contains(&start.len()) {
        return Ok(text.to_owned());
    }
    Err("expected the name of a project, or its beginning followed by *, as in 'shop-pr-*'")
}

/// Returns a host in the spelling that routes have.
pub fn parse_host(text: &str) -> Result<String, &'static str> {
    let host = text.parse::<HttpRoute>().ok().map(|route| route.host);

    host.filter(|host| host.eq_ignore_ascii_case(text))
        .ok_or("expected a host name, such as shop.example.com or '*.example.com'")
}

/// Reads `PORT` or `FIRST-LAST`.
pub fn parse_ports(text: &str) -> Result<RangeInclusive<u16>, &'static str> {
    let (first, last) = text.split_once('-').unwrap_or((text, text));

    match (first.parse(), last.parse()) {
        (Ok(first @ 1..), Ok(last)) if first <= last => Ok(first..=last),
        _ => Err("expected a port such as 8080, or a range such as 8000-8099"),
    }
}

/// Whether a pattern stands for a project.
pub fn matches(pattern: &str, project: &str) -> bool {
    match pattern.strip_suffix('*') {
        Some(start) => !project.is_empty() && project.starts_with(start),
        None => !project.is_empty() && project == pattern,
    }
}

impl SharedKind {
    pub fn noun(self) -> &'static str {
        match self {
            Self::SharedNetwork => "network",
            Self::SharedVolume => "volume",
            Self::SharedSecret => "secret",
            Self::SharedConfig => "config",
            Self::SharedImage => "image",
        }
    }
}

impl OperatorGrants {
    pub fn has_project(&self, project: &str) -> bool {
        self.projects.iter().any(|pattern| matches(pattern, project))
    }

    /// Whether it has any of the projects for which a pattern stands.
    pub fn overlaps(&self, pattern: &str) -> bool {
        let start = |pattern: &str| pattern.trim_end_matches('*').to_owned();

        self.projects
            .iter()
            .any(|own| matches(own, &start(pattern)) || matches(pattern, &start(own)))
    }

    /// Whether it has been given a host, by its name or by a wildcard above it.
    pub fn has_host(&self, host: &str) -> bool {
        self.hosts.iter().any(|granted| match granted.strip_prefix('*') {
            Some(domain) => host.ends_with(domain),
            None => granted == host,
        })
    }

    pub fn has_port(&self, port: u32) -> bool {
        let mut ranges = self.ports.iter().flat_map(|text| parse_ports(text));

        u16::try_from(port).is_ok_and(|port| ranges.any(|range| range.contains(&port)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn grants() -> OperatorGrants {
        OperatorGrants {
            projects: vec!["shop".into(), "shop-pr-*".into()],
            hosts: vec!["shop.test".into(), "*.preview.test".into()],
            ports: vec!["8000-8099".into(), "25".into()],
        }
    }

    #[test]
    fn name_of_a_project_is_no_prefix() {
        assert!(["shop", "shop-pr-17"].iter().all(|project| grants().has_project(project)));
        assert!(
            !["shop_a", "shop-staging", "Shop", "sho", ""]
                .iter()
                .any(|project| grants().has_project(project))
        );
    }

    #[test]
    fn patterns_overlap_if_one_project_can_match_both() {
        assert!(
            ["shop", "sh*", "shop-pr-1", "shop-pr-1*", "shop-*"]
                .iter()
                .all(|pattern| grants().overlaps(pattern))
        );
        assert!(
            !["sho", "shop_*", "shop-staging", "blog*"]
                .iter()
                .any(|pattern| grants().overlaps(pattern))
        );
    }

    #[test]
    fn wildcard_grants_the_names_below_its_domain() {
        assert!(
            ["shop.test", "a.preview.test", "a.b.preview.test", "*.preview.test"]
                .iter()
                .all(|host| grants().has_host(host))
        );
        assert!(
            !["preview.test", "apreview.test", "www.shop.test", "*.test"]
                .iter()
                .any(|host| grants().has_host(host))
        );
    }

    #[test]
    fn ports_are_granted_singly_or_in_ranges() {
        assert_eq!(
            [25, 26, 8000, 8099, 8100, 65_561].map(|port| grants().has_port(port)),
            [true, false, true, true, false, false]
        );
    }

    #[test]
    fn malformed_grants_are_refused() {
        assert!(
            ["*", "", "a*b", "*a", "a b", "a**"].iter().all(|text| parse_pattern(text).is_err())
        );
        assert!(
            ["a.test/path", "a.test:80", "*", "host=a.test", ""]
                .iter()
                .all(|text| parse_host(text).is_err())
        );
        assert!(["0", "9-8", "65536", "1-", "-", ""].iter().all(|text| parse_ports(text).is_err()));
    }
}
