//! Runs one task as a process: the operations of a controller, based on the records that the task's
//! shim writes.
//!
//! The state of a task is in its directory; this type only holds what is needed to wait for it. A new
//! instance for a task that runs or has ended therefore continues where the previous one stopped.

use std::{cell::RefCell, io, rc::Rc, sync::Arc, time::Duration};

use actors_agent::agent::traits::{ExecutorError, Payloads};
use nix::{
    sys::{
        signal::{Signal, kill},
        wait::waitpid,
    },
    unistd::Pid,
};
use node_os::{blocking::spawn_blocking, error_chain::error_chain};
use node_shim::{
    AttachedStreams, Cgroup, Claim, Exit, ExitOutcome, Healthy, ProcessSpec, Record, Started,
    TaskDirectory, Ulimit, boot_id,
};
use node_task_inputs::values::{GRACE_PERIOD_MS, INTERRUPTED, out_of_memory};
use protocol::wire;
use tokio::{
    sync::{Mutex, OwnedSemaphorePermit},
    time::timeout,
};

use super::{
    Shared, failed,
    orphans::OrphanProcesses,
    payloads::{self, HANG},
    shim_handle::ShimHandle,
    start_error::{not_prepared, start_failed},
    start_signal::StartSignal,
    unable,
};

/// The exit code of a program whose libraries cannot be loaded, and the number to which the exit
/// code of a killed program adds the signal.
const CANNOT_LOAD: i32 = 127;
const SIGNALS: i32 = 128;

/// The process that may start the task.
enum ClaimOwner {
    By(Claim),
    /// The task is claimed, but the record is damaged; the text says how.
    Unreadable(String),
}

/// One task as a process.
pub(super) struct TaskProcess {
    pub(super) directory: TaskDirectory,
    instructions: ProcessSpec,
    task: wire::Task,
    payloads: Payloads,
    shared: Rc<Shared>,
    /// The running shim, if this instance has spawned or adopted it.
    shim: RefCell<Option<Rc<ShimHandle>>>,
    /// Serializes work on the directory. Work continues if its caller is cancelled, and the next
    /// operation waits for it.
    working: Arc<Mutex<()>>,
    /// The streams of the task's client, until a shim has inherited them.
    pub(super) attached: RefCell<Option<AttachedStreams>>,
}

impl TaskProcess {
    pub(super) fn new(
        directory: TaskDirectory,
        instructions: ProcessSpec,
        task: wire::Task,
        payloads: Payloads,
        shared: Rc<Shared>,
    ) -> Self {
        let (shim, working, attached) = Default::default();
        Self { directory, instructions, task, payloads, shared, shim, working, attached }
    }

    /// Returns a task of which only the directory is known.
    pub(super) fn found(directory: TaskDirectory, shared: Rc<Shared>) -> Self {
        let name = directory.path().file_name().unwrap_or_default();
        let unknown = ProcessSpec {
            task_id: name.to_string_lossy().into_owned(),
            grace_period_ms: GRACE_PERIOD_MS,
            payload_folder: shared.config.payload_folder.join(name).to_string_lossy().into_owned(),
            ..Default::default()
        };
        let instructions = directory.read().ok().flatten().unwrap_or(unknown);
        Self::new(directory, instructions, wire::Task::default(), Payloads::default(), shared)
    }

    pub(super) async fn prepare(&self) -> Result<(), ExecutorError> {
        let instructions = self.instructions.clone();
        let fresh = self
            .work(move |directory| {
                if matches!(directory.read::<ProcessSpec>(), Ok(Some(_))) {
                    return Ok(false);
                }
                directory.create()?;
                directory.write(&instructions)?;
                Ok(true)
            })
            .await?;
        if self.claimed()?.is_none() {
            self.write_payloads()?;
        }
        if fresh { Ok(()) } else { Err(ExecutorError::AlreadyPrepared) }
    }

