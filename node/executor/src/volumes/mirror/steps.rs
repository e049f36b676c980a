//! The steps of a capture: passes while the writers run, and the last one in their pause.

use std::{path::PathBuf, time::Duration};

use actors_agent::agent::traits::StorageError;
use node_containers::{EngineVolumes, pause::PausedWriters};
use protocol::{local_volume::DOCKER, project_path::FILE_NAME, swarm::LocalVolume};
use tokio::{
    select,
    sync::SemaphorePermit,
    time::{Instant, sleep, timeout},
};

use super::{
    Afterwards, Capture, CaptureError, CapturedVolume, Obstacle, Progress, Writers,
    forecast::{NextStep, Rehearsal, next_step},
    pass::{Layout, PassReport},
    set::MirrorSet,
    trust::{QuietInstant, TICK_MAX},
};
use crate::volumes::{NodeVolumes, unchanged::TopFolder};

/// What a pause is expected to take beyond twice the time of the pass before it.
const PAUSE_MARGIN: Duration = Duration::from_secs(2);

/// The time for the asynchronous writes that a program has begun before its pause, as with `O_DIRECT`. The program has seen none of
/// them succeed, so the copy may have any of them, as after a power cut.
const SETTLE_DELAY: Duration = Duration::from_millis(100);

/// How often a volume without users is read, until a pass finds no change.
const UNUSED_PASSES_MAX: usize = 3;

/// How long a capture waits for its mirrors. A pass that is stuck in the kernel, as on a lost file server, never frees them.
const MIRROR_TIMEOUT: Duration = Duration::from_mins(10);

const WAIT_TICK: Duration = Duration::from_secs(1);

/// The reports of the last pass, and the time for which the writers were paused.
struct LastPass {
    reports: Vec<PassReport>,
    pause: Duration,
}

/// One capture on its way.
struct CaptureRun<'r> {
    node: &'r NodeVolumes,
    set: MirrorSet,
    progress: &'r Progress,
}

impl NodeVolumes {
    /// Brings the mirrors of some volumes up to date. Dropping the future ends the pause, and soon all work.
    pub async fn capture(
        &self,
        volumes: &[LocalVolume],
        writers: Writers,
        afterwards: Afterwards,
        progress: &Progress,
    ) -> Result<Capture, CaptureError> {
        let found = self.find_all(volumes).await?;
        let mut tops = Vec::new();
        for (ordered, found) in volumes.iter().zip(&found) {
            tops.extend(TopFolder::of(ordered, found).await?);
        }

        let opening = MirrorSet::open(&self.mirrors, found, afterwards, progress);
        let opened = while_counting(progress, timeout(MIRROR_TIMEOUT, opening)).await;
        let set = opened.map_err(|_| mirror_in_use())??;

        let mut run = CaptureRun { node: self, set, progress };
        let LastPass { reports, pause } = Box::pin(run.update(volumes, writers)).await?;
        for top in &tops {
            top.check().await?;
        }

        let mirrors = run.set.finish().await?;
        let mut volumes = Vec::new();
        for ((volume, mirror), report) in run.set.volumes.iter().zip(&mirrors).zip(reports) {
            volumes.push(CapturedVolume {
                folder: mirror.data(),
                bytes: report.bytes,
                is_single_file: is_single_file(volume),
            });
        }
        Ok(Capture { volumes, pause, mirrors })
    }

    async fn find_all(&self, asked: &[LocalVolume]) -> Result<Vec<LocalVolume>, CaptureError> {
        let mut found = Vec::new();
        for volume in asked {
            found.push(Box::pin(self.find_existing(volume)).await?);
        }
        Ok(found)
    }
}

