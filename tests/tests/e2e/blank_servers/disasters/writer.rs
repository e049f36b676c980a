//! A client on the laptop that commits one transaction after the other, and notes when the database acknowledges each.

use std::{
    io::{BufRead, BufReader, Write},
    process::{Child, Stdio},
    sync::mpsc::{self, Receiver},
    thread,
    time::{Duration, SystemTime},
};

use super::site::Site;
use crate::{
    daemon::eventually,
    drill::databases::{Database, TRANSACTION},
};

/// Leaves some processor time to the cluster.
const PAUSE: Duration = Duration::from_millis(5);

struct Acknowledgement {
    /// How many transactions the database has by then.
    count: u64,
    /// In milliseconds since 1970.
    received_at: i64,
}

pub(super) struct Writer {
    connection: Child,
    incoming: Receiver<Acknowledgement>,
    received: Vec<Acknowledgement>,
}

impl Writer {
    /// Connects through the Docker engine of a server, so that no fault of a daemon interrupts the writes.
    pub(super) fn start(site: &Site, server: &str, database: &Database) -> Self {
        let Database { service, client, .. } = database;
        let container =
            format!("$(docker ps -q -f label=com.docker.swarm.service.name=shop_{service})");
        let remote = format!("docker exec -i {container} sh -c {}", quoted(client));

        let mut shell = site.shell(&format!("exec ssh root@{server} {}", quoted(&remote)));
        shell.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut connection = shell.spawn().expect("it starts");
        let mut statements = connection.stdin.take().expect("it is a pipe");
        let mut answers = BufReader::new(connection.stdout.take().expect("it is a pipe")).lines();

        let (sender, incoming) = mpsc::channel();
        thread::spawn(move || {
            while writeln!(statements, "{TRANSACTION} select n from counter;").is_ok()
                && let Some(Ok(answer)) = answers.next()
                && let Ok(count) = answer.parse().inspect_err(|_| eprintln!("writer: {answer}"))
                && sender.send(Acknowledgement { count, received_at: wall_time() }).is_ok()
            {
                thread::sleep(PAUSE);
            }
        });
        Self { connection, incoming, received: Vec::new() }
    }

    /// Waits for a further commit, which shows that the database has never been stopped.
    pub(super) fn await_commit(&mut self) {
        self.received.extend(self.incoming.try_iter());

        let next =
            eventually("a commit", || self.incoming.try_recv().map_err(|why| why.to_string()));
        self.received.push(next);
    }

    pub(super) fn stop(&mut self) {
        self.connection.kill().ok();
        self.connection.wait().ok();
        self.received.extend(self.incoming.try_iter());
    }

    /// Returns how many transactions were acknowledged before a time.
    pub(super) fn count_before(&self, time: i64) -> u64 {
        let earlier = self.received.iter().filter(|one| one.received_at < time);

        earlier.map(|one| one.count).max().unwrap_or(0)
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        self.stop();
    }
}

/// Returns a text as one word for a shell.
pub(super) fn quoted(text: &str) -> String {
    shlex::try_quote(text).expect("it has no null character").into_owned()
}

#[expect(clippy::disallowed_methods, reason = "snapshots have the time of the real clock")]
fn wall_time() -> i64 {
    let since_1970 =
        SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).expect("a later time");

    since_1970.as_millis().try_into().expect("a time that fits")
}
