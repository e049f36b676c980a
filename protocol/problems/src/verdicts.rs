//! How each service is doing, in agreement with a list of problems. The counts of its tasks do not tell: all of them may
//! run while its requests fail, or without their data.

use std::collections::BTreeMap;

use protocol::swarm::{ProblemList, ProblemSubject, ServiceSummary, problem};
use rollout::health::{ServiceHealth, Severity};

/// How a service is doing. The worst comes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Verdict<'v> {
    pub severity: Severity,
    /// A word or two, such as `requests fail`.
    pub label: &'v str,
}

/// Judges services so that none counts as healthy while the list has a problem of it.
#[derive(Debug, Default)]
pub struct ServiceVerdicts {
    /// The worst problem of each subject, by its ID.
    listed: BTreeMap<String, ListedProblem>,
}

#[derive(Debug)]
struct ListedProblem {
    severity: Severity,
    condition: String,
}

impl ServiceVerdicts {
    pub fn new(list: &ProblemList) -> Self {
        let mut verdicts = Self::default();

        for problem in &list.problems {
            verdicts.add(problem.subject.as_ref(), problem.severity(), &problem.condition);
            for effect in &problem.effects {
                verdicts.add(effect.subject.as_ref(), effect.severity(), &effect.condition);
            }
        }
        verdicts
    }

    fn add(&mut self, subject: Option<&ProblemSubject>, level: problem::Severity, condition: &str) {
        let Some(subject) = subject else { return };
        let severity = match level {
            problem::Severity::Bad => Severity::Bad,
            problem::Severity::Warning => Severity::Warning,
            problem::Severity::Advice => return,
        };

        if self.listed.get(&subject.id).is_none_or(|known| severity < known.severity) {
            let problem = ListedProblem { severity, condition: condition.to_owned() };
            self.listed.insert(subject.id.clone(), problem);
        }
    }

    /// Returns the condition of the service's tasks, unless the list has something worse.
    pub fn of(&self, service: &ServiceSummary) -> Verdict<'_> {
        let of_tasks = ServiceHealth::of(service);

        match self.listed.get(&service.id) {
            Some(listed) if listed.severity < of_tasks.severity => {
                Verdict { severity: listed.severity, label: &listed.condition }
            }
            Some(_) | None => Verdict { severity: of_tasks.severity, label: of_tasks.label },
        }
    }
}
