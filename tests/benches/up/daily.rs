//! The daily steps with a project of four small services, on one server for each tool.

use std::{
    fs,
    io::{self, Read, Write},
    net::{SocketAddr, TcpStream},
    path::Path,
    thread,
    time::Duration,
};

use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};

use crate::{
    MANAGER, ROUNDS, Round, common::now, hosts::Hosts, machines::within, print_median, run,
};

/// The override files of the two projects. Compose opens the port of a site before its health check passes, and we after.
pub(crate) const PLAIN_SITE: &str = "services: {}";
pub(crate) const CHECKED_SITE: &str =
    "services: {web: {healthcheck: {test: busybox wget -qO- 127.0.0.1, interval: 5s}}}";

/// The same project, whose database has no volume.
pub(crate) const CHECKED_SITE_WITHOUT_DATA: &str = "services:
    web: {healthcheck: {test: busybox wget -qO- 127.0.0.1, interval: 5s}}
    db: {volumes: !reset []}";

const COMPOSE_HOST: usize = 1;
const VISITOR_HOST: usize = 2;

/// The pause between two requests to the site, and the time that each may take to connect.
const PROBE_INTERVAL: Duration = Duration::from_millis(20);
const READ_TIMEOUT: Duration = Duration::from_millis(200);
const ANSWER_TIMEOUT: Duration = Duration::from_secs(120);

/// The pause before each step, in which the previous one ends its work in the background.
const REST: Duration = Duration::from_secs(1);

/// Takes a step, and returns the time that counts.
type Step = fn(&Server<'_>) -> Duration;

pub(crate) const FIRST_UP: [(&str, Step); 1] = [("first up, until it returns", |server| {
    server.set_variables(1, "5s");
    server.time("up -d --wait")
})];

pub(crate) const STEPS: [(&str, Step); 9] = [
    ("first up, until the site answers", |server| server.time_arrival(1)),
    ("changed variable, until the new version answers", |server| server.time_arrival(2)),
    // Compose looks at the health of a dependency only after half a second.
    ("run --rm, with a dependency", |server| server.time("run --rm -T web busybox true")),
    ("run --rm --no-deps", |server| server.time("run --rm -T --no-deps worker busybox true")),
    ("crash, until the site answers", |server| server.time_recovery(2)),
    ("restart, with a port", |server| server.time("restart web")),
    ("restart, without a port", |server| server.time("restart worker")),
    ("update with a check every 30 s, until up returns", |server| {
        server.set_variables(2, "30s");
        server.time("up -d --wait")
    }),
    ("down", |server| server.time("down")),
];

pub(crate) struct Server<'a> {
    hosts: &'a Hosts,
    host: usize,
    program: &'static str,
    folder: &'a Path,
}

/// Compares the steps. `overrides` is the text of an override file.
pub(crate) fn compare_steps(steps: &[(&str, Step)], overrides: &str) {
    let hosts = Hosts::start(1);
    let folder = tempfile::tempdir().expect("a folder");
    fs::write(folder.path().join("compose.yml"), include_str!("daily.yml")).expect("a file");
    fs::write(folder.path().join("compose.override.yml"), overrides).expect("a file");
    let ours = Server { hosts: &hosts, host: MANAGER, program: "swarmctl", folder: folder.path() };
    let compose = Server { host: COMPOSE_HOST, program: "docker-compose", ..ours };

    let mut rounds = Vec::from_iter(steps.iter().map(|_| Vec::new()));
    for _ in 0..ROUNDS {
        for ((_, step), of_step) in steps.iter().zip(&mut rounds) {
            of_step.push(Round { ours: ours.take(*step), peer: compose.take(*step) });
        }

        ours.time("down --volumes --yes");
        compose.time("down --volumes");
    }

    for ((name, _), of_step) in steps.iter().zip(rounds) {
        print_median(name, "Compose", of_step);
    }
}

impl Server<'_> {
    fn take(&self, step: Step) -> f64 {
        thread::sleep(REST);
        step(self).as_secs_f64()
    }

    fn set_variables(&self, version: u32, interval: &str) {
        let text = format!("VERSION={version}\nINTERVAL={interval}\n");
        fs::write(self.folder.join(".env"), text).expect("a file");
    }

    fn time(&self, line: &str) -> Duration {
        let began = now();
        run(self.hosts, self.host, self.folder, &format!("{} {line}", self.program));
        began.elapsed()
    }

    fn time_arrival(&self, version: u32) -> Duration {
        self.set_variables(version, "5s");

        thread::scope(|scope| {
            scope.spawn(|| self.time("up -d --wait"));
            self.time_until(|| self.serves(version))
        })
    }

    fn time_recovery(&self, version: u32) -> Duration {
        let container = self.hosts.container(self.host, "web").expect("it runs");
        let inspect = format!("inspect --format {{{{.State.Pid}}}} {container}");
        let pid = self.hosts.docker(self.host, &inspect).parse().expect("a number");
        assert!(pid > 1, "it has a process");

        kill(Pid::from_raw(pid), Signal::SIGKILL).expect("it is killed");
        self.time_until(|| !self.serves(version)) + self.time_until(|| self.serves(version))
    }

    /// Repeats a probe on the visitor's machine until it succeeds.
    fn time_until(&self, probe: impl Fn() -> bool + Sync) -> Duration {
        let began = now();
        within(&self.hosts.network.file(VISITOR_HOST), || {
            while !probe() {
                assert!(began.elapsed() < ANSWER_TIMEOUT, "the site follows");
                thread::sleep(PROBE_INTERVAL);
            }
        });
        began.elapsed()
    }

    fn serves(&self, version: u32) -> bool {
        self.page().is_ok_and(|page| page.contains(&format!("version {version}")))
    }

    fn page(&self) -> io::Result<String> {
        let ip = self.hosts.network.host(self.host).parse().expect("an address");
        let mut site = TcpStream::connect_timeout(&SocketAddr::new(ip, 8080), PROBE_INTERVAL)?;
        site.set_read_timeout(Some(READ_TIMEOUT))?;
        site.write_all(b"GET / HTTP/1.0\r\n\r\n")?;

        let mut page = String::new();
        site.read_to_string(&mut page)?;
        Ok(page)
    }
}
