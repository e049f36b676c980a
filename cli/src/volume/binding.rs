//! `volume move`, `use` and `release`: the commands that change where the tasks of a local volume run. Also moves
//! all bound volumes off a node for `node drain --move-volumes`.

use std::{collections::BTreeSet, time::Duration};

use protocol::swarm::{BindVolumeRequest, ListVolumeWarningsRequest, MoveProgress, VolumeChange};
use swarm_client::{Client, Error};
use tokio::time::Instant;
use tonic::{Code, Response, Status, Streaming};

use crate::text::{self, human};

/// The minimum time between two lines about the same step.
const STATUS_INTERVAL: Duration = Duration::from_secs(2);

/// Converts the status of a call, and names the feature if the manager does not know it.
pub(super) fn call_error(status: Status) -> Error {
    Error::of_call("volume data", status)
}

/// Prints the leader's description of what a call has changed, or returns the error of the call.
pub(super) fn print_change(answer: Result<Response<VolumeChange>, Status>) -> Result<(), Error> {
    text::print_line(answer.map_err(call_error)?.into_inner().message)
}

/// Returns the ID of the node that a flag names. Without the flag the ID is empty, which leaves the choice to the
/// leader.
pub(super) async fn node_id(client: &mut Client, name: Option<String>) -> Result<String, Error> {
    let Some(name) = name else { return Ok(String::new()) };
    let lookup_error = match client.node(&name).await {
        Ok(node) => return Ok(node.id),
        Err(error) => error,
    };

    // A volume can still be bound to a node that was removed. The lookup fails for such a node, so its ID is
    // accepted if a volume has that ID as its node.
    let volumes = client.local_volumes(None).await?.volumes;
    let is_removed_node = volumes.iter().any(|volume| volume.node_id == name);
    if is_removed_node { Ok(name) } else { Err(lookup_error) }
}

/// Builds the request that `volume move`, `use` and `release` share, with the IDs of the named nodes. `node` is the
/// node to move to, use or release. `from` selects the volume's users by their present node.
pub(super) async fn request(
    client: &mut Client,
    name: String,
    node: Option<String>,
    from: Option<String>,
) -> Result<BindVolumeRequest, Error> {
    Ok(BindVolumeRequest {
        name,
        node_id: Box::pin(node_id(client, node)).await?,
        from_node_id: Box::pin(node_id(client, from)).await?,
    })
}

/// Has the leader move a volume, and prints the progress. The move is cancelled if this process ends first. A new
/// step is printed at once, and the growing byte count of one step at most once per `STATUS_INTERVAL`.
pub(super) async fn move_volume(client: &Client, request: BindVolumeRequest) -> Result<(), Error> {
    let mut updates =
        client.volume_data().move_volume(request).await.map_err(call_error)?.into_inner();

    let mut shown_step = String::new();
    let mut shown_at = Instant::now();
    loop {
        let progress = next_progress(&mut updates).await?;
        if progress.is_complete {
            return text::print_line(progress.message);
        }

        let is_new_step = progress.message != shown_step;
        if is_new_step || shown_at.elapsed() >= STATUS_INTERVAL {
            text::report_line(progress_line(&progress));
            shown_step = progress.message;
            shown_at = Instant::now();
        }
    }
}

/// Waits for the next progress report of a move. A refusal by the leader is returned as it is. If the stream ends
/// in any other way, the volume may or may not have moved, so the error says how to find out.
async fn next_progress(updates: &mut Streaming<MoveProgress>) -> Result<MoveProgress, Error> {
    let refusals = [Code::FailedPrecondition, Code::InvalidArgument];
    match updates.message().await {
        Ok(Some(progress)) => Ok(progress),
        Err(status) if refusals.contains(&status.code()) => Err(call_error(status)),
        Ok(None) | Err(_) => {
            let text = "the move has lost its connection to the leader; its tasks start again \
                        with complete data, on the node that `swarmctl volume ls` shows as bound";
            Err(Error::Failed(text.to_owned()))
        }
    }
}

/// Describes the present step of a move, with the amount of data once some is sent.
fn progress_line(progress: &MoveProgress) -> String {
    if progress.sent_bytes == 0 {
        return progress.message.clone();
    }

    let sent = human::bytes(progress.sent_bytes.cast_signed());
    // The archive can be larger than the volume is on disk.
    let total = human::bytes(progress.disk_bytes.max(progress.sent_bytes).cast_signed());
    format!("{}: {sent} of about {total}", progress.message)
}

/// Moves each volume that a service is bound to off a node, before the node is drained. The leader selects the new
/// nodes. All volumes are tried even if a move fails.
pub(crate) async fn move_all(client: &mut Client, node_id: &str) -> Result<(), Error> {
    check_leader_knows_bindings(client).await?;

    let mut tried = BTreeSet::new();
    let mut failures = Vec::new();
    loop {
        // The list is read again each time, because a move can take other volumes along.
        let volumes = client.local_volumes(Some(node_id)).await?.volumes;
        let mut bound = volumes.into_iter().filter(|volume| !volume.users.is_empty());
        let Some(next) = bound.find(|volume| !tried.contains(&volume.name)) else { break };
        tried.insert(next.name.clone());

        let request =
            BindVolumeRequest { name: next.name, from_node_id: next.node_id, ..Default::default() };
        if let Err(error) = move_volume(client, request).await {
            failures.push(error.to_string());
        }
    }

    if failures.is_empty() {
        return Ok(());
    }
    text::warn(&failures);
    let advice = "not all volumes have moved, so the drain has not begun: try again, or omit \
                  --move-volumes to leave them behind";
    Err(Error::Failed(advice.to_owned()))
}

/// Fails if the leader is too old to know bindings. Such a leader lists all volumes as unbound, so a drain would
/// move nothing and still succeed. The empty request only tests whether the call exists, so other errors do not
/// matter.
async fn check_leader_knows_bindings(client: &Client) -> Result<(), Error> {
    match client.volume_data().list_volume_warnings(ListVolumeWarningsRequest::default()).await {
        Err(status) if status.code() == Code::Unimplemented => Err(call_error(status)),
        Ok(_) | Err(_) => Ok(()),
    }
}
