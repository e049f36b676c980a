//! `volume move`, and the moves of `node drain --move-volumes`. The leader carries out a move; the command follows it,
//! and cancels it on Ctrl-C.

use std::{collections::BTreeSet, pin::pin, time::Duration};

use clap::Args;
use protocol::{
    finding::{Finding, FindingCode},
    remedy,
    swarm::{BindVolumeRequest, CancelMoveRequest, FollowMoveRequest, LocalVolume, MoveProgress},
};
use swarm_client::{
    Client, Error,
    convergence::{POLL_TIMEOUT, unreachable, within},
};
use tokio::{
    signal::ctrl_c,
    time::{Instant, sleep},
};
use tonic::{Code, Streaming};

use super::binding::{self, call_error};
use crate::text::{self, human};

/// The minimum time between two lines about the same step.
const STATUS_INTERVAL: Duration = Duration::from_secs(2);

/// How long managers may be unreachable: long enough for an election.
const SILENCE_MAX: Duration = Duration::from_secs(30);

const RETRY_DELAY: Duration = Duration::from_millis(500);

/// `volume move`.
#[derive(Args)]
pub(crate) struct MoveVolume {
    /// Volume, or folder of a project as `volume ls` names it; the other data of the same tasks is moved too
    volume: String,
    /// Node that receives the data; repeat the command to follow a move in progress
    #[arg(long, value_name = "NODE", required_unless_present = "cancel")]
    to: Option<String>,
    /// Node to move from, if replicas have separate data
    #[arg(long, value_name = "NODE")]
    from: Option<String>,
    /// Cancel the move in progress; the tasks start again on the original node
    #[arg(long, conflicts_with_all = ["to", "from"])]
    cancel: bool,
}

/// Moves a volume, or cancels its move.
pub(super) async fn run(client: &mut Client, flags: MoveVolume) -> Result<(), Error> {
    if flags.cancel {
        let request = CancelMoveRequest { name: flags.volume, move_id: String::new() };
        return text::print_line(cancel(client, request).await?);
    }

    let request = binding::request(client, flags.volume, flags.to, flags.from).await?;
    cancelling_on_ctrl_c(client, async |moves| moves.move_volume(request).await).await
}

/// Moves each volume that a service is bound to off a node, before the node is drained.
pub(crate) async fn move_all(client: &mut Client, node_id: &str) -> Result<(), Error> {
    cancelling_on_ctrl_c(client, async |moves| moves.move_off(node_id).await).await
}

/// Prints the open and failed moves of listed volumes. Volumes that move together share a line.
pub(super) fn report_listed(volumes: &[LocalVolume]) {
    let moves: BTreeSet<_> = volumes.iter().map(|volume| &volume.last_move).collect();
    for line in moves.into_iter().filter(|line| !line.is_empty()) {
        text::report_line(format!("Note: {line}"));
    }
}

/// Prints the names under which the written folders of projects can be moved.
pub(super) fn report_movable(paths: &[LocalVolume]) {
    let originals = paths.iter().filter_map(|volume| volume.project_path.as_deref());
    for original in originals.filter(|original| original.is_written) {
        text::report_line(format!(
            "Note: {} is mounted directly, and can be moved as {}",
            original.path,
            original.name()
        ));
    }
}

/// Runs `work` until it ends or the user presses Ctrl-C, which cancels the present move. Other signals only end this
/// process, so a move survives a closed terminal.
async fn cancelling_on_ctrl_c(
    client: &mut Client,
    work: impl AsyncFnOnce(&mut MoveClient<'_>) -> Result<(), Error>,
) -> Result<(), Error> {
    let mut moves = MoveClient { client, cancellation: None };
    tokio::select! {
        biased;
        _ = ctrl_c() => {}
        result = work(&mut moves) => return result,
    }

    let Some(request) = moves.cancellation else {
        let text = "interrupted: `swarmctl volume ls` shows where the volumes are bound";
        return Err(Error::Failed(text.to_owned()));
    };
    let advice = may_continue(&request.name);
    let cancelled = pin!(cancel(moves.client, request));
    tokio::select! {
        biased;
        message = cancelled => Err(Error::Failed(message?)),
        _ = ctrl_c() => Err(Error::Failed(advice)),
    }
}

/// Begins moves, one at a time, and follows them.
struct MoveClient<'c> {
    client: &'c mut Client,
    /// The request that cancels the present move, if there is one.
    cancellation: Option<CancelMoveRequest>,
}

