//! HTTP routes to containers on three hosts, with certificates from Pebble, an ACME authority for
//! tests. The hosts are the machines `0..CLIENT`, and the machine `CLIENT` is outside the cluster.

use std::{
    fs,
    path::Path,
    process::{Child, Command, Stdio},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    thread,
    time::Duration,
};

use serde_json::json;

use super::{CLIENT, Hosts};
use crate::{
    checks::{require, swarmctl_with_script},
    daemon::{Daemon, eventually},
    docker_engine::IMAGE,
    http_routes::{HttpsPage, https_get},
    network::{Network, within},
    volume_data::assert_has,
    volumes::await_output,
};

const HOST: &str = "shop.example.com";

/// The host to which Pebble's name server resolves all names, so the authority sends its challenges
/// there.
const CHALLENGED_HOST: usize = 2;

/// The authority and its name server, on the machine of the client. Dropping it ends both.
pub(crate) struct Pebble {
    processes: Vec<Child>,
}

impl Pebble {
    /// Starts the name server, which listens on port 8053, and the authority that queries it.
    pub(crate) fn start(network: &Network, folder: &Path) -> Self {
        Self::write_config(network, folder);

        // The empty flags turn off the answers to challenges, which must come from the cluster.
        let flags = format!(
            "-http01= -https01= -tlsalpn01= -defaultIPv6= -defaultIPv4={}",
            network.host(CHALLENGED_HOST)
        );
        let name_server = Self::spawn(network, folder, "pebble-challtestsrv", &flags);
        let mut pebble = Self::with_resolver(network, folder, "127.0.0.1:8053");
        pebble.processes.push(name_server);
        pebble
    }

    /// Starts only the authority, whose configuration is written.
    pub(super) fn with_resolver(network: &Network, folder: &Path, address: &str) -> Self {
        let flags = format!("-config=config -dnsserver={address}");

        Self { processes: vec![Self::spawn(network, folder, "pebble", &flags)] }
    }

    /// Returns its root certificate, which it serves on its management port.
    pub(super) fn root(network: &Network) -> String {
        eventually("the authority", || curl(network, "https://127.0.0.1:15000/roots/0"))
    }

    /// Writes the configuration, and the certificate `own.crt` with which the authority serves its
    /// API.
    pub(super) fn write_config(network: &Network, folder: &Path) {
        let own = rcgen::generate_simple_self_signed([network.host(CLIENT)]).expect("a name");
        fs::write(folder.join("own.crt"), own.cert.pem()).expect("a file");
        fs::write(folder.join("own.key"), own.signing_key.serialize_pem()).expect("a file");

        let config = json!({"pebble": {
            "listenAddress": ":14000",
            "managementListenAddress": ":15000",
            "certificate": "own.crt",
            "privateKey": "own.key",
            "httpPort": 80,
            "tlsPort": 443,
        }});
        fs::write(folder.join("config"), config.to_string()).expect("a file");
    }

    /// Starts one of Pebble's programs on the client machine. By default Pebble delays validations,
    /// reuses authorizations and rejects nonces at random, which the variables turn off.
    fn spawn(network: &Network, folder: &Path, program: &str, flags: &str) -> Child {
        let mut command = Command::new(program);
        command.args(flags.split(' ')).current_dir(folder).stdout(Stdio::null());
        command.envs([
            ("PEBBLE_VA_NOSLEEP", "1"),
            ("PEBBLE_AUTHZREUSE", "0"),
            ("PEBBLE_WFE_NONCEREJECT", "0"),
        ]);

        within(&network.file(CLIENT), || command.spawn()).expect("pebble is installed")
    }
}

impl Drop for Pebble {
    /// Kills and reaps both programs, which would otherwise outlive the test.
    fn drop(&mut self) {
        for process in &mut self.processes {
            if process.kill().is_ok() {
                process.wait().ok();
            }
        }
    }
}

/// A client outside the cluster that trusts only the root of the authority.
struct Browser {
    network: Arc<Network>,
    root: String,
}

impl Browser {
    /// Requests the page through the proxy of one host.
    fn get(&self, host: usize) -> Result<HttpsPage, String> {
        let ip = self.network.host(host);
        within(&self.network.file(CLIENT), || https_get(&ip, 443, HOST, &self.root))
    }

    /// Requests the page through each host in turn until `is_done` is set. Returns the errors.
    fn request_until(&self, is_done: &AtomicBool) -> Vec<String> {
        let mut errors = Vec::new();
        for host in (0..CLIENT).cycle() {
            if is_done.load(Relaxed) {
                break;
            }
            thread::sleep(Duration::from_millis(20));
            if let Err(error) = self.get(host) {
                errors.push(error);
            }
        }
        errors
    }
}

