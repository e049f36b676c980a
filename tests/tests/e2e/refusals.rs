//! Wrong settings, files and input. The daemon reports each with one clear error.

use std::{
    fs,
    io::Write,
    os::unix::{fs::PermissionsExt, net::UnixStream},
};

use crate::daemon::{Daemon, ends, error_line};

#[test]
fn second_daemon_on_the_same_directory_is_rejected() {
    let daemon = Daemon::start();
    let mut second = daemon.command();
    second.arg("--listen-control-api").arg(daemon.state().with_extension("other"));
    let (status, said) = ends(&mut second);
    assert_eq!(status.code(), Some(1));
    let line = error_line(&said);
    assert!(line.contains(&daemon.state().display().to_string()), "{line}");
    assert!(line.contains("another swarmd"), "{line}");
    daemon.swarmctl("node ls");
}

#[test]
fn state_directory_of_swarmkit_is_rejected() {
    let mut daemon = Daemon::start();
    daemon.kill();
    fs::remove_dir_all(daemon.state()).unwrap();
    fs::create_dir_all(daemon.state().join("raft/wal-v3-encrypted")).unwrap();
    let (status, said) = ends(&mut daemon.command());
    assert_eq!(status.code(), Some(1));
    assert!(error_line(&said).contains("SwarmKit"), "{said}");
}

#[test]
fn state_directory_that_is_a_file_is_rejected() {
    let mut daemon = Daemon::start();
    daemon.kill();
    fs::remove_dir_all(daemon.state()).unwrap();
    fs::write(daemon.state(), "not a directory").unwrap();
    let (status, said) = ends(&mut daemon.command());
    assert_eq!(status.code(), Some(1));
    assert!(error_line(&said).contains(&daemon.state().display().to_string()), "{said}");
}

#[test]
fn invalid_command_lines_are_rejected() {
    let daemon = Daemon::idle();
    for (arguments, expected) in [
        (&["--nonsense"][..], "unexpected argument '--nonsense'"),
        (&["--listen-remote-api", "here"], "invalid value 'here'"),
        (&["--log-level", "loud"], "must be one of"),
        (&["--join-addr", "10.0.0.1:4242", "--join-token", "SWMTKN-1-x"], "invalid join token"),
        (&["SWMTKN-1-secret"], "unrecognized subcommand"),
        (&["--listen-metrics", "here"], "invalid value 'here'"),
        (&["--raft-tick", "1ms"], "it must be a time from 10ms to 10s"),
        (&["--heartbeat-tick", "0"], "--heartbeat-tick (0), which must be at least 1"),
        (&["--election-tick", "1"], "--election-tick (1) must be greater than"),
        (&["--log-format", "xml"], "invalid value 'xml'"),
        (&["--advertise-remote-api", "here"], "expected host:port"),
    ] {
        let mut command = daemon.command();
        let (status, said) = ends(command.args(arguments));
        assert_eq!(status.code(), Some(1), "{said}");
        assert!(error_line(&said).contains(expected) && !said.contains("secret"), "{said}");
    }
    assert!(!daemon.state().exists(), "nothing was touched");
}

#[test]
fn garbage_on_the_socket_does_not_stop_the_daemon() {
    let daemon = Daemon::start();
    for garbage in [&[0x16; 4096][..], b"GET / HTTP/1.1\r\n\r\n", &[0; 64]] {
        let mut stream = UnixStream::connect(daemon.socket()).unwrap();
        // The daemon may close the connection before everything is written.
        let _ = stream.write_all(garbage);
    }
    daemon.swarmctl("node ls");
}

#[test]
fn large_input_on_the_socket_uses_little_memory() {
    let daemon = Daemon::start();
    let block = vec![0x50; 1 << 20];
    let mut stream = UnixStream::connect(daemon.socket()).unwrap();
    let sent = (0..100).take_while(|_| stream.write_all(&block).is_ok()).count();
    assert!(sent < 100, "the daemon swallowed everything");
    daemon.swarmctl("node ls");
    let status = fs::read_to_string(format!("/proc/{}/status", daemon.pid())).unwrap();
    let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).expect("a peak");
    let kilobytes: u64 = peak.trim().trim_end_matches(" kB").parse().unwrap();
    assert!(kilobytes < 300_000, "{kilobytes} kB at the peak");
}

#[test]
fn only_the_owner_can_open_the_socket() {
    let daemon = Daemon::start();
    let mode = fs::metadata(daemon.socket()).unwrap().permissions().mode();
    assert_eq!(mode & 0o777, 0o600);
}

#[test]
fn wrong_requests_change_nothing() {
    let daemon = Daemon::start();
    let check = |line: &str, error: &str| assert_eq!(daemon.refused(line), error, "{line}");
    let create = "service create --image host --command true";
    check(&format!("{create} --name -x"), "Error: name must be valid as a DNS name component");
    check(
        &format!("{create} --name x --memory-limit 1m"),
        "Error: invalid memory value 1048576: Must be at least 4MiB, as in 64m",
    );
    check(
        &format!("{create} --name x --constraint nonsense"),
        "Error: constraint expected one operator from ==, !=",
    );
    check("service inspect missing", "Error: service missing not found");
    check("service remove missing", "Error: service missing not found");
    check("task inspect missing", "Error: task missing not found");
    assert_eq!(daemon.swarmctl("service ls -q"), "");
    daemon.swarmctl(&format!("{create} --name taken --replicas 0"));
    check(
        &format!("{create} --name TAKEN"),
        "Error: name conflicts with an existing object: service TAKEN already exists",
    );
    check("service update taken", "Error: no changes detected");
    check("service update taken --name other", "Error: renaming services is not supported");
    assert_eq!(daemon.swarmctl("service ls -q").lines().count(), 1);
}
