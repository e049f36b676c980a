//! Prints the findings and the steps of a command, each once.

use std::cell::{Cell, RefCell};

use protocol::{
    finding::Finding,
    swarm::{
        CommandStep, ProjectCommand,
        command_step::{Action, RemovedKind},
    },
};
use swarm_client::Error;

use crate::text;

/// What the user has seen of one command.
#[derive(Default)]
pub(crate) struct CommandProgress {
    shown_findings: RefCell<Vec<Finding>>,
    shown_stages: Cell<usize>,
}

impl CommandProgress {
    /// Prints those of some findings that are new.
    pub(crate) fn show_findings(&self, findings: &[Finding]) {
        let mut shown = self.shown_findings.borrow_mut();
        let new =
            Vec::from_iter(findings.iter().filter(|finding| !shown.contains(finding)).cloned());

        if !new.is_empty() {
            text::findings::print_all(&new);
        }
        shown.extend(new);
    }

    /// Prepares for the next part of a command, whose stages count from the beginning.
    pub(super) fn begin_next_part(&self) {
        self.shown_stages.set(0);
    }

    /// Prints the new findings of a command, and the steps of the stages that have begun since the last call.
    pub(super) fn show(&self, command: &ProjectCommand) -> Result<(), Error> {
        self.show_findings(&command.findings);

        let begun_stages = command.begun_stages as usize;
        let shown_stages = self.shown_stages.replace(begun_stages);

        for stage in command.stages.iter().take(begun_stages).skip(shown_stages) {
            for line in stage.steps.iter().filter_map(announcement) {
                text::print_line(line)?;
            }
        }
        Ok(())
    }
}

/// Returns the line for a step, such as `Stopping service web`. The removal of revisions has none.
fn announcement(step: &CommandStep) -> Option<String> {
    let verb = match step.action.as_ref()? {
        _ if step.changes_nothing => "Keeping",
        Action::Stop(_) => "Stopping",
        Action::Start(start) if start.is_restart => "Restarting",
        Action::Start(_) => "Starting",
        Action::Remove(kind) if *kind == i32::from(RemovedKind::Revisions) => return None,
        Action::Remove(_) | Action::DeleteVolume(_) => "Removing",
    };

    Some(format!("{verb} {}", step.describe_object()))
}
