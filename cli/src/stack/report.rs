//! What a deployment or a rollback tells its user at the end.

use protocol::finding::{Finding, FindingCode, Severity};
use swarm_client::Error;

use super::changes::{self, ObjectChange};
use crate::{output::Format, service::ApplyOptions, text};

/// What a command has collected for its last lines.
#[derive(Default)]
pub(super) struct Report {
    /// The changes of the first plan; `None` until a plan has passed its checks.
    pub(super) changes: Option<Vec<ObjectChange>>,
    pub(super) findings: Vec<Finding>,
    pub(super) is_verbose: bool,
}

impl Report {
    pub(super) fn has_failed_tasks(&self) -> bool {
        let codes = [FindingCode::TaskFailed, FindingCode::HalfInitialised].map(FindingCode::name);

        self.findings.iter().any(|finding| codes.contains(&finding.code.as_str()))
    }

    /// Prints the findings, also after a failure, which they may explain. A dry run and JSON also have the changes.
    pub(super) fn print(mut self, manner: ApplyOptions, has_succeeded: bool) -> Result<(), Error> {
        if manner.dry_run
            && let Some(changes) = &self.changes
        {
            self.findings.extend(changes::replacements_by_spec(changes));
        }

        let is_result = manner.dry_run || (has_succeeded && manner.format == Format::Json);
        if is_result && let Some(changes) = &self.changes {
            changes::print(changes, &self.findings, manner.format)?;
        }

        if self.is_verbose || manner.dry_run {
            text::findings::print_all(&self.findings);
        } else {
            self.findings.retain(|finding| is_news(finding, self.changes.as_deref()));
            text::findings::print(&self.findings);
        }
        Ok(())
    }
}

/// Whether a finding is more than a fact that has not changed.
fn is_news(finding: &Finding, changes: Option<&[ObjectChange]>) -> bool {
    if finding.is_warning() {
        return true;
    }
    let Some(changes) = changes else { return false };
    let mut own = changes.iter().filter(|change| change.changes_service(&finding.subject));

    match finding.severity() {
        Severity::Layout => own.any(ObjectChange::changes_layout),
        Severity::Note => own.next().is_some(),
        Severity::Change | Severity::Address | Severity::Warning | Severity::Danger => true,
    }
}
