//! Runs cargo from a test or a bench.

use std::{env, process::Command};

/// Returns a cargo command without the variables by which the outer cargo describes this package.
/// The build script of `ring` watches them, so both would compile it and all its dependents again.
pub fn command() -> Command {
    let mut cargo = Command::new(env!("CARGO"));
    for (name, _) in env::vars_os() {
        let prefixes = ["CARGO_PKG_", "CARGO_MANIFEST_"];
        if prefixes.iter().any(|prefix| name.to_string_lossy().starts_with(prefix)) {
            cargo.env_remove(name);
        }
    }

    // CI sets this for the test harness, and several build scripts watch it.
    cargo.env_remove("RUSTC_BOOTSTRAP");
    cargo
}
