//! Messages about problems, as a chat gets them from real managers.

use std::{
    io::{BufRead, BufReader, Read, Write},
    net::{TcpListener, TcpStream},
    sync::mpsc::{self, Receiver},
    thread,
    time::Duration,
};

use serde_json::Value;

use crate::{
    daemon::{Daemon, eventually},
    fleet::{cut_power, lasting},
    operators::Context,
    swarm::Swarm,
    volume_data::assert_has,
};

/// How long a message may take. The manual promises less, but a busy machine needs longer for an election.
const MESSAGE_TIMEOUT: Duration = Duration::from_secs(240);

/// A server that accepts requests for the path `/planted`, and refuses all others.
pub(crate) struct Chat {
    address: String,
    /// The text of each message, or `GET` for a heartbeat.
    received: Receiver<String>,
}

impl Chat {
    fn start() -> Self {
        Self::on(TcpListener::bind("127.0.0.1:0").expect("a port"))
    }

    pub(crate) fn on(listener: TcpListener) -> Self {
        let address = listener.local_addr().expect("an address").to_string();
        let (sender, received) = mpsc::channel();

        thread::spawn(move || {
            for text in listener.incoming().flatten().filter_map(answer) {
                if sender.send(text).is_err() {
                    return;
                }
            }
        });
        Self { address, received }
    }

    fn url(&self) -> String {
        format!("http://{}/planted", self.address)
    }

    /// Returns the next message with a text. Others can be about this machine, such as its memory.
    #[track_caller]
    pub(crate) fn await_message(&self, text: &str) -> String {
        loop {
            let message = self.received.recv_timeout(MESSAGE_TIMEOUT).expect(text);
            if message.contains(text) {
                return message;
            }
        }
    }
}

/// Answers one request. Returns its text if it was accepted.
fn answer(mut stream: TcpStream) -> Option<String> {
    let mut reader = BufReader::new(&stream);
    let lines = reader.by_ref().lines().map_while(Result::ok);
    let head = Vec::from_iter(lines.take_while(|line| !line.is_empty()));

    let length = head.iter().find_map(|line| line.strip_prefix("content-length: "));
    let mut body = vec![0; length.map_or(0, |length| length.parse().expect("a number"))];
    reader.read_exact(&mut body).ok()?;

    let is_accepted = head.first()?.contains(" /planted ");
    let status = if is_accepted { "200 OK" } else { "404 Not Found" };
    write!(stream, "HTTP/1.1 {status}\r\ncontent-length: 0\r\n\r\n").ok()?;

    let message: Value = serde_json::from_slice(&body).unwrap_or_default();
    is_accepted.then(|| message["text"].as_str().unwrap_or("GET").to_owned())
}

#[test]
fn only_an_admin_sets_and_sees_urls_that_work() {
    let manager = Daemon::start();
    let chat = Chat::start();
    let url = chat.url();
    manager.swarmctl("node ls");

    let error = manager.refused(&format!("cluster update --taskhistory 3 --notify {url}-typo"));
    assert_has(&error, "nothing was changed");
    assert_has(&error, "404");
    assert_has(&manager.swarmctl("cluster inspect default"), "entries: 5");

    manager.swarmctl(&format!("cluster update --notify {url} --notify-heartbeat {url}"));
    chat.await_message("GET");
    chat.await_message("This is a test");
    assert_has(&manager.swarmctl("cluster inspect default"), &url);

    let folder = tempfile::tempdir().expect("a folder");
    for role in ["deployer", "viewer"] {
        let operator = Context::create(&manager, folder.path(), role, "");
        operator.denied("cluster update --notify off", "admin");
        assert!(!operator.ok("cluster inspect default --format json").contains("planted"));
    }

    let audit_log = std::fs::read_to_string(manager.state().join("audit.log")).expect("a log");
    assert_has(&audit_log, "SetNotifications");
    assert!(!(audit_log + &manager.log()).contains("planted"));

    manager.swarmctl("cluster update --notify off --notify-heartbeat off");
    assert!(!manager.swarmctl("cluster inspect default").contains("Notifications"));
}

#[test]
#[ignore = "long: --include-ignored"]
fn power_cut_of_the_leader_brings_one_message_and_its_return_another() {
    let mut swarm = Swarm::on(["m1", "m2", "m3"].map(lasting).into());
    let chat = Chat::start();
    let mut leader = swarm.managers.remove(swarm.await_reachable(3));
    let name = leader.hostname().to_owned();
    let other = &swarm.managers[0];

    other.swarmctl(&format!(
        "service create --name db --constraint node.hostname=={name} --wait host sleep 109801"
    ));
    other.swarmctl(&format!("cluster update --notify {}", chat.url()));

    cut_power(&mut leader);
    let message = chat.await_message(&format!("Problem: node `{name}`"));
    assert_has(&message, "Affected: `db (down)`");
    assert!(!message.contains("Problem: service"), "{message}");
    status_has_one_entry_for(other, &name);

    leader.launch();
    let message = chat.await_message(&format!("node `{name}`"));
    assert_has(&message, &format!("Resolved: node `{name}`"));
}

fn status_has_one_entry_for(manager: &Daemon, node: &str) {
    eventually("one entry", || {
        let output = manager.run("cluster status --format json");
        let status: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();

        let problems = status["problems"].as_array().into_iter().flatten();
        let related = problems.filter(|problem| problem["name"] == node || problem["name"] == "db");
        match Vec::from_iter(related)[..] {
            [only] if only["affected"][0] == "db" && !output.status.success() => Ok(()),
            _ => Err(status.to_string()),
        }
    });
}
