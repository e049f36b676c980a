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
            reason: self.reason.chars().take(REASON_CHARS_MAX).collect(),
            remedy: self.remedy,
            ..Default::default()
        }
    }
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