    pub(super) async fn start(&self) -> Result<(), ExecutorError> {
        // Opened before the records are read, so that the end of the start cannot be missed.
        let mut starting = StartSignal::open(&self.directory, &self.shared.files)
            .map_err(|error| not_prepared(&error))?;
        let again = self.has_begun()?;
        if !again {
            // A reboot deletes them.
            self.write_payloads()?;
            payloads::create_links(&self.instructions, &self.task).await?;
            self.spawn()?;
        }
        loop {
            // The shim is checked first: if it has ended, the records are final.
            let shim = self.running_shim()?;
            match self.start_outcome()? {
                Some(Ok(())) if again => return Err(ExecutorError::AlreadyStarted),
                Some(outcome) => return outcome,
                None => {}
            }
            let Some(shim) = shim else { return Err(self.shim_lost(true).await) };
            tokio::select! {
                biased;
                () = starting.changed() => {}
                () = self.ended(&shim) => {}
            }
        }
    }

    /// Whether a shim was started for the task, or none may start any more.
    pub(super) fn has_begun(&self) -> Result<bool, ExecutorError> {
        Ok(self.claimed()?.is_some() || self.shim.borrow().is_some())
    }

    /// Ends what is left of a failed task, because nothing else would.
    pub(super) async fn end_failed(
        &self,
        result: Result<(), ExecutorError>,
    ) -> Result<(), ExecutorError> {
        if matches!(result, Err(ExecutorError::Failed(_))) {
            self.shutdown().await?;
        } else if matches!(result, Err(ExecutorError::Exit { .. })) {
            self.delete_payloads();
        }
        result
    }

    pub(super) async fn wait(&self) -> Result<(), ExecutorError> {
        let mut watched = false;
        while let Some(shim) = self.running_shim()? {
            self.ended(&shim).await;
            watched = true;
        }
        let exit = self.exit()?;
        if exit.is_some() {
            self.log_exit_details();
            // The shim may have been killed after it wrote the record.
            self.kill_orphans(watched).await;
            self.bound_output().await;
        }
        match exit {
            // A task that exits with 0 at a shutdown of the machine has not completed its work.
            Some(ExitOutcome::Code(0)) if self.directory.is_interrupted() => {
                Err(ExecutorError::Failed(INTERRUPTED.into()))
            }
            Some(ExitOutcome::Code(0)) => {
                self.delete_payloads();
                Ok(())
            }
            Some(ExitOutcome::Code(code)) => Err(self.bad_exit(code)),
            Some(ExitOutcome::NotStarted(failure)) => Err(start_failed(&failure)),
            Some(ExitOutcome::Unhealthy(_)) => Err(self.unhealthy()),
            None => Err(self.shim_lost(watched).await),
        }
    }

    pub(super) async fn shutdown(&self) -> Result<(), ExecutorError> {
        let mut watched = false;
        loop {
            if let Some(shim) = self.running_shim()? {
                self.stop(&shim).await;
                watched = true;
            } else if self.claimed()?.is_some() {
                break;
            } else if !self.directory.exists() {
                self.delete_payloads();
                return Ok(());
            } else {
                // Prevents a shim that is still starting from starting the task.
                let claimed = self.work(|directory| directory.claim(&Claim { shim: None })).await;
                // A full disk takes no claim, and none is needed without such a shim.
                let shim = || ShimHandle::find(self.directory.path(), &self.shared.files);
                if claimed.is_err() && matches!(shim(), Ok(None)) {
                    break;
                }
                claimed?;
            }
        }
        self.kill_orphans(watched).await;
        self.delete_payloads();
        self.bound_output().await;
        Ok(())
    }

    pub(super) async fn remove(&self) -> Result<(), ExecutorError> {
        self.shutdown().await?;
        // First, because the directory says where they are.
        payloads::delete(&self.instructions)?;
        self.shared.outputs.forget(&self.directory);
        let (groups, removal) = (self.control_groups(), self.shared.removal.clone());
        // Retries earlier removals first, so that a failure of this one is not retried immediately.
        removal.retry().await;
        self.work(move |directory| removal.remove(directory, groups)).await
    }

