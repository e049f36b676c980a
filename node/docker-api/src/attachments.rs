//! Addresses in the networks of the cluster for containers that are no tasks.
//!
//! An attachment is a task of this node. Its controller prepares the network on the engine, and reports when
//! no container has its address any more.

use std::time::Duration;

use node_containers::{AttachedNetwork, AttachmentState};
use protocol::wire::{
    AttachNetworkRequest, AttachNetworkResponse, DetachNetworkRequest, NetworkAttachmentConfig,
};
use tokio::time::{sleep, timeout};
use tonic::Code;

use crate::{
    cluster::unary,
    error::{Error, Result},
    node::{ClusterMember, Config},
};

const SERVICE: &str = "/docker.swarmkit.v1.ResourceAllocator";

/// How long a container waits for its network, as in Docker.
const ATTACH_TIMEOUT: Duration = Duration::from_secs(20);

/// The delay before a failed removal is repeated.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// An attachment whose network is ready on the engine.
pub(crate) struct Attachment {
    id: String,
    pub(crate) network: AttachedNetwork,
}

/// Creates an attachment and waits for it. Fails with 404 if the cluster has no such network.
pub(crate) async fn attach(
    config: &Config,
    member: &ClusterMember,
    container: &str,
    wanted: NetworkAttachmentConfig,
) -> Result<Attachment> {
    let name = wanted.target.clone();
    let request = AttachNetworkRequest { config: Some(wanted), container_id: container.to_owned() };
    let failed = |error: Error| {
        Error::new(error.status, format!("Could not attach to network {name}: {}", error.message))
    };
    let answer = unary(&member.calls, format!("{SERVICE}/AttachNetwork"), request).await;
    let AttachNetworkResponse { attachment_id: id } = answer.map_err(|it| failed(it.into()))?;
    let mut states = config.executor.attachments.subscribe();
    let is_decided = |state: Option<&AttachmentState>| {
        state.is_some_and(|state| !matches!(state, AttachmentState::Waiting(_)))
    };
    timeout(ATTACH_TIMEOUT, states.wait_for(|states| is_decided(states.get(&id)))).await.ok();
    let state = states.borrow().get(&id).cloned();
    let reason = match state {
        Some(AttachmentState::Ready(network)) => return Ok(Attachment { id, network }),
        Some(AttachmentState::Waiting(reason) | AttachmentState::Unused(reason)) => reason,
        Some(AttachmentState::Taken(_)) | None => {
            "the leader has not assigned it: the network may have no free address, or belong to \
                 the Docker engines of the cluster"
                .to_owned()
        }
    };
    detach(member, id).await;
    Err(failed(Error::unavailable(reason)))
}

impl Attachment {
    /// Tells the controller to look for the container from now on, or gives the attachment up.
    pub(crate) async fn finish(
        self,
        config: &Config,
        member: &ClusterMember,
        container: Option<&str>,
    ) {
        let taken = AttachmentState::Taken(container.map(str::to_owned));
        config.executor.attachments.send_modify(|states| {
            states.entry(self.id.clone()).and_modify(|state| *state = taken);
        });
        if container.is_none() {
            detach(member, self.id).await;
        }
    }
}

async fn detach(member: &ClusterMember, attachment_id: String) {
    let request = DetachNetworkRequest { attachment_id };
    match unary(&member.calls, format!("{SERVICE}/DetachNetwork"), request).await {
        Err(status) if status.code() != Code::NotFound => {
            tracing::debug!(error = status.message(), "removal of a network attachment failed");
        }
        Ok(()) | Err(_) => {}
    }
}

/// Removes the attachments that no container uses. Never returns.
pub(crate) async fn detach_unused(config: &Config, member: &ClusterMember) {
    let mut states = config.executor.attachments.subscribe();
    loop {
        let mut unused = states.borrow_and_update().clone();
        unused.retain(|_, state| matches!(state, AttachmentState::Unused(_)));
        if unused.is_empty() {
            states.changed().await.expect("the configuration has the sender");
            continue;
        }
        for id in unused.into_keys() {
            detach(member, id).await;
        }
        sleep(RETRY_DELAY).await;
    }
}
