//! What the list of problems says about routes whose tasks all run.

use std::net::TcpListener;

use super::{GET, RoutedCluster};
use crate::{
    checks::require,
    daemon::{Daemon, eventually, swarmctl},
    dashboard::Ui,
    ingress::free_port,
    metrics,
    volume_data::assert_has,
};

fn await_problem(manager: &Daemon, text: &str) -> String {
    eventually(text, || {
        let output = manager.run("cluster status");
        let status = String::from_utf8_lossy(&output.stdout).into_owned();

        require(status.contains(text) && !output.status.success(), status.clone())?;
        Ok(status)
    })
}

#[test]
fn failing_requests_and_a_taken_port_need_attention_everywhere() {
    let cluster = RoutedCluster::start();
    let manager = &cluster.manager;
    cluster.backend("--http host=a,tls=off,target=80 --constraint node.hostname==w1");

    // The listener of `backend` is closed, so the proxy reaches nobody.
    cluster.await_head(GET, " 502 ");
    assert_has(&await_problem(manager, "requests fail"), "swarmctl service explain web");

    let taken = TcpListener::bind("0.0.0.0:0").expect("a port");
    let port = taken.local_addr().expect("an address").port();
    manager.swarmctl(&format!("cluster update --http-ports {port},{}", free_port()));
    await_problem(manager, "HTTP proxy fails");

    let address = metrics::addresses(manager)["metrics"].as_str().expect("a port").to_owned();
    eventually("a series", || {
        let page = metrics::ask(&address, "GET /metrics");
        require(page.contains(r#"swarm_problem{cause="http_proxy""#), page)
    });

    let ui = Ui::start(swarmctl(&manager.socket(), &["ui"]));
    ui.await_text("/", "http proxy fails");
    assert_has(&ui.await_text("/", &format!(r#"href="http://a:{port}"#)), "swarmctl backup init");
}
