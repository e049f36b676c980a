//! `swarmd check` with a real engine.

use std::process::Command;

use crate::{docker_engine::Engine, programs::binary};

/// Runs `swarmd check` in a mount namespace of its own, after the shell command `setup`. Checks its exit code, and
/// returns its output.
#[track_caller]
fn check_after(engine: &Engine, setup: &str, executor: &str, exit_code: i32) -> String {
    let state = tempfile::tempdir().expect("a temporary folder");
    let output = Command::new("nsenter")
        .arg(format!("--net={}", engine.network().display()))
        .args(["unshare", "--mount", "sh", "-c", &format!(r#"{setup} && exec "$0" "$@""#)])
        .arg(binary("swarmd"))
        .args(["check", "--executor", executor, "--engine-addr", &engine.host()])
        .env("SWARMD_STATE_DIR", state.path())
        .output()
        .expect("nsenter starts");

    let report = String::from_utf8_lossy(&output.stdout).into_owned();
    assert_eq!(output.status.code(), Some(exit_code), "{report}");
    report
}

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs a Docker Engine: --features tests/engine")]
fn container_check_passes_only_if_the_engine_sees_the_state_directory() {
    let engine = Engine::isolated();
    let images = engine.docker("images --all --quiet");

    let visible = check_after(&engine, "true", "docker", 0);
    assert!(visible.contains("ok       container"), "{visible}");

    let hide_state = r#"mount -t tmpfs none "$SWARMD_STATE_DIR""#;
    let hidden = check_after(&engine, hide_state, "docker", 1);
    assert!(hidden.contains("FAILED   container") && hidden.contains("snap"), "{hidden}");

    // This node can still run processes.
    let tolerated = check_after(&engine, hide_state, "auto", 0);
    assert!(tolerated.contains("warning  container") && tolerated.contains("snap"), "{tolerated}");

    assert_eq!(engine.docker("ps --all --quiet"), "");
    assert_eq!(engine.docker("images --all --quiet"), images);
}