    fn write_payloads(&self) -> Result<(), ExecutorError> {
        payloads::write(&self.instructions, &self.task, &self.payloads, &self.shared.config)
    }

    /// Deletes the secrets and configs of a task that has ended. `remove` repeats it.
    fn delete_payloads(&self) {
        if let Err(error) = payloads::delete(&self.instructions) {
            let id = &self.instructions.task_id;
            tracing::warn!(task_id = id, %error, "deletion of secrets and configs failed");
        }
    }

    /// Deletes output of the service's earlier tasks if there is too much.
    async fn bound_output(&self) {
        if self.task.service_id.is_empty() {
            return;
        }
        let Ok(output) = self.work(|directory| Ok(directory.output_size())).await else { return };
        let Shared { config, outputs, .. } = &*self.shared;
        let bytes_max = config.ended_output_bytes_max;
        let surplus = outputs.record(&self.task.service_id, &self.directory, output, bytes_max);
        if !surplus.is_empty() {
            let delete = move |_: &TaskDirectory| {
                surplus.iter().for_each(TaskDirectory::delete_output);
                Ok(())
            };
            self.work(delete).await.ok();
        }
    }

    /// The groups that the task was started in. They may differ from those that this daemon would choose.
    fn control_groups(&self) -> Vec<Cgroup> {
        let recorded = self.directory.read::<ProcessSpec>().ok().flatten();
        recorded.map_or_else(
            || self.instructions.control_groups.clone(),
            |recorded| recorded.control_groups,
        )
    }

    /// Returns the status from the current records. Unreadable records are ignored.
    pub(super) fn status(&self) -> wire::ContainerStatus {
        let started = self.directory.read::<Started>().ok().flatten();
        let exit_code = match self.exit() {
            Ok(Some(ExitOutcome::Code(code) | ExitOutcome::Unhealthy(code))) => code,
            Ok(Some(ExitOutcome::NotStarted(failure))) => failure.code,
            Ok(None) | Err(_) => 0,
        };
        wire::ContainerStatus {
            container_id: self.instructions.task_id.clone(),
            pid: started.and_then(|started| started.main).map_or(0, |main| main.pid),
            exit_code,
            ..Default::default()
        }
    }

    /// Spawns the shim and stores its handle. No await in between can lose it.
    fn spawn(&self) -> Result<(), ExecutorError> {
        let trouble = self.directory.open_error_log().map_err(|error| failed(&error))?;
        let unable = |error: io::Error| {
            ExecutorError::Temporary(format!("the task's shim cannot be started: {error}"))
        };
        let program = &self.shared.config.program;
        let mut attached = self.attached.borrow_mut();
        let pid = node_shim::spawn_with(program, &self.directory, &trouble, attached.as_ref())
            .map_err(unable)?;
        let shim = ShimHandle::spawned(pid, &self.shared.files).map_err(|error| {
            // A shim that cannot be watched must not start the task.
            let child = Pid::from_raw(pid);
            kill(child, Signal::SIGKILL).ok();
            // The process may hang in the kernel for a while, so a separate thread reaps it.
            spawn_blocking(move || waitpid(child, None));
            unable(error)
        })?;
        *attached = None;
        *self.shim.borrow_mut() = Some(Rc::new(shim));
        Ok(())
    }

    /// Returns the shim that was spawned by this instance, or else the one that has claimed the task.
    fn running_shim(&self) -> Result<Option<Rc<ShimHandle>>, ExecutorError> {
        if self.shim.borrow().is_none() {
            let files = &self.shared.files;
            let found = match self.claimed()? {
                Some(ClaimOwner::By(Claim { shim: Some(identity) })) => {
                    ShimHandle::adopt(identity, files)
                }
                Some(ClaimOwner::Unreadable(_)) => ShimHandle::find(self.directory.path(), files),
                Some(ClaimOwner::By(Claim { shim: None })) | None => Ok(None),
            };
            *self.shim.borrow_mut() = found.map_err(|error| unable(&error))?.map(Rc::new);
        }
        Ok(self.shim.borrow().clone())
    }

