//! One running restic or rclone: its messages, its progress and its end.

use std::{fs::File, io, os::fd::AsRawFd, process::ExitStatus, thread, time::Duration};

use nix::{
    sys::signal::{Signal, kill, killpg},
    unistd::Pid,
};
use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, BufReader},
    net::unix::pipe,
    process::{Child, ChildStdin, ChildStdout, Command},
    sync::oneshot,
    time::{Instant, Interval, MissedTickBehavior, interval},
    try_join,
};

use crate::{
    activity::{ActivityMeter, Progress},
    error::Error,
    transcript::{Program, Transcript},
    workspace::Workspace,
};

const LINE_BYTES_MAX: usize = 16 << 10;

/// The limit of an output that is kept in memory, such as a list of snapshots.
const OUTPUT_BYTES_MAX: u64 = 64 << 20;

const MEASURE_INTERVAL: Duration = Duration::from_secs(1);

/// How long an interrupted restic has to remove its lock: 10 seconds.
const EXIT_POLL_INTERVAL: Duration = Duration::from_millis(20);
const EXIT_POLLS_MAX: u32 = 500;

/// How a program is ended early.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Ending {
    Kill,
    /// It has a lock, which it can still remove.
    Interrupt,
}

/// A program that has not started yet.
pub(crate) struct Launch {
    pub(crate) command: Command,
    pub(crate) program: Program,
    pub(crate) workspace: Workspace,
    pub(crate) ending: Ending,
    pub(crate) stall_timeout: Duration,
    pub(crate) progress: Progress,
}

/// The result of a program that has ended by itself.
pub(crate) struct Finished {
    pub(crate) status: ExitStatus,
    pub(crate) output: Vec<u8>,
    pub(crate) transcript: Transcript,
}

impl Finished {
    pub(crate) fn failure(&self) -> Error {
        self.transcript.explain(Some(self.status).filter(|status| !status.success()))
    }

    /// Returns the output, if the exit code is 0.
    pub(crate) fn successful(self) -> Result<Vec<u8>, Error> {
        if self.status.success() { Ok(self.output) } else { Err(self.failure()) }
    }

    /// Returns the output, if restic has not complained either. Several of its commands exit with 0 after an error.
    pub(crate) fn flawless(self) -> Result<Vec<u8>, Error> {
        let Transcript { complaint, vanished, failed_file, .. } = &self.transcript;
        if complaint.is_some() || vanished.is_some() || failed_file.is_some() {
            return Err(self.failure());
        }
        self.successful()
    }
}

impl Launch {
    pub(crate) fn start(self) -> Result<Process, Error> {
        let program = self.program.name();
        self.spawn().map_err(|error| {
            Error::Other(format!("cannot start {program} with setsid of util-linux: {error}"))
        })
    }

    fn spawn(mut self) -> io::Result<Process> {
        // The program gets an end that is also open for reading. Otherwise, if this process is killed, SIGPIPE would end
        // restic at its first message, before it has removed its lock.
        let (reader, writer) = io::pipe()?;
        let path = format!("/proc/self/fd/{}", writer.as_raw_fd());
        self.command.stderr(File::options().read(true).write(true).open(path)?);
        let messages = BufReader::new(pipe::Receiver::from_owned_fd(reader.into())?);

        let mut child = self.command.spawn()?;
        let id = Pid::from_raw(child.id().expect("it has not been awaited").cast_signed());
        let mut ticks = interval(MEASURE_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);

        let input = child.stdin.take();
        let output = child.stdout.take();
        let watch = Watch {
            messages,
            line: Vec::new(),
            transcript: Transcript::new(self.program),
            ticks,
            meter: ActivityMeter::new(id.as_raw()),
            last_count: self.progress.count(),
            last_progress: Instant::now(),
            progress: self.progress,
            stall_timeout: self.stall_timeout,
            child: Some(OwnedChild { child, id, ending: self.ending, _workspace: self.workspace }),
        };
        Ok(Process { input, output, watch })
    }

    /// Runs the program to its end.
    pub(crate) async fn run(self) -> Result<Finished, Error> {
        self.start()?.finish().await
    }
}

/// Dropping it ends the program.
pub(crate) struct Process {
    pub(crate) input: Option<ChildStdin>,
    pub(crate) output: Option<ChildStdout>,
    pub(crate) watch: Watch,
}

