//! `cluster unlock`, `cluster unlock-key`, and the wait until managers have applied a change of autolock or of the
//! unlock key.

use std::io::{self, BufRead, IsTerminal, Read};

use clap::Args;
use protocol::{
    finding::FindingCode,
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
use crate::{signals::Signals, text};

const LINE_BYTES_MAX: u64 = 1024;

/// Shells report a process that a signal has ended with this exit code plus the number of the signal.
const SIGNAL_EXIT_BASE: i32 = 128;

/// `cluster unlock-key`.
#[derive(Args)]
pub(crate) struct UnlockKeyArguments {
    /// Cluster ID or name; optional, because a manager belongs to only one cluster
    cluster: Option<String>,
    /// Print only the key
    #[arg(short, long)]
    quiet: bool,
    /// Replace the key; keep the old key until every manager that is down has been started again
    #[arg(long)]
    rotate: bool,
}

/// Prints the unlock key. With `--rotate`, it first has a new key made, and then waits until managers use it.
pub(super) async fn print_key(
    client: &mut Client,
    arguments: UnlockKeyArguments,
) -> Result<(), Error> {
    if arguments.rotate {
        let rotation = KeyRotation { manager_unlock_key: true, ..KeyRotation::default() };
        retry_on_conflict(async || rotated(client, Some(rotation)).await).await?;
    }

    let answer = match key_from_leader(client).await {
        // Without a leader, the connected manager's copy of the key is shown. That is not done after a rotation,
        // because the copy may still be the old key.
        Err(no_leader) if no_leader.code() == Code::Unavailable && !arguments.rotate => {
            key_from_connected_manager(client).await.map_err(|_| no_leader)?
        }
        answer => answer.map_err(|status| Error::of_call("unlock keys", status))?,
    };

    if arguments.quiet {
        let missing = || {
            Error::Failed(
                "the cluster has no unlock key: turn autolock on with `swarmctl cluster update \
                 default --autolock`"
                    .to_owned(),
            )
        };
        text::print_line(key(&answer)?.ok_or_else(missing)?)?;
    } else {
        text::print_line(key_line(&answer)?)?;
    }

    if arguments.rotate {
        await_key_files(client, &answer).await?;
    }
    Ok(())
}

/// Waits until the managers have applied a change of autolock or of the unlock key. With `prints_key`, the key is
/// printed before the wait: even if the wait fails, some managers may already be locked with the new key.
pub(super) async fn confirm_change(client: &mut Client, prints_key: bool) -> Result<(), Error> {
    let answer =
        key_from_leader(client).await.map_err(|status| Error::of_call("unlock keys", status))?;
    if prints_key {
        text::print_line(key_line(&answer)?)?;
    }
    await_key_files(client, &answer).await
}

/// Waits until the managers have rewritten their key files, which the unlock key encrypts, and reports the managers
/// that have not: they would still need the old key after a restart. If the connected manager is Docker, which lacks
/// this call, the wait is skipped.
async fn await_key_files(client: &Client, key: &GetUnlockKeyResponse) -> Result<(), Error> {
    let request = AwaitKeyFilesRequest { cluster_version: key.version.unwrap_or_default().index };
    let mut manager = LocalManagerClient::new(client.channel.clone());
    let report = match manager.await_key_files(request).await {
        Err(status) if status.code() == Code::Unimplemented => return Ok(()),
        answer => answer?.into_inner(),
    };

    text::findings::print_all(&FindingCode::ClusterSetting.for_each_of(&report.warnings));
    Error::combined(report.failures.into_iter().map(Error::Failed).collect())
}

/// Asks the leader for the unlock key.
async fn key_from_leader(client: &mut Client) -> Result<GetUnlockKeyResponse, Status> {
    Ok(client.authority.get_unlock_key(GetUnlockKeyRequest {}).await?.into_inner())
}

/// Asks the connected manager for its copy of the unlock key, and warns that the copy may be outdated. The key must
/// be available without a leader, because an election may first need other managers to be unlocked.
async fn key_from_connected_manager(client: &Client) -> Result<GetUnlockKeyResponse, Status> {
    let mut manager = LocalManagerClient::new(client.channel.clone());
    let answer = manager.get_local_unlock_key(GetUnlockKeyRequest {}).await?;

    let message = "there is no leader: this is the key of this manager, which is possibly behind";
    text::findings::print(&[FindingCode::NoLeader.general(message)]);
    Ok(answer.into_inner())
}

/// Returns the line that says whether managers are locked, and with which key.
fn key_line(answer: &GetUnlockKeyResponse) -> Result<String, Error> {
    Ok(match key(answer)? {
        Some(key) => format!("Managers auto-locked.  Unlock key: {key}"),
        None => "Managers not auto-locked".to_owned(),
    })
}

/// Returns the unlock key in an answer; `None` if autolock is off.
fn key(answer: &GetUnlockKeyResponse) -> Result<Option<UnlockKey>, Error> {
    let bytes = &answer.unlock_key[..];
    if bytes.is_empty() {
        return Ok(None);
    }

    let invalid = |_| Error::Failed(format!("an unlock key has 32 bytes, not {}", bytes.len()));
    Ok(Some(UnlockKey(bytes.try_into().map_err(invalid)?)))
}

/// Starts a locked manager with the key on standard input.
pub(super) async fn unlock(client: Client) -> Result<(), Error> {
    let unreadable =
        |error| Error::Failed(format!("cannot read the key from standard input: {error}"));
    let signals = &mut Signals::catch().map_err(unreadable)?;
    let unlock_key = read_hidden_line(signals).await.map_err(unreadable)?;

    // Signals stay caught for the rest of the process, so the call has to react to them too.
    let mut node = LocalNodeClient::new(client.channel);
    let call = node.unlock_manager(UnlockManagerRequest { unlock_key });
    match unless_interrupted(signals, call).await.unwrap_or_else(|signal| signal.exit()) {
        Ok(_) => text::print_line("Manager unlocked"),
        // Only a daemon that has started locked or idle serves this call on the socket.
        Err(status) if status.code() == Code::Unimplemented => {
            Err(Error::Failed("swarm is not locked".to_owned()))
        }
        Err(status) => Err(status.into()),
    }
}

/// Reads a line from standard input, without echo on a terminal. A signal ends the process, but only after
/// the echo is restored.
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

    if let Some(before) = before {
        tcsetattr(&input, OptionalActions::Now, &before)?;
    }
    read.unwrap_or_else(|signal| signal.exit())?
}

/// Returns the result of `work`, or the signal that interrupts it.
async fn unless_interrupted<T>(
    signals: &mut Signals,
    work: impl Future<Output = T>,
) -> Result<T, EndingSignal> {
    tokio::select! {
        biased;
        result = work => Ok(result),
        number = signals.next_ending() => Err(EndingSignal { number }),
    }
}

/// A caught signal that is meant to end this process.
struct EndingSignal {
    number: i32,
}

impl EndingSignal {
    /// Ends the process at once. A return from `main` would wait for the thread that reads standard input.
    fn exit(self) -> ! {
        std::process::exit(SIGNAL_EXIT_BASE + self.number)
    }
}
