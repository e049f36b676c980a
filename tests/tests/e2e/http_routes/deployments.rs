//! Routes and certificates that deployments bring, and how their problems are reported.

use std::{fs, io, net::TcpListener, thread};

use serde_json::{Value, json};

use super::{GET, RoutedCluster, https_get, read_head};
use crate::{
    checks::{require, swarmctl_with_script},
    daemon::{Daemon, binary, eventually},
    monitoring::{await_text, metrics_of_alert_rules},
    volume_data::assert_has,
    volumes::await_output,
};

#[test]
fn failed_deployment_prints_no_url() {
    let cluster = RoutedCluster::start();
    let file = cluster.manager.state().with_file_name("stack.yml");
    // The program `/none` does not exist, so both deployments below fail.
    let service = "{image: host, command: [/none], x-swarm: {http: a.localhost}}";
    fs::write(&file, format!("services: {{a: {service}}}")).unwrap();

    let announces_url = |line: &str| line.contains(": https://") && !line.starts_with("Warning: ");
    for command in [
        &format!("stack deploy --wait --wait-timeout 5s -c {} s", file.display()),
        "service create --wait --wait-timeout 5s --http b.localhost host /none",
    ] {
        let said = String::from_utf8(cluster.manager.run(command).stderr).unwrap();
        assert_has(&said, "Error: ");
        assert!(!said.lines().any(announces_url), "{said}");
    }

    // Both routes exist, so there were URLs to print.
    await_output(&cluster.manager, "http ls", "https://a.localhost");
    await_output(&cluster.manager, "http ls", "https://b.localhost");
}

#[test]
fn waiting_request_follows_its_route_to_another_service() {
    let cluster = RoutedCluster::start();
    let file = cluster.manager.state().with_file_name("stack.yml");
    let deploy_as = |name: &str, replicas: u32| {
        let mut service = sample_service(0, "/");
        service["x-swarm"] = json!({"http": "host=a,tls=off"});
        service["deploy"] = json!({"replicas": replicas});

        fs::write(&file, json!({"services": {name: service}}).to_string()).expect("a file");
        cluster.manager.swarmctl(&format!("stack deploy --prune -c {} s", file.display()));
    };

    deploy_as("old", 0);
    let mut waiting = cluster.request("GET / HTTP/1.1|Host: a||");
    deploy_as("new", 1);

    assert_has(&read_head(&mut waiting), "HTTP/1.1 200");
}

#[test]
fn route_moves_to_another_stack_without_a_failed_request() {
    const REQUEST: &str = "GET / HTTP/1.1|Host: a|Connection: close||";
    let cluster = RoutedCluster::start();
    let deploy_line = |stack: &str, slot: u32| {
        let mut service = sample_service(slot, "/");
        service["x-swarm"] = json!({"http": "host=a,tls=off"});

        let file = cluster.manager.state().with_file_name(format!("{stack}.yml"));
        fs::write(&file, json!({"services": {"web": service}}).to_string()).expect("a file");
        format!("stack deploy --wait -c {} {stack}", file.display())
    };
    let page = || io::read_to_string(cluster.request(REQUEST)).expect("a response");

    cluster.manager.swarmctl(&deploy_line("old", 0));
    cluster.await_head(REQUEST, "HTTP/1.1 200");
    let deploy_new = deploy_line("new", 1);
    assert_has(&cluster.manager.refused(&deploy_new), "--take-routes");

    thread::scope(|scope| {
        scope.spawn(|| cluster.manager.swarmctl(&format!("{deploy_new} --take-routes")));

        eventually("the page of the new stack", || {
            let response = page();
            assert_has(&response, "HTTP/1.1 200");
            require(response.contains("slot 1"), response)
        });
    });
    cluster.manager.await_replicas("old_web", "1/1");
}

/// Returns a service of a compose file that answers requests below `path`. Its page contains `slot
/// N`, by which tests tell the services apart. Its certificate is in the secret `key`.
fn sample_service(slot: u32, path: &str) -> Value {
    json!({
        "image": "host",
        "command": [binary("swarmd"), "sample-http", "--host=h", format!("--slot={slot}")],
        "x-swarm": {"http": [{"host": "*.test.example", "path": path, "tls": "secret:key"}]},
    })
}

/// Deploys the stack `s` with a new self-signed certificate, and returns the certificate in PEM.
/// The page of the service `a` contains `slot 0`, and the page of `b` contains `slot 1`.
fn deploy(cluster: &RoutedCluster, path_of_a: &str, path_of_b: &str) -> String {
    let signed = rcgen::generate_simple_self_signed(["*.test.example".to_owned()]).expect("a name");
    let pem = signed.cert.pem() + &signed.signing_key.serialize_pem();
    let stack = json!({
        "services": {"a": sample_service(0, path_of_a), "b": sample_service(1, path_of_b)},
        "secrets": {"key": {"content": pem}},
    });
    let file = cluster.manager.state().with_file_name("stack.yml").display().to_string();
    fs::write(&file, stack.to_string()).expect("a file");

    let output = cluster.manager.run_words(&["stack", "deploy", "-c", &file, "s"]);
    let url_line = format!("s_a: https://*.test.example:{}", cluster.https_port);
    assert_has(&String::from_utf8_lossy(&output.stderr), &url_line);

    signed.cert.pem()
}

