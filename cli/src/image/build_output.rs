//! Holds back the output of a build that may turn out to be fully cached.

use std::{
    io::{self, BufRead, BufReader},
    process::{Command, Stdio},
    sync::mpsc,
    thread,
    time::Duration,
};

use tokio::time::Instant;

use crate::text::raw;

/// After this time, or this much output, a build is taken to do real work.
const HOLD_TIME: Duration = Duration::from_secs(10);
const HELD_BYTES_MAX: usize = 1 << 20;

/// When the output of a builder is shown.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum BuildOutput {
    Always,
    UnlessCached,
    OnlyErrors,
}

/// Runs a builder, and returns the output that it has not shown. A failure shows all of it. `heading` comes first.
pub(super) fn run_held(mut command: Command, heading: &[u8]) -> io::Result<Vec<u8>> {
    let (reader, writer) = io::pipe()?;
    let mut builder =
        command.stdin(Stdio::null()).stdout(writer.try_clone()?).stderr(writer).spawn()?;
    // The command has copies of the writer, which would keep the pipe open.
    drop(command);

    let (sender, lines) = mpsc::sync_channel(1);
    thread::spawn(move || {
        let mut read = BufReader::new(reader).split(b'\n').map_while(Result::ok);
        read.try_for_each(|line| sender.send([&line[..], b"\n"].concat()))
    });

    let mut held = heading.to_vec();
    if !hold_to_the_end(&lines, &mut held) {
        show(&held.split_off(0));
        lines.iter().for_each(|line| show(&line));
    }

    let status = builder.wait()?;
    if !status.success() {
        show(&held);
        return Err(io::Error::other(status.to_string()));
    }
    Ok(held)
}

/// Collects lines. Returns whether they have ended within the limits.
fn hold_to_the_end(lines: &mpsc::Receiver<Vec<u8>>, held: &mut Vec<u8>) -> bool {
    let start = Instant::now();

    while held.len() < HELD_BYTES_MAX
        && let Some(time_left) = HOLD_TIME.checked_sub(start.elapsed())
    {
        match lines.recv_timeout(time_left) {
            Ok(line) => held.extend(line),
            Err(error) => return error == mpsc::RecvTimeoutError::Disconnected,
        }
    }
    false
}

/// Passes output of the user's own builder on. A build continues if that fails.
pub(super) fn show(output: &[u8]) {
    raw::to_stderr(output).ok();
}
