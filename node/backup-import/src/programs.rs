//! Runs the programs of this machine.

use std::{process::Stdio, time::Duration};

use tokio::{process::Command, time::timeout};

use crate::obstacle::Obstacle;

const TIME_LIMIT: Duration = Duration::from_secs(30);

/// What a program has printed. Its errors are dropped, because they can quote secrets.
pub(crate) struct Printed {
    pub(crate) text: String,
    pub(crate) has_succeeded: bool,
}

/// Fails if the program cannot start, or does not end in time.
pub(crate) async fn run(command: &mut Command) -> Result<Printed, Obstacle> {
    let name = command.as_std().get_program().display().to_string();
    command.stdin(Stdio::null()).kill_on_drop(true);

    match timeout(TIME_LIMIT, command.output()).await {
        Ok(Ok(output)) => Ok(Printed {
            text: String::from_utf8_lossy(&output.stdout).into_owned(),
            has_succeeded: output.status.success(),
        }),
        Ok(Err(error)) => Err(Obstacle(format!("swarmd cannot start {name}: {error}"))),
        Err(_) => Err(Obstacle(format!("{name} has not ended within 30 seconds"))),
    }
}
