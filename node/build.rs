//! Sets `SWARM_VERSION` to the version and, in a Git checkout, the commit. `swarmctl` uses it, too.

use std::{path::Path, process::Command};

fn git(arguments: &[&str]) -> Option<String> {
    let output = Command::new("git").args(arguments).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

fn main() {
    // Git would also find a repository in which a source archive was unpacked.
    let commit = git(&["rev-parse", "--short=7", "HEAD"]).filter(|_| Path::new("../.git").exists());
    let commit = commit.map(|commit| format!(" ({commit})")).unwrap_or_default();
    println!("cargo::rustc-env=SWARM_VERSION={}{commit}", env!("CARGO_PKG_VERSION"));
    println!("cargo::rerun-if-changed=Cargo.toml");
    // Git appends to this file whenever HEAD moves.
    let log = git(&["rev-parse", "--git-path", "logs/HEAD"]);
    if let Some(log) = log.filter(|log| Path::new(log).exists()) {
        println!("cargo::rerun-if-changed={log}");
    }
}
