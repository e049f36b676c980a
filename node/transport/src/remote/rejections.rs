//! Logs rejected connections at a limited rate, so that a port scanner cannot fill the disk.

use std::{io, net::SocketAddr, time::Duration};

use tokio::{sync::Mutex, time::Instant};

/// The number of lines per [`WINDOW`].
const LINES_MAX: u32 = 20;
const WINDOW: Duration = Duration::from_secs(60);

/// The log of rejected connections of one listener.
#[derive(Default)]
pub(super) struct RejectionLog(Mutex<LineBudget>);

impl RejectionLog {
    /// Logs a rejection, or counts it for the next line.
    pub(super) async fn record(&self, address: SocketAddr, error: &io::Error) {
        let taken = self.0.lock().await.take(Instant::now());
        if let Some(skipped) = taken {
            let skipped = (skipped > 0).then_some(skipped);
            tracing::warn!(addr = %address, %error, skipped, "remote connection rejected");
        }
    }
}

#[derive(Default)]
struct LineBudget {
    window_start: Option<Instant>,
    lines: u32,
    skipped: u64,
}

impl LineBudget {
    /// Returns how many lines were skipped since the last one, or `None` if this one is skipped too.
    fn take(&mut self, now: Instant) -> Option<u64> {
        if self.window_start.is_none_or(|start| now.duration_since(start) >= WINDOW) {
            (self.window_start, self.lines) = (Some(now), 0);
        }
        if self.lines == LINES_MAX {
            self.skipped += 1;
            return None;
        }
        self.lines += 1;
        Some(std::mem::take(&mut self.skipped))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_line_of_the_next_window_counts_the_skipped_ones() {
        let (mut budget, start) = (LineBudget::default(), Instant::now());
        for _ in 0..LINES_MAX {
            assert_eq!(budget.take(start), Some(0));
        }
        assert_eq!(budget.take(start), None);
        assert_eq!(budget.take(start + WINDOW / 2), None);
        assert_eq!(budget.take(start + WINDOW), Some(2));
        assert_eq!(budget.take(start + WINDOW), Some(0));
    }
}
