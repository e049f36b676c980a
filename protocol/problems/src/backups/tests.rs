//! The problems of small summaries of backups.

use super::*;
use crate::subject_id;

const NOW: i64 = 1_000;

fn saved(kind: SetKind, name: &str) -> BackupSetSummary {
    BackupSetSummary {
        kind: kind.into(),
        name: name.to_owned(),
        complete_at: NOW - 60,
        overdue_at: NOW + 60,
        ..Default::default()
    }
}

fn state() -> BackupSetSummary {
    saved(SetKind::Cluster, "")
}

fn project(name: &str) -> BackupSetSummary {
    saved(SetKind::Project, name)
}

fn failed(set: BackupSetSummary, failure: &str) -> BackupSetSummary {
    BackupSetSummary { failed_items: vec!["./pg".into()], failure: failure.into(), ..set }
}

fn overdue(set: BackupSetSummary) -> BackupSetSummary {
    BackupSetSummary { overdue_at: NOW - 1, ..set }
}

fn with_sets(sets: Vec<BackupSetSummary>) -> BackupSummary {
    BackupSummary { has_destination: true, sets, ..Default::default() }
}

fn list(backups: BackupSummary, backup_due_at: i64) -> Vec<Problem> {
    let summary = ClusterSummary { backups: Some(backups), backup_due_at, ..Default::default() };
    crate::of_summary(&summary, NOW)
}

#[track_caller]
fn only_problem(backups: BackupSummary) -> Problem {
    let mut problems = list(backups, 0);

    assert_eq!(problems.len(), 1, "{problems:?}");
    problems.remove(0)
}

#[test]
fn failure_is_a_problem_at_once_and_only_of_its_project() {
    let sets = vec![state(), project("blog"), failed(project("shop"), "planted")];
    let problem = only_problem(with_sets(sets));

    assert_eq!((problem.cause(), subject_id(&problem)), (Cause::BackupFailed, "project/shop"));
    assert!(crate::needs_attention(&problem));
    assert!(problem.reason.contains("./pg") && !problem.reason.contains("planted"));
    assert!(problem.full_reason.ends_with(": planted"));
}

#[test]
fn lasting_failure_is_bad_and_not_also_overdue() {
    let problem = only_problem(with_sets(vec![overdue(failed(project("shop"), "planted"))]));

    assert_eq!((problem.cause(), problem.severity()), (Cause::BackupFailed, Severity::Bad));
}

#[test]
fn overdue_project_is_a_problem() {
    let problem = only_problem(with_sets(vec![state(), overdue(project("shop"))]));

    assert_eq!((problem.cause(), subject_id(&problem)), (Cause::BackupOverdue, "project/shop"));
}

#[test]
fn one_cause_for_all_sets_is_one_problem() {
    let sets = [state(), project("blog"), project("shop")];
    let unreachable = sets.clone().map(|set| failed(set, "no route"));

    for sets in [unreachable, sets.map(overdue)] {
        let problem = only_problem(with_sets(sets.to_vec()));
        assert_eq!((subject_id(&problem), problem.effects.len()), ("cluster", 2));
    }
}

#[test]
fn project_with_another_or_a_hidden_failure_keeps_its_problem() {
    for (of_state, of_project) in [("no route", "no space"), ("", "")] {
        let sets = vec![failed(state(), of_state), failed(project("shop"), of_project)];

        assert_eq!(list(with_sets(sets), 0).len(), 2);
    }
}

#[test]
fn set_without_a_complete_backup_is_not_on_time() {
    let new = BackupSetSummary { complete_at: 0, ..project("shop") };

    assert_eq!(BackupCondition::of(&new, NOW), BackupCondition::Awaited);
    assert_eq!(list(with_sets(vec![new]), 0), []);
}

#[test]
fn protected_data_needs_a_destination_unless_a_script_is_expected() {
    let unsaved = BackupSummary { unsaved_projects: vec!["shop".into()], ..Default::default() };

    assert_eq!(list(unsaved.clone(), NOW + 1), []);
    assert_eq!(only_problem(unsaved).cause(), Cause::BackupDestination);
}

#[test]
fn cluster_that_only_reads_has_no_further_problems() {
    for (standing, is_problem) in [
        (BackupStanding::Restored, true),
        (BackupStanding::Superseded, true),
        (BackupStanding::Rehearsal, false),
    ] {
        let sets = vec![overdue(state()), failed(project("shop"), "planted")];
        let problems = list(BackupSummary { standing: standing.into(), ..with_sets(sets) }, 1);

        let [problem] = &problems[..] else { panic!("{problems:?}") };
        assert_eq!(problem.cause(), Cause::BackupDestination);
        assert_eq!(crate::needs_attention(problem), is_problem);
        assert_eq!(problem.remedy.contains("`swarmctl backup take-over`"), is_problem);
    }
}

#[test]
fn overdue_script_and_overdue_state_are_told_apart() {
    let problems = list(with_sets(vec![overdue(state())]), NOW - 1);

    assert_eq!(Vec::from_iter(problems.iter().map(subject_id)), ["cluster", "backups/script"]);
}

#[test]
fn neglected_repository_hides_its_error_from_viewers() {
    let set = BackupSetSummary {
        is_neglected: true,
        cleaning_failure: "planted".into(),
        ..project("shop")
    };
    let problem = only_problem(with_sets(vec![set]));

    assert_eq!(problem.cause(), Cause::BackupRepository);
    assert!(!problem.reason.contains("planted") && problem.full_reason.contains("planted"));
}

#[test]
fn writable_mount_that_no_backup_includes_is_a_problem_of_its_project() {
    let mounts = vec!["bind mount /srv/pg of service shop_db".into()];
    let unsaved_mounts =
        vec![UnsavedMounts { kind: SetKind::Project.into(), name: "shop".into(), mounts }];

    let problem = only_problem(BackupSummary { unsaved_mounts, ..with_sets(vec![state()]) });

    assert_eq!((problem.cause(), problem.severity()), (Cause::BackupIncomplete, Severity::Warning));
    assert_eq!(problem.subject.unwrap().name, "shop");
}

#[test]
fn timer_that_still_runs_is_explained() {
    let import_obstacles = [("a".to_owned(), "its key has a passphrase".to_owned())].into();
    let problem = only_problem(BackupSummary { import_obstacles, ..Default::default() });

    assert_eq!(problem.cause(), Cause::BackupImport);
    assert!(problem.reason.ends_with("on a: its key has a passphrase"), "{problem:?}");
}
