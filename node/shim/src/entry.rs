//! The entry: a child of the shim that sets up its own process (session, control groups, limits, user) and
//! then becomes the program of the task with exec.
//!
//! It reports its progress to the shim through its standard input (`report`), which the exec closes.

use std::{
    env, error,
    ffi::OsString,
    fmt::Display,
    fs::File,
    io::{self, IsTerminal, Write},
    os::{
        fd::AsFd,
        unix::process::{CommandExt, parent_id},
    },
    process::{self, Command, exit},
};

use nix::{
    errno::Errno,
    sys::{
        signal::SigSet,
        stat::{Mode, umask},
    },
    unistd::{dup2_stdin, fchdir, setsid},
};
use node_os::{
    error_chain::error_chain,
    memory::give_up_protection,
    trusted_path::{MissingPath, OpenPath},
};
use rustix::process::{Signal, ioctl_tiocsctty, set_parent_process_death_signal};

use super::{
    CHECK_VARIABLE,
    directory::TaskDirectory,
    mounts,
    record::{ProcessSpec, StartError},
    report,
    ulimit::Ulimit,
    user::ProcessUser,
};

/// The variable with the type of a command's terminal.
pub(super) const TERM: &str = "TERM";

/// The exit codes of a shell: 127 if the program does not exist, 126 for all other failures.
const NOT_FOUND: i32 = 127;
pub(super) const CANNOT_RUN: i32 = 126;

/// The maximum length of a reason, so that the exit record fits into the space reserved for it.
const REASON_CHARACTERS_MAX: usize = 500;

/// What an entry becomes.
#[derive(PartialEq)]
enum EntryProgram {
    Task,
    /// The program of a task that keeps its standard input.
    AttachedTask,
    Check,
    /// The command of an exec, with its arguments.
    Exec(Vec<OsString>),
}

/// Why an entry could not execute its program.
struct EntryError {
    told: StartError,
    /// Whether the task causes the failure. A failure that the machine causes may be temporary.
    is_of_task: bool,
}

impl From<StartError> for EntryError {
    /// An unclassified failure counts as one of the machine.
    fn from(told: StartError) -> Self {
        Self { told, is_of_task: false }
    }
}

/// Becomes the program of the task, or the command of its health check.
///
/// If the task causes the failure of a check, only the exit code reports it, as if the command had run.
pub(super) fn run(directory: &TaskDirectory, shim: Option<u32>, check: bool) -> ! {
    // The program must not inherit the pipe. The copy is closed by the exec, and /dev/null replaces standard
    // input.
    let Ok(report) = io::stdin().as_fd().try_clone_to_owned() else { exit(CANNOT_RUN) };
    let mut report = File::from(report);
    let program = if check { EntryProgram::Check } else { EntryProgram::Task };
    let failure = match prepare(directory, shim, &program) {
        Ok((instructions, mut command)) => {
            report::ready(&mut report).ok();
            let error = command.exec();
            let is_of_task = is_of_task(&instructions, number(&error));
            EntryError { told: cannot_exec(&command, &instructions.ulimits, &error), is_of_task }
        }
        Err(failure) => {
            if check && failure.is_of_task {
                report::ready(&mut report).ok();
            }
            failure
        }
    };
    if check && failure.is_of_task {
        // The output of a check explains its failure.
        writeln!(io::stderr(), "{}", failure.told.reason).ok();
    } else {
        report::failed(&mut report, &failure.told).ok();
    }
    exit(failure.told.code)
}

/// Becomes the command of an exec.
pub(super) fn run_exec(directory: &TaskDirectory, shim: Option<u32>, words: Vec<OsString>) -> ! {
    run_for_client(directory, shim, &EntryProgram::Exec(words))
}

/// Becomes the program of a task whose standard streams are connected to a client.
pub(super) fn run_attached(directory: &TaskDirectory, shim: Option<u32>) -> ! {
    run_for_client(directory, shim, &EntryProgram::AttachedTask)
}

