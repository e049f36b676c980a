//! The state of backups, and the age of each project's last complete one.

use maud::{Html, html};
use prost_types::Timestamp;
use protocol::swarm::{BackupSetSummary, BackupStanding, ClusterSummary};
use swarm_client::{
    attention::{BackupCondition, backup_label},
    human,
};

use crate::{
    health::Severity,
    widgets::{ROWS_MAX, age, badge, card, more, short, table},
};

/// Renders the tile among the totals.
pub(super) fn tile(summary: &ClusterSummary, now: &Timestamp) -> Html {
    let (state, detail) = state_and_detail(summary, now);

    html! { div.card #backups { "Backups" strong { (state) } span.muted { (detail) } } }
}

fn state_and_detail(summary: &ClusterSummary, now: &Timestamp) -> (&'static str, String) {
    let Some(backups) = summary.backups.as_ref().filter(|backups| backups.has_destination) else {
        return of_script(summary.backup_due_at, now);
    };
    if backups.standing() != BackupStanding::Writer {
        return ("none", "this cluster only reads backups".to_owned());
    }

    match worst_first(&backups.sets, now).first() {
        None => (label(BackupCondition::Awaited), "the first backup is about to begin".to_owned()),
        Some((BackupCondition::OnTime, oldest)) => {
            let age = human::relative(&timestamp(oldest.complete_at), now);
            (label(BackupCondition::OnTime), format!("the oldest is from {age}"))
        }
        Some((condition, set)) => (label(*condition), short(&backup_label(set))),
    }
}

/// A script sets the time from which its next backup is overdue. That does not prove that it has ever made one.
fn of_script(due_at: i64, now: &Timestamp) -> (&'static str, String) {
    let due = human::relative(&timestamp(due_at), now);

    if due_at == 0 {
        ("none", "run swarmctl backup init".to_owned())
    } else if due_at < now.seconds {
        ("overdue", format!("one was due {due}"))
    } else {
        ("expected", format!("from a script, at the latest {due}"))
    }
}

/// Renders a row for each project and for other data; nothing without a destination.
pub(super) fn list(summary: &ClusterSummary, now: &Timestamp) -> Html {
    let sets = summary.backups.as_ref().map_or(&[][..], |backups| &backups.sets);
    let rows = html! {
        @for (condition, set) in worst_first(sets, now).into_iter().take(ROWS_MAX) {
            tr {
                td { (short(&backup_label(set))) }
                td { (badge(severity(condition), label(condition))) }
                td { @if set.complete_at == 0 { "never" } @else { (age(Some(timestamp(set.complete_at)))) } }
            }
        }
    };
    let body = html! {
        (table(&["Data", "State", "Last complete backup"], rows))
        (more(sets.len(), ROWS_MAX))
    };

    html! { @if !sets.is_empty() { (card("Backups", body)) } }
}

/// Among sets in the same condition, the one with the oldest backup comes first.
fn worst_first<'s>(
    sets: &'s [BackupSetSummary],
    now: &Timestamp,
) -> Vec<(BackupCondition, &'s BackupSetSummary)> {
    let mut judged =
        Vec::from_iter(sets.iter().map(|set| (BackupCondition::of(set, now.seconds), set)));
    judged.sort_by_key(|(condition, set)| (*condition, set.complete_at));
    judged
}

fn label(condition: BackupCondition) -> &'static str {
    match condition {
        BackupCondition::Failed => "failed",
        BackupCondition::Overdue => "overdue",
        BackupCondition::Awaited => "none yet",
        BackupCondition::OnTime => "on time",
    }
}

fn severity(condition: BackupCondition) -> Severity {
    match condition {
        BackupCondition::Failed | BackupCondition::Overdue => Severity::Bad,
        BackupCondition::Awaited => Severity::Busy,
        BackupCondition::OnTime => Severity::Good,
    }
}

fn timestamp(seconds: i64) -> Timestamp {
    Timestamp { seconds, nanos: 0 }
}

#[cfg(test)]
mod tests {
    use protocol::swarm::{BackupSummary, backup_set::Kind};
    use swarm_client::time;

    use super::*;

    /// Renders projects whose last complete backups have these ages in seconds.
    fn page(ages: &[Option<i64>]) -> String {
        let now = time::now();
        let sets = ages.iter().map(|age| BackupSetSummary {
            kind: Kind::Project.into(),
            name: "shop".into(),
            complete_at: age.map_or(0, |age| now.seconds - age),
            overdue_at: now.seconds + 60,
            ..Default::default()
        });
        let backups =
            BackupSummary { has_destination: true, sets: sets.collect(), ..Default::default() };
        let summary = ClusterSummary { backups: Some(backups), ..Default::default() };

        tile(&summary, &now).into_string() + &list(&summary, &now).into_string()
    }

    #[test]
    fn each_project_has_the_age_of_its_last_complete_backup() {
        let html = page(&[Some(3 * 3600), Some(5 * 3600)]);

        for text in ["on time", "project shop", ">3 hours ago<", "the oldest is from 5 hours ago"] {
            assert!(html.contains(text), "{text}: {html}");
        }
    }

    #[test]
    fn nothing_is_on_time_before_the_first_backup() {
        let now = time::now();
        let of_script = ClusterSummary { backup_due_at: now.seconds + 60, ..Default::default() };

        for html in [page(&[]), page(&[None]), tile(&of_script, &now).into_string()] {
            assert!(!html.contains("on time"), "{html}");
        }
        assert!(page(&[Some(60), None]).contains("<strong>none yet</strong>"));
    }
}
