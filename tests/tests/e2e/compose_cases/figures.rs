//! Checks that the documentation gives the figures that follow from `exceptions.tsv`.

use std::{collections::BTreeSet, fs, path::Path};

use super::all_cases;

const EXCEPTIONS: &str = "tests/tests/e2e/compose_cases/exceptions.tsv";
const COMPARISON: &str = "docs/internals/comparison.md";

/// The head of the table in which the comparison counts the cases that differ.
const KINDS_HEADING: &str = "| kind | cases | meaning |";

/// The first two fields of a row of `exceptions.tsv`.
struct Exception {
    case: String,
    kind: String,
}

/// A row of the table in the comparison.
struct DocumentedKind {
    name: String,
    cases: usize,
}

#[test]
fn exceptions_name_existing_cases_and_documented_kinds() {
    let cases = all_cases();
    let kinds = documented_kinds();

    for Exception { case, kind } in exceptions() {
        assert!(cases.contains(&case), "there is no case {case}");
        assert!(kinds.iter().any(|known| known.name == kind), "{COMPARISON} lacks the kind {kind}");
    }
}

#[test]
fn the_comparison_counts_each_case_under_its_first_kind() {
    let exceptions = exceptions();
    let mut counted = BTreeSet::new();

    for kind in documented_kinds() {
        let counted_before = counted.len();
        for exception in &exceptions {
            if exception.kind == kind.name && has_an_original(&exception.case) {
                counted.insert(exception.case.as_str());
            }
        }

        let cases = counted.len() - counted_before;
        assert_eq!(kind.cases, cases, "the number of `{}` cases in {COMPARISON}", kind.name);
    }
}

#[test]
fn the_readme_and_the_comparison_give_the_totals() {
    let exceptions = exceptions();
    let cases = Vec::from_iter(all_cases().into_iter().filter(|case| has_an_original(case)));

    let mut same = 0;
    let mut only_late = 0;
    for case in &cases {
        let rows = Vec::from_iter(exceptions.iter().filter(|exception| exception.case == *case));
        if rows.is_empty() {
            same += 1;
        } else if rows.iter().all(|exception| exception.kind == "late") {
            only_late += 1;
        }
    }

    let total = cases.len();
    let others = total - same - only_late;
    assert_says("README.md", &format!("Of {total} cases"));
    assert_says("README.md", &format!("[{same} have the same effects]"));
    assert_says("README.md", &format!("Another {only_late} have them"));
    assert_says("README.md", &format!("and {others} differ"));
    assert_says(COMPARISON, &format!("All {total} pass under Compose, and {same} under"));
}

fn has_an_original(case: &str) -> bool {
    !case.starts_with("own_")
}

fn exceptions() -> Vec<Exception> {
    let table = read(EXCEPTIONS);

    let mut exceptions = Vec::new();
    for row in table.lines().filter(|row| !row.starts_with('#')) {
        let mut fields = row.split('\t').map(str::to_owned);
        let case = fields.next().expect("a row has a case");
        let kind = fields.next().expect("a row has a kind");
        exceptions.push(Exception { case, kind });
    }
    exceptions
}

fn documented_kinds() -> Vec<DocumentedKind> {
    let page = read(COMPARISON);
    let (_, table) = page.split_once(KINDS_HEADING).expect("the comparison has a table of kinds");
    let rows = table.trim_start().lines().take_while(|line| line.starts_with('|'));

    let mut kinds = Vec::new();
    for row in rows.filter(|row| !row.starts_with("| ---")) {
        let mut cells = row.trim_start_matches('|').split('|').map(str::trim);
        let name = cells.next().expect("a row has a kind").trim_matches('`').to_owned();
        let cases = cells.next().expect("a row has a number").parse().expect("a number of cases");
        kinds.push(DocumentedKind { name, cases });
    }
    kinds
}

#[track_caller]
fn assert_says(page: &str, phrase: &str) {
    let text = read(page).replace('\n', " ");
    assert!(text.contains(phrase), "{page} must say \"{phrase}\"");
}

fn read(path_in_workspace: &str) -> String {
    let workspace = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    fs::read_to_string(workspace.join(path_in_workspace)).expect("a file of the project")
}
