//! The problems of backups: of those that the cluster makes, and of those that `--backup-due` expects from a script.

#[cfg(test)]
mod tests;

use protocol::{
    backups::repository_name,
    swarm::{
        BackupSet, BackupSetSummary, BackupStanding, BackupSummary, ClusterSummary, Problem,
        ProblemSubject, UnsavedMounts,
        backup_set::Kind as SetKind,
        problem::{Cause, Severity},
        problem_subject::Kind,
    },
    workload::utc,
};

use crate::{
    draft::{Draft, subject},
    effects::add_effect,
};

/// How the backups of a project, or of another set of data, are doing. The worst comes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum BackupCondition {
    Failed,
    Overdue,
    /// The first complete backup is yet to be made.
    Awaited,
    OnTime,
}

impl BackupCondition {
    /// `now` is in seconds since 1970.
    pub fn of(set: &BackupSetSummary, now: i64) -> Self {
        if !set.failed_items.is_empty() {
            Self::Failed
        } else if now > set.overdue_at {
            Self::Overdue
        } else if set.complete_at == 0 {
            Self::Awaited
        } else {
            Self::OnTime
        }
    }
}

/// Returns how messages name a set, such as `project shop`.
pub fn backup_label(set: &BackupSetSummary) -> String {
    BackupSet { kind: set.kind, name: set.name.clone(), ..Default::default() }.label()
}

pub(crate) fn problems(summary: &ClusterSummary, now: i64) -> Vec<Problem> {
    // A manager of release 0.6 sends no summary of backups.
    let absent = BackupSummary::default();
    let backups = summary.backups.as_ref().unwrap_or(&absent);
    let mut found = Vec::from_iter(backups.import_obstacles.iter().map(running_timer));

    // It explains why no backup is made.
    if let Some(problem) = only_reading(backups.standing()) {
        found.push(problem);
        return found;
    }

    found.extend(missing_backups(&backups.sets, now));
    found.extend(backups.sets.iter().filter(|set| set.is_neglected).map(neglected_repository));
    found.extend(backups.unsaved_mounts.iter().map(incomplete_backup));

    let expects_script = summary.backup_due_at != 0;
    if !expects_script {
        found.extend(missing_destination(&backups.unsaved_projects));
    } else if now > summary.backup_due_at {
        found.push(overdue_script(summary.backup_due_at, backups.has_destination));
    }
    found
}

/// Returns the failed and the overdue backups. A set that fares like the state of the cluster, as when the destination does
/// not answer, is an effect of that problem.
fn missing_backups(sets: &[BackupSetSummary], now: i64) -> Vec<Problem> {
    let state = sets.iter().find(|set| set.kind() == SetKind::Cluster);
    let shares_cause = |set: &BackupSetSummary| {
        let Some(state) = state else { return false };
        let condition = BackupCondition::of(set, now);
        // A viewer's summary has no failures that could be compared.
        let has_same_failure = !set.failure.is_empty() && set.failure == state.failure;

        condition == BackupCondition::of(state, now)
            && (condition == BackupCondition::Overdue || has_same_failure)
    };

    let mut of_state = state.and_then(|state| missing_backup(state, now));
    let mut found = Vec::new();
    for set in sets.iter().filter(|set| set.kind() != SetKind::Cluster) {
        let Some(problem) = missing_backup(set, now) else { continue };
        match &mut of_state {
            Some(culprit) if shares_cause(set) => add_effect(culprit, problem),
            Some(_) | None => found.push(problem),
        }
    }

    found.extend(of_state);
    found
}

fn missing_backup(set: &BackupSetSummary, now: i64) -> Option<Problem> {
    match BackupCondition::of(set, now) {
        BackupCondition::Failed => Some(failed_backup(set, now)),
        BackupCondition::Overdue => Some(overdue_backup(set)),
        BackupCondition::Awaited | BackupCondition::OnTime => None,
    }
}

fn failed_backup(set: &BackupSetSummary, now: i64) -> Problem {
    let what = match set.kind() {
        SetKind::Cluster | SetKind::Volume => backup_label(set),
        SetKind::Project | SetKind::Service => first_names(&set.failed_items),
    };
    let draft = Draft {
        cause: Cause::BackupFailed,
        severity: if now > set.overdue_at { Severity::Bad } else { Severity::Warning },
        condition: "backup failed",
        reason: format!("the backup of {what} has failed, and {}", last_backup(set)),
        remedy: "remove the cause that `swarmctl backup ls` shows, and run `swarmctl backup run`"
            .to_owned(),
    };
    with_detail(draft.about(subject_of(set.kind(), &set.name)), &set.failure)
}

fn overdue_backup(set: &BackupSetSummary) -> Problem {
    let draft = Draft {
        cause: Cause::BackupOverdue,
        severity: Severity::Bad,
        condition: "backup overdue",
        reason: format!("the backup of {} is overdue, and {}", backup_label(set), last_backup(set)),
        remedy: "see what it waits for with `swarmctl backup ls`, or run `swarmctl backup run`"
            .to_owned(),
    };
    draft.about(subject_of(set.kind(), &set.name))
}

