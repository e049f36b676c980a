//! What becomes of the nightly backup of release 0.6 after an upgrade. These tests need no old program: the repository is
//! test data, and a script stands in for systemd.

use std::{env, fs, os::unix::fs::symlink, path::PathBuf};

use crate::{
    checks::require,
    daemon::{Daemon, Place, eventually},
    monitoring::await_text,
    swarm::invitation,
    volume_data::assert_has,
    volumes::create,
    workloads::shell,
};

const TESTS: &str = env!("CARGO_MANIFEST_DIR");

const DUMP: &str = "DUMPS[new.sql]='swarmctl task exec db.1 -- echo \"new row\"'";

/// A manager with the service `db`, and with the files that release 0.6 has left on its server.
struct OldServer {
    daemon: Daemon,
    root: PathBuf,
}

impl OldServer {
    /// The timer is not enabled yet.
    fn start(settings: &str) -> Self {
        Self::start_beside(None, settings)
    }

    /// The same for a manager that may join the cluster of another one.
    fn start_beside(leader: Option<&Daemon>, settings: &str) -> Self {
        let daemon = Daemon::at(Place { metrics: true, ..Place::here("old-1") });
        let mut server = Self { root: daemon.state().with_file_name("root"), daemon };

        fs::create_dir_all(server.root.join("bin")).expect("a folder");
        let systemctl = format!("{TESTS}/tests/e2e/blank_servers/files/systemctl.sh");
        symlink(systemctl, server.root.join("bin/systemctl")).expect("a link");
        server.run(&format!(
            "mkdir -p offsite var/lib etc/systemd/system/swarm-backup.timer.d
            tar -xzf {TESTS}/data/152c7d99/repository.tar.gz -C offsite
            cd etc/systemd/system
            echo OnCalendar=04:15 >swarm-backup.timer
            printf 'OnCalendar=\\nOnCalendar=01:15 Asia/Tokyo\\n' >swarm-backup.timer.d/override.conf"
        ));
        server.write_settings(settings);

        let path = format!("{}/bin:{}", server.root.display(), env::var("PATH").expect("a path"));
        let mut command = server.daemon.command();
        command.env("PATH", path).env("SYSTEMCTL_ROOT", &server.root);
        command.env("SWARM_BACKUP_SETTINGS", server.root.join("settings"));
        if let Some(leader) = leader {
            command.args(invitation(leader, "manager"));
        }
        server.daemon.spawn_command(command);

        eventually("a daemon that answers", || server.daemon.try_swarmctl("node ls"));
        create(&server.daemon, "--name db", "exec sleep 1000");
        server.daemon.await_replicas("db", "1/1");
        server.daemon.swarmctl("cluster update --backup-due 26h");
        server
    }

    fn write_settings(&self, lines: &str) {
        let text = format!(
            "SWARM_SOCKET={}\nRESTIC_REPOSITORY={}/offsite\n\
             RESTIC_PASSWORD_FILE={TESTS}/data/152c7d99/passphrase\n{lines}\n",
            self.daemon.socket().display(),
            self.root.display()
        );

        // The daemon must not read half of the file.
        fs::write(self.root.join("settings.new"), text).expect("a file");
        fs::rename(self.root.join("settings.new"), self.root.join("settings")).expect("a file");
    }

    #[track_caller]
    fn run(&self, script: &str) -> String {
        let root = self.root.display();
        shell(&self.daemon, &format!("cd {root}; export SYSTEMCTL_ROOT={root}; {script}"))
    }

    fn is_timer_enabled(&self) -> bool {
        self.run("bin/systemctl is-enabled swarm-backup.timer || true") == "enabled\n"
    }

    fn expects_script(&self) -> bool {
        self.daemon.swarmctl("cluster inspect default --format json").contains("backup-due")
    }

    #[track_caller]
    fn await_report(&self, text: &str) {
        eventually(text, || {
            let status = self.run("swarmctl cluster status || true");
            require(status.contains(text), status + &self.daemon.log())
        });
    }

