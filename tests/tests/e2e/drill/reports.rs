//! Reads what the cluster says during an outage: in `service explain`, and through the shipped alerts.

use std::{collections::BTreeSet, fs, path, process::Command};

use serde_json::{Value, json};
use tempfile::NamedTempFile;

use super::{cluster::Cluster, outage::Outage, project::WEB_SERVICE};
use crate::{metrics, network::within};

const RULES: &str = "../docs/examples/alerts.yml";

/// The alerts that can explain an outage. Others, such as those about a disk with little space or
/// about earlier restarts, can be active while all requests succeed.
const OUTAGE_ALERTS: [&str; 9] = [
    "SwarmServiceDown",
    "SwarmServiceDegraded",
    "SwarmDataAwaited",
    "SwarmNodeDown",
    "SwarmEngineDown",
    "SwarmNodeDiskFull",
    "SwarmHttpErrors",
    "SwarmHttpProxyProblem",
    "SwarmTrafficProblem",
];

/// The fields of `service explain` that name a problem, each with a part of its value. Other
/// warnings, and the indented reasons of an update, also appear for a healthy service.
const PROBLEM_FIELDS: [(&str, &str); 7] = [
    // Only a task that does not run, or whose node has a fault, is listed with a reason.
    ("Reason", ""),
    ("Warning", "clients that connect to that node may fail"),
    ("Warning", "get traffic, but may be dead"),
    ("Warning", "has a problem on node"),
    ("Warning", "has an error on node"),
    ("Warning", "HTTP on node"),
    // A report is required only after 30 s of failures, so these belong to the present outage.
    ("Warning", "HTTP requests have failed in the last 30s"),
];

/// Checks that both `service explain` and an alert show a problem. The error says which does not.
pub(super) fn check(cluster: &Cluster, outage: &mut Outage) -> Result<(), String> {
    let pages = metrics_pages(cluster);
    let first_pages = outage.first_metrics.get_or_insert_with(|| pages.clone());

    let explanation =
        cluster.explain_database() + &cluster.query(&format!("service explain {WEB_SERVICE}"));
    if !shows_problem(&explanation) {
        return Err(format!("`service explain` shows no problem:\n{explanation}"));
    }

    let alerts = active_alerts(first_pages, &pages);
    if !OUTAGE_ALERTS.iter().any(|name| alerts.contains(*name)) {
        return Err(format!("no alert shows it; active are {alerts:?}"));
    }

    eprintln!("== the outage is reported, with {alerts:?}");
    Ok(())
}

/// Whether the output of `service explain` has a missing task, or names a problem.
pub(super) fn shows_problem(explanation: &str) -> bool {
    let mut fields = explanation.lines().filter_map(|line| line.split_once(':'));

    fields.any(|(name, value)| match name.trim_end() {
        "Running" => lacks_tasks(value),
        name => PROBLEM_FIELDS.iter().any(|(field, part)| name == *field && value.contains(*part)),
    })
}

/// Whether a count such as `2 of 3` is too low. During an update, it can also be too high.
fn lacks_tasks(count: &str) -> bool {
    let number = |text: &str| text.trim().parse::<u64>().expect("a number of tasks");
    count.split_once(" of ").is_some_and(|(running, desired)| number(running) < number(desired))
}

fn metrics_pages(cluster: &Cluster) -> Vec<String> {
    let mut pages = Vec::new();
    for (host, daemon) in cluster.hosts.nodes.iter().enumerate() {
        let addresses = metrics::addresses(daemon);
        let address = addresses["metrics"].as_str().expect("the daemon serves metrics");
        let namespace = cluster.hosts.network.file(host);
        pages.push(within(&namespace, || metrics::ask(address, "GET /metrics")));
    }
    pages
}

/// Returns the alerts whose condition holds after two scrapes of all nodes. `promtool` evaluates
/// rules only in a test, so it gets one that expects no alert, and lists those that it finds.
pub(super) fn active_alerts(earlier_pages: &[String], pages: &[String]) -> BTreeSet<String> {
    let hosts = earlier_pages.iter().zip(pages).enumerate();
    let series = hosts.flat_map(|(host, (earlier, page))| scraped_series(host, earlier, page));
    let test = json!({
        "rule_files": [path::absolute(RULES).expect("a working directory")],
        "tests": [{
            "interval": "1m",
            "input_series": Vec::from_iter(series),
            "promql_expr_test": [{ "expr": "ALERTS", "eval_time": "1m", "exp_samples": [] }],
        }],
    });
    let file = NamedTempFile::new().expect("a temporary file");
    fs::write(&file, test.to_string()).expect("a file");

    let output = Command::new("promtool").args(["test", "rules"]).arg(file.path()).output();
    let output = output.expect("promtool, of Debian's prometheus, starts");
    let said = [output.stdout, output.stderr].concat();
    let said = String::from_utf8_lossy(&said).replace('\\', "");

    let names = said.split("alertname=\"").skip(1).filter_map(|rest| rest.split('"').next());
    let names = BTreeSet::from_iter(names.map(str::to_owned));
    assert_eq!(names.is_empty(), output.status.success(), "promtool has failed: {said}");
    names
}

/// Returns our series on a page of metrics, with their earlier values and the labels that Prometheus adds.
fn scraped_series(host: usize, earlier_page: &str, page: &str) -> Vec<Value> {
    let lines = page.lines().filter(|line| line.starts_with("swarm_")).chain(["up 1"]);

    let mut scraped = Vec::new();
    for (series, value) in lines.filter_map(|line| line.rsplit_once(' ')) {
        let earlier = metrics::value(earlier_page, series).unwrap_or_default();
        let (name, own_labels) =
            series.trim_end_matches('}').split_once('{').unwrap_or((series, ""));
        let series = format!(r#"{name}{{job="swarm",instance="h{host}",{own_labels}}}"#);
        scraped.push(json!({ "series": series, "values": format!("{earlier} {value}") }));
    }
    scraped
}