fn last_backup(set: &BackupSetSummary) -> String {
    match set.complete_at {
        0 => "there is no complete one".to_owned(),
        time => format!("the last complete one is from {}", utc(time)),
    }
}

fn neglected_repository(set: &BackupSetSummary) -> Problem {
    let draft = Draft {
        cause: Cause::BackupRepository,
        severity: Severity::Warning,
        condition: "backups unchecked",
        reason: format!(
            "the backups of {} could not be pruned and checked for two days",
            backup_label(set)
        ),
        remedy: "remove the cause, such as a full destination; the leader keeps trying".to_owned(),
    };
    with_detail(draft.about(subject_of(set.kind(), &set.name)), &set.cleaning_failure)
}

fn incomplete_backup(unsaved: &UnsavedMounts) -> Problem {
    let draft = Draft {
        cause: Cause::BackupIncomplete,
        severity: Severity::Warning,
        condition: "data not saved",
        reason: format!("no backup includes {}", first_names(&unsaved.mounts)),
        remedy: "keep such data in a named volume or in the project folder; if you save it yourself or do not \
                 need it, run `swarmctl backup update --saved-elsewhere-add VOLUME_OR_PATH`"
            .to_owned(),
    };
    draft.about(subject_of(unsaved.kind(), &unsaved.name))
}

fn only_reading(standing: BackupStanding) -> Option<Problem> {
    let (severity, reason, remedy) = match standing {
        BackupStanding::Writer => return None,
        BackupStanding::Restored => (
            Severity::Bad,
            "this cluster was restored from a backup, so it makes none of its own",
            "make sure that the earlier cluster stays off, and run `swarmctl backup take-over`",
        ),
        BackupStanding::Superseded => (
            Severity::Bad,
            "another cluster has taken over the destination, so this one makes no backups",
            "turn off one of the two clusters; if this one stays, run `swarmctl backup take-over`",
        ),
        BackupStanding::Rehearsal => (
            Severity::Advice,
            "this cluster is a rehearsal, and makes no backups",
            "delete its servers when you are done",
        ),
    };

    let draft = Draft {
        cause: Cause::BackupDestination,
        severity,
        condition: "no backups",
        reason: reason.to_owned(),
        remedy: remedy.to_owned(),
    };
    Some(draft.about(subject::cluster()))
}

fn missing_destination(unsaved_projects: &[String]) -> Option<Problem> {
    if unsaved_projects.is_empty() {
        return None;
    }

    let draft = Draft {
        cause: Cause::BackupDestination,
        severity: Severity::Warning,
        condition: "no backups",
        reason: format!("nothing saves the protected data of {}", first_names(unsaved_projects)),
        remedy: "run `swarmctl backup init DESTINATION`".to_owned(),
    };
    Some(draft.about(subject::cluster()))
}

fn overdue_script(due_at: i64, has_destination: bool) -> Problem {
    let draft = Draft {
        cause: Cause::BackupOverdue,
        severity: Severity::Bad,
        condition: "backup overdue",
        reason: format!("a complete backup by a script was due at {}", utc(due_at)),
        remedy: "read the log of that script, or run `swarmctl cluster update --backup-due 0` if \
                 you no longer use it"
            .to_owned(),
    };

    // The state of the cluster can be overdue too, and two problems with one cause need two subjects.
    draft.about(if has_destination { part_of_cluster("script") } else { subject::cluster() })
}

/// The node's report says why, and what to do. Its backups go on, so nothing is wrong yet.
fn running_timer((node, obstacle): (&String, &String)) -> Problem {
    let draft = Draft {
        cause: Cause::BackupImport,
        severity: Severity::Advice,
        condition: "old backups",
        reason: format!("the nightly backup of release 0.6 still runs on {node}: {obstacle}"),
        remedy: "to end it yourself, run `systemctl disable --now swarm-backup.timer` there"
            .to_owned(),
    };
    draft.about(part_of_cluster(&format!("timer/{node}")))
}

/// A service does not get its own ID, because its tasks would then count as ill.
fn subject_of(kind: SetKind, name: &str) -> ProblemSubject {
    let id = format!("backups/{}", repository_name(kind, name));

    match kind {
        SetKind::Cluster => subject::cluster(),
        SetKind::Project => subject::project(name),
        SetKind::Service => subject::new(Kind::Service, &id, name),
        SetKind::Volume => subject::new(Kind::Cluster, &id, name),
    }
}

fn part_of_cluster(key: &str) -> ProblemSubject {
    ProblemSubject { id: format!("backups/{key}"), ..subject::cluster() }
}

/// Adds the error of a program, which viewers may not read.
fn with_detail(mut problem: Problem, detail: &str) -> Problem {
    if !detail.is_empty() {
        problem.full_reason = format!("{}: {detail}", problem.reason);
    }
    problem
}

fn first_names(names: &[String]) -> String {
    const NAMED_MAX: usize = 3;

    match names.split_at_checked(NAMED_MAX) {
        Some((first, others)) if !others.is_empty() => {
            format!("{} and {} more", first.join(", "), others.len())
        }
        Some(_) | None => names.join(", "),
    }
}
