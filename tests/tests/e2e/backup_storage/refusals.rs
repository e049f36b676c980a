//! A wrong destination or key fails with its cause.

use std::{env, fs, net::TcpListener};

use node::restic::{Cause, Error};
use protocol::swarm::{BackupKeys, BackupMarker};
use tempfile::TempDir;

use super::Machine;
use crate::backup_servers::{SftpServer, generate_ssh_key};

/// Asserts that reading and writing fail for this cause.
async fn assert_refused(keys: BackupKeys, cause: Cause) {
    let destination = Machine::with_keys(keys);
    let (read, written) =
        tokio::join!(async { destination.destination().read_marker().await.map(drop) }, async {
            destination.destination().write_marker(&BackupMarker::default()).await
        },);

    assert_eq!([read, written], [Err(Error::Known(cause)), Err(cause.into())]);
}

#[tokio::test]
#[cfg_attr(not(feature = "root-tests"), ignore = "needs root: --features root-tests")]
async fn sftp_needs_the_right_key_and_the_known_host() {
    let top = TempDir::new().expect("a folder");
    let server = SftpServer::start(top.path());
    let keys = server.keys();
    let read = |name: &str| fs::read_to_string(top.path().join(name)).expect("a key");
    generate_ssh_key(&top.path().join("other"), "ecdsa");
    let other_host = format!("[127.0.0.1]:{} {}", server.address.port(), read("other.pub"));

    for (ssh_private_key, cause) in [
        (read("other"), Cause::RefusedSshKey),
        (read("other.pub"), Cause::UnusableSshKey),
        (String::new(), Cause::UnusableSshKey),
    ] {
        assert_refused(BackupKeys { ssh_private_key, ..keys.clone() }, cause).await;
    }
    for ssh_known_hosts in [other_host, String::new()] {
        assert_refused(BackupKeys { ssh_known_hosts, ..keys.clone() }, Cause::UnknownHostKey).await;
    }
    assert!(!top.path().join("home/swarm").exists());
}

/// Returns keys for SFTP and for S3 at an address.
fn keys_at(address: &str) -> [BackupKeys; 2] {
    let folder = TempDir::new().expect("a folder");
    generate_ssh_key(&folder.path().join("key"), "ed25519");
    let ssh_private_key = fs::read_to_string(folder.path().join("key")).expect("a key");
    let variables =
        ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"].map(|name| (name.into(), "x".into()));

    let keys = BackupKeys { ssh_private_key, variables: variables.into(), ..Default::default() };
    [format!("sftp://{address}/swarm"), format!("s3:http://{address}/swarm")]
        .map(|destination| BackupKeys { destination, ..keys.clone() })
}

#[tokio::test]
#[cfg_attr(not(feature = "engine"), ignore = "needs restic: --features engine")]
async fn closed_port_is_named() {
    // A socket that does not listen refuses connections, and keeps its port from other tests.
    let socket = tokio::net::TcpSocket::new_v4().expect("a socket");
    socket.bind(([127, 0, 0, 1], 0).into()).expect("a port");

    for keys in keys_at(&socket.local_addr().expect("it is bound").to_string()) {
        assert_refused(keys, Cause::RefusedConnection).await;
    }
}

#[tokio::test]
#[cfg_attr(not(feature = "engine"), ignore = "needs restic: --features engine")]
async fn server_that_accepts_and_hangs_is_given_up() {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let [sftp, s3] = keys_at(&listener.local_addr().expect("it is bound").to_string());

    tokio::join!(assert_refused(sftp, Cause::Timeout), assert_refused(s3, Cause::Timeout));
}

#[tokio::test]
#[cfg_attr(not(feature = "engine"), ignore = "needs restic: --features engine")]
async fn missing_program_is_named() {
    let mut machine = Machine::new();
    machine.shell("mkdir bin; ln -s $(command -v setsid nice setpriv) bin");
    machine.programs.search_path = machine.path("bin").into();

    assert_eq!(machine.programs.check_restic().await, Err(Cause::NoRestic.into()));
    assert_eq!(machine.destination().read_marker().await, Err(Cause::NoRclone.into()));

    machine.shell("ln -s $(command -v restic) bin");
    assert_eq!(machine.repository().clean_up(&[]).await, Err(Cause::NoRclone.into()));
}

#[tokio::test]
#[cfg_attr(not(feature = "engine"), ignore = "needs restic: --features engine")]
async fn programs_get_a_low_priority_and_no_variable_of_the_daemon() {
    let mut machine = Machine::new();
    let script =
        format!("#!/bin/sh\\n(env; echo nice=$(nice)) >{}\\n", machine.path("seen").display());
    machine.shell(&format!("mkdir bin; printf '{script}' >bin/rclone; chmod +x bin/rclone"));
    let search_path =
        format!("{}:{}", machine.path("bin").display(), env::var("PATH").expect("a path"));
    machine.programs.search_path = search_path.into();

    machine.destination().read_marker().await.expect("an empty answer");

    let seen = fs::read_to_string(machine.path("seen")).expect("it has run");
    assert!(env::var_os("CARGO_MANIFEST_DIR").is_some() && !seen.contains("CARGO_"), "{seen}");
    assert!(seen.contains("RCLONE_CONFIG=/dev/null") && !seen.contains("nice=0"), "{seen}");
}
