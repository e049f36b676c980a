//! Finds the container of an attachment, sets up its endpoint in the network, and disconnects it.
//!
//! An attachment is a task that reserves an address in a network of the cluster for a container
//! that is no task.

use std::{fs, io, os::unix::fs::FileExt};

use actors_agent::agent::traits::ExecutorError;
use bollard::{
    Docker,
    models::{EndpointSettings, NetworkConnectRequest, NetworkDisconnectRequest},
};
use serde_json::Value;

use super::{Attachment, AttachmentState, REQUEST_OPTION};
use crate::{
    CALL_TIMEOUT,
    engine::EngineError,
    engine::answers::text,
    look_up,
    observed_container::ObservedContainer,
    plan::{TASK_LABEL, is_gateway},
};

/// The size from which a `hosts` is not read. Its container can write any amount to it.
const HOSTS_BYTES_MAX: u64 = 1 << 20;

/// The process of a container and its interface. A restart or a reconnection changes one of them.
#[derive(PartialEq)]
pub(super) struct RunningEndpoint {
    pid: i32,
    endpoint_id: Value,
}

impl Attachment {
    /// Returns the settings that a container has in the network of this attachment.
    fn endpoint<'c>(&self, container: &'c Value) -> &'c Value {
        &container["NetworkSettings"]["Networks"][&self.network.name]
    }

    /// Returns what the client of a stopped container has asked for in this network. The Docker API
    /// stores that request in a driver option, and gets a new attachment from it at the next start.
    fn request_for_next_start<'c>(&self, container: &'c Value) -> Option<&'c str> {
        let has_stopped = container["State"]["Running"] == false;
        if !has_stopped {
            return None;
        }
        self.endpoint(container)["DriverOpts"][REQUEST_OPTION].as_str()
    }

    /// Whether a container can do without its address: it has stopped, and its next start gets a new address.
    pub(super) fn can_release(&self, container: &Value) -> bool {
        self.request_for_next_start(container).is_some()
    }

    /// Finds and inspects the container that uses this attachment.
    pub(super) async fn container(&self) -> Result<Option<Value>, EngineError> {
        let in_network = self.node.attached.get(&self.node.engine, &self.network.name).await?;
        let state = self.node.config.api.attachments.borrow().get(&self.task.id).cloned();
        let is_user = |container: &Value| self.is_used_by(container, state.as_ref());
        let Some(listed) = in_network.iter().find(|container| is_user(container)) else {
            return Ok(None);
        };

        // The container may have been removed or disconnected since it was listed.
        let target = format!("/containers/{}/json", text(&listed["Id"]));
        Ok(look_up(&self.node.engine, &target).await?.filter(is_user))
    }

    /// Whether a container in the network is the one that this attachment is for.
    fn is_used_by(&self, container: &Value, state: Option<&AttachmentState>) -> bool {
        let its_address = text(&self.endpoint(container)["IPAMConfig"]["IPv4Address"]);
        if self.network.address.is_some_and(|address| address.to_string() != its_address) {
            return false;
        }
        if let Some(AttachmentState::Taken(container_id)) = state {
            return container["Id"] == **container_id;
        }

        // The ID of the container is unknown, as after a restart of the daemon. If the attachment has an
        // address, the match above is enough. Otherwise, any container counts that is no task.
        self.network.address.is_some() || container["Labels"][TASK_LABEL].is_null()
    }

    /// Adds what the engine does not set up for a container in an overlay network: its name resolution, IP routes
    /// and packet rules. This is called after every event of the container, so it skips an endpoint that is set up
    /// already.
    pub(super) async fn complete(&self, container: &Value) -> Result<(), ExecutorError> {
        let observed = ObservedContainer::new(container);
        self.overlays().set_name_sources(Some(&observed)).await;

        let endpoint_id = self.endpoint(container)["EndpointID"].clone();
        let current = RunningEndpoint { pid: observed.status.pid, endpoint_id };
        if self.completed.borrow().as_ref() == Some(&current) {
            return Ok(());
        }

        // An error is ignored, because this daemon cannot write the `hosts` of an engine that is
        // remote or runs as another user.
        hide_gateway_address(container).ok();
        self.overlays().complete(&observed).await?;
        self.completed.replace(Some(current));
        Ok(())
    }

    /// Takes the attachment's address, routes and rules away from the container, because the
    /// cluster may give the address to another container next.
    pub(super) async fn disconnect(&self) -> Result<(), EngineError> {
        // A task gets its record before its network is created, so without a record no container can have joined.
        let is_prepared = self.node.records.contains(&self.task.id);
        let holds_address = self.network.address.is_some() && !self.is_released.get();
        if !is_prepared || !holds_address {
            return Ok(());
        }

        if let Some(container) = self.container().await? {
            self.remove_address(&container).await?;
        }
        if let Some(endpoint) = self.completed.take() {
            self.overlays().detach(endpoint.pid).await;
        }

        self.is_released.set(true);
        Ok(())
    }

    /// Disconnects a container from the network. A stopped container is connected again without an address,
    /// because the endpoint stores the client's request, from which the next start gets a new address.
    async fn remove_address(&self, container: &Value) -> Result<(), EngineError> {
        let id = text(&container["Id"]);
        let disconnection =
            NetworkDisconnectRequest { container: id.to_owned(), force: Some(true) };
        let reconnection = self.request_for_next_start(container).map(|request| {
            let driver_opts = Some([(REQUEST_OPTION.to_owned(), request.to_owned())].into());
            let endpoint_config = Some(EndpointSettings { driver_opts, ..Default::default() });
            NetworkConnectRequest { container: id.to_owned(), endpoint_config }
        });

        let network = &self.network.name;
        let calls = |docker: Docker| {
            Box::pin(async move {
                docker.disconnect_network(network, disconnection).await?;
                let Some(reconnection) = reconnection else { return Ok(()) };
                docker.connect_network(network, reconnection).await
            })
        };
        self.node.engine.call(CALL_TIMEOUT, calls).await
    }
}

/// Disables the line in a container's `hosts` that resolves its host name to its address on the
/// gateway bridge. Other containers cannot reach that address.
fn hide_gateway_address(container: &Value) -> io::Result<()> {
    let mut endpoints = container["NetworkSettings"]["Networks"].as_object().into_iter().flatten();
    let on_bridge = endpoints.find(|(name, _)| is_gateway(name));
    let address = on_bridge.map_or("", |(_, endpoint)| text(&endpoint["IPAddress"]));
    let path = text(&container["HostsPath"]);
    // The engine's own file is like `/var/lib/docker/containers/ID/hosts`. A file that the user has
    // mounted stays as it is.
    let is_file_of_engine = path.ends_with(&format!("/{}/hosts", text(&container["Id"])));
    if address.is_empty() || !is_file_of_engine || fs::metadata(path)?.len() >= HOSTS_BYTES_MAX {
        return Ok(());
    }

    let hosts = fs::read_to_string(path)?;
    let Some(newline) = hosts.find(&format!("\n{address}\t")) else { return Ok(()) };
    let line_start = newline as u64 + 1;

    // One byte turns the line into a comment, so that no reader sees an incomplete file.
    fs::File::options().write(true).open(path)?.write_all_at(b"#", line_start)
}
