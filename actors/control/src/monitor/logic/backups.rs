//! How the backups that the cluster makes by itself are doing.

use actors_state::store::View;
use protocol::{
    state::BACKUP_SETTINGS_KEY,
    swarm::{
        BackupImport, BackupPolicy, BackupSet, BackupSetSummary, BackupSettings, BackupSummary,
        UnsavedMounts,
    },
    wire::NodeRole,
};

use super::shortened;

const MILLISECONDS_PER_SECOND: i64 = 1_000;

pub(super) fn summarize(view: &View) -> BackupSummary {
    let obstacles = view.states::<BackupImport>("").filter_map(|(node_id, _)| {
        // A removed or demoted node cannot withdraw its report.
        view.node(&node_id.into()).filter(|node| node.role == i32::from(NodeRole::Manager))?;
        Some((shortened(view.node_name(node_id)), view.state::<BackupImport>(node_id)?.obstacle))
    });
    let summary = BackupSummary { import_obstacles: obstacles.collect(), ..Default::default() };

    let Some(settings) = view.state::<BackupSettings>(BACKUP_SETTINGS_KEY) else {
        return BackupSummary { unsaved_projects: protected_projects_with_data(view), ..summary };
    };

    let policy = settings.policy.unwrap_or_else(BackupPolicy::standard);
    let sets = view.all_states::<BackupSet>().filter_map(|set| of_set(&set, &policy));
    BackupSummary {
        has_destination: true,
        standing: settings.standing,
        sets: sets.collect(),
        unsaved_mounts: view.all_states().filter_map(unsaved_mounts).collect(),
        ..summary
    }
}

fn protected_projects_with_data(view: &View) -> Vec<String> {
    let projects = view.projects().filter(|(_, record)| {
        record.data.as_ref().is_some_and(|data| data.is_protected && !data.uses.is_empty())
    });
    projects.map(|(name, _)| name).collect()
}

fn unsaved_mounts(set: BackupSet) -> Option<UnsavedMounts> {
    let mounts = Vec::from_iter(set.unsaved.iter().map(|mount| shortened(mount)));

    (!mounts.is_empty()).then_some(UnsavedMounts { kind: set.kind, name: set.name, mounts })
}

/// Returns `None` for a set that needs no backup.
fn of_set(set: &BackupSet, policy: &BackupPolicy) -> Option<BackupSetSummary> {
    let overdue_at = set.overdue_at(policy)?;
    let first_failure = set.failed_items().next().map(|item| shortened(&item.failure));

    Some(BackupSetSummary {
        kind: set.kind,
        name: set.name.clone(),
        complete_at: set.complete_at().unwrap_or(0) / MILLISECONDS_PER_SECOND,
        overdue_at: overdue_at / MILLISECONDS_PER_SECOND,
        failed_items: set.failed_items().map(|item| shortened(&item.label)).collect(),
        failure: first_failure.unwrap_or_default(),
        is_neglected: set.is_neglected(),
        cleaning_failure: shortened(&set.cleaning_failure),
    })
}

#[cfg(test)]
mod tests {
    use actors_state::store::Transaction;
    use prost_types::Timestamp;
    use protocol::{
        objects::Node,
        swarm::{BackupItem, DataUse, ProjectData, backup_set::Kind},
        wire,
    };

    use super::*;

    fn summary_after(write: impl FnOnce(&mut Transaction)) -> BackupSummary {
        let mut tx = Transaction::begin(&View::default());
        write(&mut tx);

        summarize(&tx.seal(1, Timestamp::default()).view)
    }

    #[test]
    fn only_protected_projects_with_data_miss_a_destination() {
        let summary = summary_after(|tx| {
            for (name, is_protected, uses) in
                [("shop", true, 1), ("site", true, 0), ("try", false, 1)]
            {
                let uses = vec![DataUse::default(); uses];
                let data = ProjectData { is_protected, uses, ..Default::default() };
                tx.put_project_data(name, Some(&data)).unwrap();
            }
        });

        assert!(!summary.has_destination);
        assert_eq!(summary.unsaved_projects, ["shop"]);
    }

    #[test]
    fn set_with_only_unsaved_mounts_is_summarized_too() {
        let set = BackupSet {
            name: "shop".into(),
            unsaved: vec!["/srv/pg".into()],
            ..Default::default()
        };

        let summary = summary_after(|tx| {
            tx.put_state(BACKUP_SETTINGS_KEY, &BackupSettings::default()).unwrap();
            tx.put_state("project-shop", &set).unwrap();
        });

        assert_eq!(summary.unsaved_mounts[0].mounts, ["/srv/pg"]);
    }

    #[test]
    fn set_has_the_time_of_its_oldest_item_and_its_failures() {
        let saved = BackupItem { saved_at: 9_000, ..Default::default() };
        let failed = BackupItem {
            saved_at: 5_000,
            label: "./pg".into(),
            failure: "no space".into(),
            ..Default::default()
        };
        let set = |name: &str, items| BackupSet {
            kind: Kind::Project.into(),
            name: name.into(),
            items,
            ..Default::default()
        };

        let summary = summary_after(|tx| {
            tx.put_state(BACKUP_SETTINGS_KEY, &BackupSettings::default()).unwrap();
            tx.put_state("project-shop", &set("shop", vec![saved, failed])).unwrap();
            tx.put_state("project-gone", &set("gone", Vec::new())).unwrap();
        });

        let [shop] = &summary.sets[..] else { panic!("{summary:?}") };
        assert_eq!((shop.complete_at, shop.overdue_at), (5, 5 + 125 * 60));
        assert_eq!(shop.failed_items, ["./pg"]);
        assert_eq!(shop.failure, "no space");
    }

    #[test]
    fn report_of_a_former_manager_is_left_out() {
        let summary = summary_after(|tx| {
            for (id, role) in [("present", NodeRole::Manager), ("demoted", NodeRole::Worker)] {
                let node = wire::Node { id: id.into(), role: role.into(), ..Default::default() };
                tx.create(Node::from(node)).unwrap();
            }
            for id in ["present", "demoted", "removed"] {
                tx.put_state(id, &BackupImport { obstacle: id.into() }).unwrap();
            }
        });

        assert_eq!(Vec::from_iter(summary.import_obstacles.values()), ["present"]);
    }
}
