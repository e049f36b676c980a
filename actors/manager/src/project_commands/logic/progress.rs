//! Stores how far a command has come, and decides how long it is kept.

use std::{sync::Arc, time::Duration};

use actors_state::store::{Transaction, View};
use prost_types::Timestamp;
use protocol::objects::Resource;
use protocol::swarm::{ProjectCommand, project_command::State};
use rollout::manner::Interruption;

use crate::{control::Error, stacks::logic::commands};

/// How long a client can still read the outcome of a command.
const RETENTION: Duration = Duration::from_secs(300);

/// How long after its last progress a leader still continues a command. By then, its user may want something else.
const CONTINUATION_TIMEOUT: Duration = Duration::from_secs(3600);

fn time_since_progress(command: &ProjectCommand, now: Timestamp) -> Duration {
    let advanced_at = command.advanced_at.unwrap_or_default();
    Duration::from_secs(now.seconds.abs_diff(advanced_at.seconds))
}

/// Returns how much longer an ended command is kept.
pub(crate) fn time_to_keep(command: &ProjectCommand, now: Timestamp) -> Duration {
    RETENTION.saturating_sub(time_since_progress(command, now))
}

/// Whether a command is too old to be continued, as after a long time without a leader.
pub(crate) fn is_abandoned(command: &ProjectCommand, now: Timestamp) -> bool {
    time_since_progress(command, now) > CONTINUATION_TIMEOUT
}

pub(crate) fn give_up(command: &mut ProjectCommand) {
    command.errors.push("no leader has continued the command in time: run it again".to_owned());
    command.set_state(State::Failed);
}

/// Fails if a command has ended, or has lost steps to a later request, since a run has read it.
pub(crate) fn check_current(view: &View, command: &ProjectCommand) -> Result<(), Interruption> {
    let stored = view.state::<ProjectCommand>(&commands::key(&command.project, &command.id));

    match stored {
        Some(stored) if stored.state() == State::Running && stored.stages == command.stages => {
            Ok(())
        }
        Some(_) | None => Err(Interruption("the command has changed".to_owned())),
    }
}

/// The stored form of a command that was found current. It stays the same object until the command is written.
#[derive(Clone, Default)]
pub(crate) struct CheckedForm(Option<Arc<Resource>>);

impl CheckedForm {
    /// Does [`check_current`] unless the command is stored as it was. Decoding it for each step would take quadratic time.
    pub(crate) fn check_again(
        self,
        view: &View,
        command: &ProjectCommand,
    ) -> Result<Self, Interruption> {
        let key = commands::key(&command.project, &command.id);
        let stored = view.states::<ProjectCommand>(&key).find(|(found, _)| *found == key);
        let form = stored.map(|(_, resource)| resource.clone());

        let is_unchanged =
            matches!((&self.0, &form), (Some(old), Some(new)) if Arc::ptr_eq(old, new));
        if !is_unchanged {
            check_current(view, command)?;
        }
        Ok(Self(form))
    }
}

/// Stores a command that has begun a stage, or has ended.
pub(crate) fn store(
    tx: &mut Transaction,
    mut command: ProjectCommand,
    now: Timestamp,
) -> Result<(), Error> {
    command.advanced_at = Some(now);
    Ok(tx.put_state(&commands::key(&command.project, &command.id), &command)?)
}