/// Waits until `/` is served with this certificate and the page contains `text`.
#[track_caller]
fn await_page(cluster: &RoutedCluster, certificate: &str, text: &str) {
    eventually(text, || {
        let page = https_get("127.0.0.1", cluster.https_port, "a.test.example", certificate)?;
        require(page.response.contains(text), page.response)
    });
}

#[test]
fn stack_brings_its_certificate_and_moves_a_route_and_problems_are_named() {
    let cluster = RoutedCluster::start();
    let manager = &cluster.manager;
    let port = cluster.https_port;

    // A port that is taken is reported, and opened once it is free.
    let other_program = TcpListener::bind(("127.0.0.1", port)).unwrap();
    // The first path goes to `s_a`, which answers `slot 0`, and the second to `s_b` (`slot 1`).
    let first_certificate = deploy(&cluster, "/", "/b");
    await_output(manager, "http ls", &format!("node m1: cannot listen on 127.0.0.1:{port}"));
    drop(other_program);
    manager.swarmctl("cluster update default --http-access-log");
    await_page(&cluster, &first_certificate, "slot 0");

    // One deployment lets the services swap their routes.
    let second_certificate = deploy(&cluster, "/b", "/");
    await_page(&cluster, &second_certificate, "slot 1");
    conflicting_services_are_refused(manager, port);

    // The two certificates are in the secrets `s_key` and `s_key.2`. Without the second secret, the
    // routes depend on the first again.
    manager.swarmctl("secret rm s_key.2");
    assert_has(&manager.refused("secret rm s_key"), "in use");

    old_task_keeps_its_target_until_it_is_replaced(&cluster, &first_certificate);
    task_that_does_not_listen_is_explained(&cluster);
    failed_request_is_in_the_metrics_and_the_access_log(manager);
}

/// Expects that the service `s_b` has the route `*.test.example`, with the secret `s_key` for TLS.
fn conflicting_services_are_refused(manager: &Daemon, https_port: u16) {
    for (flags, error) in [
        ("--http host=*.test.example,tls=secret:s_key", "service s_b already has the route"),
        ("--label swarm.http=*.test.example/c", "another value of tls"),
        ("--http host=c,tls=secret:none", "needs a secret none"),
        (&format!("--publish {https_port}:80"), "which the HTTP routes of service s_"),
    ] {
        assert_has(&manager.refused(&format!("service create {flags} host true")), error);
    }
}

/// Changes the target port of the route of `s_b`. Requests must still reach the old task, which
/// answers `slot 1` on the old port.
fn old_task_keeps_its_target_until_it_is_replaced(cluster: &RoutedCluster, certificate: &str) {
    // The constraint keeps the new task from starting.
    cluster.manager.swarmctl(
        "service update s_b --update-order start-first --constraint node.id==none \
         --http host=*.test.example,tls=secret:s_key,target=9",
    );
    await_page(cluster, certificate, "slot 1");
}

fn task_that_does_not_listen_is_explained(cluster: &RoutedCluster) {
    // The task binds its port without listening. If the port stayed free, the daemon of another
    // test could give it to a task that does listen.
    let script = "import os, socket, time; s = socket.socket(); \
                  s.bind(('', int(os.environ['SWARM_PORT_81']))); time.sleep(1000)";
    let line = "service create --name deaf --http host=a,tls=off,target=81 host python3 -c";
    swarmctl_with_script(&cluster.manager, line, script);

    cluster.await_head(GET, "502");
    await_output(&cluster.manager, "service explain deaf", "listens neither on port 81");
    let error_share = "100.0%";
    await_output(&cluster.manager, "top deaf", error_share);
}

/// Looks for the one request to the service `deaf`, which got a 502 in the previous step.
fn failed_request_is_in_the_metrics_and_the_access_log(manager: &Daemon) {
    let series = r#"swarm_http_requests_total{service="deaf",route="a",code="502"} 1"#;
    let page = await_text(manager, "/metrics", series);
    for name in metrics_of_alert_rules().filter(|name| name.starts_with("swarm_http_")) {
        assert_has(&page, name);
    }

    eventually("a line", || {
        let log = fs::read_to_string(manager.state().join("http-access.log")).unwrap_or_default();
        require(log.contains(r#""status":502"#), log)
    });
}
