//! `service run`, `service stop-run`, and the logs of one run.
//!
//! A run is one execution of a job: of a scheduled job, or of a one-off job that the leader derives from a service.

use std::{
    collections::BTreeSet,
    io::{self, IsTerminal},
    ops::RangeInclusive,
    process,
};

use clap::Args;
use protocol::{
    finding::Finding,
    id::Id,
    remedy,
    swarm::{JobRun, RunOptions, RunStreams, StartRunRequest, StopRunRequest, job_run::Outcome},
    wire::{
        RemoveServiceRequest, Task, TaskState, list_tasks_request::Filters,
        task_status::RuntimeStatus,
    },
};
use swarm_client::{
    Client, Error,
    object::task::{created, state},
    pace::poll_pause,
    retry::retry_on_conflict,
};
use tokio::{
    signal::unix::SignalKind,
    time::{Instant, sleep},
};

use super::{
    run_output::{self, ShownOutput},
    run_waits::RunWaits,
};
use crate::{
    logs::{self, LogFlags},
    remnants::EarlierTasks,
    signals::Signals,
    task::exec::{StreamFlags, terminal},
    text,
};

/// The exit code of `service run` if the command of the run has none, or it is not known.
const UNKNOWN_EXIT_CODE: i32 = 125;

/// The exit codes with which this process can report a failure.
const FAILURE_EXIT_CODES: RangeInclusive<i32> = 1..=255;

/// The exit codes of a container whose program cannot be found or started.
const NOT_STARTED_CODES: RangeInclusive<i32> = 126..=128;

#[derive(Args, Default)]
#[command(
    after_help = "The exit code is that of the command, or 125 if it is unknown, the output \
                  is incomplete or the run is refused. Ctrl-C stops the run."
)]
pub(crate) struct RunFlags {
    /// Service ID or name
    pub(crate) service: String,
    /// Print the ID of the job and return at once
    #[arg(short, long, conflicts_with_all = ["interactive", "tty"])]
    pub(crate) detach: bool,
    #[command(flatten)]
    pub(crate) streams: StreamFlags,
    /// Override the entrypoint, which gets the command as its arguments [default: the container's entrypoint]
    #[arg(long)]
    pub(crate) entrypoint: Option<String>,
    /// Set an environment variable (NAME=VALUE)
    #[arg(short, long, value_parser = crate::value::assignment)]
    pub(crate) env: Vec<String>,
    /// Image to run [default: the service's image]
    #[arg(long)]
    pub(crate) image: Option<String>,
    /// Command and its arguments
    #[arg(trailing_var_arg = true)]
    pub(crate) command: Vec<String>,
    /// Only `swarmctl run` has these.
    #[arg(skip)]
    pub(crate) options: Option<Box<RunOptions>>,
    /// Whether this process removes the one-off job once it has read the result.
    #[arg(skip)]
    pub(crate) removes_job: bool,
    /// Whether `--volume` ties the run to this node.
    #[arg(skip)]
    pub(crate) mounts_local_paths: bool,
    /// What the run changes in sent folders. It is printed once the leader has accepted the run.
    #[arg(skip)]
    pub(crate) file_changes: Vec<Finding>,
}

impl RunFlags {
    /// Whether the run gets a job of its own, as opposed to a run of a scheduled job.
    pub(crate) fn is_one_off(&self) -> bool {
        !self.command.is_empty() || self.options.is_some()
    }

    /// The streams that this process will attach to. The tasks of a scheduled job expect no client.
    fn run_streams(&self) -> Option<RunStreams> {
        let attaches = !self.detach && self.is_one_off();
        attaches
            .then_some(RunStreams { input: self.streams.interactive, terminal: self.streams.tty })
    }

    /// The further variables of the command, which include the type of its terminal.
    fn variables(&self) -> Vec<String> {
        let mut variables = self.env.clone();
        if self.streams.tty && !variables.iter().any(|variable| variable.starts_with("TERM=")) {
            variables.push(format!("TERM={}", terminal::kind()));
        }
        variables
    }
}

/// Identifies the run that this command has started.
struct StartedRun {
    job_id: String,
    request_id: String,
}