    fn await_no_report(&self) {
        eventually("the end of the report", || {
            let status = self.run("swarmctl cluster status || true");
            require(!status.contains("release 0.6"), status + &self.daemon.log())
        });
    }
}

#[test]
#[ignore = "long, and needs restic: --include-ignored"]
fn timer_ends_after_the_first_complete_backup_with_every_dump() {
    let server = OldServer::start("DUMPS[new.sql]='pg_dump -h db.internal'");
    server.run("bin/systemctl enable swarm-backup.timer");
    server.await_report("DUMPS[new.sql] is not of the form");
    assert!(server.daemon.try_swarmctl("backup run").is_err(), "nothing is imported");

    server.write_settings(&format!("{DUMP}\nBACKUP_FLAGS=()\nDUMP_TIMEOUT=90m"));
    server.await_report("`swarmctl backup recovery-file FILE`");
    let listing = server.run("swarmctl backup ls");
    for text in ["01:15 (Asia/Tokyo)", "keep running", "the last 2, 7 daily, 4 weekly", "1h30m"] {
        assert_has(&listing, text);
    }
    assert!(server.is_timer_enabled());

    // A run of the script that has begun would set `--backup-due` again.
    server.run("touch etc/systemd/system/swarm-backup.running; swarmctl backup run");
    eventually("a disabled timer", || require(!server.is_timer_enabled(), server.daemon.log()));
    assert!(server.expects_script());

    server.run("rm etc/systemd/system/swarm-backup.running");
    server.await_no_report();
    assert!(!server.expects_script());

    assert_has(&server.run("swarmctl backup fetch new.sql --output -"), "new row\n");
    assert_has(&server.run("swarmctl backup fetch db.sql --output -"), "dumped row\n");
    await_text(&server.daemon, "/metrics", r#"swarm_backup_failed{kind="service",name="db"} 0"#);
}

#[test]
#[ignore = "long, and needs restic: --include-ignored"]
fn recovery_file_waits_for_the_import() {
    let server = OldServer::start(DUMP);

    server.run("bin/systemctl enable swarm-backup.timer");
    server.run("swarmctl backup recovery-file recovery.json");

    assert_has(&server.run("cat recovery.json"), "/offsite");
}

#[test]
#[ignore = "long, and needs restic: --include-ignored"]
fn disabled_timer_imports_nothing_and_another_destination_stays() {
    let server = OldServer::start(DUMP);
    eventually("two looks at the timer", || {
        let calls = server.run("cat var/lib/systemctl.log || true");
        require(calls.matches("is-enabled").count() > 2, calls)
    });
    assert!(server.daemon.try_swarmctl("backup run").is_err(), "nothing is imported");

    server.run("swarmctl backup init $PWD/chosen; bin/systemctl enable swarm-backup.timer");
    server.await_report("the cluster has another destination");
    assert_has(&server.run("swarmctl backup ls"), "/chosen");
    assert!(server.is_timer_enabled());

    server.run("bin/systemctl disable --now swarm-backup.timer");
    server.await_no_report();
    assert!(!server.expects_script());
}

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs restic: --features engine")]
fn follower_adds_its_dumps_once_the_user_has_confirmed_a_shared_folder() {
    let leader = Daemon::start();
    let server = OldServer::start_beside(Some(&leader), DUMP);
    server.run("bin/systemctl enable swarm-backup.timer");
    server.await_report("only if all managers share it");

    let passphrase = format!("{TESTS}/data/152c7d99/passphrase");
    server.run(&format!(
        "swarmctl backup init $PWD/offsite --passphrase-file {passphrase} --keep-last 5"
    ));
    server.await_report("once the cluster has saved service db");
    server.run("swarmctl backup run");
    server.await_no_report();

    assert!(!server.is_timer_enabled() && !server.expects_script());
    assert_has(&server.run("swarmctl backup ls"), "the last 5");
    assert_has(&server.run("swarmctl backup fetch new.sql --output -"), "new row\n");
}
