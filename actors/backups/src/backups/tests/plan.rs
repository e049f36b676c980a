//! Which set gets which data.

use protocol::swarm::{BackupPolicy, ImportedDump};

use super::*;

fn labels(plan: &BackupPlan, repository: &str) -> Vec<String> {
    plan.sets[repository].listing().items.into_iter().map(|item| item.label).collect()
}

#[test]
fn each_stack_and_lone_service_has_its_own_repository() {
    let mut tx = cluster();
    add_service(&mut tx, "shop_db", "a", &["shop_data"]);
    add_service(&mut tx, "shop_web", "b", &["shop_files"]);
    add_service(&mut tx, "cache", "a", &["redis"]);
    add_service(&mut tx, "stateless", "a", &[]);

    let plan = plan_of(&tx);

    assert_eq!(Vec::from_iter(plan.sets.keys()), ["cluster", SHOP, "service-cache"]);
    assert_eq!(labels(&plan, SHOP), ["shop_data", "shop_files"]);
}

#[test]
fn volume_of_a_removed_service_is_still_saved() {
    let mut tx = cluster();
    let binding = VolumeBinding { node_id: "a".into(), ..Default::default() };
    tx.put_state("old/", &binding).unwrap();

    assert_eq!(labels(&plan_of(&tx), "volume-old"), ["old"]);
}

#[test]
fn shared_volume_is_saved_once() {
    let mut tx = cluster();
    add_service(&mut tx, "shop_db", "a", &["media"]);
    add_service(&mut tx, "thumbnails", "a", &["media"]);

    assert_eq!(plan_of(&tx).groups().count(), 1);
}

#[test]
fn data_on_a_node_that_is_down_stays_in_its_set() {
    let mut tx = cluster();
    add_service(&mut tx, "shop_db", "a", &["shop_data"]);
    take_down(&mut tx, "a");

    assert_eq!(labels(&plan_of(&tx), SHOP), ["shop_data"]);
}

#[test]
fn label_of_a_stack_cannot_lead_to_another_folder() {
    let mut tx = cluster();
    add_service(&mut tx, "db", "a", &["data"]);
    let mut db = Service::clone(tx.service_named("db").unwrap());
    let annotations = std::sync::Arc::make_mut(&mut db.spec).annotations.as_mut().unwrap();
    annotations.labels.insert(NAMESPACE_LABEL.into(), "x/../cluster".into());
    tx.update(db).unwrap();

    assert_eq!(Vec::from_iter(plan_of(&tx).sets.keys()), ["cluster", "service-db"]);
}

#[test]
fn volume_that_is_saved_elsewhere_is_left_out() {
    let mut tx = cluster();
    add_service(&mut tx, "shop_db", "a", &["shop_data", "shop_cache"]);
    let policy =
        BackupPolicy { saved_elsewhere: vec!["shop_cache".into()], ..BackupPolicy::standard() };
    let settings = BackupSettings { policy: Some(policy), ..Default::default() };

    assert_eq!(labels(&BackupPlan::of(&tx, &settings), SHOP), ["shop_data"]);
}

#[test]
fn dump_in_the_files_replaces_an_imported_one() {
    let imported = |service: &str| ImportedDump {
        name: format!("{service}.sql"),
        service: service.into(),
        slot: 1,
        command: vec!["pg_dump".into()],
    };
    let settings = BackupSettings {
        imported_dumps: vec![imported("shop_db"), imported("shop_log")],
        ..Default::default()
    };
    let with_dump =
        ComposeService { dump_command: vec!["pg_dumpall".into()], ..Default::default() };

    let mut tx = cluster();
    add_compose_service(&mut tx, "shop_db", "a", &[], Some(with_dump));
    add_service(&mut tx, "shop_log", "a", &[]);

    assert_eq!(labels(&BackupPlan::of(&tx, &settings), SHOP), ["db.dump", "shop_log.sql"]);
}

#[test]
fn imported_dump_can_be_left_out() {
    let mut tx = cluster();
    add_service(&mut tx, "shop_db", "a", &["shop_data"]);
    let dump =
        ImportedDump { name: "db.sql".into(), service: "shop_db".into(), ..Default::default() };
    let policy =
        BackupPolicy { saved_elsewhere: vec!["db.sql".into()], ..BackupPolicy::standard() };
    let settings =
        BackupSettings { policy: Some(policy), imported_dumps: vec![dump], ..Default::default() };

    assert_eq!(labels(&BackupPlan::of(&tx, &settings), SHOP), ["shop_data"]);
}
