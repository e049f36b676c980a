//! What an installation uses: variables, systemd's notifications, the check of a machine, and the packages. Also
//! what becomes of tasks when the machine shuts down.

use std::{
    fs,
    os::unix::{fs::MetadataExt, net::UnixDatagram},
    process::Command,
    time::Duration,
};

use nix::{
    sys::signal::Signal,
    unistd::{Group, getgid},
};

use crate::{
    checks::swarmctl_with_script,
    containers::await_end,
    daemon::{Daemon, NO_ENGINE, binary, ends, eventually},
    swarm,
};

fn output(command: &mut Command) -> (bool, String) {
    let output = command.output().expect("it starts");
    (
        output.status.success(),
        String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned(),
    )
}

#[test]
fn daemon_with_the_packaged_settings_starts_idle_and_reports_to_systemd() {
    let mut daemon = Daemon::idle();
    let [notify, docker] =
        ["notify", "docker.sock"].map(|name| daemon.state().with_file_name(name));
    let systemd = UnixDatagram::bind(&notify).expect("a socket");
    systemd.set_read_timeout(Some(Duration::from_secs(60))).expect("a timeout");
    let await_message = |text: &str| {
        let mut buffer = [0; 200];
        assert!(
            (0..600).any(|_| {
                let size = systemd.recv(&mut buffer).expect(text);
                buffer[..size] == *text.as_bytes()
            }),
            "{text}"
        );
    };
    let defaults = include_str!("../../../node/package/debian/swarmd.default").lines();
    let mut command = daemon.command();
    command
        .envs(
            defaults.filter(|line| !line.starts_with('#')).filter_map(|line| line.split_once('=')),
        )
        .envs([("NOTIFY_SOCKET", &notify), ("SWARMD_LISTEN_DOCKER_API", &docker)])
        .env("SWARMD_DOCKER_API_GROUP", Group::from_gid(getgid()).unwrap().expect("a group").name)
        .envs([
            ("WATCHDOG_USEC", "800000"),
            ("SWARMD_HOSTNAME", "overridden"),
            ("SWARMD_JOIN_ADDR", ""),
            ("SWARMD_IDEL", "1"),
        ]);
    daemon.spawn_command(command);
    await_message("READY=1\n");
    assert_eq!(fs::metadata(&docker).expect("a socket").mode() & 0o777, 0o660);
    await_message("STATUS=this node has no cluster\nWATCHDOG=1\n");
    daemon.swarmctl("cluster init");
    await_message("STATUS=ready\nWATCHDOG=1\n");
    assert!(swarm::knows(&daemon, "node-1"), "a flag comes before its variable");
    let log = daemon.log();
    assert!(log.contains("SWARMD_IDEL") && !log.contains("SWARMD_JOIN_ADDR"), "{log}");
    nix::sys::signal::kill(nix::unistd::Pid::from_raw(daemon.pid()), Signal::SIGTERM)
        .expect("it runs");
    await_message("STOPPING=1\n");
    drop(systemd);
    assert!(daemon.wait().success());
}

#[test]
fn every_flag_has_a_variable_whose_value_stays_hidden() {
    let (_, help) =
        output(Command::new(binary("swarmd")).arg("-h").env("SWARMD_JOIN_TOKEN", "planted"));
    let flags = help.lines().filter(|line| line.trim_start().starts_with('-')).count();
    assert_eq!(help.matches("[env: SWARMD_").count() + ["help", "version"].len(), flags, "{help}");
    assert!(!help.contains("planted"));
    let (_, said) = ends(Daemon::idle().command().env("SWARMD_RAFT_TICK", "soon"));
    assert!(said.contains("--raft-tick") && said.contains("SWARMD_RAFT_TICK"), "{said}");
}