/// Starts a run, prints the output of its tasks, and ends this process with the run's exit code. With `--detach`,
/// only the ID of the job is printed. Errors of swarmctl itself give `UNKNOWN_EXIT_CODE`, so that scripts can tell
/// them from a command that exits with 1.
pub(crate) async fn run(client: &mut Client, flags: &RunFlags) -> Result<(), Error> {
    let mut signals = Signals::catch()
        .map_err(|error| Error::Failed(format!("cannot catch signals: {error}")))?;

    let interrupted = "interrupted, and the run may have started: see `swarmctl service ls`";
    let started = tokio::select! {
        biased;
        started = start(client, flags) => started,
        _ = signals.next_ending() => Err(Error::Failed(interrupted.to_owned())),
    };
    let run = started.unwrap_or_else(|error| {
        text::report_line(format!("Error: {error}"));
        process::exit(UNKNOWN_EXIT_CODE)
    });
    text::findings::print(&flags.file_changes);

    if flags.detach {
        text::print_line(&run.job_id)?;
        if flags.options.is_none() {
            return Ok(());
        }

        return tokio::select! {
            biased;
            started = await_start(client, &run, flags) => started,
            _ = signals.next_ending() => Err(Error::Failed(interrupted.to_owned())),
        };
    }

    if !flags.is_one_off() && !io::stdout().is_terminal() {
        let finding = run_output::inexact_output("name a command after `--` for exact output");
        text::findings::print(&[finding]);
    }

    let outcome = tokio::select! {
        biased;
        error = handle_signals(client.clone(), &mut signals, &run) => Err(error),
        exit_code = follow(client, &run, flags) => exit_code,
    };
    if outcome.is_ok() && flags.removes_job && flags.is_one_off() {
        tokio::select! {
            biased;
            _ = signals.next_ending() => {}
            () = remove_job(client, &run.job_id) => {}
        }
    }

    let exit_code = outcome.unwrap_or_else(|error| {
        text::report_line(format!("Error: {error}; see {}", remedy::inspect_service(&run.job_id)));
        UNKNOWN_EXIT_CODE
    });
    process::exit(exit_code)
}

/// Removes a one-off job, and waits for the removal of its container. After a failure, the leader removes the job later.
async fn remove_job(client: &mut Client, job_id: &str) {
    let filters = Filters { service_ids: vec![job_id.to_owned()], ..Default::default() };
    let tasks = client.tasks(filters).await.unwrap_or_default();

    let request = RemoveServiceRequest { service_id: job_id.to_owned() };
    if client.control.remove_service(request).await.is_ok() {
        // After Ctrl-C, the exit code is still that of the run.
        EarlierTasks::new(&tasks).await_removal(client).await.ok();
    }
}

/// Shows why the tasks of a run wait. If they wait in vain, removes the run and ends this process.
async fn show_waits_or_exit(
    client: &mut Client,
    run: &StartedRun,
    tasks: &[Task],
    waits: &mut RunWaits,
) {
    waits.show_new(tasks);

    if let Err(error) = waits.check_placement(tasks) {
        remove_job(client, &run.job_id).await;
        text::report_line(format!("Error: {error}"));
        process::exit(UNKNOWN_EXIT_CODE)
    }
}

/// Starts one run. All attempts have the same request ID, so a repetition after a lost answer starts no other.
async fn start(client: &mut Client, flags: &RunFlags) -> Result<StartedRun, Error> {
    flags.streams.check()?;
    let needs_command = flags.streams.interactive || flags.streams.tty;
    if needs_command && !flags.is_one_off() {
        return Err(Error::usage("-i and -t need a command: name it after `--`"));
    }

    let request_id = Id::random(&mut protocol::random::os_random()).as_str().to_owned();

    let attempt = async |client: &mut Client| {
        retry_on_conflict(async || request_run(client, flags, &request_id).await).await
    };
    let job_id = client.until_answered(attempt).await?;
    Ok(StartedRun { job_id, request_id })
}