impl MoveClient<'_> {
    /// Names the volumes that stay on a node because no service has them, such as those of a project that is down.
    async fn unused_volumes(&mut self, node_id: &str) -> Result<Vec<Finding>, Error> {
        let listed = self.client.local_volumes(Some(node_id)).await?;
        let bound = listed.volumes.iter().filter(|copy| copy.binding == "bound");

        let mut findings = Vec::new();
        for volume in bound.chain(&listed.movable_paths).filter(|copy| copy.users.is_empty()) {
            let message = format!(
                "volume {name} stays, because no service uses it: to keep its data, run {}",
                remedy::move_volume_anywhere(&volume.name),
                name = volume.name
            );
            findings.push(FindingCode::DataLeftBehind.general(message));
        }
        Ok(findings)
    }

    /// Moves the bound volumes of a node to nodes that the leader selects. All are tried even if a move fails.
    async fn move_off(&mut self, node_id: &str) -> Result<(), Error> {
        let mut tried = BTreeSet::new();
        let mut failures = Vec::new();
        loop {
            // The list is read again each time, because a move can take other volumes along.
            let listed = self.client.local_volumes(Some(node_id)).await?;
            let mut bound = listed
                .volumes
                .into_iter()
                .chain(listed.movable_paths)
                .filter(|volume| !volume.users.is_empty());
            let Some(next) = bound.find(|volume| !tried.contains(&volume.name)) else { break };
            tried.insert(next.name.clone());
            // The other volumes of these users share the outcome. Trying them would repeat a cancelled move.
            let companions = bound.filter(|volume| moves_with(volume, &next));
            tried.extend(companions.map(|volume| volume.name));

            let request = BindVolumeRequest {
                name: next.name,
                from_node_id: next.node_id,
                ..Default::default()
            };
            if let Err(error) = self.move_volume(request).await {
                failures.push(error.to_string());
            }
            self.cancellation = None;
        }

        text::findings::print_all(&self.unused_volumes(node_id).await?);
        if failures.is_empty() {
            return Ok(());
        }
        text::findings::print_all(&FindingCode::VolumeTransfer.for_each_of(&failures));
        let advice = "not all volumes have moved, so the drain has not begun: try again, or omit \
                      --move-volumes to leave them behind";
        Err(Error::Failed(advice.to_owned()))
    }

    /// Has the leader move a volume, and prints the progress until the move has ended.
    async fn move_volume(&mut self, mut request: BindVolumeRequest) -> Result<(), Error> {
        let name = request.name.clone();
        request.outlives_call = true;
        // Until the leader has sent the ID, the name of the volume identifies the move.
        let by_name = CancelMoveRequest { name: name.clone(), move_id: String::new() };
        self.cancellation = Some(by_name);

        let begun = self.client.volume_data().move_volume(request).await;
        let mut reports = begun.map_err(call_error)?.into_inner();
        let mut printer = ProgressPrinter { shown_steps: Vec::new(), shown_at: Instant::now() };
        loop {
            let refusals = [Code::FailedPrecondition, Code::InvalidArgument];
            match reports.message().await {
                Ok(Some(report)) if report.is_complete => return text::print_line(report.message),
                Ok(Some(report)) if report.move_id.is_empty() => printer.show(report),
                Ok(Some(MoveProgress { move_id, .. })) => {
                    self.cancellation = Some(CancelMoveRequest { name: name.clone(), move_id });
                }
                Err(status) if refusals.contains(&status.code()) => return Err(call_error(status)),
                Ok(None) | Err(_) => reports = self.follow_again().await?,
            }
        }
    }

    /// Opens the reports about the present move again, after the loss of the connection or of the leader.
    async fn follow_again(&mut self) -> Result<Streaming<MoveProgress>, Error> {
        let known = self.cancellation.clone().filter(|request| !request.move_id.is_empty());
        let Some(CancelMoveRequest { name, move_id }) = known else {
            return Err(lost_connection());
        };

        sleep(RETRY_DELAY).await;
        let follow = async |client: &Client| {
            let request = FollowMoveRequest { move_id: move_id.clone() };
            Ok(client.volume_moves().follow_move(request).await.map_err(call_error)?.into_inner())
        };
        call_leader(self.client, &may_continue(&name), follow).await
    }
}

