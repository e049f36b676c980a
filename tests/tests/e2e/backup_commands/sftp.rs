//! `backup init` with a real sshd, whose account can use only SFTP.

use super::scene::Scene;
use crate::{backup_servers::SftpServer, daemon::Daemon, volume_data::assert_has};

/// The operator's `ssh` knows the server as `box`.
const INIT: &str = r#"PATH="$PWD/bin:$PATH" swarmctl backup init sftp:box:swarm"#;

impl Scene<'_> {
    /// Starts a server, and gives the operator a key for it. That key is not authorized yet, and the server is not known.
    fn start_sftp_server(&self) -> SftpServer {
        let server = SftpServer::start(self.folder.path());
        let top = self.folder.path().display();

        self.write(
            "config",
            &format!(
                "Host box\nHostName 127.0.0.1\nPort {}\nUser root\nIdentityFile {top}/operator\n\
                 IdentityAgent none\nUserKnownHostsFile {top}/known_hosts\nGlobalKnownHostsFile /dev/null\n",
                server.address.port()
            ),
        );
        self.run(
            r#"set -e; mkdir -p bin
            ssh-keygen -q -t ed25519 -N '' -f operator
            printf '#!/bin/sh\nexec %s -F %s/config "$@"\n' "$(command -v ssh)" "$PWD" >bin/ssh
            chmod +x bin/ssh"#,
        );
        server
    }

    /// Makes a key the only one that the operator knows for the server, under a hashed name.
    fn trust(&self, server: &SftpServer, key: &str) {
        self.write(
            "known_hosts",
            &format!("[127.0.0.1]:{} {}", server.address.port(), self.read(key)),
        );
        self.run("ssh-keygen -q -H -f known_hosts");
    }
}

#[test]
#[cfg_attr(not(feature = "root-tests"), ignore = "needs root: --features root-tests")]
fn init_installs_the_key_of_the_cluster_only_on_a_trusted_server() {
    let scene =
        Scene { manager: &Daemon::start(), folder: &tempfile::tempdir().expect("a folder") };
    let server = scene.start_sftp_server();
    let own_key = scene.read("operator.pub");
    scene.write("home/.ssh/authorized_keys", own_key.trim_end());

    assert_has(&scene.fail(INIT), "cannot verify the host key");
    scene.trust(&server, "operator.pub");
    assert_has(&scene.fail(INIT), "host key");
    assert_eq!(scene.read("home/.ssh/authorized_keys"), own_key.trim_end());

    scene.trust(&server, "host-ed25519.pub");
    assert_has(&scene.run(INIT), "saved the state of the cluster");

    let keys = scene.read("home/.ssh/authorized_keys");
    let added = keys.strip_prefix(&own_key).expect("the operator's key stays");
    assert!(added.starts_with("restrict,command=") && added.lines().count() == 1, "{keys}");
    assert!(scene.path("home/swarm/cluster/config").exists());
    assert_has(
        &scene.read("recovery.json"),
        &format!("sftp://root@127.0.0.1:{}/swarm", server.address.port()),
    );
}

#[test]
#[cfg_attr(not(feature = "root-tests"), ignore = "needs root: --features root-tests")]
fn init_without_a_login_prints_the_key_and_works_once_that_is_installed() {
    let scene =
        Scene { manager: &Daemon::start(), folder: &tempfile::tempdir().expect("a folder") };
    let server = scene.start_sftp_server();
    scene.trust(&server, "host-ed25519.pub");

    assert_has(&scene.fail(&format!("{INIT} >printed")), "repeat this command");
    scene.fail(&format!("{INIT} >printed-again"));
    assert_eq!(scene.read("printed"), scene.read("printed-again"));

    scene.write("home/.ssh/authorized_keys", &scene.read("printed"));
    assert_has(&scene.run(INIT), "saved the state of the cluster");
}
