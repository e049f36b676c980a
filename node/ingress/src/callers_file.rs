//! The file with the addresses that may call the relay: one in each line, or the word for all.

use std::{
    fs,
    path::{Path, PathBuf},
    time::Duration,
};

use actors_agent::published_ports::callers::RelayCallers;
use node_os::{
    atomic_file::{MODE_PRIVATE, write_atomic},
    blocking::spawn_blocking,
};
use tokio::{sync::watch, time::sleep};

const FILE: &str = "relay-callers";
const ALL: &str = "all";

/// The least time between two writes.
const WRITE_INTERVAL: Duration = Duration::from_secs(1);

/// Without a file, the relay waits for the leader.
pub(super) fn read(folder: &Path) -> RelayCallers {
    let text = fs::read_to_string(folder.join(FILE)).unwrap_or_default();
    RelayCallers {
        is_open: text.lines().any(|line| line == ALL),
        addresses: text.lines().filter_map(|line| line.parse().ok()).collect(),
    }
}

pub(super) async fn write_changes(folder: PathBuf, mut callers: watch::Receiver<RelayCallers>) {
    let mut written = read(&folder);
    while let Ok(new) = callers.wait_for(|new| *new != written).await.map(|new| new.clone()) {
        let lines = new
            .addresses
            .iter()
            .map(ToString::to_string)
            .chain(new.is_open.then(|| ALL.to_owned()));
        let (text, folder) = (String::from_iter(lines.map(|line| line + "\n")), folder.clone());
        // The node reports a disk that is full.
        if let Ok(Ok(())) =
            spawn_blocking(move || write_atomic(&folder, FILE, text.as_bytes(), MODE_PRIVATE)).await
        {
            written = new;
        }
        sleep(WRITE_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn callers_are_read_as_they_were_written() {
        let folder = tempfile::tempdir().unwrap();
        assert_eq!(read(folder.path()), RelayCallers::default());
        let callers = RelayCallers { is_open: true, addresses: [[10, 0, 0, 1].into()].into() };
        let (_, closed) = watch::channel(callers.clone());
        write_changes(folder.path().to_owned(), closed).await;
        assert_eq!(read(folder.path()), callers);
    }
}
