//! The proxies, and the nginx on port 18000 behind them. All run in one folder, and use the
//! certificate in its file `pem`.

use std::{
    env, fs,
    path::Path,
    process::{Child, Command, Stdio},
};

use rustls::pki_types::CertificateDer;

use crate::common::binary;

/// A program that terminates TLS on a port, and passes the requests to nginx.
pub(crate) struct Proxy {
    pub(crate) name: &'static str,
    pub(crate) port: u16,
    command: &'static str,
}

pub(crate) const SWARM: Proxy = Proxy {
    name: "swarm",
    port: 18443,
    command: "swarmd -d state --listen-control-api control --listen-remote-api 127.0.0.1:0 \
              --engine-addr unix:///nowhere",
};

pub(crate) const OTHER_PROXIES: [Proxy; 3] = [
    Proxy { name: "HAProxy", port: 18444, command: "haproxy -f haproxy.cfg" },
    Proxy { name: "Caddy", port: 18445, command: "caddy run" },
    Proxy {
        name: "Traefik",
        port: 18446,
        command: "traefik --entrypoints.a.address=127.0.0.1:18446 \
                  --providers.file.filename=routes.yml --global.checknewversion=false",
    },
];

const NGINX_CONFIG: &str = "\
daemon off;
master_process off;
pid pid;
error_log stderr;
events { worker_connections 4096; }
http {
    access_log off;
    keepalive_requests 1000000000;
    server { listen 127.0.0.1:18000; return 200 hello; }
}
";

const HAPROXY_CONFIG: &str = "\
listen a
    mode http
    maxconn 1000
    http-reuse always
    option forwardfor
    bind 127.0.0.1:18444 ssl crt pem alpn h2,http/1.1
    server a 127.0.0.1:18000
";

const CADDY_CONFIG: &str = "\
{
    admin off
    auto_https off
}
https://localhost:18445 {
    bind 127.0.0.1
    tls pem pem
    reverse_proxy 127.0.0.1:18000 {
        transport http {
            keepalive_idle_conns_per_host 200
        }
    }
}
";

const TRAEFIK_CONFIG: &str = "\
tls: {certificates: [{certFile: pem, keyFile: pem}]}
http:
  routers: {a: {rule: Host(`localhost`), service: a, tls: {}}}
  services: {a: {loadBalancer: {servers: [{url: 'http://127.0.0.1:18000'}]}}}
";

impl Proxy {
    /// Starts the program, without waiting until it listens.
    pub(crate) fn start(&self, folder: &Path) -> Server {
        let child = shell(folder, self.command).stdout(Stdio::null()).stderr(Stdio::null()).spawn();
        Server(child.expect("a shell"))
    }
}

/// A process that is killed when this is dropped.
pub(crate) struct Server(Child);

impl Server {
    pub(crate) fn pid(&self) -> u32 {
        self.0.id()
    }
}

impl Drop for Server {
    /// Kills and reaps the process, so that it frees its port even if the benchmark panics.
    fn drop(&mut self) {
        if self.0.kill().is_ok() {
            self.0.wait().ok();
        }
    }
}

/// Writes the configurations of all servers and a new certificate with its key. Returns the
/// certificate, for clients to trust.
pub(crate) fn write_files(folder: &Path) -> CertificateDer<'static> {
    let identity = rcgen::generate_simple_self_signed(["localhost".into()]).expect("a name");
    let pem = identity.cert.pem() + &identity.signing_key.serialize_pem();

    for (name, text) in [
        ("nginx.conf", NGINX_CONFIG),
        ("haproxy.cfg", HAPROXY_CONFIG),
        ("Caddyfile", CADDY_CONFIG),
        ("routes.yml", TRAEFIK_CONFIG),
        ("pem", &pem),
    ] {
        fs::write(folder.join(name), text).expect("a file");
    }
    identity.cert.der().clone()
}

/// Waits for the daemon, and starts nginx as the service `web`, because our proxy routes only to
/// tasks. The other proxies forward to the same nginx.
pub(crate) fn deploy_backend(folder: &Path) {
    run(folder, "timeout 60 sh -c 'until swarmctl cluster inspect default; do sleep 1; done'");
    // 18080 is the port for plain HTTP, which the benchmark does not use.
    run(folder, &format!("swarmctl cluster update default --http-ports 18080,{}", SWARM.port));
    run(folder, "swarmctl secret create pem <pem");

    let route = "host=localhost,target=18000,tls=secret:pem";
    let nginx = "nginx -p $PWD -c nginx.conf";
    run(folder, &format!("swarmctl service create --name web --wait --http {route} host {nginx}"));
}

/// Runs a command line to its end, and returns its output. Panics if it fails.
pub(crate) fn run(folder: &Path, line: &str) -> String {
    let output = shell(folder, line).output().expect("a shell");
    assert!(output.status.success(), "{output:?}");
    String::from_utf8_lossy(&output.stdout).into()
}

/// Prepares a shell command that runs in `folder`, with our binaries on its `PATH` and with
/// `swarmctl` pointed at the daemon there. `exec` replaces the shell with the program, so that
/// killing the child ends the program.
fn shell(folder: &Path, line: &str) -> Command {
    let binaries = binary().with_file_name("");
    let path = format!("{}:{}", binaries.display(), env::var("PATH").unwrap_or_default());

    let mut command = Command::new("sh");
    command
        .args(["-c", &format!("exec {line}")])
        .current_dir(folder)
        .env("PATH", path)
        .env("HOME", folder)
        .env("SWARM_SOCKET", folder.join("control"));
    command
}
