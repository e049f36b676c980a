//! The metrics of services, the usage of tasks, health probes and alert rules.

use std::process::Command;

use protocol::swarm::{GetSummaryRequest, ServiceSummary, summaries_client::SummariesClient};
use serde_json::Value;

use crate::{
    checks::require,
    daemon::{Daemon, Place, connect, eventually},
    metrics::{addresses, ask, value},
    swarm::Swarm,
};

const ALERT_RULES: &str = include_str!("../../../docs/examples/alerts.yml");

/// Returns the names of the metrics in the example alert rules, so that tests can check that a
/// daemon exports each metric.
pub(crate) fn metrics_of_alert_rules() -> impl Iterator<Item = &'static str> {
    let is_separator = |character: char| !character.is_alphanumeric() && character != '_';
    ALERT_RULES.split(is_separator).filter(|word| word.starts_with("swarm_"))
}

/// Requests a path from the metrics port of a daemon, and returns the whole response.
pub(crate) fn get(daemon: &Daemon, path: &str) -> String {
    ask(addresses(daemon)["metrics"].as_str().expect("metrics are served"), &format!("GET {path}"))
}

#[track_caller]
pub(crate) fn await_text(daemon: &Daemon, path: &str, text: &str) -> String {
    eventually(text, || {
        let page = get(daemon, path);
        if page.contains(text) { Ok(page) } else { Err(page) }
    })
}

/// Waits until the first task of `top` has this name, and uses the processor and memory.
#[track_caller]
pub(crate) fn await_busiest(manager: &Daemon, name: &str) {
    eventually("a busy task", || {
        let text = manager.try_swarmctl("top --format json")?;
        let top: Value = serde_json::from_str(&text).expect("it is JSON");
        let is_used = |sample: &Value| {
            ["nano_cpus", "memory_bytes"].iter().all(|key| sample[key].as_u64() > Some(100_000))
        };
        let first = &top["tasks"][0];
        if first["task"]["name"] == name && is_used(&first["usage"]) && is_used(&top["history"][0])
        {
            Ok(())
        } else {
            Err(text)
        }
    });
}

fn assert_metrics_of_alerts_exist(manager: &Daemon) {
    manager.swarmctl("cluster update default --backup-due 26h");
    let page = await_text(manager, "/metrics", "\nswarm_backup_due_timestamp_seconds ");

    // The tests of routes check the metrics of HTTP, and that of the import of backups checks theirs.
    let is_checked_elsewhere =
        |name: &str| name.starts_with("swarm_http_") || name == "swarm_backup_failed";
    for name in metrics_of_alert_rules().filter(|name| !is_checked_elsewhere(name)) {
        assert!(page.contains(name), "{name}");
    }
}

