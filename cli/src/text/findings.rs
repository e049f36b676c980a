//! Sorts, limits and prints findings: first what has changed, then the addresses, then the warnings, the gravest last.

use std::collections::{BTreeMap, BTreeSet};

use protocol::finding::Finding;
use serde_json::{Value, json};

use super::{Page, report};

/// How many findings with the same code are printed.
const PER_CODE_MAX: usize = 20;

/// Writes findings to standard error, up to a limit for each code.
pub(crate) fn print(findings: &[Finding]) {
    report(&page(findings, PER_CODE_MAX));
}

/// Writes all findings to standard error.
pub(crate) fn print_all(findings: &[Finding]) {
    report(&page_of_all(findings));
}

pub(crate) fn page_of_all(findings: &[Finding]) -> Page {
    page(findings, usize::MAX)
}

/// Returns all findings for programs, in the order of the printed ones.
pub(crate) fn to_json(findings: &[Finding]) -> Value {
    let object = |finding: &Finding| {
        json!({
            "code": finding.code,
            "severity": finding.severity().as_str_name(),
            "subject": finding.subject,
            "message": finding.message,
            "remedy": finding.remedy,
            "details": finding.details,
        })
    };

    sorted(findings).into_iter().map(object).collect()
}

/// Orders findings by their severity, and drops repetitions.
fn sorted(findings: &[Finding]) -> Vec<&Finding> {
    let mut seen = BTreeSet::new();
    let mut unique =
        Vec::from_iter(findings.iter().filter(|finding| seen.insert(finding.to_string())));

    unique.sort_by_key(|finding| finding.severity);
    unique
}

fn page(findings: &[Finding], per_code_max: usize) -> Page {
    let findings = sorted(findings);
    let mut counts = BTreeMap::<&str, usize>::new();
    let mut page = Page::default();

    for finding in &findings {
        let earlier = counts.entry(&finding.code).or_default();

        if *earlier < per_code_max {
            let prefix = if finding.is_warning() { "Warning: " } else { "" };
            page.line(format!("{prefix}{finding}"));
            finding.details.iter().for_each(|line| page.line(format!("  {line}")));
        } else if *earlier == per_code_max {
            let total = findings.iter().filter(|other| other.code == finding.code).count();
            page.line(format!(
                "... and {} more of the kind {}",
                total - per_code_max,
                finding.code
            ));
        }
        *earlier += 1;
    }

    page
}

#[cfg(test)]
mod tests {
    use protocol::finding::FindingCode;

    use super::*;

    #[test]
    fn changes_come_first_and_the_gravest_warning_last() {
        let findings = [
            FindingCode::RestrictionRemoved.general("public").with_remedy("protect it"),
            FindingCode::Orphans.general("orphan"),
            FindingCode::RouteAddress.general("address"),
            FindingCode::NewTasks.general("change"),
            FindingCode::Orphans.general("orphan"),
        ];

        let expected = "change\naddress\nWarning: orphan\nWarning: public: protect it\n";
        assert_eq!(page(&findings, PER_CODE_MAX), expected);
    }

    #[test]
    fn many_findings_of_one_kind_hide_no_other_kind() {
        let mut findings = Vec::from_iter((1..=3).map(|number| FindingCode::Spec.general(number)));
        findings.push(FindingCode::Orphans.general("orphan"));

        let expected = "Warning: 1\n... and 2 more of the kind spec\nWarning: orphan\n";
        assert_eq!(page(&findings, 1), expected);
    }

    #[test]
    fn manual_lists_every_code_with_its_severity() {
        let manual = include_str!("../../../docs/reference/findings.md");

        for code in FindingCode::ALL {
            let row = format!("| `{}` | {} |", code.name(), code.severity().as_str_name());
            assert!(manual.contains(&row), "{row}");
        }
    }
}
