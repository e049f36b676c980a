//! Runs scripts on servers through the system's `ssh`, and connects to their control sockets that way.
//!
//! The user's configuration, agent, jump hosts and checks of host keys therefore apply.

mod destination;
mod options;
mod script;

use std::{io, time::Duration};

use protocol::swarm::GetSummaryRequest;
use rustls::pki_types::{CertificateDer, pem::PemObject};
use serde::{Deserialize, Serialize};
use tokio::{io::join, time::timeout};

pub use self::{
    destination::SshDestination,
    options::SharedConnections,
    script::{RunningScript, describe_failure, without_login_output},
};
use super::{Target, common_name, organization, secure, unverified};
use crate::{Client, Error};

/// How long a login may take, which can ask the user for a passphrase.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(120);

/// How long a daemon may take to show that it is a manager.
const SUMMARY_TIMEOUT: Duration = Duration::from_secs(10);

/// How long `ssh` may take to end after its connection has failed.
const EXIT_TIMEOUT: Duration = Duration::from_secs(2);

/// Its argument is the ID of the expected cluster, or empty.
const DIAL_SCRIPT: &str = r#"exec swarmctl on-server dial --cluster="$1" --certificate "$certificate" \
    "${SWARMD_LISTEN_CONTROL_API:-/var/run/swarmd.sock}""#;

/// How to reach a cluster over SSH.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct SshContext {
    /// They are tried in this order.
    pub servers: Vec<SshDestination>,
    /// A server that is not in this cluster is passed over, because it may have been reused for another one.
    pub cluster_id: Option<String>,
}

impl SshContext {
    /// Returns the context of some servers, whatever their cluster is.
    pub fn of(servers: &[SshDestination]) -> Self {
        Self { servers: servers.to_vec(), cluster_id: None }
    }
}

/// Returns the ID of the node that has a certificate, which is given as PEM.
pub fn node_id_in(certificate: &str) -> Option<String> {
    common_name(&CertificateDer::from_pem_slice(certificate.as_bytes()).ok()?)
}

/// Returns the ID of the cluster that has issued the certificate of a node, which is given as PEM.
pub fn cluster_id_in(certificate: &str) -> Option<String> {
    organization(&CertificateDer::from_pem_slice(certificate.as_bytes()).ok()?)
}

impl Client {
    /// Connects to the first manager that has a leader, or else to the first manager. A single server is used whatever its
    /// node is.
    pub async fn open_ssh(context: &SshContext, resolve: bool) -> Result<Self, Error> {
        let mut without_leader = None;
        let mut reasons = Vec::new();

        for server in &context.servers {
            let mut client = match dial(server, context, resolve).await {
                Ok(client) if context.servers.len() == 1 => return Ok(client),
                Ok(client) => client,
                Err(reason) => {
                    reasons.push(format!("{server}: {reason}"));
                    continue;
                }
            };

            match has_leader(&mut client).await {
                Ok(true) => return Ok(client),
                Ok(false) => without_leader = without_leader.or(Some(client)),
                Err(reason) => reasons.push(format!("{server}: {reason}")),
            }
        }

        without_leader.ok_or_else(|| {
            Error::Connection(format!("cannot reach a manager over SSH: {}", reasons.join("; ")))
        })
    }
}

/// Fails unless the daemon is a manager.
async fn has_leader(client: &mut Client) -> Result<bool, String> {
    let call = client.summaries.get_summary(GetSummaryRequest {});

    let summary = match timeout(SUMMARY_TIMEOUT, call).await {
        Ok(Ok(answer)) => answer.into_inner(),
        Ok(Err(status)) => return Err(status.message().to_owned()),
        Err(_) => return Err("swarmd does not answer".to_owned()),
    };
    Ok(summary.raft.unwrap_or_default().members.iter().any(|member| member.is_leader))
}

/// Opens a connection to the control socket of a server. `ssh` ends when that connection is dropped.
async fn dial(
    server: &SshDestination,
    context: &SshContext,
    resolve: bool,
) -> Result<Client, String> {
    let target = Target::Ssh(context.clone());
    let cluster_id = context.cluster_id.as_deref().unwrap_or_default();

    let no_answer = || format!("no answer within {} s", LOGIN_TIMEOUT.as_secs());

    let login = RunningScript::start(server.command(DIAL_SCRIPT, &[cluster_id]));
    let RunningScript { mut child, output: from_server } =
        timeout(LOGIN_TIMEOUT, login).await.map_err(|_| no_answer())??;
    let to_server = child.stdin.take().expect("it is a pipe");
    #[expect(clippy::disallowed_methods, reason = "a client has no supervision tree")]
    let ended = tokio::spawn(child.wait_with_output());

    let handshake = async {
        let stream = secure(join(from_server, to_server), unverified()?).await?;
        Client::over(stream, target, resolve).await.map_err(io::Error::other)
    };
    let error = match timeout(LOGIN_TIMEOUT, handshake).await {
        Ok(Ok(client)) => return Ok(client),
        Ok(Err(error)) => error.to_string(),
        Err(_) => no_answer(),
    };

    // The error of the handshake only says that the pipe has ended.
    let waiter = ended.abort_handle();
    let outcome = timeout(EXIT_TIMEOUT, ended).await;
    waiter.abort();
    match outcome {
        Ok(Ok(Ok(output))) if script::has_error(&output.stderr) => {
            Err(describe_failure(&output.stderr))
        }
        Ok(_) | Err(_) => Err(error),
    }
}
