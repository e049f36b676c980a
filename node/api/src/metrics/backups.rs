//! The metrics of backups.

use protocol::swarm::{BackupSetSummary, BackupStanding, ClusterSummary};

use super::families::{MetricFamilies, gauge};

/// Adds the series of `sets`, which are some of those in `cluster`.
pub(super) fn add(page: &mut MetricFamilies, cluster: &ClusterSummary, sets: &[BackupSetSummary]) {
    page.gauges(
        "swarm_backup_due_timestamp_seconds",
        "From when the next complete backup of any data is overdue",
        first_due_time(cluster).map(|time| gauge(&[], time as f64)),
    );

    let mut add = |name, help, value_of: fn(&BackupSetSummary) -> f64| {
        let series = sets.iter().map(|set| {
            let kind = set.kind().as_str_name().to_lowercase();
            gauge(&[("kind", &kind), ("name", &set.name)], value_of(set))
        });
        page.gauges(name, help, series);
    };
    add(
        "swarm_backup_last_complete_timestamp_seconds",
        "The time of the last complete backup; 0 if there is none",
        |set| set.complete_at as f64,
    );
    add("swarm_backup_failed", "Whether the last backup has failed", |set| {
        (!set.failed_items.is_empty()).into()
    });
}

/// Covers both the cluster's own backups and those of a script, so that one alert rule serves both.
fn first_due_time(cluster: &ClusterSummary) -> Option<i64> {
    let backups = cluster.backups.as_ref()?;
    if backups.standing() == BackupStanding::Rehearsal {
        return None;
    }

    let of_script = Some(cluster.backup_due_at).filter(|time| *time != 0);
    backups.sets.iter().map(|set| set.overdue_at).chain(of_script).min()
}

#[cfg(test)]
mod tests {
    use protocol::swarm::{BackupSummary, backup_set::Kind};

    use super::*;

    #[test]
    fn each_project_has_its_series_and_the_first_due_time_counts() {
        let project = |name: &str, complete_at, overdue_at| BackupSetSummary {
            kind: Kind::Project.into(),
            name: name.into(),
            complete_at,
            overdue_at,
            ..Default::default()
        };
        let failed =
            BackupSetSummary { failed_items: vec!["./pg".into()], ..project("new", 0, 70) };
        let sets = vec![project("shop", 50, 90), failed];
        let backups = BackupSummary { sets: sets.clone(), ..Default::default() };
        let cluster =
            ClusterSummary { backups: Some(backups), backup_due_at: 80, ..Default::default() };

        let mut page = MetricFamilies::default();
        add(&mut page, &cluster, &sets);

        let text = page.text();
        for line in [
            "swarm_backup_due_timestamp_seconds 70",
            r#"swarm_backup_last_complete_timestamp_seconds{kind="project",name="shop"} 50"#,
            r#"swarm_backup_last_complete_timestamp_seconds{kind="project",name="new"} 0"#,
            r#"swarm_backup_failed{kind="project",name="shop"} 0"#,
            r#"swarm_backup_failed{kind="project",name="new"} 1"#,
        ] {
            assert!(text.lines().any(|shown| shown == line), "{line}: {text}");
        }
    }
}
