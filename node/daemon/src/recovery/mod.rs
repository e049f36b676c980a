//! `swarmd restore`, `swarmd repair` and `swarmd inspect`, which work on files while no daemon runs.

mod images;
mod input;
mod inspect;
mod missing_paths;
mod newest_backup;
mod old_cluster;
mod overview;
mod repair;
mod restore;
mod stopped_manager;
#[cfg(test)]
mod tests;

use std::path::Path;

use actors_manager::tree::{self, LogTree};
use actors_runtime::supervision::{ActorRegistry, Address, Tree};
use actors_state::log::{Options, Writer};
use anyhow::{Context, Result};
use node_os::thread::ActorThread;
use node_transport::identity::DataKey;
use tokio::sync::watch;

pub use self::{
    inspect::{InspectOptions, inspect},
    repair::{RepairOptions, repair},
    restore::{RestoreOptions, restore},
};
use crate::{cipher::RotatingCipher, disk::FileDisk};

/// Runs `work` with the log in a folder.
async fn with_log<T>(
    folder: &Path,
    data_keys: Vec<DataKey>,
    work: impl AsyncFnOnce(&Address<Writer>) -> T,
) -> Result<T> {
    let (disk, cipher) = (FileDisk::new(folder), RotatingCipher::new(watch::channel(data_keys).1));
    let started = ActorThread::start("log", async move || {
        let tree = Tree::root("log", tree::LOG, ActorRegistry::default(), drop);
        let LogTree { writer } = LogTree::start(&tree, disk, cipher, Options::default());
        (tree, writer)
    });
    let (thread, writer) = started.await.context("cannot start raft log thread")?;
    let done = work(&writer).await;
    thread.stop().await;
    Ok(done)
}
