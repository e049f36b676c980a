//! Clients without a valid certificate or join token. Each gets an error with the cause, the manager logs it,
//! and no node is created.

use std::{
    fs,
    io::{Read, Write},
    net::{Shutdown, TcpStream},
    sync::Arc,
};

use actors::{
    ca::logic::{NODE_EXPIRY_MIN, valid_seconds},
    environment::Clock,
};
use node::{
    clock::SystemClock,
    identity::{Authority, Identity, Issuer, KeyFile},
    join::{self, JoinConfig, RemoteAuthority},
    remote::error_chain,
};
use prost_types::Timestamp;
use protocol::random::os_random;
use protocol::token::JoinToken;
use rcgen::KeyPair;
use tokio::runtime::Builder;

use crate::{
    daemon::{Daemon, Place, ends, error_line, eventually},
    fleet::{await_nodes, lasting},
    swarm::{self, Swarm},
};

const HOUR: i64 = 60 * 60;

/// A clock that is wrong by a fixed time.
struct Off {
    seconds: i64,
}

impl Clock for Off {
    fn now(&self) -> Timestamp {
        let now = SystemClock.now();
        Timestamp { seconds: now.seconds + self.seconds, ..now }
    }
}

fn await_log(daemon: &Daemon, line: &str) {
    eventually("a line in the log", || {
        let log = daemon.log();
        if log.lines().any(|found| found.contains(line)) { Ok(()) } else { Err(log) }
    });
}

/// Starts a daemon that tries to join, and returns the error with which it exits.
fn refused(manager: &Daemon, token: &str) -> String {
    let daemon = Daemon::at(Place::here("w1"));
    let mut command = daemon.command();
    let (status, said) =
        ends(command.args(["--join-addr", &swarm::address(manager), "--join-token", token]));
    assert_eq!(status.code(), Some(1), "{said}");
    error_line(&said).to_owned()
}

fn count(manager: &Daemon) -> usize {
    eventually("a list of nodes", || swarm::nodes(manager)).len()
}

#[test]
fn node_with_a_wrong_token_cannot_join() {
    let (manager, other) = (Daemon::start(), Daemon::start());
    let token = swarm::token(&manager, "manager");
    let rotated = swarm::token(&manager, "worker");
    manager.swarmctl("cluster update default --rotate-join-token worker");
    let digest = token.parse::<JoinToken>().expect("a token").digest;
    let guessed = JoinToken::generate(digest, &mut os_random()).to_string();
    for wrong in [&rotated, &guessed] {
        let line = refused(&manager, wrong);
        let expected = "A valid join token is necessary to join this cluster";
        assert!(line.contains(expected) && line.contains(&swarm::address(&manager)), "{line}");
    }
    await_log(&manager, "certificate request denied");
    let line = refused(&other, &token);
    let expected =
        format!("Error: remote CA does not match fingerprint. Expected: {}", digest.hex());
    assert_eq!(line, expected);
    await_log(&other, "root certificate requested by anonymous client");
    assert_eq!((count(&manager), count(&other)), (1, 1));
}

