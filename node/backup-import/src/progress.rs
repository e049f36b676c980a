//! Whether the cluster's own backups can replace those of the script.

use protocol::swarm::{
    BackupList, BackupSet, BackupStanding, ImportedDump, backup_item, backup_set::Kind,
};

/// Returns the dumps that the cluster has not been given yet, or only in another form.
pub(crate) fn new_dumps(list: &BackupList, dumps: &[ImportedDump]) -> Vec<ImportedDump> {
    dumps.iter().filter(|dump| !list.imported_dumps.contains(dump)).cloned().collect()
}

/// Whether the cluster makes backups, and reports them if they are overdue.
pub(crate) fn is_writing(list: &BackupList) -> bool {
    !list.destination.is_empty() && list.standing() == BackupStanding::Writer
}

/// Names something that has no backup from which a lost cluster could be rebuilt. `None` if everything has one.
pub(crate) fn first_gap(list: &BackupList, dumps: &[ImportedDump]) -> Option<String> {
    let is_unsaved = |set: &&BackupSet| {
        set.failed_items().next().is_some() || set.needed_items().any(|item| item.saved_at == 0)
    };
    if let Some(set) = list.sets.iter().filter(|set| set.kind() != Kind::Cluster).find(is_unsaved) {
        return Some(set.label());
    }

    let items = || list.sets.iter().flat_map(BackupSet::needed_items);
    let has_snapshot = |dump: &ImportedDump| {
        items().any(|item| item.kind() == backup_item::Kind::Dump && item.label == dump.name)
    };
    let is_wanted = |dump: &&ImportedDump| {
        list.policy.as_ref().is_none_or(|policy| !policy.saved_elsewhere.contains(&dump.name))
    };
    if let Some(dump) = dumps.iter().filter(is_wanted).find(|dump| !has_snapshot(dump)) {
        return Some(format!("the dump {} of service {}", dump.name, dump.service));
    }

    // A rebuild finds a snapshot only through a later one of the state.
    let state = list.sets.iter().find(|set| set.kind() == Kind::Cluster);
    let state_saved_at = state.and_then(BackupSet::complete_at);
    let is_recorded = state_saved_at.is_some_and(|time| items().all(|item| item.saved_at <= time));

    let set_of_state = BackupSet { kind: Kind::Cluster.into(), ..Default::default() };
    (!is_recorded || !is_writing(list)).then(|| set_of_state.label())
}

#[cfg(test)]
mod tests {
    use protocol::swarm::BackupItem;

    use super::*;

    const STATE: usize = 0;
    const SHOP: usize = 1;

    /// Returns the gap after a change to a complete backup with the dump `db.sql`.
    fn gap_after(change: impl FnOnce(&mut BackupList)) -> Option<String> {
        let item = |kind: backup_item::Kind, label: &str, saved_at| BackupItem {
            kind: kind.into(),
            label: label.into(),
            saved_at,
            ..Default::default()
        };
        let state =
            BackupSet { items: vec![item(backup_item::Kind::State, "", 30)], ..Default::default() };
        let shop = BackupSet {
            kind: Kind::Project.into(),
            name: "shop".into(),
            items: vec![
                item(backup_item::Kind::Data, "db.sql", 10),
                item(backup_item::Kind::Dump, "db.sql", 20),
            ],
            ..Default::default()
        };
        let mut list = BackupList {
            destination: "/srv".into(),
            sets: vec![state, shop],
            ..Default::default()
        };
        change(&mut list);

        first_gap(
            &list,
            &[ImportedDump {
                name: "db.sql".into(),
                service: "shop_db".into(),
                ..Default::default()
            }],
        )
    }

    #[test]
    fn corrected_dump_is_imported_again() {
        let dump = |program: &str| ImportedDump {
            name: "db.sql".into(),
            command: vec![program.into()],
            ..Default::default()
        };
        let list = BackupList { imported_dumps: vec![dump("pgdump")], ..Default::default() };

        assert_eq!(new_dumps(&list, &[dump("pgdump")]), []);
        assert_eq!(new_dumps(&list, &[dump("pg_dump")]), [dump("pg_dump")]);
    }

    #[test]
    fn complete_backup_with_every_dump_has_no_gap() {
        assert_eq!(gap_after(|_| {}), None);
    }

    #[test]
    fn unsaved_or_failing_item_is_a_gap() {
        assert_eq!(
            gap_after(|list| list.sets[SHOP].items[1].saved_at = 0).unwrap(),
            "project shop"
        );
        assert!(gap_after(|list| list.sets[SHOP].items[0].failure = "full".into()).is_some());
    }

    #[test]
    fn dump_that_the_cluster_does_not_make_is_a_gap() {
        let absent = gap_after(|list| list.sets[SHOP].items.truncate(1));
        let omitted = gap_after(|list| list.sets[SHOP].items[1].omission = "it is stopped".into());

        assert_eq!(absent.unwrap(), "the dump db.sql of service shop_db");
        assert!(omitted.is_some());
    }

    #[test]
    fn dump_that_the_user_leaves_out_is_no_gap() {
        let gap = gap_after(|list| {
            list.sets[SHOP].items.truncate(1);
            list.policy.get_or_insert_default().saved_elsewhere.push("db.sql".into());
        });

        assert_eq!(gap, None);
    }

    #[test]
    fn state_must_be_saved_after_the_data_and_by_this_cluster() {
        assert!(gap_after(|list| list.sets[STATE].items[0].saved_at = 15).is_some());
        assert!(gap_after(|list| _ = list.sets.remove(STATE)).is_some());
        assert!(gap_after(|list| list.set_standing(BackupStanding::Restored)).is_some());
    }
}