#[test]
fn services_have_metrics_and_tasks_their_usage() {
    let mut swarm = Swarm::of(1);
    let worker = swarm.worker(Place { metrics: true, ..Place::here("w1") });
    let manager = &swarm.managers[0];
    manager.swarmctl("network create -d overlay --subnet 10.7.0.0/28 small");
    manager.swarmctl("service create --name none --replicas 0 --network small image");
    manager.swarmctl("service create --name yearly --schedule @yearly host true");
    manager.swarmctl("service create --name web --restart-delay 1s --reserve-memory 8MiB --constraint node.role==manager host sleep 103413");
    let words = "service create --name busy --constraint node.role==worker host sh -c";
    let script = "while :; do head -c 9000000 /dev/zero | md5sum; sleep 0.5; done";
    assert!(manager.run_words(&Vec::from_iter(words.split(' ').chain([script]))).status.success());
    await_busiest(manager, "busy.1");
    manager.await_replicas("web", "1/1");
    let pid = nix::unistd::Pid::from_raw(manager.await_processes("103413", 1)[0]);
    nix::sys::signal::kill(pid, nix::sys::signal::SIGKILL).expect("it runs");

    let web = r#"{service="web",stack="",mode="replicated""#;
    await_text(manager, "/metrics", &format!("swarm_service_restarts_total{web}}} 1"));
    let page = await_text(manager, "/metrics", &format!("swarm_service_running_tasks{web}}} 1"));
    let node = format!(r#"{{node="m1",node_id="{}"}}"#, crate::swarm::node_id(manager));
    for (series, expected) in [
        (&*format!("swarm_service_desired_tasks{web}}}"), 1..2),
        (&format!(r#"swarm_service_update_state{web},state="none"}}"#), 1..2),
        (&format!("swarm_node_reserved_memory_bytes{node}"), 8 << 20..9 << 20),
        (r#"swarm_network_addresses{network="small"}"#, 13..14),
        (r#"swarm_network_used_addresses{network="small"}"#, 1..2),
        (r#"swarm_certificate_expiry_days{certificate="node"}"#, 89..91),
        (r#"swarm_certificate_expiry_days{certificate="root"}"#, 3_000..8_000),
        (r#"swarm_api_call_duration_seconds_count{method="Control/CreateService"}"#, 4..10),
        ("swarm_raft_commit_duration_seconds_count", 5..10),
        ("swarm_raft_sync_duration_seconds_count", 4..999),
    ] {
        assert!(
            value(&page, series).is_some_and(|it| expected.contains(&(it as i32))),
            "{series}: {page}"
        );
    }

    assert_metrics_of_alerts_exist(manager);
    assert_eq!(
        manager.log().matches("service has no running task").count(),
        1,
        "{}",
        manager.log()
    );
    let top = manager.swarmctl("top --sort restarts --limit 1");
    assert!(top.contains("web.1") && top.ends_with(" 1\n... and 1 more tasks\n"), "{top}");
    assert!(
        !manager.swarmctl("top --node w1").contains("web")
            && !manager.swarmctl("top web").contains("busy")
    );

    await_text(&worker, "/readyz", "HTTP/1.1 200 ");
    swarm.managers[0].kill();
    assert!(await_text(&worker, "/readyz", "no session").starts_with("HTTP/1.1 503 "));
    await_text(&worker, "/healthz", "HTTP/1.1 200 ");
}

#[test]
fn node_without_a_cluster_is_healthy_but_not_ready() {
    let mut daemon = Daemon::at(Place { metrics: true, ..Place::here("n") });
    daemon.spawn_with_words(&["--idle"]);
    assert!(await_text(&daemon, "/readyz", "no cluster").starts_with("HTTP/1.1 503 "));
    assert!(get(&daemon, "/healthz").starts_with("HTTP/1.1 200 "));
    daemon.swarmctl("cluster init");
    await_text(&daemon, "/readyz", "HTTP/1.1 200 ");
}

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs promtool: --features tests/engine")]
fn alert_rules_are_valid_and_fire() {
    for words in [
        ["check", "rules", "../docs/examples/alerts.yml"],
        ["test", "rules", "data/alerts-test.yml"],
    ] {
        let output = Command::new("promtool")
            .args(words)
            .current_dir(env!("CARGO_MANIFEST_DIR"))
            .output()
            .expect("it starts");
        assert!(output.status.success(), "{output:?}");
    }
}

/// Keeps a new alert rule from going untested. `alerts-test.yml` has the cases for `promtool`, and
/// names each alert that it expects as `{alertname="NAME"}`.
#[test]
fn every_alert_rule_fires_in_the_tests_of_the_rules() {
    let tests = include_str!("../../data/alerts-test.yml");
    let names: Vec<&str> =
        ALERT_RULES.lines().filter_map(|line| line.trim().strip_prefix("- alert: ")).collect();
    assert!(names.len() > 10, "the search finds the rules");

    for name in names {
        assert!(tests.contains(&format!("{{alertname=\"{name}\"}}")), "{name}");
    }
}

/// The summary marks a service with recent restarts as `keeps_restarting`. Here `sleep 0.3` ends
/// again and again. The update to a long sleep repairs the service, so the earlier restarts must
/// stop counting.
#[test]
fn service_keeps_restarting_until_its_spec_changes() {
    let daemon = Daemon::start();
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let summary = || runtime.block_on(summary_of_only_service(&daemon));

    daemon.swarmctl(
        "service create --name s --restart-delay 100ms --image host --command sleep --args 0.3",
    );
    eventually("a service that keeps restarting", || {
        let service = summary()?;
        require(service.keeps_restarting, format!("{service:?}"))
    });

    daemon.swarmctl("service update s --args 104701");
    eventually("a service that stays up", || {
        let service = summary()?;
        require(!service.keeps_restarting, format!("{service:?}"))
    });
}

async fn summary_of_only_service(daemon: &Daemon) -> Result<ServiceSummary, String> {
    let mut client = SummariesClient::new(connect(daemon.socket()));
    match client.get_summary(GetSummaryRequest::default()).await {
        Ok(response) => Ok(response.into_inner().services.remove(0)),
        Err(status) => Err(status.to_string()),
    }
}