/// Asks the leader for a run of the service in its present version. Returns the ID of the job that has the run.
async fn request_run(
    client: &mut Client,
    flags: &RunFlags,
    request_id: &str,
) -> Result<String, Error> {
    let service = client.service(&flags.service).await?;
    let request = StartRunRequest {
        service_version: service.meta.and_then(|meta| meta.version).unwrap_or_default().index,
        service_id: service.id,
        request_id: request_id.to_owned(),
        command: flags.command.clone(),
        image: flags.image.clone().unwrap_or_default(),
        entrypoint: flags.entrypoint.clone().unwrap_or_default(),
        env: flags.variables(),
        streams: flags.run_streams(),
        options: flags.options.clone(),
    };

    let answer =
        client.updates.start_run(request).await.map_err(|status| Error::of_call("runs", status))?;
    Ok(answer.into_inner().service_id)
}

/// Handles signals while a run is followed, and returns only if the command must end before the run does.
/// The first Ctrl-C stops the run, whose last output still arrives. A second one, or any other signal such as
/// that of a lost terminal, ends only this process.
async fn handle_signals(mut client: Client, signals: &mut Signals, run: &StartedRun) -> Error {
    let is_ctrl_c = signals.next_ending().await == SignalKind::interrupt().as_raw_value();

    if is_ctrl_c {
        let request =
            StopRunRequest { service_id: run.job_id.clone(), request_id: run.request_id.clone() };
        let stop = async |client: &mut Client| Ok(client.updates.stop_run(request.clone()).await?);
        // After a successful call, this goes on waiting for the second signal.
        tokio::select! {
            biased;
            Err(error) = client.until_answered(stop) => return error,
            _ = signals.next_ending() => {}
        }
    }
    Error::Failed("interrupted, and the run may go on".to_owned())
}

/// Prints the output of each task of a run, including those that replace a failed one. Returns the exit code. The
/// run is read before its tasks, so that no task is missed when the run has ended.
async fn follow(client: &mut Client, started: &StartedRun, flags: &RunFlags) -> Result<i32, Error> {
    let mut followed_tasks = BTreeSet::new();
    let mut output_defect = None;
    let mut waits = RunWaits::new(flags.streams, flags.mounts_local_paths);
    let mut began = Instant::now();
    loop {
        let poll_began = Instant::now();
        let run = read_run(client, started).await?;
        let tasks = client
            .until_answered(async |client| tasks_of(client, &started.job_id, run.number).await)
            .await?;
        show_waits_or_exit(client, started, &tasks, &mut waits).await;

        let new_tasks = newly_started(&tasks, &mut followed_tasks);
        if let Some(task) = new_tasks.first() {
            let shown = if flags.is_one_off() {
                run_output::show_command(client, task, flags.streams).await?
            } else {
                run_output::show_logs(client, &new_tasks).await
            };
            if let ShownOutput::Unreliable(defect) = shown {
                output_defect = Some(defect);
            }
            // The end of the run is near now.
            began = Instant::now();
            continue;
        }

        if run.has_ended() {
            return match (exit_code_of_run(&run, &tasks)?, output_defect) {
                (0, Some(defect)) => Err(Error::Failed(format!(
                    "the command has succeeded, but its output may be damaged: {defect}"
                ))),
                (code, _) => Ok(code),
            };
        }
        sleep(poll_pause(began.elapsed(), poll_began.elapsed())).await;
    }
}

/// Waits until the command of a run has started, so that the next command of a script finds it.
async fn await_start(
    client: &mut Client,
    started: &StartedRun,
    flags: &RunFlags,
) -> Result<(), Error> {
    let mut waits = RunWaits::new(flags.streams, flags.mounts_local_paths);
    let began = Instant::now();
    loop {
        let poll_began = Instant::now();
        let run = read_run(client, started).await?;
        let tasks = tasks_of(client, &started.job_id, run.number).await?;
        if tasks.iter().any(|task| state(task) == TaskState::Running) {
            return Ok(());
        }
        if run.has_ended() {
            return match exit_code_of_run(&run, &tasks)? {
                code if NOT_STARTED_CODES.contains(&code) => {
                    Err(Error::Failed("the command has not started".to_owned()))
                }
                _ => Ok(()),
            };
        }

        show_waits_or_exit(client, started, &tasks, &mut waits).await;
        sleep(poll_pause(began.elapsed(), poll_began.elapsed())).await;
    }
}

/// Reads the present state of a run from its job, which keeps only its latest runs.
async fn read_run(client: &mut Client, started: &StartedRun) -> Result<JobRun, Error> {
    let job = client.until_answered(async |client| client.service(&started.job_id).await).await?;

    let run =
        job.runs().and_then(|runs| runs.all().find(|run| run.request_id == started.request_id));
    run.cloned().ok_or_else(|| Error::Failed("later runs have displaced its result".to_owned()))
}