    /// Waits for the end of the shim and drops its handle.
    async fn ended(&self, shim: &ShimHandle) {
        shim.ended().await.ok();
        *self.shim.borrow_mut() = None;
    }

    /// Asks the shim to stop its task, and kills it if it does not end in time.
    async fn stop(&self, shim: &ShimHandle) {
        shim.request_stop().await;
        let grace_period = Duration::from_millis(self.instructions.grace_period_ms);
        if timeout(grace_period.saturating_add(HANG), self.ended(shim)).await.is_err() {
            shim.kill().await;
            self.ended(shim).await;
        }
    }

    /// Returns why a task without a shim has no exit record, and kills its remaining processes.
    async fn shim_lost(&self, watched: bool) -> ExecutorError {
        let claim = match self.claimed() {
            Ok(claim) => claim,
            Err(error) => return error,
        };
        self.kill_orphans(watched).await;
        if !self.directory.exists() {
            return ExecutorError::Failed("dockerexec: container destroyed".into());
        }
        let trouble =
            self.directory.error_log().map(|text| format!(": {text}")).unwrap_or_default();
        ExecutorError::Failed(match claim {
            Some(ClaimOwner::By(Claim { shim: Some(shim) }))
                if boot_id().is_ok_and(|id| id != shim.boot_id) =>
            {
                "the machine was restarted while the task ran; its exit code is unknown".into()
            }
            Some(ClaimOwner::By(Claim { shim: Some(shim) })) => format!(
                "the task's shim (process {}) was killed; its exit code is unknown{trouble}",
                shim.pid
            ),
            Some(ClaimOwner::Unreadable(reason)) => reason,
            Some(ClaimOwner::By(Claim { shim: None })) => {
                "the task was stopped before it started".into()
            }
            None => format!("the task has not been started on this node{trouble}"),
        })
    }

    /// Kills the processes that remain without a shim. Records are not trusted to prove that
    /// nothing runs, so damaged records cannot prevent a task from being stopped.
    async fn kill_orphans(&self, fresh: bool) {
        if self.directory.is_cleaned() {
            return;
        }
        let started = self.directory.read::<Started>().ok().flatten();
        let leftovers = OrphanProcesses {
            task_id: self.instructions.task_id.clone(),
            control_groups: self.control_groups(),
            main: started.and_then(|started| started.main),
            fresh,
        };
        // While the task is not claimed, a shim may still be starting.
        let claimed = matches!(self.claimed(), Ok(Some(_)));
        let permit = self.shared.files.kill();
        let killed = self.work_with(permit, move |directory| {
            let killed = leftovers.kill();
            if claimed && matches!(killed, Ok(true)) {
                directory.mark_cleaned();
            }
            Ok(killed)
        });
        if let Ok(Err(error)) = killed.await {
            tracing::warn!(
                task_id = self.instructions.task_id,
                %error,
                "orphan process cleanup failed"
            );
        }
    }

    fn claimed(&self) -> Result<Option<ClaimOwner>, ExecutorError> {
        match self.directory.read() {
            Ok(claim) => Ok(claim.map(ClaimOwner::By)),
            Err(error @ node_shim::Error::Damaged { .. }) => {
                Ok(Some(ClaimOwner::Unreadable(error_chain(&error))))
            }
            Err(error) => Err(failed(&error)),
        }
    }

