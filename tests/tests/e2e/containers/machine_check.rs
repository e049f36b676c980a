//! `swarmd check` with a real engine.

use std::process::Command;

use crate::{docker_engine::Engine, programs::binary};

/// Runs `swarmd check` in a mount namespace of its own, after the shell command `setup`.
fn check_after(engine: &Engine, setup: &str) -> String {
    let state = tempfile::tempdir().expect("a temporary folder");
    let output = Command::new("nsenter")
        .arg(format!("--net={}", engine.network().display()))
        .args(["unshare", "--mount", "sh", "-c", &format!(r#"{setup} && exec "$0" "$@""#)])
        .arg(binary("swarmd"))
        .args(["check", "--engine-addr", &engine.host()])
        .env("SWARMD_STATE_DIR", state.path())
        .output()
        .expect("nsenter starts");

    String::from_utf8_lossy(&output.stdout).into_owned()
}

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs a Docker Engine: --features tests/engine")]
fn container_check_passes_only_if_the_engine_sees_the_state_directory() {
    let engine = Engine::isolated();
    let images = engine.docker("images --all --quiet");

    let visible = check_after(&engine, "true");
    assert!(visible.contains("ok       container"), "{visible}");

    let hidden = check_after(&engine, r#"mount -t tmpfs none "$SWARMD_STATE_DIR""#);
    assert!(hidden.contains("FAILED   container") && hidden.contains("snap"), "{hidden}");

    assert_eq!(engine.docker("ps --all --quiet"), "");
    assert_eq!(engine.docker("images --all --quiet"), images);
}
