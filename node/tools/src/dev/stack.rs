//! Deploys the compose files of `swarmd dev -c`. `swarmctl` does that, as for any other cluster.

use std::{
    env,
    io::{self, Write},
    path::{Path, PathBuf},
    process::Stdio,
};

use anyhow::{Context, Result, bail};
use tokio::process::Command;

use super::{Options, view};

/// The name of the stack.
pub(super) const NAME: &str = "dev";

/// Returns the `swarmctl` in the folder of this program. It is preferred to one in the `PATH`, which may be of another
/// release.
pub(super) fn sibling_swarmctl() -> Option<PathBuf> {
    let path = env::current_exe().ok()?.with_file_name("swarmctl");
    path.exists().then_some(path)
}

/// Returns the call of `swarmctl` that deploys the stack.
fn deploy_command(socket: &Path, options: &Options) -> Command {
    let mut command = Command::new(sibling_swarmctl().unwrap_or("swarmctl".into()));

    // All nodes have one engine, whose images may be in no registry.
    command.arg("--socket").arg(socket).args([
        "stack",
        "deploy",
        "--quiet",
        "--resolve-image=never",
        NAME,
    ]);
    // The nodes publish ports only on their loopback addresses.
    command.args(["--accept", "database-port"]);
    if options.compose {
        command.args(["--compose", "--detach"]);
    }
    for file in &options.compose_file {
        command.arg("--compose-file").arg(file);
    }

    // A Compose file can name this program as `$SWARMD`.
    if let Ok(own) = env::current_exe() {
        command.env("SWARMD", own);
    }
    // With a process group of its own, Ctrl-C does not look like a failed deployment.
    command.stdin(Stdio::null()).process_group(0).kill_on_drop(true);
    command
}

/// Deploys the stack through a control socket, and shows its warnings and the URLs of its routes.
/// Dropping the future ends the deployment.
pub(super) async fn deploy(socket: &Path, options: &Options) -> Result<()> {
    let output = deploy_command(socket, options).output().await;
    let output = output.context("cannot run swarmctl: install it beside swarmd, or in the PATH")?;

    let said = io::read_to_string(&*output.stderr).unwrap_or_default();
    for warning in said.lines().filter(|line| line.starts_with("Warning: ")) {
        // A closed standard error is not a reason to stop.
        writeln!(view::stderr(), "{warning}").ok();
    }
    for route in said.lines().filter(|line| line.starts_with(NAME) && line.contains(": http")) {
        writeln!(view::stderr(), "{route}").ok();
    }

    if !output.status.success() {
        let why = said.lines().find_map(|line| line.strip_prefix("Error: "));
        bail!("cannot deploy the stack: {}", why.map_or(output.status.to_string(), str::to_owned));
    }
    Ok(())
}
