//! Marks the task of a run whose standard streams are connected to a client.
//!
//! The mark is a label of the container, as in the specs that are stored already.

use crate::{swarm::RunStreams, wire::ContainerSpec};

/// The label grants no rights, so it lacks the prefix `swarm.`, which deployers may not use.
const LABEL: &str = "swarmd.run-streams";

const OUTPUT: &str = "output";
const INPUT: &str = "input";
const TERMINAL: &str = "terminal";

impl RunStreams {
    /// Whether the run needs a node that connects it to its client. Docker's do not, but mere output can also be read
    /// from the log.
    pub fn needs_swarmd(self) -> bool {
        self.input || self.terminal
    }

    /// Whether the input is data with a definite end, unlike the keys of a terminal.
    pub fn has_piped_input(self) -> bool {
        self.input && !self.terminal
    }
}

impl ContainerSpec {
    /// The streams that a client attaches to; `None` if the task expects no client.
    pub fn run_streams(&self) -> Option<RunStreams> {
        let names = self.labels.get(LABEL)?;
        let has = |wanted| names.split(',').any(|name| name == wanted);
        Some(RunStreams { input: has(INPUT), terminal: has(TERMINAL) })
    }

    /// Makes the task wait for a client that uses these streams.
    pub fn set_run_streams(&mut self, streams: RunStreams) {
        let mut names = vec![OUTPUT];
        if streams.input {
            names.push(INPUT);
        }
        if streams.terminal {
            names.push(TERMINAL);
        }
        self.labels.insert(LABEL.to_owned(), names.join(","));
    }
}