/// Whether a drain takes a volume or a path along with `moved`. The users of a path are whole services, and all paths of
/// a project move together.
fn moves_with(other: &LocalVolume, moved: &LocalVolume) -> bool {
    if let Some((one, another)) = other.project_path.as_ref().zip(moved.project_path.as_ref()) {
        return one.project == another.project;
    }

    moved.users.iter().any(|user| {
        let service = user.rsplit_once('.').map_or(user.as_str(), |(service, _slot)| service);
        other.users.iter().any(|name| name == user || name == service)
    })
}

/// Cancels a move, and returns the leader's description of the result.
async fn cancel(client: &mut Client, request: CancelMoveRequest) -> Result<String, Error> {
    let call = async |client: &Client| {
        let change = client.volume_moves().cancel_move(request.clone()).await;
        Ok(change.map_err(call_error)?.into_inner().message)
    };
    call_leader(client, &may_continue(&request.name), call).await
}

/// Repeats a call while no leader is reachable. Fails with `advice` after [`SILENCE_MAX`].
async fn call_leader<T>(
    client: &mut Client,
    advice: &str,
    call: impl AsyncFn(&Client) -> Result<T, Error>,
) -> Result<T, Error> {
    let began = Instant::now();
    loop {
        let failure = match within(POLL_TIMEOUT, call(client)).await {
            Ok(answer) => return Ok(answer),
            Err(error) => unreachable(error)?,
        };
        if began.elapsed() >= SILENCE_MAX {
            return Err(Error::Failed(format!("cluster not available: {}; {advice}", failure.why)));
        }

        sleep(RETRY_DELAY).await;
        if failure.is_cut {
            // If this fails, so does the next call.
            within(POLL_TIMEOUT, client.reopen()).await.ok();
        }
    }
}

fn may_continue(volume: &str) -> String {
    format!(
        "the move may continue: `swarmctl volume ls` shows it, and {} ends it",
        remedy::cancel_move(volume)
    )
}

/// The error for a move that cannot be followed again. The volume may or may not have moved.
fn lost_connection() -> Error {
    let text = "the move has lost its connection to the leader; its tasks start again with \
                complete data, on the node that `swarmctl volume ls` shows as bound";
    Error::Failed(text.to_owned())
}

/// Prints a new step at once, and the growing byte count of one step at most once per [`STATUS_INTERVAL`].
struct ProgressPrinter {
    /// A move that is followed again repeats its steps.
    shown_steps: Vec<String>,
    shown_at: Instant,
}

impl ProgressPrinter {
    fn show(&mut self, report: MoveProgress) {
        let is_new_step = !self.shown_steps.contains(&report.message);
        let is_count_due = report.sent_bytes > 0 && self.shown_at.elapsed() >= STATUS_INTERVAL;

        if is_new_step || is_count_due {
            text::report_line(progress_line(&report));
            self.shown_at = Instant::now();
        }
        if is_new_step {
            self.shown_steps.push(report.message);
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
