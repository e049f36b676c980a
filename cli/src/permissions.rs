//! Asks the leader about all writes of a command before the first one, so that a command which the operator's role
//! forbids in part changes nothing.

use prost::Message;
use protocol::{
    defaults::INTENDED_CALLS_MAX,
    swarm::{CheckPermissionsRequest, IntendedCall, permissions_client::PermissionsClient},
    wire::{RemoveNetworkRequest, RemoveSecretRequest, RemoveServiceRequest, RemoveTaskRequest},
};
use swarm_client::{Client, Error, payload::PayloadKind, task_name};
use tonic::Code;

/// The kinds of objects of which a deployer can name several in one command.
#[derive(Clone, Copy)]
pub(crate) enum GuardedKind {
    Service,
    Task,
    Network,
    Payload(PayloadKind),
}

impl GuardedKind {
    /// Returns the call that removes an object. Any other change of the object needs the same right.
    pub(crate) fn removal(self, id: String) -> IntendedCall {
        match self {
            Self::Service => {
                control_call("RemoveService", &RemoveServiceRequest { service_id: id })
            }
            Self::Task => control_call("RemoveTask", &RemoveTaskRequest { task_id: id }),
            Self::Network => {
                let request = RemoveNetworkRequest { network_id: id, ..Default::default() };
                control_call("RemoveNetwork", &request)
            }
            Self::Payload(kind) => {
                control_call(&kind.method("Remove"), &RemoveSecretRequest { secret_id: id })
            }
        }
    }

    /// Fails if the operator may not change one of several objects. The command itself reports unknown names.
    pub(crate) async fn check_all(
        self,
        client: &mut Client,
        names: &[String],
    ) -> Result<(), Error> {
        if client.is_local() || names.len() < 2 {
            return Ok(());
        }

        let mut calls = Vec::new();
        for name in names {
            if let Ok(id) = self.find(client, name).await {
                calls.push(self.removal(id));
            }
        }
        check(client, &calls).await
    }

    async fn find(self, client: &mut Client, name: &str) -> Result<String, Error> {
        match self {
            Self::Service => Ok(client.service(name).await?.id),
            Self::Task => task_name::resolve(client, name).await,
            Self::Network => Ok(client.network(name).await?.id),
            Self::Payload(kind) => Ok(client.payload(kind, name).await?.id),
        }
    }
}

/// Describes a call of the method with this path.
pub(crate) fn call(path: &str, request: &impl Message) -> IntendedCall {
    IntendedCall { path: path.to_owned(), request: request.encode_to_vec().into() }
}

/// Describes a call of a method of `Control`.
pub(crate) fn control_call(method: &str, request: &impl Message) -> IntendedCall {
    call(&format!("/docker.swarmkit.v1.Control/{method}"), request)
}

/// Fails if the operator may not make one of the calls. A client of the control socket has all rights. So has one that
/// reaches it over SSH, whose leader may be Docker, which lacks this check.
pub(crate) async fn check(client: &Client, calls: &[IntendedCall]) -> Result<(), Error> {
    if client.is_local() {
        return Ok(());
    }

    let mut leader = PermissionsClient::new(client.channel.clone());
    for batch in calls.chunks(INTENDED_CALLS_MAX) {
        let request = CheckPermissionsRequest { calls: batch.to_vec() };
        if let Err(status) = leader.check(request).await
            && status.code() != Code::Unimplemented
        {
            return Err(status.into());
        }
    }
    Ok(())
}