/// Returns the tasks that can have output and are not in `followed` yet, and adds their IDs there.
fn newly_started<'t>(tasks: &'t [Task], followed: &mut BTreeSet<String>) -> Vec<&'t Task> {
    let mut new_tasks = Vec::new();
    for task in tasks {
        if run_output::is_available(task) && followed.insert(task.id.clone()) {
            new_tasks.push(task);
        }
    }
    new_tasks
}

/// Returns the exit code of a run that has ended: 0, or the code of its newest failed task. If the run has failed
/// without an exit code, for example for a missing image, the error gives the cause.
fn exit_code_of_run(run: &JobRun, tasks: &[Task]) -> Result<i32, Error> {
    if run.outcome() == Outcome::Succeeded {
        return Ok(0);
    }

    // `created` sorts the newest task first.
    let failed = tasks.iter().filter(|task| state(task) == TaskState::Failed);
    if let Some(task) = failed.min_by_key(|task| created(task))
        && let Some(code) = failure_exit_code(task)
    {
        report_cause(task, code);
        return Ok(code);
    }

    // The error of a task is more specific than the reason of the run. Tasks that were shut down do not count,
    // because they have not caused the failure.
    let mut statuses = tasks.iter().filter_map(|task| task.status.as_ref());
    let with_error =
        statuses.find(|status| status.state() != TaskState::Shutdown && !status.err.is_empty());
    let cause = with_error.map_or(&run.reason, |status| &status.err);
    Err(Error::Failed(cause.clone()))
}

/// Shows the error of a failed task if it says more than the exit code, for example that the program is absent.
fn report_cause(task: &Task, code: i32) {
    let Some(status) = &task.status else { return };
    if !status.err.is_empty() && status.err != format!("task: non-zero exit ({code})") {
        text::report_line(format!("Error: {}", status.err));
    }
}

/// Returns the exit code of a failed task if it is from 1 to 255. This process exits with that code, and any other
/// number could look like success.
fn failure_exit_code(task: &Task) -> Option<i32> {
    let RuntimeStatus::Container(container) = task.status.as_ref()?.runtime_status.as_ref()?;
    FAILURE_EXIT_CODES.contains(&container.exit_code).then_some(container.exit_code)
}

/// Returns the tasks of one run of a job: the tasks whose job iteration is the run's `number`. A run that has not
/// started has the number 0, and no tasks.
async fn tasks_of(client: &mut Client, job_id: &str, number: u64) -> Result<Vec<Task>, Error> {
    let filters = Filters { service_ids: vec![job_id.to_owned()], ..Default::default() };
    let mut tasks = client.tasks(filters).await?;
    // An abandoned task has neither output nor a result. Its successor has both.
    tasks.retain(|task| !task.is_abandoned());

    let has_started = number != 0;
    tasks.retain(|task| has_started && task.job_iteration.unwrap_or_default().index == number);
    Ok(tasks)
}

/// Shows the logs of one run of a job (`service logs --run`).
pub(super) async fn logs(
    client: &mut Client,
    names: &[String],
    number: u64,
    flags: &LogFlags,
) -> Result<(), Error> {
    let [name] = names else { return Err(Error::usage("--run needs exactly one service")) };
    let id = client.service(name).await?.id;

    let tasks = tasks_of(client, &id, number).await?;
    if tasks.is_empty() {
        return Err(Error::Failed(format!(
            "no task of run {number} is kept: {} lists the runs, and `cluster update \
             --taskhistory` keeps more tasks",
            remedy::inspect_service(name)
        )));
    }
    logs::of_tasks(client, tasks.into_iter().map(|task| task.id).collect(), flags).await
}

/// Stops the active run of a job, whichever request or schedule has started it.
pub(super) async fn stop(client: &mut Client, name: &str) -> Result<(), Error> {
    let service_id = client.service(name).await?.id;

    let request = StopRunRequest { service_id: service_id.clone(), ..Default::default() };
    client.updates.stop_run(request).await.map_err(|status| Error::of_call("runs", status))?;
    text::print_line(service_id)
}
