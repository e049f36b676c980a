//! The signals that `task exec` catches, so that it can pass them on and restore the terminal.

use std::{future::poll_fn, io, task::Poll};

use tokio::signal::unix::{Signal, SignalKind, signal};

/// A signal that this process has received.
#[derive(Clone, Copy)]
pub(super) enum CaughtSignal {
    /// The size of the terminal has changed.
    Resized,
    /// A signal that would end this process, with its number.
    Ending(i32),
}

/// Catches signals for the rest of this process.
pub(super) struct Signals(Vec<(Signal, CaughtSignal)>);

impl Signals {
    pub(super) fn catch() -> io::Result<Self> {
        let mut signals = vec![(signal(SignalKind::window_change())?, CaughtSignal::Resized)];
        for kind in [
            SignalKind::hangup(),
            SignalKind::interrupt(),
            SignalKind::quit(),
            SignalKind::terminate(),
        ] {
            signals.push((signal(kind)?, CaughtSignal::Ending(kind.as_raw_value())));
        }
        Ok(Self(signals))
    }

    pub(super) async fn next(&mut self) -> CaughtSignal {
        poll_fn(|context| {
            let mut all = self.0.iter_mut();
            let caught =
                all.find_map(|(it, caught)| it.poll_recv(context).is_ready().then_some(*caught));
            caught.map_or(Poll::Pending, Poll::Ready)
        })
        .await
    }
}
