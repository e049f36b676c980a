//! The installation of packages by `server.sh`, with stand-ins for the programs of a server.

use std::process::Command;

/// Each stand-in prints its call, and succeeds. A test replaces some of them.
const STAND_INS: &str = r#"
    run_apt() { echo "apt $*"; }
    has() { true; }
    sleep() { echo sleep; }
    list_unfinished_docker_packages() { true; }
    timeout() { echo container; }
"#;

/// Runs the step `install_packages`. Returns the calls, or the error.
fn install(packages: &str, replacements: &str) -> Result<String, String> {
    let functions = include_str!("server.sh").trim_end().trim_end_matches(r#""$@""#);
    let script = format!("{functions}{STAND_INS}{replacements}\ninstall_packages {packages}");

    let output = Command::new("sh").args(["-c", &script]).output().unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    if output.status.success() { Ok(text(output.stdout)) } else { Err(text(output.stderr)) }
}

#[test]
fn dead_source_does_not_stop_the_installation() {
    let calls = install("restic", r#"run_apt() { echo "apt $*"; [ "$1" != update ]; }"#);

    assert_eq!(calls.unwrap(), "apt update\napt install -y --no-remove restic\n");
}

#[test]
fn installation_fails_if_no_source_works() {
    assert_eq!(
        install("restic", "run_apt() { false; }").unwrap_err(),
        "apt-get update keeps failing\n"
    );
}

#[test]
fn docker_gets_its_command_and_the_root_certificates() {
    let calls = install("docker.io nftables", "has() { false; }").unwrap();

    assert!(calls.contains(" docker-cli\n") && calls.contains(" ca-certificates\n"), "{calls}");
    assert!(!install("docker.io", "").unwrap().contains("docker-cli"));
}

#[test]
fn unfinished_docker_is_not_restarted_under_running_containers() {
    let unfinished = "list_unfinished_docker_packages() { echo docker.io; }";
    assert!(install("restic", unfinished).unwrap_err().contains("docker.io is unfinished"));

    let idle = format!("{unfinished}; timeout() {{ true; }}");
    assert!(install("restic", &idle).is_ok());

    let hung = format!("{unfinished}; timeout() {{ return 124; }}");
    assert!(install("restic", &hung).is_err());
}
