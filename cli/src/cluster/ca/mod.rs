//! `cluster ca`.

mod progress;

use std::{path::PathBuf, time::Duration};

use clap::Args;
use prost::bytes::Bytes;
use protocol::{
    finding::FindingCode,
    wire::{CaConfig, ExternalCa, RootCa, UpdateClusterRequest},
};
use swarm_client::{
    Client, Error,
    convergence::unreachable,
    error::reason,
    retry::{retry_on_conflict, wait_for_manager},
};
use tokio::time::sleep;

use self::progress::RotationProgress;
use super::join_token::rotated;
use crate::{
    connection::Connection,
    input,
    text::{self, Page},
    value::{self, Authority},
};

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The arguments of `cluster ca`.
#[derive(Args)]
pub(crate) struct CaArguments {
    /// Move all nodes to a new root certificate; this also replaces both join tokens
    #[arg(long)]
    rotate: bool,
    /// The new root certificate in PEM [default: a generated one]
    #[arg(long, value_name = "PATH", requires = "rotate")]
    ca_cert: Option<PathBuf>,
    /// Private key of --ca-cert in PEM; without a key, --external-ca signs the node certificates
    #[arg(long, value_name = "PATH", requires = "ca_cert")]
    ca_key: Option<PathBuf>,
    /// An authority that signs for --ca-cert (protocol=cfssl,url=...); can be repeated
    #[arg(long, requires = "ca_cert")]
    external_ca: Vec<Authority>,
    /// Validity period of node certificates
    #[arg(long, requires = "rotate", value_parser = value::duration)]
    cert_expiry: Option<prost_types::Duration>,
    /// Do not wait for nodes that are down; can also be applied to a rotation in progress
    #[arg(long)]
    exclude_down: bool,
    /// Do not wait until the rotation has ended
    #[arg(short, long)]
    detach: bool,
    /// Print no progress
    #[arg(short, long)]
    quiet: bool,
    /// Show the progress of the rotation on each node
    #[arg(long, conflicts_with_all = ["rotate", "exclude_down"])]
    status: bool,
}

pub(super) async fn run(arguments: CaArguments, connection: &Connection) -> Result<(), Error> {
    let read = |path: &Option<PathBuf>| {
        let Some(path) = path else { return Ok(Bytes::new()) };
        let unusable = |why| Error::usage(format!("cannot use {}: {why}", path.display()));
        let data = input::read_file(path).map_err(|error| unusable(reason(&error)))?;
        // The cluster would take an empty file for none, and generate a root.
        if data.trim_ascii().is_empty() {
            Err(unusable("it is empty".to_owned()))
        } else {
            Ok(data.into())
        }
    };
    let pair = (read(&arguments.ca_cert)?, read(&arguments.ca_key)?);
    let client = &mut connection.open().await?;
    if arguments.status {
        return text::print(&progress(client).await?.table());
    }
    let mut root = rotated(client, None).await?.root_ca.unwrap_or_default();
    if arguments.rotate || arguments.exclude_down {
        root = retry_on_conflict(async || update(client, &arguments, &pair).await).await?;
        if arguments.detach {
            return Ok(());
        }
        root = wait(client, root, arguments.quiet).await?;
    }
    text::print(&Page::of_document(root.ca_cert))
}

async fn update(
    client: &mut Client,
    arguments: &CaArguments,
    (certificate, key): &(Bytes, Bytes),
) -> Result<RootCa, Error> {
    let cluster = rotated(client, None).await?;
    let mut spec = cluster.spec.unwrap_or_default();
    let config: &mut CaConfig = spec.ca_config.get_or_insert_default();
    if arguments.rotate && certificate.is_empty() {
        config.force_rotate = config.force_rotate.wrapping_add(1);
    }
    (config.signing_ca_cert, config.signing_ca_key) = (certificate.clone(), key.clone());
    config.node_cert_expiry = arguments.cert_expiry.or(config.node_cert_expiry);
    config.exclude_down = arguments.exclude_down;
    // Those of the current root stay: it may have to cross-sign the new one.
    for Authority(named) in &arguments.external_ca {
        let ca_cert = if named.ca_cert.is_empty() { certificate } else { &named.ca_cert }.clone();
        config.external_cas.retain(|known| (&known.url, &known.ca_cert) != (&named.url, &ca_cert));
        config.external_cas.push(ExternalCa { ca_cert, ..named.clone() });
    }
    let cluster_version = cluster.meta.and_then(|meta| meta.version);
    let request = UpdateClusterRequest {
        cluster_id: cluster.id,
        cluster_version,
        spec: Some(spec),
        rotation: None,
    };
    let updated = client.control.update_cluster(request).await?.into_inner().cluster;
    let root = updated.and_then(|cluster| cluster.root_ca).unwrap_or_default();
    if arguments.exclude_down && root.root_rotation.as_ref().is_some_and(|it| !it.exclude_down) {
        let message = "the leader is Docker, which lacks --exclude-down and waits for all nodes";
        text::findings::print(&[FindingCode::OlderManager.general(message)]);
    }
    Ok(root)
}

async fn progress(client: &mut Client) -> Result<RotationProgress, Error> {
    let root = rotated(client, None).await?.root_ca.unwrap_or_default();
    let nodes = client.all_nodes().await?;
    Ok(RotationProgress::new(root, &nodes))
}

/// Waits until the root that `started` moves to is that of the cluster, and of all nodes that are up.
async fn wait(client: &mut Client, started: RootCa, is_quiet: bool) -> Result<RootCa, Error> {
    let is_replaced = started.root_rotation.is_some();
    let wanted = started.root_rotation.map_or(started.ca_cert, |next| next.ca_cert);
    let (mut shown, mut retries) = (None::<RotationProgress>, 0);
    loop {
        let now = match progress(client).await {
            Ok(now) => now,
            Err(error) => {
                wait_for_manager(&mut retries, &format!("{error}; the rotation continues")).await?;
                client.reopen().await.or_else(|error| unreachable(error).map(drop))?;
                continue;
            }
        };
        if *now.wanted() != wanted {
            return Err(Error::Failed("another rotation has replaced this one".to_owned()));
        }
        if !is_quiet {
            text::report(&now.changes_since(shown.as_ref()));
        }
        if now.is_complete() {
            if is_replaced {
                text::findings::print_all(
                    &FindingCode::ClusterSetting.for_each_of(&now.warnings()),
                );
            }
            return Ok(now.root);
        }
        (shown, retries) = (Some(now), 0);
        sleep(POLL_INTERVAL).await;
    }
}
