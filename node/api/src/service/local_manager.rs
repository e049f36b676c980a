//! `swarm.v1.LocalManager`: what a manager answers from its own state, also without a leader. It also polls the
//! other managers, to confirm that a new unlock key has reached their key files.
//!
//! The key file has a manager's private key and the key of its raft log. With autolock, the unlock key encrypts it.

use std::{sync::Arc, time::Duration};

use actors_security::{access::logic::Caller, ca::logic::calls::unlock_key};
use actors_state::{raft::GroupMember, store::Store};
use futures_util::future::join_all;
use node_transport::remote::{ExpectedPeer, MemberAddresses, dial, error_chain};
use protocol::{
    swarm::{
        AwaitKeyFilesRequest, AwaitKeyFilesResponse, BackupPart, DescribeManagerRequest,
        ExportRequest, ManagerDescription, local_manager_client::LocalManagerClient,
        local_manager_server::LocalManager,
    },
    wire::{GetUnlockKeyRequest, GetUnlockKeyResponse},
};
use rustls::ClientConfig;
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout},
};
use tonic::{Code, Request, Response, Status};

use super::{
    BackupService, access::caller, backup::ViewSource, status::control_error,
    streams::ResponseStream,
};

/// How long a manager may take to change its key file, and how often it is asked meanwhile.
const KEY_FILE_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// How long another manager may take to describe itself.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

/// Serves the calls about this manager.
#[derive(Clone)]
pub struct LocalManagerService {
    /// The current description of this manager.
    pub description: watch::Receiver<ManagerDescription>,
    /// The store of this manager, which may be behind.
    pub store: Store,
    /// Streams the backups.
    pub backups: BackupService,
    /// The other managers.
    pub directory: MemberAddresses,
    /// The certificate with which the other managers are asked.
    pub tls: Arc<ClientConfig>,
}

/// Refuses all remote callers. Without a leader the store may be behind, and would then admit a
/// node or an operator that has been removed.
fn check_is_local<T>(request: &Request<T>) -> Result<(), Status> {
    if !matches!(caller(request)?, Caller::LocalNode(_)) {
        return Err(Status::permission_denied("this call needs the control socket of a manager"));
    }
    Ok(())
}

/// Whether a manager has written its key file for a version of the cluster.
enum KeyFileState {
    Current,
    Outdated {
        reason: String,
    },
    /// The manager cannot be asked.
    Unknown {
        reason: String,
    },
}

impl LocalManagerService {
    /// Asks a manager, which may be this one, for its description. An error is a reason for users.
    async fn describe(&self, member: &GroupMember) -> Result<ManagerDescription, String> {
        if member.raft_id == self.directory.group().status().raft_id {
            return Ok(self.description.borrow().clone());
        }

        let address = self.directory.address(member.raft_id).ok_or("its address is unknown")?;
        let connection = dial(&address, ExpectedPeer::Manager, self.tls.clone()).await;
        let channel = connection.map_err(|error| error_chain(&error))?.channel;
        let mut client = LocalManagerClient::new(channel);

        match timeout(RESPONSE_TIMEOUT, client.describe_manager(DescribeManagerRequest {})).await {
            Ok(Ok(answer)) => Ok(answer.into_inner()),
            // The other manager does not have this gRPC service.
            Ok(Err(status)) if status.code() == Code::Unimplemented => {
                Err("it is a Docker engine".to_owned())
            }
            Ok(Err(status)) => Err(status.message().to_owned()),
            Err(_) => Err("it does not answer".to_owned()),
        }
    }

    /// Polls a manager until it has written its key file for `version` of the cluster object, for
    /// [`KEY_FILE_TIMEOUT`] at most.
    async fn await_key_file(&self, member: &GroupMember, version: u64) -> KeyFileState {
        let deadline = Instant::now() + KEY_FILE_TIMEOUT;
        loop {
            let description = match self.describe(member).await {
                Ok(description) => description,
                Err(reason) => return KeyFileState::Unknown { reason },
            };
            if description.key_version >= version {
                return KeyFileState::Current;
            }

            if Instant::now() >= deadline {
                let reason = match description.key_error.as_str() {
                    "" => "it is behind, or its disk is slow",
                    error => error,
                };
                return KeyFileState::Outdated { reason: reason.to_owned() };
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}

#[tonic::async_trait]
impl LocalManager for LocalManagerService {
    type ExportLocalStream = ResponseStream<BackupPart>;

    /// Returns this manager's address and the state of its key file. Another manager polls this after a change of
    /// the unlock key, to learn when the file is rewritten.
    async fn describe_manager(
        &self,
        _: Request<DescribeManagerRequest>,
    ) -> Result<Response<ManagerDescription>, Status> {
        Ok(Response::new(self.description.borrow().clone()))
    }

    /// Waits until all managers have rewritten their key files after a change of the unlock key. A file that
    /// is known to be outdated is a failure, while a manager that cannot be asked is only a warning.
    async fn await_key_files(
        &self,
        request: Request<AwaitKeyFilesRequest>,
    ) -> Result<Response<AwaitKeyFilesResponse>, Status> {
        let version = request.get_ref().cluster_version;
        let group = self.directory.group().status();
        let states =
            join_all(group.members.iter().map(|member| self.await_key_file(member, version))).await;

        let view = self.store.view();
        let mut response = AwaitKeyFilesResponse::default();
        for (GroupMember { node_id, .. }, state) in group.members.iter().zip(states) {
            let name = view
                .node(&node_id.as_str().into())
                .map_or(node_id.as_str(), |node| node.hostname());
            match state {
                KeyFileState::Current => {}
                KeyFileState::Outdated { reason } => response.failures.push(format!(
                    "the setting is stored, but the key file of manager {name} is unchanged, \
                     and it keeps trying: {reason}"
                )),
                KeyFileState::Unknown { reason } => response
                    .warnings
                    .push(format!("the key file of manager {name} may be unchanged: {reason}")),
            }
        }
        Ok(Response::new(response))
    }

    /// Returns the unlock key as this manager knows it, so that an operator can get the key without a leader.
    async fn get_local_unlock_key(
        &self,
        request: Request<GetUnlockKeyRequest>,
    ) -> Result<Response<GetUnlockKeyResponse>, Status> {
        check_is_local(&request)?;

        // The key file takes precedence over the store, because a restart needs the key with which
        // the file is locked.
        let key_file = self.backups.identity().await?.key_file;
        let response = match key_file.unlock_key {
            Some(key) => GetUnlockKeyResponse { unlock_key: key.0.to_vec().into(), version: None },
            None => unlock_key(&self.store.view()).map_err(|error| control_error(&error))?,
        };
        Ok(Response::new(response))
    }

    /// Streams a backup of this manager's own store. The backup needs no leader, but may lack the
    /// last writes.
    async fn export_local(
        &self,
        request: Request<ExportRequest>,
    ) -> Result<Response<Self::ExportLocalStream>, Status> {
        check_is_local(&request)?;
        self.backups.stream(self.store.view(), ViewSource::LocalStore, request.into_inner()).await
    }
}
