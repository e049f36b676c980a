//! Asks the cluster for an attachment: a task that prepares a network of the cluster on this node,
//! and reserves an address in it for a container.

use node_containers::ApiChannels;
use protocol::{docker_api::NAME_SERVERS_OPTION, wire::NetworkAttachmentConfig};
use serde_json::Value;

use super::{BUILT_IN, SHORT_ID_BYTES, texts};
use crate::{
    attachments::{Attachment, EndpointRequest, attach},
    call::Call,
    error::{Result, found},
    json::{endpoints, text},
    routes::networks::{find_local, is_helper, whole_id},
};

/// The key of an attachment that only prepares a network.
const NO_CONTAINER: &str = "none";

/// A container that needs its address and its names in a network now.
pub(super) struct JoiningContainer<'a> {
    /// The container as the engine describes it. Before its creation, it has no ID.
    pub(super) container: &'a Value,
    /// What the client has asked for in the network.
    pub(super) endpoint: &'a Value,
}

/// Returns an attachment if `network` is a network of the cluster, and `None` if the request is left to the engine.
/// Without a joining container, the attachment only checks the network and prepares it on the engine.
pub(super) async fn attach_if_cluster_network(
    call: &Call,
    network: &str,
    joining: Option<JoiningContainer<'_>>,
) -> Result<Option<Attachment>> {
    if is_of_engine(call, network).await? {
        return Ok(None);
    }
    let Some(member) = call.member().await? else { return Ok(None) };

    let target = whole_id(call, network).await?;
    let config = &call.socket.api.config;
    let key = joining.as_ref().map(|joining| joining.key(&config.executor));
    let wanted = match &joining {
        Some(joining) => joining.attachment_config(target),
        None => NetworkAttachmentConfig { target, ..Default::default() },
    };
    found(attach(config, &member, key.as_deref().unwrap_or(NO_CONTAINER), wanted).await)
}

/// Whether the engine handles `network` alone: it is a mode such as `host`, or the whole name or ID
/// of one of the engine's own networks. A helper, which stands in the engine for a network of the
/// cluster, does not count.
async fn is_of_engine(call: &Call, network: &str) -> Result<bool> {
    if BUILT_IN.contains(&network) || network.starts_with("container:") {
        return Ok(true);
    }

    let Some(local) = find_local(call, network).await? else { return Ok(false) };
    // The engine also finds a network by a prefix of its ID, but that text may be the name of a network of the
    // cluster.
    let is_exact = local["Name"] == network || local["Id"] == network;
    Ok(is_exact && !is_helper(&local))
}

impl JoiningContainer<'_> {
    /// Returns the name of the container without the slash that the engine puts before it.
    fn name(&self) -> &str {
        text(&self.container["Name"]).trim_start_matches('/')
    }

    /// Returns the key by which the cluster knows the container. All its attachments need the same
    /// key, so that the container can resolve the names of all its networks.
    fn key(&self, executor: &ApiChannels) -> String {
        let id = text(&self.container["Id"]);
        if let Some(task_id) = executor.task_of_container(id) {
            return task_id;
        }

        // Before its creation, a container has no ID and is known by its name. If an attachment
        // from that time still exists, later attachments must use the name too.
        let was_attached_at_creation =
            endpoints(self.container).any(|(_, endpoint)| has_lasting_address(endpoint));
        let key = if id.is_empty() || was_attached_at_creation { self.name() } else { id };
        key.to_owned()
    }

    /// Returns what the container asks of the cluster in the network `target`.
    fn attachment_config(&self, target: String) -> NetworkAttachmentConfig {
        let mut config =
            NetworkAttachmentConfig { target, aliases: self.aliases(), ..Default::default() };

        let address = text(&self.endpoint["IPAMConfig"]["IPv4Address"]);
        if !address.is_empty() {
            config.addresses.push(address.to_owned());
        }

        let servers = self.name_servers();
        if !servers.is_empty() {
            config.driver_attachment_opts.insert(NAME_SERVERS_OPTION.into(), servers.join(" "));
        }
        config
    }

    /// Returns the names under which other containers of the network find this container.
    fn aliases(&self) -> Vec<String> {
        let hostname = text(&self.container["Config"]["Hostname"]);
        let short_id = format!("{:.SHORT_ID_BYTES$}", text(&self.container["Id"]));

        let mut aliases = vec![self.name().to_owned(), hostname.to_owned(), short_id];
        aliases.extend(texts(&self.endpoint["Aliases"]));
        aliases.retain(|alias| !alias.is_empty());
        aliases
    }

    /// Returns the name servers that the client has asked for. If this API has replaced them in
    /// `HostConfig` with the router of an overlay network, they are read from the client's request
    /// that an endpoint stores.
    fn name_servers(&self) -> Vec<String> {
        let replaced = endpoints(self.container)
            .find_map(|(_, endpoint)| EndpointRequest::of(endpoint)?.name_servers);
        replaced.unwrap_or_else(|| texts(&self.container["HostConfig"]["Dns"]).collect())
    }
}

/// Whether an endpoint keeps one address until its container is removed. Other endpoints store the
/// client's request, from which each start gets a new address.
fn has_lasting_address(endpoint: &Value) -> bool {
    endpoint["IPAMConfig"]["IPv4Address"].is_string() && EndpointRequest::of(endpoint).is_none()
}
