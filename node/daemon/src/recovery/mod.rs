//! `swarmd restore`, `swarmd repair` and `swarmd inspect`, which work on files while no daemon runs.

mod inspect;
mod missing_paths;
mod repair;
mod restore;
mod stopped_manager;

use std::{fs::File, path::Path};

use actors_manager::tree::{self, LogTree};
use actors_runtime::supervision::{ActorRegistry, Address, Tree};
use actors_state::{
    log::{Options, Writer},
    store::{View, ViewBuilder},
};
use anyhow::{Context, Result};
use backup::{Contents, Passphrase};
use node_os::thread::ActorThread;
use node_transport::identity::DataKey;
use protocol::wire::StoreSnapshot;
use tokio::sync::watch;

pub use self::{
    inspect::{InspectOptions, inspect},
    repair::{RepairOptions, repair},
    restore::{RestoreOptions, restore},
};
use crate::{cipher::RotatingCipher, disk::FileDisk};

/// Reads and verifies a whole backup. `edit` sees its objects first, and `index` gives that of the view.
fn read_backup(
    file: &Path,
    passphrase_file: &Path,
    edit: impl Fn(&mut StoreSnapshot),
    index: impl FnOnce(u64) -> u64,
) -> Result<(Contents, View)> {
    let passphrase = Passphrase::read(passphrase_file)?;
    let read = || {
        let (mut view, mut outcome) = (ViewBuilder::default(), Ok(()));
        let add = |mut objects: StoreSnapshot| {
            edit(&mut objects);
            if outcome.is_ok() {
                outcome = view.add_fields(&objects);
            }
        };
        let contents = backup::read_parts(File::open(file)?, &passphrase, add, drop)?;
        outcome?;
        let view = view.finish(index(contents.header.index));
        anyhow::Ok((contents, view))
    };
    read().with_context(|| format!("cannot read backup {}", file.display()))
}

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