impl<'r> CaptureRun<'r> {
    async fn update(
        &mut self,
        asked: &[LocalVolume],
        writers: Writers,
    ) -> Result<LastPass, CaptureError> {
        // The wait for the mirrors may have been long, so the users are looked up again.
        let before_listing = QuietInstant::now();
        let found = self.node.find_all(asked).await?;
        if found.iter().zip(&self.set.volumes).any(|(now, before)| now.path != before.path) {
            return Err(Obstacle::passing("the data has just moved").into());
        }
        let is_unused = !found.iter().any(|volume| volume.is_open);
        self.set.volumes = found;

        if let Writers::Paused { longest } = writers
            && !is_unused
        {
            return self.update_with_pause(longest).await;
        }

        self.set.check_room().await?;
        let reports = match writers {
            Writers::Paused { .. } => self.update_unused(asked, before_listing).await?,
            Writers::Running => self.pass(is_unused.then_some(before_listing)).await?,
        };
        Ok(LastPass { reports, pause: Duration::ZERO })
    }

    async fn pass(&mut self, quiet: Option<QuietInstant>) -> Result<Vec<PassReport>, CaptureError> {
        let with_saved_journals = |volume| layout(volume, self.node.saved_journals(volume));
        let layouts = self.set.volumes.iter().map(with_saved_journals).collect();

        self.set.update(layouts, quiet).await
    }

    /// A pass that finds no change proves that the mirrors show the instant at which it began.
    async fn update_unused(
        &mut self,
        asked: &[LocalVolume],
        quiet: QuietInstant,
    ) -> Result<Vec<PassReport>, CaptureError> {
        let mut reports = Vec::new();
        for _ in 0..UNUSED_PASSES_MAX {
            reports = self.pass(Some(quiet)).await?;
            if !reports.iter().any(|report| report.has_changed) {
                break;
            }
        }

        if self.node.find_all(asked).await?.iter().any(|volume| volume.is_open) {
            return Err(Obstacle::passing("a task or container has started during the copy").into());
        }
        self.check_no_other_writer(&reports, |report| report.has_changed)?;
        Ok(reports)
    }

    /// People and other programs also write to a project's folder, which must not fail its backup.
    fn check_no_other_writer(
        &self,
        reports: &[PassReport],
        shows_writer: fn(&PassReport) -> bool,
    ) -> Result<(), Obstacle> {
        for (volume, report) in self.set.volumes.iter().zip(reports) {
            if volume.project_path.is_none() && shows_writer(report) {
                let name = &volume.name;
                let reason =
                    format!("another program has written to volume {name} during the copy");
                return Err(Obstacle::passing(reason));
            }
        }
        Ok(())
    }

    async fn update_with_pause(&mut self, longest: Duration) -> Result<LastPass, CaptureError> {
        let are_of_containers = self.set.volumes.iter().all(|volume| volume.executor == DOCKER);
        let Some(containers) = self.node.containers.as_ref().filter(|_| are_of_containers) else {
            return Err(Obstacle::lasting("only containers can be paused").into());
        };

        self.set.check_room().await?;
        let expected = self.rehearse(containers, longest).await?;

        let _turn = self.await_turn(containers, 2 * expected + PAUSE_MARGIN).await?;
        let writers = containers.pause_writers(&self.set.volumes, longest).await?;
        let copied = timeout(writers.time_left(), self.pass_in_pause(&writers)).await;

        let is_late = writers.time_left().is_zero();
        let thawed = writers.thaw().await;
        let reports = match copied {
            Ok(reports) if !is_late => reports?,
            Ok(_) | Err(_) => {
                let reason = format!("the copy was unfinished after {longest:?}");
                return Err(Obstacle::lasting(reason).into());
            }
        };

        let pause = thawed?;
        self.check_no_other_writer(&reports, |report| report.was_disturbed)?;
        Ok(LastPass { reports, pause })
    }