/// Becomes a program that keeps its standard input. A failure is reported as a shell does.
fn run_for_client(directory: &TaskDirectory, shim: Option<u32>, program: &EntryProgram) -> ! {
    let failure = match prepare(directory, shim, program) {
        Ok((instructions, mut command)) => {
            let error = command.exec();
            cannot_exec(&command, &instructions.ulimits, &error)
        }
        Err(failure) => failure.told,
    };
    writeln!(io::stderr(), "{}", failure.reason).ok();
    exit(failure.code)
}

/// Does everything before the exec.
fn prepare(
    directory: &TaskDirectory,
    shim: Option<u32>,
    program: &EntryProgram,
) -> Result<(ProcessSpec, Command), EntryError> {
    let check = *program == EntryProgram::Check;
    let instructions = directory.read::<ProcessSpec>().map_err(|error| cannot_run(&error))?;
    let instructions = instructions.ok_or_else(|| not_started(CANNOT_RUN, "no instructions"))?;
    let of = |errno: Option<Errno>, told: StartError| {
        let is_of_task = is_of_task(&instructions, errno);
        EntryError { told, is_of_task }
    };
    let failed = |verb: &'static str| {
        move |errno: Errno| not_started(CANNOT_RUN, &format!("{verb}: {}", errno.desc()))
    };
    setsid().map_err(failed("beginning a session"))?;
    // The task must not inherit the signals that the shim blocks, nor the umask and the OOM score of the daemon.
    SigSet::empty().thread_set_mask().map_err(failed("unblocking signals"))?;
    umask(Mode::S_IWGRP | Mode::S_IWOTH);
    give_up_protection();
    // Joined with the rights of the daemon, because those of the task may not be enough.
    for group in &instructions.control_groups {
        let joined = if check { group.of_checks().join() } else { group.join() };
        joined.map_err(|error| cannot_run(&error))?;
    }
    let rights = ProcessUser::look_up(&instructions.user, &instructions.groups)
        .map_err(|error| of(error.errno(), cannot_run(&error)))?;
    rights.take_output().map_err(|error| cannot_run(&error))?;
    rights.take_payloads(&instructions.payload_folder).map_err(|error| cannot_run(&error))?;
    let command = command(&instructions, program);
    if let EntryProgram::Exec(_) | EntryProgram::AttachedTask = program {
        rights.take_input().map_err(|error| cannot_run(&error))?;
        if io::stdin().is_terminal() {
            ioctl_tiocsctty(io::stdin()).map_err(|error| cannot_run(&io::Error::from(error)))?;
        }
    } else {
        File::open("/dev/null")
            .and_then(|nothing| Ok(dup2_stdin(nothing)?))
            .map_err(|error| cannot_run(&error))?;
    }
    // Health checks and the commands of exec mount the same directories as the task.
    let owner =
        matches!(program, EntryProgram::Task | EntryProgram::AttachedTask).then(|| rights.ids());
    mounts::enter(&instructions.mounts, rights.ids().0, owner)
        .map_err(|error| cannot_run(&error))?;
    let cannot_enter = |error: io::Error| {
        let reason = format!("chdir: {:?}: {}", instructions.directory, text(&error));
        of(number(&error), not_started(CANNOT_RUN, &reason))
    };
    // Root follows no link of a task. Another user enters its directory below, with its own rights.
    let is_root = rights.ids().0.is_root();
    if is_root {
        let directory = OpenPath::open(instructions.directory.as_ref(), MissingPath::Fail, &[]);
        directory.and_then(|directory| Ok(fchdir(directory.file)?)).map_err(cannot_enter)?;
    }
    // Set after everything that needs a file or much memory, because the limits may allow none. Set before
    // the change of user, because the task may not have the right to raise a limit.
    for limit in &instructions.ulimits {
        limit.set().map_err(|errno| {
            let reason = format!("setting ulimit {}: {}", limit.name, errno.desc());
            of(Some(errno), not_started(CANNOT_RUN, &reason))
        })?;
    }
    rights.take().map_err(|error| of(error.errno(), cannot_run(&error)))?;
    if !is_root {
        env::set_current_dir(&instructions.directory).map_err(cannot_enter)?;
    }
    // Requested last, because a change of user clears the request. The parent is checked afterwards, because
    // the kernel sends no signal for a parent that has already died.
    set_parent_process_death_signal(Some(Signal::KILL))
        .map_err(|error| cannot_run(&io::Error::from(error)))?;
    if shim != Some(parent_id()) {
        return Err(not_started(CANNOT_RUN, "the shim is gone").into());
    }
    Ok((instructions, command))
}

