//! The manual has a row for each cause of a problem, and names the problem of each shipped alert rule.

use std::fs;

use protocol::swarm::problem::Cause;

use crate::{assert_none, root};

const PAGE: &str = "docs/reference/monitoring.md";

fn read(path: &str) -> String {
    fs::read_to_string(root().join(path)).expect("a file of the project")
}

/// Returns those of some names that the section about problems does not have between backticks.
fn missing(names: impl Iterator<Item = String>) -> Vec<String> {
    let page = read(PAGE);
    let section = page.split("\n## ").find(|section| section.starts_with("Problems\n"));
    let section = section.expect("a section about problems");

    let names = Vec::from_iter(names);
    assert!(names.len() > 20, "too few were found: the search is wrong");
    names.into_iter().filter(|name| !section.contains(&format!("`{name}`"))).collect()
}

#[test]
fn every_cause_is_explained() {
    let causes = (1..).map_while(|number| Cause::try_from(number).ok());

    let names = causes.map(|cause| cause.as_str_name().to_lowercase());
    assert_none(&format!("causes that {PAGE} lacks"), &missing(names));
}

#[test]
fn every_alert_rule_has_its_problem() {
    let rules = read("docs/examples/alerts.yml");

    let names = rules.lines().filter_map(|line| line.trim().strip_prefix("- alert: "));
    assert_none(&format!("alerts without a problem in {PAGE}"), &missing(names.map(str::to_owned)));
}
