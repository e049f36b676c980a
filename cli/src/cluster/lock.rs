//! `cluster unlock` and `cluster unlock-key`.

use std::io::{self, BufRead, IsTerminal, Read};

use clap::Args;
use protocol::{
    swarm::{
        AwaitKeyFilesRequest, UnlockManagerRequest, local_manager_client::LocalManagerClient,
        local_node_client::LocalNodeClient,
    },
    unlock_key::UnlockKey,
    wire::{GetUnlockKeyRequest, GetUnlockKeyResponse, KeyRotation},
};
use rustix::termios::{LocalModes, OptionalActions, tcgetattr, tcsetattr};
use swarm_client::{Client, Error, retry::retry_on_conflict};
use tonic::{Code, Status};

use super::join_token::rotated;
use crate::{
    signals::{CaughtSignal, Signals},
    text,
};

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
    let answer = match cluster_key(client).await {
        Err(status) if status.code() == Code::Unavailable && !arguments.rotate => {
            let mut manager = LocalManagerClient::new(client.channel.clone());
            let local =
                manager.get_local_unlock_key(GetUnlockKeyRequest {}).await.map_err(|_| status)?;
            text::warn(&[
                "there is no leader: this is the key of this manager, which is possibly behind"
                    .to_owned(),
            ]);
            local.into_inner()
        }
        answer => answer.map_err(|status| Error::of_call("unlock keys", status))?,
    };
    let missing = || Error::Failed("the cluster has no unlock key: turn autolock on".to_owned());
    text::print_line(match arguments.quiet {
        true => key(&answer)?.ok_or_else(missing)?.to_string(),
        false => key_line(&answer)?,
    })?;
    if arguments.rotate { await_key_files(client, &answer).await } else { Ok(()) }
}

/// Follows a change of autolock or of its key. The key is printed first, because some managers may need it even
/// if others fail.
pub(super) async fn confirm_change(client: &mut Client, prints_key: bool) -> Result<(), Error> {
    let answer =
        cluster_key(client).await.map_err(|status| Error::of_call("unlock keys", status))?;
    if prints_key {
        text::print_line(key_line(&answer)?)?;
    }
    await_key_files(client, &answer).await
}

async fn await_key_files(client: &Client, key: &GetUnlockKeyResponse) -> Result<(), Error> {
    let request = AwaitKeyFilesRequest { cluster_version: key.version.unwrap_or_default().index };
    let found = match LocalManagerClient::new(client.channel.clone()).await_key_files(request).await
    {
        Err(status) if status.code() == Code::Unimplemented => return Ok(()),
        found => found?.into_inner(),
    };
    text::warn(&found.warnings);
    Error::combined(found.failures.into_iter().map(Error::Failed).collect())
}

async fn cluster_key(client: &mut Client) -> Result<GetUnlockKeyResponse, Status> {
    Ok(client.authority.get_unlock_key(GetUnlockKeyRequest {}).await?.into_inner())
}

fn key_line(answer: &GetUnlockKeyResponse) -> Result<String, Error> {
    Ok(match key(answer)? {
        Some(key) => format!("Managers auto-locked.  Unlock key: {key}"),
        None => "Managers not auto-locked".to_owned(),
    })
}

fn key(
    GetUnlockKeyResponse { unlock_key: key, .. }: &GetUnlockKeyResponse,
) -> Result<Option<UnlockKey>, Error> {
    let invalid = |_| Error::Failed(format!("an unlock key has 32 bytes, not {}", key.len()));
    (!key.is_empty()).then(|| key[..].try_into().map(UnlockKey).map_err(invalid)).transpose()
}

pub(super) async fn unlock(client: Client) -> Result<(), Error> {
    let unreadable =
        |error| Error::Failed(format!("cannot read the key from standard input: {error}"));
    let signals = &mut Signals::catch().map_err(unreadable)?;
    let request =
        UnlockManagerRequest { unlock_key: read_hidden_line(signals).await.map_err(unreadable)? };
    let mut node = LocalNodeClient::new(client.channel);
    match unless_interrupted(signals, node.unlock_manager(request)).await.unwrap_or_else(exit_for) {
        Ok(_) => text::print_line("Manager unlocked"),
        // Only a daemon that has started locked or idle has the service on this socket.
        Err(status) if status.code() == Code::Unimplemented => {
            Err(Error::Failed("swarm is not locked".to_owned()))
        }
        Err(status) => Err(status.into()),
    }
}

/// A terminal does not show what is typed.
async fn read_hidden_line(signals: &mut Signals) -> io::Result<String> {
    let input = io::stdin();
    let before = input.is_terminal().then(|| tcgetattr(&input)).transpose()?;
    if let Some(mut hidden) = before.clone() {
        hidden.local_modes = (hidden.local_modes - LocalModes::ECHO) | LocalModes::ECHONL;
        tcsetattr(&input, OptionalActions::Now, &hidden)?;
        text::report_line("Enter the unlock key:");
    }
    let reading = tokio::task::spawn_blocking(|| {
        let mut line = String::new();
        io::stdin().lock().take(LINE_BYTES_MAX).read_line(&mut line).map(|_| line)
    });
    let read = unless_interrupted(signals, reading).await;
    before.map(|before| tcsetattr(&input, OptionalActions::Now, &before)).transpose()?;
    read.unwrap_or_else(exit_for)?
}

/// Returns the number of a signal that comes before the end of `work`.
async fn unless_interrupted<T>(
    signals: &mut Signals,
    work: impl Future<Output = T>,
) -> Result<T, i32> {
    let mut work = Box::pin(work);
    loop {
        tokio::select! {
            biased;
            done = &mut work => return Ok(done),
            caught = signals.next() => if let CaughtSignal::Ending(number) = caught { return Err(number) },
        }
    }
}

/// A return from `main` would wait for the thread that reads.
fn exit_for<T>(signal: i32) -> T {
    std::process::exit(128 + signal)
}
