//! Which problems get a notice, when a message is sent, and what it says.

pub(super) mod changes;
pub(super) mod failures;
pub(super) mod ledger;
pub mod message;
pub(super) mod pace;
pub mod settings;
pub(super) mod sightings;

use problems::subject_id;
use protocol::swarm::{Problem, ProblemEffect, problem::Cause};

/// What makes a problem the same one in two lists.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct ProblemKey {
    subject_id: String,
    cause: Cause,
}

impl ProblemKey {
    fn of(problem: &Problem) -> Self {
        Self { subject_id: subject_id(problem).to_owned(), cause: problem.cause() }
    }
}

/// Returns the ID of the object that suffers.
fn affected_id(effect: &ProblemEffect) -> &str {
    effect.subject.as_ref().map_or("", |subject| &subject.id)
}