    /// Copies while the writers run, until little is left for the pause. Returns the time of the last pass.
    async fn rehearse(
        &mut self,
        containers: &EngineVolumes,
        longest: Duration,
    ) -> Result<Duration, CaptureError> {
        let mut quiet = self.let_writes_finish(containers, longest).await?;
        let mut interrupted_at = Instant::now();
        let mut number = 1;

        loop {
            let began = Instant::now();
            let reports = self.pass(Some(quiet)).await?;
            let duration = began.elapsed();

            let settled: u64 = reports.iter().map(|report| report.settled_bytes).sum();
            let unsettled: u64 = reports.iter().map(|report| report.unsettled_bytes).sum();
            let last = Rehearsal { number, duration, has_settled_most: settled > unsettled };
            tracing::debug!(?last, settled, unsettled, "mirrors updated before a pause");

            match next_step(last, longest) {
                NextStep::Rehearse => number += 1,
                NextStep::Pause => return Ok(duration),
                NextStep::GiveUp { allowed } => {
                    let reason = format!("a copy of the changing data takes more than {allowed:?}");
                    return Err(Obstacle::lasting(reason).into());
                }
            }

            // What has changed during a long pass can settle only after another interruption.
            if interrupted_at.elapsed() > TICK_MAX {
                quiet = self.let_writes_finish(containers, longest).await?;
                interrupted_at = Instant::now();
            }
        }
    }

    /// Pauses the writers and continues them at once. A process stops only between its calls, so each running write has ended.
    async fn let_writes_finish(
        &self,
        containers: &EngineVolumes,
        longest: Duration,
    ) -> Result<QuietInstant, CaptureError> {
        let _turn = self.await_turn(containers, PAUSE_MARGIN).await?;
        let quiet = QuietInstant::now();

        let writers = containers.pause_writers(&self.set.volumes, longest).await?;
        writers.release().await;
        Ok(quiet)
    }

    /// Waits until the node makes no other pause, and until one of this length would fail no decisive health check.
    async fn await_turn(
        &self,
        containers: &EngineVolumes,
        pause: Duration,
    ) -> Result<SemaphorePermit<'r>, Obstacle> {
        let waiting = async {
            let turn = self.node.pausing.acquire().await.expect("it is never closed");
            containers.await_gap_between_checks(&self.set.volumes, pause).await?;
            Ok(turn)
        };
        while_counting(self.progress, waiting).await
    }

    async fn pass_in_pause(
        &mut self,
        writers: &PausedWriters,
    ) -> Result<Vec<PassReport>, CaptureError> {
        sleep(SETTLE_DELAY).await;

        let mut layouts = Vec::new();
        for (position, volume) in self.set.volumes.iter().enumerate() {
            let folder = self.set.empty_journal_folder(position)?;
            let mut journals = writers.copy_journals(volume, &folder).await?;
            if journals.is_empty() {
                journals = self.node.saved_journals(volume);
            }
            layouts.push(layout(volume, journals));
        }

        // Trusting a file would take a flush, for which the writers should not wait.
        self.set.update(layouts, None).await
    }
}

/// It is no obstacle, because the leader would answer that with a stop.
fn mirror_in_use() -> StorageError {
    StorageError(format!(
        "an earlier backup still uses the copy of the data after {} minutes: wait for its end, or \
         check that the disk or the file server of the data answers",
        MIRROR_TIMEOUT.as_secs() / 60
    ))
}

fn is_single_file(volume: &LocalVolume) -> bool {
    volume.project_path.as_ref().is_some_and(|mounted| mounted.is_file)
}

/// Lays a volume out like its archive.
fn layout(volume: &LocalVolume, journals: Vec<PathBuf>) -> Layout {
    let mut layout = Layout::default();

    let path = PathBuf::from(&volume.path);
    if is_single_file(volume) {
        layout.files.insert(FILE_NAME.into(), path);
    } else {
        layout.folder = Some(path);
    }

    for journal in journals {
        layout.files.insert(journal.file_name().unwrap_or_default().to_owned(), journal);
    }
    layout
}

/// Shows the leader that a capture is alive while it waits for others. The leader then never gives up, so `wait` must have a limit.
async fn while_counting<T>(progress: &Progress, wait: impl Future<Output = T>) -> T {
    let count = async {
        loop {
            sleep(WAIT_TICK).await;
            progress.add(1);
        }
    };

    select! {
        biased;
        outcome = Box::pin(wait) => outcome,
        never = count => never,
    }
}