#[test]
fn node_with_a_wrong_clock_cannot_join() {
    let manager = Daemon::start();
    let token = swarm::token(&manager, "worker").parse().expect("a token");
    let invitation =
        JoinConfig { address: swarm::address(&manager), token, availability: 0, data_path: None };
    let runtime = Builder::new_current_thread().enable_all().build().expect("a runtime");
    let join = |seconds| {
        let folder = tempfile::tempdir().expect("a folder");
        let clock = Off { seconds };
        let joined = runtime.block_on(join::join(folder.path(), &invitation, &clock));
        joined.map(drop).map_err(|error| error_chain(&error))
    };
    for (seconds, side) in [(HOUR, "ahead of"), (-HOUR, "behind")] {
        let error = join(seconds).expect_err("it is wrong");
        let minutes = [59, 60].map(|minutes| {
            format!(
                "clock skew: this machine's clock is {minutes} minutes {side} the manager's; \
                 synchronize it and try again"
            )
        });
        assert!(minutes.contains(&error), "{error}");
    }
    await_log(&manager, "root certificate requested by anonymous client");
    assert_eq!(count(&manager), 1, "nothing was asked for");
    join(60).expect("that is harmless");
    assert_eq!(count(&manager), 2);

    // A node whose clock is set wrong after it has joined.
    let folder = tempfile::tempdir().expect("a folder");
    runtime.block_on(join::join(folder.path(), &invitation, &SystemClock)).expect("it joins");
    let joined = Identity::existing(folder.path(), &SystemClock.now()).expect("whole");
    let credentials = joined.expect("it exists").credentials().expect("credentials");
    let address = invitation.address.clone();
    let authority = RemoteAuthority::new(
        Arc::new(move || vec![address.clone()]),
        credentials.client_config().expect("a configuration"),
        Arc::new(Off { seconds: HOUR }),
    );
    let refused = runtime.block_on(authority.issue("no request".to_owned()));
    let error = refused.expect_err("that is no request");
    let clock = "minutes ahead of the manager's; synchronize it and try again: ";
    assert!(error.contains(clock) && error.contains("signing request"), "{error}");
}

#[test]
fn connections_without_a_tls_handshake_are_rejected() {
    let manager = Daemon::start();
    let refusals = || {
        let log = manager.log();
        log.matches("remote connection rejected").count()
    };
    // The beginning of a TLS record with the first bytes of a client hello.
    let hello = [0x16, 3, 1, 2, 0, 1, 0, 1, 0xfc, 3, 3, 7, 7, 7];
    for (number, (said, is_all)) in [
        (&hello[..], true),
        (&hello[..], false),
        (&hello[..3], true),
        (b"GET / HTTP/1.1\r\n\r\n", false),
        (&[0xff; 4096], false),
        (&[0; 64], false),
    ]
    .into_iter()
    .enumerate()
    {
        let mut stream = TcpStream::connect(swarm::address(&manager)).expect("it listens");
        // The manager may close the connection before everything is written.
        let _ = stream.write_all(said);
        if is_all {
            let _ = stream.shutdown(Shutdown::Write);
        }
        let mut answer = Vec::new();
        let _ = stream.read_to_end(&mut answer);
        assert!(answer.len() < 16, "the answer reveals nothing: {answer:?}");
        eventually("a line of each", || {
            let found = refusals();
            // Other processes may also connect by mistake, if another daemon has used the port before.
            if found > number { Ok(()) } else { Err(format!("{found}\n{}", manager.log())) }
        });
    }
    for _ in 0..200 {
        let mut stream = TcpStream::connect(swarm::address(&manager)).expect("it listens");
        let _ = stream.write_all(&[0xff; 64]);
        let _ = stream.read_to_end(&mut Vec::new());
    }
    assert!(refusals() < 100, "a flood is not logged line by line:\n{}", manager.log());
    assert_eq!(count(&manager), 1);
}

/// Returns a daemon that will create a cluster, with a root certificate that is ten days old, and its
/// authority.
pub(crate) fn founder(place: Place) -> (Daemon, Authority) {
    let founder = Daemon::at(place);
    let folder = founder.state().join("certificates");
    fs::create_dir_all(&folder).expect("a folder");
    let long_ago = Timestamp { seconds: SystemClock.now().seconds - 10 * 24 * HOUR, nanos: 0 };
    let identity = Identity::open(&folder, &long_ago).expect("a new cluster");
    let key = identity.root_key_pem.as_ref().expect("it founds one");
    let authority = Authority::read(identity.root_pem.clone(), key).expect("a root");
    (founder, authority)
}

/// Replaces the certificate of a node with an expired one.
fn expire(daemon: &Daemon, authority: &Authority) {
    reissue(daemon, authority, -2 * HOUR);
}

