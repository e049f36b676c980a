//! The signals that a command catches, so that it can pass them on and restore the terminal.

use std::{fs, future::poll_fn, io, process::Command, task::Poll};

use tokio::signal::unix::{Signal, SignalKind, signal};

/// A signal that this process has received.
#[derive(Clone, Copy)]
pub(crate) enum CaughtSignal {
    /// The size of the terminal has changed.
    Resized,
    /// A signal that would end this process, with its number.
    Ending(i32),
}

/// Catches signals for the rest of this process, except those that it ignores, as under `nohup`.
pub(crate) struct Signals(Vec<(Signal, CaughtSignal)>);

impl Signals {
    pub(crate) fn catch() -> io::Result<Self> {
        let mut signals = vec![(signal(SignalKind::window_change())?, CaughtSignal::Resized)];
        let status = fs::read_to_string("/proc/self/status").ok();
        for kind in [
            SignalKind::hangup(),
            SignalKind::interrupt(),
            SignalKind::quit(),
            SignalKind::terminate(),
        ] {
            let is_left_alone = match &status {
                Some(status) => is_ignored(status, kind),
                None => kind == SignalKind::hangup() && survives_hangup(Command::new("sh")),
            };
            if !is_left_alone {
                signals.push((signal(kind)?, CaughtSignal::Ending(kind.as_raw_value())));
            }
        }
        Ok(Self(signals))
    }

    pub(crate) async fn next(&mut self) -> CaughtSignal {
        poll_fn(|context| {
            let mut all = self.0.iter_mut();
            let caught =
                all.find_map(|(it, caught)| it.poll_recv(context).is_ready().then_some(*caught));
            caught.map_or(Poll::Pending, Poll::Ready)
        })
        .await
    }

    /// Waits for a signal that would end this process if it were not caught, and returns its number. Changes of the
    /// terminal size are skipped.
    pub(crate) async fn next_ending(&mut self) -> i32 {
        loop {
            if let CaughtSignal::Ending(number) = self.next().await {
                return number;
            }
        }
    }
}

/// Whether a process with this text in `/proc/PID/status` ignores a signal.
fn is_ignored(status: &str, kind: SignalKind) -> bool {
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    let mask = mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok());
    mask.is_some_and(|mask| mask >> (kind.as_raw_value() - 1) & 1 == 1)
}

/// Recognizes `nohup` on a system without `/proc`, such as macOS. A child inherits which signals are ignored.
fn survives_hangup(mut shell: Command) -> bool {
    shell.args(["-c", "kill -HUP $$"]).output().is_ok_and(|output| output.status.success())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn signals_that_the_caller_ignores_are_recognized() {
        let status = "SigBlk:\t0000000000000002\nSigIgn:\t0000000000001001\n";
        assert!(is_ignored(status, SignalKind::hangup()));
        assert!(!is_ignored(status, SignalKind::interrupt()));
        assert!(!is_ignored("", SignalKind::hangup()));
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn ignored_hangup_is_recognized_without_proc() {
        let shell_with = |flag: &str| {
            let mut command = Command::new("env");
            command.args([flag, "sh"]);
            command
        };

        assert!(survives_hangup(shell_with("--ignore-signal=HUP")));
        assert!(!survives_hangup(shell_with("--default-signal=HUP")));
    }
}
