//! What clients, the leader and agents agree on in an exec session.

use crate::swarm::{
    ExecInput, ExecOutput, ExecStart, exec_input::Input, exec_output::Output, exec_start::Operation,
};

/// The most bytes of input or output in one message.
pub const DATA_BYTES_MAX: usize = 32 << 10;

/// How many sessions with a command can be open in a cluster.
pub const SESSIONS_MAX: usize = 128;

/// How many sessions with a question of the leader can be open besides.
pub const QUESTIONS_MAX: usize = 256;

impl ExecStart {
    /// Whether the command has a user, a directory or variables of its own.
    pub fn has_settings(&self) -> bool {
        !(self.user.is_empty() && self.directory.is_empty() && self.env.is_empty())
    }

    /// The program, for logs. Users also pass a whole command line as the program, or `PASSWORD=…`.
    pub fn program(&self) -> &str {
        match self.operation {
            Some(Operation::Signal(_)) => return "(signal)",
            Some(Operation::StopManner(_)) => return "(stop)",
            Some(Operation::ExaminePath(_) | Operation::ReadPath(_)) => return "(read files)",
            Some(Operation::WritePath(_)) => return "(write files)",
            Some(Operation::ListProcesses(_)) => return "(list processes)",
            None => {}
        }

        let first = self.command.first().and_then(|it| it.split_whitespace().next());
        first.and_then(|it| it.split('=').next()).unwrap_or_default()
    }
}

impl From<Input> for ExecInput {
    fn from(input: Input) -> Self {
        Self { input: Some(input) }
    }
}

impl From<Output> for ExecOutput {
    fn from(output: Output) -> Self {
        Self { output: Some(output) }
    }
}
