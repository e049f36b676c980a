//! Tells the user as soon as a service for which a deployment waits has failed its health checks.

use std::{collections::BTreeSet, time::Duration};

use protocol::reason::{Sentence, StatusReason};

use crate::text::human;

/// The services that have been named so far.
#[derive(Default)]
pub(super) struct UnhealthyNotes(BTreeSet<String>);

impl UnhealthyNotes {
    /// Returns a line if the error of a task is the first failed check of its service. The command waits for `time_left`
    /// more, or without a limit if that is `None`.
    pub(super) fn line_for(
        &mut self,
        service: &str,
        task_error: &Sentence,
        time_left: Option<Duration>,
    ) -> Option<String> {
        let is_failed_check = task_error.is(StatusReason::HealthCheck);
        if !is_failed_check || !self.0.insert(service.to_owned()) {
            return None;
        }

        let span = match time_left {
            Some(left) => {
                let seconds = i64::try_from(left.as_secs()).unwrap_or(i64::MAX);
                let left = human::duration(&prost_types::Duration { seconds, nanos: 0 });
                format!("up to {left} (--wait-timeout)")
            }
            None => "until it passes or is stopped".to_owned(),
        };
        Some(format!("Waiting {span} for service {service}, which is {task_error}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failed_check_is_named_once_with_its_output_and_the_time_left() {
        let mut notes = UnhealthyNotes::default();
        let error = Sentence::new(StatusReason::HealthCheck, "no peer");
        let left = Some(Duration::from_secs(590));

        assert_eq!(notes.line_for("db", &Sentence::default(), left), None);
        assert_eq!(
            notes.line_for("db", &error, left).unwrap(),
            "Waiting up to 9m50s (--wait-timeout) for service db, which is not healthy yet: no peer"
        );
        assert_eq!(notes.line_for("db", &error, left), None);
    }
}