fn cannot_exec(command: &Command, ulimits: &[Ulimit], error: &io::Error) -> StartError {
    let code = if error.kind() == io::ErrorKind::NotFound { NOT_FOUND } else { CANNOT_RUN };
    // Linux returns either error if a program has no memory for its arguments.
    let is_memory = matches!(number(error), Some(Errno::ENOMEM | Errno::E2BIG));
    let cause = if is_memory { low_limits(ulimits) } else { String::new() };
    not_started(code, &format!("exec: {:?}: {}{cause}", command.get_program(), text(error)))
}

fn low_limits(ulimits: &[Ulimit]) -> String {
    Ulimit::too_low(ulimits).map(|text| format!(": {text}")).unwrap_or_default()
}

/// Returns whether the task causes an error of the system. A temporary lack of resources is not caused by the
/// task, except for too many processes if the task limits them.
fn is_of_task(instructions: &ProcessSpec, refusal: Option<Errno>) -> bool {
    match refusal {
        Some(Errno::ENOMEM | Errno::EMFILE | Errno::ENFILE | Errno::EIO) => false,
        Some(Errno::EAGAIN) => instructions.ulimits.iter().any(|limit| limit.name == "nproc"),
        Some(_) | None => true,
    }
}

fn number(error: &io::Error) -> Option<Errno> {
    error.raw_os_error().map(Errno::from_raw)
}

fn command(instructions: &ProcessSpec, program: &EntryProgram) -> Command {
    let words: Vec<OsString> = match (program, &instructions.health_check) {
        (EntryProgram::Exec(words), _) => words.clone(),
        (EntryProgram::Check, Some(check)) if !check.command.is_empty() => {
            check.command.iter().map(OsString::from).collect()
        }
        (EntryProgram::Task | EntryProgram::AttachedTask | EntryProgram::Check, _) => {
            let words = [&instructions.program].into_iter().chain(&instructions.arguments);
            words.map(OsString::from).collect()
        }
    };
    let mut words = words.into_iter();
    let mut command = Command::new(words.next().unwrap_or_default());
    command.args(words).env_clear();
    command.envs(instructions.environment.iter().filter_map(|entry| entry.split_once('=')));
    match program {
        EntryProgram::Task | EntryProgram::AttachedTask => &mut command,
        EntryProgram::Check => command.env(CHECK_VARIABLE, process::id().to_string()),
        EntryProgram::Exec(_) => command.envs(env::var_os(TERM).map(|term| (TERM, term))),
    };
    command
}

/// Returns the failure for an error that does not depend on the program.
pub(super) fn cannot_run(error: &dyn error::Error) -> StartError {
    not_started(CANNOT_RUN, &error_chain(error))
}

/// Returns the failure for an entry that ended without a report.
pub(super) fn ended_silently(end: &dyn Display, ulimits: &[Ulimit]) -> StartError {
    let cause = low_limits(ulimits);
    not_started(CANNOT_RUN, &format!("ended before its program ran ({end}){cause}"))
}

fn not_started(code: i32, reason: &str) -> StartError {
    StartError { code, reason: reason.chars().take(REASON_CHARACTERS_MAX).collect() }
}

/// The error text of the system, without the number that the standard library adds.
fn text(error: &io::Error) -> String {
    match number(error) {
        Some(number) => number.desc().to_owned(),
        None => error.to_string(),
    }
}
