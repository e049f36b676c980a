//! Progress bars on a terminal, with the status below them. Without a terminal, only the status is printed, periodically.

use std::time::Duration;

use indicatif::{MultiProgress, ProgressBar, ProgressFinish, ProgressStyle};
use protocol::wire::TaskState;
use swarm_client::convergence::{ServiceWaits, Slot};

use crate::text::{self, escaped};

/// The maximum number of bars, which fit into a terminal of 24 lines. One line summarizes the others.
const BARS_MAX: usize = 16;

/// How much of the status a terminal shows.
const STATUS_CHARS_MAX: usize = 300;

/// The interval between two status lines without a terminal. Most failures are reported earlier, so that the
/// error is the only output.
const SILENCE: Duration = Duration::from_secs(15);

const GREEN: &str = "\u{1b}[32m";
const RED: &str = "\u{1b}[31m";
const PLAIN: &str = "\u{1b}[0m";

/// One bar: a slot of a service, or the slowest slot of one among several services.
pub(super) struct BarRow<'r> {
    pub(super) label: String,
    pub(super) slot: &'r Slot,
}

/// Where the progress of a wait goes.
pub(crate) enum Progress {
    Terminal(Bars),
    Log(StatusLog),
    Quiet,
}

impl Progress {
    pub(crate) fn new(is_quiet: bool) -> Self {
        let area = MultiProgress::new();

        if is_quiet {
            Self::Quiet
        } else if area.is_hidden() {
            Self::Log(StatusLog::default())
        } else {
            Self::Terminal(Bars { area, lines: Vec::new() })
        }
    }

    /// Shows the state of a wait. `now` is the time since its start.
    pub(super) fn show(&mut self, rows: &[BarRow<'_>], status: &str, now: Duration) {
        match self {
            Self::Terminal(bars) => bars.draw(rows, status),
            Self::Log(log) => log.due_line(status, now).into_iter().for_each(text::report_line),
            Self::Quiet => {}
        }
    }

    /// Shows a status without bars. `waited` is the time since the start of its wait.
    pub(crate) fn draw_status(&mut self, status: &str, waited: Duration) {
        self.show(&[], status, waited);
    }

    /// Shows one bar for each of several services.
    pub(crate) fn draw(&mut self, waits: &ServiceWaits) {
        let width = waits.progress().map(|(name, ..)| name.len()).max().unwrap_or_default();
        let rows = waits.progress().map(|(name, count, slot)| BarRow {
            label: format!("{name:<width$} {count:>7}"),
            slot,
        });

        self.show(&Vec::from_iter(rows), &waits.status().unwrap_or_default(), waits.elapsed());
    }

    /// Erases the bars, so that other lines can follow.
    pub(crate) fn erase(&mut self) {
        if let Self::Terminal(bars) = self {
            bars.truncate(0);
        }
    }

    /// Ends the output of a wait. The last bars stay on the screen.
    pub(crate) fn finish(&mut self, has_succeeded: bool) {
        // A log whose last line says "waiting" would look unfinished.
        if has_succeeded && matches!(self, Self::Log(log) if log.has_printed()) {
            text::report_line("finished waiting");
        }
        *self = Self::Quiet;
    }
}

/// The lines on a terminal that each frame overwrites.
pub(crate) struct Bars {
    area: MultiProgress,
    lines: Vec<ProgressBar>,
}

impl Bars {
    fn draw(&mut self, rows: &[BarRow<'_>], status: &str) {
        let (shown, others) = rows.split_at(rows.len().min(BARS_MAX));

        for (position, BarRow { label, slot }) in shown.iter().enumerate() {
            let line = self.line(position, "{prefix:>6} [{bar:20}] {wide_msg}");
            line.set_prefix(escaped(label).into_owned());
            line.set_position(slot.state.min(TaskState::Running) as u64);
            line.set_message(format!("{} {}", coloured_state(slot), escaped(&slot.error)));
        }

        self.truncate(shown.len() + 1);
        let last = self.line(shown.len(), "{msg}");
        last.set_message(footer(others, status));
        last.force_draw();
    }

    /// Returns an existing line or the next one, in a style.
    fn line(&mut self, position: usize, template: &str) -> &ProgressBar {
        if position == self.lines.len() {
            let bar =
                ProgressBar::new(TaskState::Running as u64).with_finish(ProgressFinish::Abandon);
            self.lines.push(self.area.add(bar));
        }

        let style = ProgressStyle::with_template(template).expect("the templates are valid");
        self.lines[position].set_style(style.progress_chars("= "));
        &self.lines[position]
    }

    fn truncate(&mut self, count: usize) {
        for line in self.lines.drain(count.min(self.lines.len())..) {
            line.finish_and_clear();
            self.area.remove(&line);
        }
    }
}

/// Returns the name of a state. `NO_COLOR` turns colours off if it is set and not empty.
fn coloured_state(slot: &Slot) -> String {
    let name = slot.state.as_str_name();
    let has_colours = std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty());

    if has_colours && !slot.error.is_empty() {
        format!("{RED}{name}{PLAIN}")
    } else if has_colours && slot.state == TaskState::Running {
        format!("{GREEN}{name}{PLAIN}")
    } else {
        name.to_owned()
    }
}

/// Returns the text below the bars: a count of the rows without a bar, and the status.
pub(super) fn footer(others: &[BarRow<'_>], status: &str) -> String {
    let status = format!("{:.STATUS_CHARS_MAX$}", escaped(status));
    if others.is_empty() {
        return status;
    }

    let running = others.iter().filter(|row| row.slot.state == TaskState::Running).count();
    format!("... and {} more, of which {running} run\n{status}", others.len())
}

/// The status lines of a wait without a terminal.
#[derive(Default)]
pub(crate) struct StatusLog {
    /// When the last line was printed, since the start of the wait.
    printed_at: Option<Duration>,
}

impl StatusLog {
    /// Returns the line for a status, if it is time for one.
    pub(super) fn due_line(&mut self, status: &str, now: Duration) -> Option<String> {
        let silence = now.saturating_sub(self.printed_at.unwrap_or_default());
        if status.is_empty() || silence < SILENCE {
            return None;
        }

        self.printed_at = Some(now);
        Some(format!("waiting: {status}"))
    }

    pub(super) fn has_printed(&self) -> bool {
        self.printed_at.is_some()
    }
}
