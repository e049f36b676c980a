//! Writes down a problem.

use protocol::swarm::{
    Problem, ProblemSubject,
    problem::{Cause, Severity},
};

/// The longest reason, so that many fit into one response.
const REASON_CHARS_MAX: usize = 500;

/// A problem without its subject.
pub struct Draft {
    pub cause: Cause,
    pub severity: Severity,
    /// A word or two, such as `degraded`.
    pub condition: &'static str,
    /// Only what viewers may read.
    pub reason: String,
    /// It must quote no text of users, apart from plain names.
    pub remedy: String,
}

impl Draft {
    pub fn about(self, subject: ProblemSubject) -> Problem {
        Problem {
            cause: self.cause.into(),
            severity: self.severity.into(),
            subject: Some(subject),
            condition: self.condition.to_owned(),
            reason: shortened(self.reason),
            remedy: self.remedy,
            ..Default::default()
        }
    }
}

/// Cuts a reason that is too long. A command in backticks is dropped as a whole, because its beginning alone could act on
/// another object.
fn shortened(reason: String) -> String {
    if reason.chars().count() <= REASON_CHARS_MAX {
        return reason;
    }

    let mut kept: String = reason.chars().take(REASON_CHARS_MAX - 1).collect();
    let ends_in_command = kept.matches('`').count() % 2 == 1;
    if ends_in_command && let Some(command_start) = kept.rfind('`') {
        kept.truncate(command_start);
    }
    kept + "…"
}

/// Returns how a command names a node. A node chooses its own name, which a shell could take for more than a name.
pub fn node_argument(node: &ProblemSubject) -> &str {
    let has_plain_start = node.name.starts_with(|first: char| first.is_ascii_alphanumeric());
    let is_plain = |sign: char| sign.is_ascii_alphanumeric() || "-_.".contains(sign);

    if has_plain_start && node.name.chars().all(is_plain) { &node.name } else { &node.id }
}

/// The objects that can have a problem.
pub mod subject {
    use protocol::swarm::{NodeSummary, ProblemSubject, ServiceSummary, problem_subject::Kind};

    pub(crate) fn new(kind: Kind, id: &str, name: &str) -> ProblemSubject {
        ProblemSubject {
            kind: kind.into(),
            id: id.to_owned(),
            name: name.to_owned(),
            project: String::new(),
        }
    }

    pub fn cluster() -> ProblemSubject {
        new(Kind::Cluster, "cluster", "default")
    }

    pub fn node(node: &NodeSummary) -> ProblemSubject {
        new(Kind::Node, &node.id, &node.name)
    }

    pub fn service(service: &ServiceSummary) -> ProblemSubject {
        let project = service.stack.clone();
        ProblemSubject { project, ..new(Kind::Service, &service.id, &service.name) }
    }

    pub fn project(name: &str) -> ProblemSubject {
        let id = format!("project/{name}");
        ProblemSubject { project: name.to_owned(), ..new(Kind::Project, &id, name) }
    }

    /// The host name of HTTP routes.
    pub fn host(name: &str, project: &str) -> ProblemSubject {
        let id = format!("host/{name}");
        ProblemSubject { project: project.to_owned(), ..new(Kind::Host, &id, name) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_reason_ends_before_a_command_that_does_not_fit() {
        let padding = "ä".repeat(REASON_CHARS_MAX - 30);
        let reason = format!("{padding} `whole` or `swarmctl volume release data --node 7ea7cn82`");

        assert_eq!(shortened(reason), format!("{padding} `whole` or …"));
    }

    #[test]
    fn reason_of_the_greatest_length_is_unchanged() {
        let reason = "ä".repeat(REASON_CHARS_MAX);

        assert_eq!(shortened(reason.clone()), reason);
    }
}
