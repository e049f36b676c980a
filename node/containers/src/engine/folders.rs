//! Finds the folders in which an engine stores its data, so that their disks can be watched.

use std::{
    fs,
    path::{Path, PathBuf},
};

use serde_json::Value;

use crate::{
    engine::answers::{self, items, text},
    engine::settings::{EngineSettings, engine_pid, socket_creator},
    engine::{Engine, EngineAddress},
    read,
};

/// The type of storage driver that an engine with the containerd store reports.
const SNAPSHOTTER: &str = "io.containerd.snapshotter.v1";

const CONTAINERD_CONFIG: &str = "/etc/containerd/config.toml";
const CONTAINERD_ROOT: &str = "/var/lib/containerd";

/// The folder below its data root that an engine gives to a containerd inside its own process.
const EMBEDDED_ROOT: &str = "containerd/daemon";

/// Where an engine stores its data.
#[derive(Clone, Debug)]
pub struct EngineFolders {
    /// The data root, with logs and volumes.
    pub root: PathBuf,
    /// The folder with the layers of images and containers. The containerd store can be on another disk.
    pub images: PathBuf,
}

impl EngineFolders {
    /// Returns `None` if the engine does not answer, or names no folder.
    pub(crate) async fn ask(engine: &Engine) -> Option<Self> {
        let info = read(engine, |docker| answers::get(docker, "/info")).await.ok()?;
        let root = PathBuf::from(info["DockerRootDir"].as_str()?);

        let has_containerd_store = items(&info["DriverStatus"]).any(|pair| pair[1] == SNAPSHOTTER);
        if has_containerd_store && let Some(socket) = containerd_socket(engine, &info).await {
            let images =
                containerd_root(&EngineAddress::Unix(socket), engine.address(), &root).await;
            return Some(Self { root, images });
        }
        Some(Self { images: root.clone(), root })
    }
}

/// Returns the socket of containerd. Older engines have it only in their settings.
async fn containerd_socket(engine: &Engine, info: &Value) -> Option<PathBuf> {
    let reported = text(&info["Containerd"]["Address"]);
    if !reported.is_empty() {
        return Some(reported.into());
    }
    EngineSettings::read(engine.address()).await.get("containerd").pop().map(PathBuf::from)
}

/// Returns the root folder of containerd. A separate process has it on its command line or in its configuration file.
async fn containerd_root(
    containerd: &EngineAddress,
    engine: &EngineAddress,
    engine_root: &Path,
) -> PathBuf {
    if let Some(pid) = socket_creator(containerd).await
        && Some(pid) == engine_pid(engine).await
    {
        return engine_root.join(EMBEDDED_ROOT);
    }

    let flags = EngineSettings::read(containerd).await;
    if let Some(root) = flags.get("root").pop() {
        return root.into();
    }

    let file = flags.get("config").pop().unwrap_or_else(|| CONTAINERD_CONFIG.to_owned());
    configured_root(&fs::read_to_string(file).unwrap_or_default()).to_owned()
}

fn configured_root(config: &str) -> &Path {
    let top_level = config.lines().take_while(|line| !line.trim_start().starts_with('['));
    let mut settings = top_level.filter_map(|line| line.split_once('='));

    let setting = settings.find(|(key, _)| key.trim() == "root");
    let root = setting.and_then(|(_, quoted)| quoted.split(['"', '\'']).nth(1));
    Path::new(root.unwrap_or(CONTAINERD_ROOT))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn root_of_containerd_is_a_top_level_setting() {
        for (config, root) in [
            ("version = 2\nroot = \"/data\" # large", "/data"),
            ("root='/data'", "/data"),
            ("#root = \"/data\"\n[plugins]\nroot = \"/other\"", CONTAINERD_ROOT),
        ] {
            assert_eq!(configured_root(config), Path::new(root));
        }
    }

    #[tokio::test]
    async fn embedded_containerd_has_its_data_below_that_of_the_engine() {
        let folder = tempfile::tempdir().unwrap();
        let sockets = ["containerd", "docker"].map(|name| folder.path().join(name));
        let _listeners =
            sockets.each_ref().map(|path| tokio::net::UnixListener::bind(path).unwrap());
        let [containerd, engine] = sockets.map(EngineAddress::Unix);

        let root = containerd_root(&containerd, &engine, Path::new("/data")).await;

        assert_eq!(root, Path::new("/data/containerd/daemon"));
    }
}