#[test]
fn check_names_what_a_machine_lacks_with_the_remedy() {
    let manager = Daemon::start();
    let (address, state) = (swarm::address(&manager), manager.state().with_file_name("new"));
    let check = |flags: String| {
        let mut command = Command::new(binary("swarmd"));
        command.args(["check", "--engine-addr", NO_ENGINE]).args(flags.split(' '));
        output(command.env("SWARMD_STATE_DIR", &state).env("PATH", "/nowhere"))
    };
    let (is_fit, said) = check(format!("--listen-remote-api 127.0.0.1:0 --join-addr {address}"));
    for text in [
        "ok       kernel",
        "cgroups",
        "warning  engine",
        "install nftables",
        "warning  overlays",
        "NTP",
        "clocks agree",
        "fsync",
    ] {
        assert!(is_fit && said.contains(text) && !state.exists(), "{text}: {said}");
    }
    let (is_fit, said) = check(format!(
        "--listen-remote-api {address} --join-addr 127.0.0.1:1 --executor docker -d /dev/null/a"
    ));
    for text in [
        "FAILED   engine",
        "FAILED   port",
        "set --listen-remote-api",
        "FAILED   manager",
        "FAILED   disk",
    ] {
        assert!(!is_fit && said.contains(text), "{text}: {said}");
    }
}

/// The manual promises glibc 2.34, which RHEL 9 has, for a build on Debian 12. One call of a function such as `hypot`
/// raises that version. So can a build on another system.
fn expected_glibc() -> &'static str {
    let debian_version = fs::read_to_string("/etc/debian_version").unwrap_or_default();
    if debian_version.starts_with("12.") { "need glibc 2.34 " } else { "need glibc 2." }
}

#[test]
#[ignore = "long, and needs debhelper: --include-ignored"]
fn packages_have_the_programs_and_their_files() {
    let folder = tempfile::tempdir().expect("a folder");
    let script = r#""$0" "$1" . && sha256sum -c SHA256SUMS && dpkg-deb -c *.deb && dpkg-deb -I *.deb control conffiles preinst postinst \
        && tar -xf *.tar.gz --strip-components=1 && bin/swarmctl version && file bin/swarmd"#;
    let mut command = Command::new("sh");
    command.args(["-c", script, concat!(env!("CARGO_MANIFEST_DIR"), "/../node/package/build.sh")]);
    command.arg(binary("swarmd").with_file_name("")).current_dir(folder.path());
    let (is_built, said) =
        output(command.envs([("DPKG_DEB_COMPRESSOR_TYPE", "none"), ("GZIP", "-1")]));
    for text in [
        "./usr/bin/swarmd",
        "./usr/bin/swarm-sim",
        "rclone, restic",
        "--no-rename --divert",
        "systemd/system/swarmd.service",
        "systemd/system/swarmd-processes.service",
        "\n/etc/default/swarmd\n",
        "man1/swarmd.1.gz",
        "man1/swarmctl-ui.1.gz",
        "completions/swarmctl",
        "examples/alerts.yml\n",
        "_dh_action=restart",
        expected_glibc(),
        ", stripped",
    ] {
        assert!(is_built && said.contains(text), "{text}: {said}");
    }
}

/// When the machine shuts down, a task gets the stop signal of its spec, here SIGUSR2, and time to
/// finish. It has failed although it exits with 0, so that interrupted work does not count as
/// complete.
#[test]
fn shutdown_gives_a_process_its_own_signal_and_counts_as_a_failure() {
    let mut daemon = Daemon::start();

    // The task creates the file once its trap is set, and fills it a moment after its stop signal.
    let file = daemon.state().with_file_name("said");
    let script = format!(
        "trap 'sleep 0.2; echo done >{0}; exit 0' USR2; : >{0}; sleep 1000 & wait",
        file.display()
    );
    let line =
        "service create --name job --stop-signal SIGUSR2 --restart-condition none host sh -c";
    swarmctl_with_script(&daemon, line, &script);
    daemon.await_replicas("job", "1/1");
    eventually("a trap", || fs::read(&file).map_err(|error| error.to_string()));

    // A machine that shuts down ends the daemon, and then runs `stop-processes`.
    daemon.kill();
    let stopped = Command::new(binary("swarmd"))
        .env("SWARMD_STATE_DIR", daemon.state())
        .arg("stop-processes")
        .output();
    assert_eq!(fs::read_to_string(&file).expect("it exists"), "done\n", "{stopped:?}");

    daemon.launch();
    await_end(&daemon, "job", "FAILED", "interrupted by a shutdown");
}