    /// Returns the error of a failed program, with the reason if it was killed or could not be
    /// loaded, because then it reports nothing itself.
    fn bad_exit(&self, code: i32) -> ExecutorError {
        // `out_of_memory` is also set if the kernel only killed a child at some earlier time.
        let was_killed = code == SIGNALS + Signal::SIGKILL as i32;
        if was_killed && let Ok(Some(Exit { out_of_memory: true, .. })) = self.directory.read() {
            let has_limit = self.instructions.control_groups.iter().any(Cgroup::limits_memory);
            return ExecutorError::Exit { code, reason: Some(out_of_memory(has_limit).to_owned()) };
        }
        let could_not_load = code == CANNOT_LOAD || code > SIGNALS;
        let reason = could_not_load.then(|| Ulimit::too_low(&self.instructions.ulimits)).flatten();
        ExecutorError::Exit { code, reason }
    }

    /// Returns the error of an unhealthy task in the words of container engines, and how its last
    /// health check failed.
    fn unhealthy(&self) -> ExecutorError {
        let exit = self.directory.read::<Exit>().ok().flatten().unwrap_or_default();
        let check = Some(exit.failed_check).filter(|check| !check.is_empty());
        let check = check.map(|check| format!(": {check}")).unwrap_or_default();
        ExecutorError::Failed(format!("dockerexec: unhealthy container{check}"))
    }

    fn exit(&self) -> Result<Option<ExitOutcome>, ExecutorError> {
        match self.directory.read::<Exit>().map_err(|error| failed(&error))? {
            Some(Exit { outcome: None, .. }) => {
                Err(ExecutorError::Failed("the exit record is of a later release".into()))
            }
            exit => Ok(exit.and_then(|exit| exit.outcome)),
        }
    }

    /// Logs details of a task's end that its status does not contain.
    fn log_exit_details(&self) {
        let id = &self.instructions.task_id;
        if let Ok(Some(Exit { out_of_memory: true, .. })) = self.directory.read() {
            tracing::warn!(task_id = id, "task killed, out of memory");
        }
        if let Some(trouble) = self.directory.error_log() {
            tracing::warn!(task_id = id, error = trouble, "task shim reported errors");
        }
    }

    /// Returns the result of the start, or `None` while the task is starting.
    fn start_outcome(&self) -> Result<Option<Result<(), ExecutorError>>, ExecutorError> {
        let checked = self.instructions.health_check.is_some();
        if if checked { self.has::<Healthy>()? } else { self.has::<Started>()? } {
            return Ok(Some(Ok(())));
        }
        Ok(self.exit()?.map(|outcome| match outcome {
            ExitOutcome::NotStarted(failure) => Err(start_failed(&failure)),
            ExitOutcome::Unhealthy(_) => Err(self.unhealthy()),
            // A task with a health check has not started until it was healthy once.
            ExitOutcome::Code(code) if checked && code != 0 => Err(self.bad_exit(code)),
            ExitOutcome::Code(_) => Ok(()),
        }))
    }

    fn has<R: Record>(&self) -> Result<bool, ExecutorError> {
        match self.directory.read::<R>() {
            Ok(found) => Ok(found.is_some()),
            // A damaged record exists, which is all that counts here.
            Err(node_shim::Error::Damaged { .. }) => Ok(true),
            Err(error) => Err(failed(&error)),
        }
    }

    /// Runs a blocking operation on the directory, after all earlier ones.
    async fn work<T: Send + 'static>(
        &self,
        work: impl FnOnce(&TaskDirectory) -> Result<T, node_shim::Error> + Send + 'static,
    ) -> Result<T, ExecutorError> {
        self.work_with(self.shared.files.work(), work).await
    }

    async fn work_with<T: Send + 'static>(
        &self,
        permit: impl Future<Output = OwnedSemaphorePermit>,
        work: impl FnOnce(&TaskDirectory) -> Result<T, node_shim::Error> + Send + 'static,
    ) -> Result<T, ExecutorError> {
        let working = self.working.clone().lock_owned().await;
        let permit = permit.await;
        let directory = self.directory.clone();
        let done = spawn_blocking(move || {
            let result = work(&directory);
            drop((working, permit));
            result
        });
        done.await
            .map_err(|error| ExecutorError::Temporary(error.to_string()))?
            .map_err(|error| failed(&error))
    }
}
