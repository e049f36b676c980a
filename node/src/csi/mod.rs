//! The client of CSI plugins (`docs/design/volumes.md`). Each operation has a connection of its own
//! and asks for the plugin's capabilities, so a plugin may start late, end, or be replaced.

mod controller;
mod node;

use std::{collections::BTreeMap, path::PathBuf, str::FromStr, sync::Arc, time::Duration};

use actors::volumes::port::{CsiController, CsiControllers, PluginError};
use hyper_util::rt::TokioIo;
use tokio::{net::UnixStream, time::timeout};
use tonic::{
    Response, Status,
    transport::{Channel, Endpoint},
};

use crate::error_chain::root_cause;

/// How long a plugin may take for one call.
const CALL_TIMEOUT: Duration = Duration::from_secs(15);

/// The largest response of a plugin. What it returns for a volume is kept in the store.
const RESPONSE_BYTES_MAX: usize = 64 << 10;

/// The longest error text of a plugin that is passed on.
const MESSAGE_CHARACTERS_MAX: usize = 500;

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
        Err(PluginError(format!("CSI plugin {name} is not reachable at {socket}: {reason}")))
    }

    /// Waits for the response of the call `method`.
    async fn response<T>(
        &self,
        method: &str,
        call: impl Future<Output = Result<Response<T>, Status>>,
    ) -> Result<T, PluginError> {
        let reason = match timeout(CALL_TIMEOUT, Box::pin(call)).await {
            Ok(Ok(response)) => return Ok(response.into_inner()),
            Ok(Err(status)) => {
                let text: String = status.message().chars().take(MESSAGE_CHARACTERS_MAX).collect();
                format!("{:?}: {text}", status.code())
            }
            Err(_) => format!("no answer within {CALL_TIMEOUT:?}"),
        };
        Err(self.failure(method, &reason))
    }

    fn failure(&self, method: &str, reason: &str) -> PluginError {
        PluginError(format!("{method} of CSI plugin {} failed: {reason}", self.name))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plugins_have_a_name_and_an_absolute_socket() {
        let plugin = CsiPlugin { name: "nfs".into(), socket: "/run/a=b.sock".into() };
        for text in ["nfs=/run/a=b.sock", "nfs=unix:///run/a=b.sock"] {
            assert_eq!(text.parse(), Ok(plugin.clone()));
        }
        for text in ["", "nfs", "nfs=", "=/run/a.sock", "nfs=a.sock", "nfs=tcp://a:1"] {
            assert_eq!(text.parse::<CsiPlugin>(), Err(InvalidCsiPlugin), "{text}");
        }
    }
}
