//! Asks the user before a step that loses data, or that is hard to undo.

use std::io::{self, IsTerminal};

use swarm_client::Error;
use tokio::task::spawn_blocking;

use crate::text;

/// A question that the user answers with yes or no.
pub(crate) struct Question<'q> {
    /// Such as `Remove web?`.
    pub(crate) text: &'q str,
    /// The error after a no, such as `nothing was removed`.
    pub(crate) refusal: &'q str,
    /// What a user without a terminal can do, such as `add --force`.
    pub(crate) remedy: &'q str,
}

impl Question<'_> {
    /// Fails unless the user answers with yes.
    pub(crate) async fn ask(&self) -> Result<(), Error> {
        if !io::stdin().is_terminal() {
            return Err(Error::Failed(format!("{}: {}", self.refusal, self.remedy)));
        }

        text::report_line(format!("{} [y/N]", self.text));
        match spawn_blocking(|| io::stdin().lines().next()).await {
            Ok(Some(Ok(line))) if ["y", "yes"].contains(&line.trim().to_lowercase().as_str()) => {
                Ok(())
            }
            Ok(_) | Err(_) => Err(Error::Failed(self.refusal.to_owned())),
        }
    }
}
