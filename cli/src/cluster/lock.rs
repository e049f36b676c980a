//! `cluster unlock` and `cluster unlock-key`.

use std::io::{self, BufRead, IsTerminal, Read};

use clap::Args;
use protocol::{
    swarm::{UnlockManagerRequest, local_node_client::LocalNodeClient},
    unlock_key::UnlockKey,
    wire::{GetUnlockKeyRequest, KeyRotation},
};
use rustix::termios::{LocalModes, OptionalActions, tcgetattr, tcsetattr};
use swarm_client::{Client, Error, retry::retry_on_conflict};
use tonic::Code;

use super::join_token::rotated;
use crate::text;

const LINE_BYTES_MAX: u64 = 1024;

/// `cluster unlock-key`.
#[derive(Args)]
pub(crate) struct UnlockKeyArguments {
    /// Cluster ID or name; a manager has only one
    cluster: Option<String>,
    /// Print only the key
    #[arg(short, long)]
    quiet: bool,
    /// Replace the key; keep the old one until every manager has been up
    #[arg(long)]
    rotate: bool,
}

pub(super) async fn print_key(
    client: &mut Client,
    arguments: UnlockKeyArguments,
) -> Result<(), Error> {
    if arguments.rotate {
        let rotation = KeyRotation { manager_unlock_key: true, ..KeyRotation::default() };
        retry_on_conflict(async || rotated(client, Some(rotation)).await).await?;
    }
    if !arguments.quiet {
        return text::print_line(key_line(client).await?);
    }
    let missing = || Error::Failed("the cluster has no unlock key: turn autolock on".to_owned());
    text::print_line(key(client).await?.ok_or_else(missing)?.to_string())
}

pub(super) async fn key_line(client: &mut Client) -> Result<String, Error> {
    Ok(match key(client).await? {
        Some(key) => format!("Managers auto-locked.  Unlock key: {key}"),
        None => "Managers not auto-locked".to_owned(),
    })
}

async fn key(client: &mut Client) -> Result<Option<UnlockKey>, Error> {
    let answer = client.authority.get_unlock_key(GetUnlockKeyRequest {}).await;
    let key =
        answer.map_err(|status| Error::of_call("unlock keys", status))?.into_inner().unlock_key;
    let invalid = |_| Error::Failed(format!("an unlock key has 32 bytes, not {}", key.len()));
    (!key.is_empty()).then(|| key[..].try_into().map(UnlockKey).map_err(invalid)).transpose()
}

pub(super) async fn unlock(client: Client) -> Result<(), Error> {
    let unreadable =
        |error| Error::Failed(format!("cannot read the key from standard input: {error}"));
    let request = UnlockManagerRequest { unlock_key: read_hidden_line().map_err(unreadable)? };
    match LocalNodeClient::new(client.channel).unlock_manager(request).await {
        Ok(_) => text::print_line("Manager unlocked"),
        // Only a daemon that has started locked or idle has the service on this socket.
        Err(status) if status.code() == Code::Unimplemented => {
            Err(Error::Failed("swarm is not locked".to_owned()))
        }
        Err(status) => Err(status.into()),
    }
}

/// A terminal does not show what is typed.
fn read_hidden_line() -> io::Result<String> {
    let (input, mut line) = (io::stdin(), String::new());
    let before = input.is_terminal().then(|| tcgetattr(&input)).transpose()?;
    if let Some(mut hidden) = before.clone() {
        hidden.local_modes = (hidden.local_modes - LocalModes::ECHO) | LocalModes::ECHONL;
        tcsetattr(&input, OptionalActions::Now, &hidden)?;
        text::report_line("Enter the unlock key:");
    }
    let read = input.lock().take(LINE_BYTES_MAX).read_line(&mut line);
    before.map(|before| tcsetattr(&input, OptionalActions::Now, &before)).transpose()?;
    read.map(|_| line)
}