/// Replaces the certificate of a node with one that is not valid now. It is valid for half an hour, and was
/// issued by a clock that is `ahead` seconds ahead.
pub(crate) fn reissue(daemon: &Daemon, authority: &Authority, ahead: i64) {
    let folder = daemon.state().join("certificates");
    let key = KeyFile::parse(&fs::read(folder.join("swarm-node.key")).expect("a key"));
    let key = KeyPair::try_from(&key.expect("a key").key).expect("a key");
    let subject = swarm::certificate(daemon).subject;
    let then = Timestamp { seconds: SystemClock.now().seconds + ahead, nanos: 0 };
    let issued = authority.issue(&key, &subject, NODE_EXPIRY_MIN, &then).expect("issued");
    fs::write(folder.join("swarm-node.crt"), issued).expect("written");
    assert!(valid_for(daemon) < 0);
}

/// The number of seconds for which a node's certificate is still valid; negative if it is not valid.
fn valid_for(daemon: &Daemon) -> i64 {
    valid_seconds(swarm::certificate(daemon).window, &SystemClock.now())
}

pub(crate) fn await_renewal(daemon: &Daemon) {
    eventually("a new certificate", || {
        let left = valid_for(daemon);
        if left > HOUR { Ok(()) } else { Err(format!("{left} s\n{}", daemon.log())) }
    });
}

#[test]
fn expired_certificate_can_only_be_renewed() {
    let (mut first, authority) = founder(Place { metrics: true, ..Place::here("m1") });
    first.launch();
    let mut swarm = Swarm { managers: vec![first] };
    for name in ["m2", "m3"] {
        swarm.add(Place { metrics: true, ..Place::here(name) });
    }
    let mut workers = ["w1", "w2"].map(|name| swarm.worker(Place::here(name)));
    swarm.await_reachable(3);
    let follower = (swarm.await_reachable(3) + 1) % 3;
    swarm.managers[follower].kill();
    workers.iter_mut().for_each(Daemon::kill);
    expire(&swarm.managers[follower], &authority);
    workers.iter().for_each(|worker| expire(worker, &authority));
    let [stays, goes] = &mut workers;
    let manager = swarm.running().next().expect("two run");
    manager.swarmctl(&format!("node rm --force {}", swarm::node_id(goes)));

    // Nodes of the cluster get a new certificate at once.
    swarm.managers[follower].launch();
    stays.spawn();
    goes.spawn();
    await_renewal(&swarm.managers[follower]);
    await_renewal(stays);
    swarm.await_reachable(3);

    // The removed node gets none.
    await_log(goes, "was removed from swarm");
    assert!(valid_for(goes) < 0);
    assert_eq!(goes.wait().code(), Some(78), "{}", goes.log());
    eventually("a manager that says whom it has refused", || {
        let logs: String = swarm.running().map(Daemon::log).collect();
        if logs.contains("rpc denied") { Ok(()) } else { Err(logs) }
    });
    assert_eq!(count(swarm.running().next().expect("it runs")), 4);
}

/// All machines were off until their certificates had expired, so none could be renewed in time.
#[test]
#[ignore = "long: --include-ignored"]
fn swarm_whose_certificates_have_all_expired_comes_back() {
    swarm_without_valid_certificates_comes_back(-2 * HOUR);
}

/// All clocks were ahead, and were corrected while the machines were off.
#[test]
fn swarm_whose_certificates_are_not_valid_yet_comes_back() {
    swarm_without_valid_certificates_comes_back(80 * 24 * HOUR);
}

fn swarm_without_valid_certificates_comes_back(ahead: i64) {
    let place = |name| Place { metrics: true, ..lasting(name) };
    let (mut first, authority) = founder(place("m1"));
    first.launch();
    let mut swarm = Swarm { managers: vec![first] };
    for name in ["m2", "m3"] {
        swarm.add(place(name));
    }
    let mut worker = swarm.worker(Place::here("w1"));
    swarm.await_reachable(3);
    for daemon in swarm.managers.iter_mut().chain([&mut worker]) {
        daemon.kill();
        reissue(daemon, &authority, ahead);
    }
    for daemon in swarm.managers.iter_mut().chain([&mut worker]) {
        daemon.spawn();
    }
    swarm.managers.iter().chain([&worker]).for_each(await_renewal);
    swarm.await_reachable(3);
    await_nodes(&swarm.managers[0], &[("m1", "READY"), ("m2", "READY"), ("w1", "READY")]);
}
