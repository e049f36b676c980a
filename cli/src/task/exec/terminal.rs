//! The terminal of this process: its size and its raw mode.

use std::io::{stdin, stdout};

use protocol::swarm::TerminalSize;
use rustix::termios::{OptionalActions, Termios, tcgetattr, tcgetwinsize, tcsetattr};
use swarm_client::Error;

/// The size for a command whose client has no terminal, or one without a size.
const DEFAULT_SIZE: TerminalSize = TerminalSize { rows: 24, columns: 80 };

/// The value of `TERM` for a command with a terminal.
pub(crate) fn kind() -> String {
    let term = std::env::var("TERM").ok().filter(|term| !term.is_empty());
    term.unwrap_or_else(|| "xterm".to_owned())
}

pub(super) fn size() -> TerminalSize {
    let size = tcgetwinsize(stdout()).or_else(|_| tcgetwinsize(stdin())).ok();
    size.filter(|size| size.ws_row > 0 && size.ws_col > 0).map_or(DEFAULT_SIZE, |size| {
        TerminalSize { rows: size.ws_row.into(), columns: size.ws_col.into() }
    })
}

/// Standard input without echo, line editing and signals. Dropping this value restores its settings.
pub(super) struct RawMode(Termios);

impl RawMode {
    pub(super) fn enter() -> Result<Self, Error> {
        let failed = |error| Error::Failed(format!("the terminal cannot be set up: {error}"));
        let before = tcgetattr(stdin()).map_err(failed)?;
        let mut raw = before.clone();
        raw.make_raw();
        tcsetattr(stdin(), OptionalActions::Now, &raw).map_err(failed)?;
        Ok(Self(before))
    }
}

impl Drop for RawMode {
    fn drop(&mut self) {
        // It fails only if the terminal is gone.
        tcsetattr(stdin(), OptionalActions::Now, &self.0).ok();
    }
}
