//! The client of CSI plugins (`docs/internals/design/volumes.md`). Each operation has a connection of its own
//! and asks for the plugin's capabilities, so a plugin may start late, end, or be replaced.

mod controller;
mod node;
#[cfg(test)]
mod tests;

use std::{collections::BTreeMap, path::PathBuf, str::FromStr, sync::Arc, time::Duration};

use actors_runtime::csi::{CsiController, CsiControllers, PluginError};
use hyper_util::rt::TokioIo;
use node_os::error_chain::root_cause;
use tokio::{net::UnixStream, time::timeout};
use tonic::{
    Code, Response, Status,
    transport::{Channel, Endpoint},
};

/// How long a plugin may take for one call.
const CALL_TIMEOUT: Duration = Duration::from_secs(15);

/// The largest response of a plugin. What it returns for a volume is kept in the store.
const RESPONSE_BYTES_MAX: usize = 64 << 10;

/// The longest error text of a plugin that is passed on.
const MESSAGE_CHARACTERS_MAX: usize = 500;

/// The codes after which CSI forbids the same call: it is not implemented, or its arguments must
/// change first. All others allow a retry with a back-off.
const REFUSALS: [Code; 4] =
    [Code::InvalidArgument, Code::AlreadyExists, Code::OutOfRange, Code::Unimplemented];

/// A plugin that listens on a Unix socket of this machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CsiPlugin {
    /// The name that volumes have as their driver.
    name: String,
    socket: PathBuf,
}

/// The text does not name a plugin.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("expected NAME=SOCKET with an absolute path, such as nfs=/run/csi/nfs.sock")]
pub struct InvalidCsiPlugin;

impl FromStr for CsiPlugin {
    type Err = InvalidCsiPlugin;

    fn from_str(text: &str) -> Result<Self, InvalidCsiPlugin> {
        let (name, socket) = text.split_once('=').ok_or(InvalidCsiPlugin)?;
        let socket = PathBuf::from(socket.strip_prefix("unix://").unwrap_or(socket));
        let is_valid = !name.is_empty() && socket.is_absolute();
        is_valid.then(|| Self { name: name.to_owned(), socket }).ok_or(InvalidCsiPlugin)
    }
}

/// Returns plugins by their names. Of equal names the last one counts.
pub fn by_name(plugins: &[CsiPlugin]) -> BTreeMap<String, CsiPlugin> {
    plugins.iter().map(|plugin| (plugin.name.clone(), plugin.clone())).collect()
}

/// Returns the controller services of plugins, for the leader.
pub fn controllers(plugins: &[CsiPlugin]) -> CsiControllers {
    let shared = |plugin: CsiPlugin| -> Arc<dyn CsiController> { Arc::new(plugin) };
    by_name(plugins).into_iter().map(|(name, plugin)| (name, shared(plugin))).collect()
}

impl CsiPlugin {
    async fn connect(&self) -> Result<Channel, PluginError> {
        let socket = self.socket.clone();
        let connector = tower::service_fn(move |_| {
            let socket = socket.clone();
            async move { UnixStream::connect(socket).await.map(TokioIo::new) }
        });
        let endpoint = Endpoint::from_static("http://localhost");
        let connected = timeout(CALL_TIMEOUT, Box::pin(endpoint.connect_with_connector(connector)));
        let reason = match connected.await {
            Ok(Ok(channel)) => return Ok(channel),
            Ok(Err(error)) => root_cause(&error),
            Err(_) => "no answer".to_owned(),
        };
        let (name, socket) = (&self.name, self.socket.display());
        Err(PluginError::Temporary(format!(
            "CSI plugin {name} is not reachable at {socket}: {reason}"
        )))
    }

    /// Waits for the response of the call `method`.
    async fn response<T>(
        &self,
        method: &str,
        call: impl Future<Output = Result<Response<T>, Status>>,
    ) -> Result<T, PluginError> {
        match timeout(CALL_TIMEOUT, Box::pin(call)).await {
            Ok(Ok(response)) => Ok(response.into_inner()),
            Ok(Err(status)) => {
                let text: String = status.message().chars().take(MESSAGE_CHARACTERS_MAX).collect();
                let text = self.failure(method, &format!("{:?}: {text}", status.code()));
                let is_refused = REFUSALS.contains(&status.code());
                Err(if is_refused {
                    PluginError::Refused(text)
                } else {
                    PluginError::Temporary(text)
                })
            }
            Err(_) => {
                let reason = format!("no answer within {CALL_TIMEOUT:?}");
                Err(PluginError::Temporary(self.failure(method, &reason)))
            }
        }
    }

    /// Waits for a call that removes something. What the plugin cannot find counts as removed: no
    /// retry brings back a volume or a machine that was deleted in the storage system.
    async fn removal<T>(
        &self,
        method: &str,
        call: impl Future<Output = Result<Response<T>, Status>>,
    ) -> Result<(), PluginError> {
        let call = Box::pin(call);
        let call = async {
            match call.await {
                Err(status) if status.code() == Code::NotFound => {
                    let plugin = &self.name;
                    tracing::warn!(
                        plugin,
                        method,
                        "CSI plugin found nothing to remove, continuing"
                    );
                    Ok(Response::new(()))
                }
                result => result.map(|response| response.map(drop)),
            }
        };
        self.response(method, call).await
    }

    fn failure(&self, method: &str, reason: &str) -> String {
        format!("{method} of CSI plugin {} failed: {reason}", self.name)
    }
}