impl Process {
    /// Closes the input, and collects the output.
    pub(crate) async fn finish(mut self) -> Result<Finished, Error> {
        self.input = None;
        let pipe = self.output.take();
        let collect = async {
            let mut output = Vec::new();
            if let Some(pipe) = pipe {
                let mut limited = pipe.take(OUTPUT_BYTES_MAX);
                limited.read_to_end(&mut output).await.map_err(Error::of_pipe)?;
            }
            Ok(output)
        };

        match try_join!(self.watch.wait(), collect) {
            Ok((status, output)) => {
                let empty = Transcript::new(Program::Restic);
                let transcript = std::mem::replace(&mut self.watch.transcript, empty);
                Ok(Finished { status, output, transcript })
            }
            Err(error) => {
                self.abort().await;
                Err(error)
            }
        }
    }

    /// Ends the program, and waits for that.
    pub(crate) async fn abort(mut self) {
        if let Some(ended) = self.end() {
            ended.await.ok();
        }
    }

    /// The input stays open until the program is gone, because restic would take its end for that of a complete file.
    fn end(&mut self) -> Option<oneshot::Receiver<()>> {
        let child = self.watch.child.take()?;
        child.signal();

        let pipes = (self.input.take(), self.output.take());
        let (has_ended, ended) = oneshot::channel();
        thread::spawn(move || {
            child.await_end();
            drop(pipes);
            has_ended.send(()).ok();
        });
        Some(ended)
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.end();
    }
}

struct OwnedChild {
    child: Child,
    /// Also that of its group, once `setsid` has run.
    id: Pid,
    ending: Ending,
    _workspace: Workspace,
}

impl OwnedChild {
    fn signal(&self) {
        match self.ending {
            Ending::Kill => self.kill(),
            Ending::Interrupt => drop(kill(self.id, Signal::SIGINT)),
        }
    }

    fn kill(&self) {
        kill(self.id, Signal::SIGKILL).ok();
        killpg(self.id, Signal::SIGKILL).ok();
    }

    /// Blocks until the program has ended, and kills it if that takes too long.
    fn await_end(mut self) {
        if !self.ends_in_time() {
            self.kill();
            self.ends_in_time();
        }
    }

    fn ends_in_time(&mut self) -> bool {
        for _ in 0..EXIT_POLLS_MAX {
            if !matches!(self.child.try_wait(), Ok(None)) {
                return true;
            }
            thread::sleep(EXIT_POLL_INTERVAL);
        }
        false
    }
}

/// Follows a program to its end.
pub(crate) struct Watch {
    messages: BufReader<pipe::Receiver>,
    /// The start of the next message.
    line: Vec<u8>,
    pub(crate) transcript: Transcript,
    ticks: Interval,
    meter: ActivityMeter,
    pub(crate) progress: Progress,
    last_count: u64,
    last_progress: Instant,
    stall_timeout: Duration,
    /// `None` after its end.
    child: Option<OwnedChild>,
}

impl Watch {
    /// Waits for the exit, and fails as soon as that is useless. It can be cancelled and called again, until it has returned.
    pub(crate) async fn wait(&mut self) -> Result<ExitStatus, Error> {
        while self.read_message().await? {
            if let Some(error) = self.transcript.verdict() {
                return Err(error);
            }
        }

        let owned = self.child.as_mut().expect("it has not ended before");
        let status = owned.child.wait().await.map_err(Error::of_pipe)?;
        self.child = None;
        Ok(status)
    }

    /// Adds a line to the transcript. Returns `false` if there are no more.
    async fn read_message(&mut self) -> Result<bool, Error> {
        loop {
            let room = LINE_BYTES_MAX.saturating_sub(self.line.len()) as u64;
            let mut limited = (&mut self.messages).take(room);

            tokio::select! {
                biased;
                _ = self.ticks.tick() => self.check_progress()?,
                read = limited.read_until(b'\n', &mut self.line) => {
                    read.map_err(Error::of_pipe)?;
                    break;
                }
            }
        }

        let line = std::mem::take(&mut self.line);
        self.transcript.add(&String::from_utf8_lossy(&line));
        Ok(!line.is_empty())
    }

    fn check_progress(&mut self) -> Result<(), Error> {
        self.meter.measure(&self.progress);

        let count = self.progress.count();
        if count != self.last_count {
            self.last_count = count;
            self.last_progress = Instant::now();
        }
        if self.last_progress.elapsed() < self.stall_timeout {
            return Ok(());
        }
        Err(self.transcript.cause().map_or(Error::Stalled(self.stall_timeout), Error::from))
    }
}
