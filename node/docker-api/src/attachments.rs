//! Addresses in the networks of the cluster for containers that are no tasks.
//!
//! An attachment is a task of this node. Its controller prepares the network on the engine, and reports when
//! no container has its address any more.
//!
//! An endpoint has a container's settings in one network. The client's request is stored in a driver option of the
//! endpoint, so that each start of the container can ask for a new address.

use std::{collections::BTreeMap, net::Ipv4Addr, time::Duration};

use node_containers::{AttachedNetwork, AttachmentState, REQUEST_OPTION};
use protocol::wire::{
    AttachNetworkRequest, AttachNetworkResponse, DetachNetworkRequest, Network,
    NetworkAttachmentConfig,
};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};
use tonic::Code;

use crate::{
    cluster::unary,
    error::{Error, Result},
    node::{ClusterMember, Config},
};

const SERVICE: &str = "/docker.swarmkit.v1.ResourceAllocator";

/// How long a container waits for its network, as in Docker.
const ATTACH_TIMEOUT: Duration = Duration::from_secs(20);

/// How long a request waits for the address of a container that has just stopped.
pub(crate) const RELEASE_TIMEOUT: Duration = Duration::from_secs(4);

/// The delay before a failed removal is repeated.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// The keys of an endpoint that a client chooses. The other keys describe an earlier start.
const SETTING_KEYS: [&str; 6] =
    ["Aliases", "DriverOpts", "GwPriority", "IPAMConfig", "Links", "MacAddress"];

/// What a client has asked for in an overlay network. The engine keeps it with the container.
#[derive(Serialize, Deserialize)]
pub(crate) struct EndpointRequest {
    pub(crate) network_id: String,
    /// The part of the client's endpoint under [`SETTING_KEYS`].
    pub(crate) settings: Value,
    /// The name servers that the client has asked for, if the container was created with the
    /// router in their place.
    pub(crate) name_servers: Option<Vec<String>>,
}

impl EndpointRequest {
    /// Keeps the settings that a client has chosen in `endpoint`, and drops those that the engine fills in at a
    /// start.
    pub(crate) fn new(
        network_id: &str,
        endpoint: &Value,
        name_servers: Option<Vec<String>>,
    ) -> Self {
        let settings = SETTING_KEYS
            .into_iter()
            .filter_map(|key| Some((key, endpoint.get(key)?.clone())))
            .collect();
        Self { network_id: network_id.to_owned(), settings, name_servers }
    }

    /// Reads the client's request back from the driver option of an endpoint. Returns `None` if the endpoint stores
    /// no request, as outside overlay networks.
    pub(crate) fn of(endpoint: &Value) -> Option<Self> {
        serde_json::from_str(endpoint["DriverOpts"][REQUEST_OPTION].as_str()?).ok()
    }

    /// Returns the endpoint for the engine, with this request in a driver option. The endpoint
    /// gets no aliases, because our resolver answers for those names.
    pub(crate) fn endpoint(&self, address: Option<Ipv4Addr>) -> Value {
        let mut options = self.settings["DriverOpts"].as_object().cloned().unwrap_or_default();
        options.insert(REQUEST_OPTION.into(), json!(self).to_string().into());
        let ipam_config = address.map(|address| json!({ "IPv4Address": address }));

        let mut endpoint = self.settings.as_object().cloned().unwrap_or_default();
        endpoint.remove("Aliases");
        endpoint.insert("DriverOpts".into(), options.into());
        endpoint.insert("IPAMConfig".into(), ipam_config.into());
        endpoint.into()
    }
}

/// An attachment whose network is ready on the engine.
pub(crate) struct Attachment {
    id: String,
    states: watch::Sender<BTreeMap<String, AttachmentState>>,
    /// The ID of the container that uses the attachment. If it is still `None` when the attachment
    /// is dropped, the controller soon releases the address.
    pub(crate) container: Option<String>,
    /// Whether the container keeps the attachment from its creation to its removal, and not only
    /// while it runs.
    pub(crate) is_lasting: bool,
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
    let AttachNetworkResponse { attachment_id: id } =
        answer.map_err(|status| failed(status.into()))?;

    let mut states = config.executor.attachments.subscribe();
    let is_decided = |state: Option<&AttachmentState>| {
        state.is_some_and(|state| !matches!(state, AttachmentState::Waiting(_)))
    };
    timeout(ATTACH_TIMEOUT, states.wait_for(|states| is_decided(states.get(&id)))).await.ok();

    let state = states.borrow().get(&id).cloned();
    let reason = match state {
        Some(AttachmentState::Ready(network)) => {
            return Ok(Attachment {
                id,
                states: config.executor.attachments.clone(),
                container: None,
                is_lasting: false,
                network,
            });
        }
        Some(AttachmentState::Waiting(reason) | AttachmentState::Unused(reason)) => reason,
        Some(AttachmentState::Taken(_)) | None => {
            "the leader has not assigned it: the network may lack the address, or belong to \
                 the Docker engines of the cluster"
                .to_owned()
        }
    };

    detach(member, id).await;
    Err(failed(Error::unavailable(reason)))
}

impl Drop for Attachment {
    /// Marks the attachment as taken, so that its controller stops waiting for this API and follows
    /// the container.
    fn drop(&mut self) {
        // An empty ID matches no container, so the controller finds the attachment unused.
        let taken = AttachmentState::Taken(self.container.take().unwrap_or_default());
        self.states.send_modify(|states| {
            states.entry(self.id.clone()).and_modify(|state| *state = taken);
        });
    }
}

/// Waits until a stopped container has lost its attachments to overlay networks, for [`RELEASE_TIMEOUT`] at
/// most. Attachments to other networks are not awaited, because they last until the container is removed.
pub(crate) async fn await_release(config: &Config, container: &str) {
    let taken = AttachmentState::Taken(container.to_owned());
    let is_released = |states: &BTreeMap<String, AttachmentState>| {
        !states.iter().any(|(id, state)| *state == taken && is_in_overlay(config, id))
    };

    let mut states = config.executor.attachments.subscribe();
    timeout(RELEASE_TIMEOUT, states.wait_for(is_released)).await.ok();
}

fn is_in_overlay(config: &Config, attachment_id: &str) -> bool {
    let networks = config.executor.networks.borrow();
    networks.get(attachment_id).is_some_and(|networks| networks.iter().any(Network::is_overlay))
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
