//! Installs `swarmd` on the servers that are in no cluster, and checks them.

use std::path::Path;

use protocol::finding::{Finding, FindingCode};
use swarm_client::Error;

use super::{
    addresses::{self, Encryption},
    package::Package,
    server::{Installation, Server, on_all},
};
use crate::text;

/// A server that is in no cluster yet, and has passed its checks.
pub(super) struct Newcomer<'s> {
    pub(super) server: &'s Server,
    can_encrypt: bool,
}

/// Fails unless all servers that are in no cluster can become nodes. Returns their package, if there are such servers.
pub(super) fn check_newcomers(
    package_file: Option<&Path>,
    servers: &[Server],
) -> Result<Option<Package>, Error> {
    if servers.iter().all(|server| server.node_id.is_some()) {
        return Ok(None);
    }

    let package = Package::find(package_file)?;
    for server in servers.iter().filter(|server| server.node_id.is_none()) {
        server.check_is_free()?;
        server.check_fits(&package)?;
    }
    Ok(Some(package))
}

/// Installs and checks the servers that are in no cluster. Nothing is installed unless the package runs on all of them,
/// and their kernels suit the `encryption` of the cluster.
pub(super) async fn install_newcomers<'s>(
    package: &Package,
    servers: &'s [Server],
    encryption: Encryption,
) -> Result<Vec<Newcomer<'s>>, Error> {
    let free = Vec::from_iter(servers.iter().filter(|server| server.node_id.is_none()));

    // `cluster rebuild` installs its servers before it has a cluster that they could join.
    let blank =
        Vec::from_iter(free.iter().copied().filter(|server| server.installation.get().is_none()));
    let versions = on_all(blank.iter().map(|server| server.stage(package))).await?;
    check_kernels(&blank, encryption).await?;
    on_all(blank.into_iter().zip(versions).map(|(server, version)| install(server, version)))
        .await?;

    let newcomer = |server: &'s Server| {
        let can_encrypt = server.installation.get().is_some_and(|found| found.can_encrypt);
        Newcomer { server, can_encrypt }
    };
    Ok(free.into_iter().map(newcomer).collect())
}

/// Deletes the uploads, which stay after a failure so that the repeated command needs none.
pub(super) async fn discard_uploads(servers: &[Server]) {
    on_all(servers.iter().map(|server| server.run(&["unstage"]))).await.ok();
}

async fn install(server: &Server, version: String) -> Result<(), Error> {
    server.install_requirements().await?;

    server.report(format!("installing {version}"));
    server.run(&["activate"]).await?;

    server.report("checking the machine");
    let output = server.output_of(&["check"]).await?;
    let report = String::from_utf8_lossy(&output.stdout);
    text::findings::print_all(&problems_in_check(server, &report));
    server.checked(&output)?;

    let can_encrypt = wireguard_verdict(&report) == Some("ok");
    server.installation.get_or_init(|| Installation { can_encrypt });
    Ok(())
}

/// Returns the problems in the output of `swarmd check`. Each has a line with its verdict, and one with its remedy.
fn problems_in_check(server: &Server, report: &str) -> Vec<Finding> {
    let lines = Vec::from_iter(report.lines());
    let mut findings = Vec::new();

    for (line, remedy) in lines.iter().zip(lines.iter().skip(1)) {
        let mut words = line.split_whitespace();
        if matches!(words.next(), Some("warning" | "FAILED")) {
            let subject = words.next().unwrap_or_default();
            let problem = Vec::from_iter(words).join(" ");
            let message =
                format!("{}: {subject}: {problem}. {}", server.destination, remedy.trim());
            findings.push(FindingCode::NodeChange.general(message));
        }
    }
    findings
}

pub(super) fn check_can_encrypt(newcomers: &[Newcomer<'_>]) -> Result<(), Error> {
    match newcomers.iter().find(|newcomer| !newcomer.can_encrypt) {
        Some(unable) => Err(lacks_wireguard(unable.server)),
        None => Ok(()),
    }
}

/// Fails before the installation if a server will need WireGuard, and lacks it. Otherwise only the choice of addresses tells
/// whether it is needed.
async fn check_kernels(servers: &[&Server], encryption: Encryption) -> Result<(), Error> {
    if !addresses::is_surely_encrypted(servers, encryption).await {
        return Ok(());
    }

    let checks = servers.iter().map(async |server| {
        // The checks of Docker fail here, because it may not be installed yet.
        let output = server.output_of(&["check_staged"]).await?;
        let report = String::from_utf8_lossy(&output.stdout);
        // A check that has ended before its verdict is repeated after the installation.
        if wireguard_verdict(&report) == Some("warning") {
            Err(lacks_wireguard(server))
        } else {
            Ok(())
        }
    });
    on_all(checks).await.map(drop)
}

/// Returns the first word of the line about WireGuard in the output of `swarmd check`.
fn wireguard_verdict(report: &str) -> Option<&str> {
    let line = report.lines().find(|line| line.split_whitespace().nth(1) == Some("wireguard"))?;
    line.split_whitespace().next()
}

fn lacks_wireguard(server: &Server) -> Error {
    server.error(
        "its kernel lacks WireGuard, which encrypted networks need: use another kernel or a \
         private network; a new cluster accepts plain traffic with --encrypt-networks=false",
    )
}