/// Runs `curl` on the client without checking certificates, and returns its output.
fn curl(network: &Network, line: &str) -> Result<String, String> {
    let output = within(&network.file(CLIENT), || {
        Command::new("curl").args(["-ksSf", "--noproxy", "*"]).args(line.split(' ')).output()
    });
    let output = output.expect("curl is installed");
    if output.status.success() {
        Ok(String::from_utf8_lossy(&output.stdout).into())
    } else {
        Err(format!("{output:?}"))
    }
}

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs a Docker Engine: --features tests/engine")]
fn certificate_is_issued_and_no_request_fails() {
    let mut hosts = Hosts::start();
    let folder = tempfile::tempdir().unwrap();
    let _pebble = Pebble::start(&hosts.network, folder.path());
    let root = Pebble::root(&hosts.network);
    let browser = Browser { network: hosts.network.clone(), root };

    create_web_service(hosts.manager());
    let certificate = obtain_certificate_without_port_80(&hosts, &browser, folder.path());
    proxy_speaks_http_2(&hosts);

    let is_done = AtomicBool::new(false);
    thread::scope(|scope| {
        let load = scope.spawn(|| browser.request_until(&is_done));
        // The steps have a thread of their own, so that the load also ends if one of them panics.
        let steps = scope.spawn(|| {
            renew_certificate(hosts.manager(), &browser, &certificate);
            hosts.manager().swarmctl("node drain h2");
            hosts.manager().swarmctl("service update web --force --wait");
            proxies_serve_while_all_daemons_restart(&mut hosts, &browser);
        });
        let outcome = steps.join();
        is_done.store(true, Relaxed);

        let errors = load.join().unwrap();
        assert!(errors.is_empty(), "{errors:?}");
        outcome.expect("all steps succeed");
    });
}

/// Creates three containers behind the route of [`HOST`]. Updates start the new tasks first, so
/// that no request has to fail. The trap lets the shell stop at once: as process 1 it would ignore
/// SIGTERM.
fn create_web_service(manager: &Daemon) {
    let line = format!(
        "service create --name web --replicas 3 --http {HOST}:81 --update-order start-first \
         --update-monitor 100ms {IMAGE} sh -c"
    );
    let script = "echo page >/index.html; trap exit TERM; httpd -f -p 81 -h / & wait";
    swarmctl_with_script(manager, &line, script);
}

/// Turns ACME on while port 80 is blocked. The challenge HTTP-01 fails, so the next attempt uses
/// TLS-ALPN-01. Returns the certificate of the first host once the browser trusts every host.
fn obtain_certificate_without_port_80(hosts: &Hosts, browser: &Browser, folder: &Path) -> Vec<u8> {
    let manager = hosts.manager();
    let rule = "INPUT -p tcp --dport 80 -j REJECT";
    hosts.network.run(CHALLENGED_HOST, &format!("iptables -I {rule}"));

    manager.swarmctl(&format!(
        "cluster update default --acme https://{}:14000/dir --acme-ca {}/own.crt",
        hosts.network.host(CLIENT),
        folder.display()
    ));
    await_output(manager, "http ls", "connection refused");

    // A requested renewal starts the next attempt at once, without the back-off after the failure.
    manager.swarmctl(&format!("http renew {HOST}"));
    manager.await_replicas("web", "3/3");
    let [page, ..] = [0, 1, 2].map(|host| eventually("a trusted page", || browser.get(host)));

    hosts.network.run(CHALLENGED_HOST, &format!("iptables -D {rule}"));
    page.certificate
}

fn proxy_speaks_http_2(hosts: &Hosts) {
    let line = format!("-i --resolve {HOST}:443:{} https://{HOST}", hosts.network.host(1));
    assert_has(&curl(&hosts.network, &line).expect("a page"), "HTTP/2 200");
}

/// Requests a renewal, which uses HTTP-01 again, and waits until a proxy serves the new
/// certificate.
fn renew_certificate(manager: &Daemon, browser: &Browser, old: &[u8]) {
    manager.swarmctl(&format!("http renew {HOST}"));
    eventually("another certificate", || {
        require(browser.get(1)?.certificate != old, "the old one")
    });
}

/// The proxies are companion processes, so they keep their routes and certificates while no daemon
/// runs.
fn proxies_serve_while_all_daemons_restart(hosts: &mut Hosts, browser: &Browser) {
    hosts.nodes.iter_mut().for_each(Daemon::kill);
    for host in 0..CLIENT {
        // `create_web_service` has written the word `page` to `index.html`.
        assert_has(&browser.get(host).expect("the proxy runs").response, "page");
    }

    hosts.nodes[0].launch();
    hosts.nodes[1..].iter_mut().for_each(Daemon::spawn);
    // All three daemons are back once they take part in a check.
    await_output(hosts.manager(), "network check ingress", "OK: 3 machines");
}
