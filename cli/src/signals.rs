//! The signals that a command catches, so that it can pass them on and restore the terminal.

use std::{fs, future::poll_fn, io, task::Poll};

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
        let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
        for kind in [
            SignalKind::hangup(),
            SignalKind::interrupt(),
            SignalKind::quit(),
            SignalKind::terminate(),
        ] {
            if !is_ignored(&status, kind) {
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
}
