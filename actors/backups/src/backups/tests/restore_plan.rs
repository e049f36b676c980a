//! Which snapshot goes into which place.

use std::sync::Arc;

use actors_control::control::Error;
use protocol::swarm::{PlannedRestore, RestoreRequest, RestoredServices, restore_request::Scope};
use protocol::{image_volume::VolumeOwner, objects::Kind, swarm::BackupPolicy};

use super::*;
use crate::backups::logic::{records::expire, restore_plan};

fn services(project: &str, services: &[&str]) -> RestoredServices {
    let services = services.iter().map(|&name| name.to_owned()).collect();
    RestoredServices { project: project.into(), services, ..Default::default() }
}

fn from_shop() -> Scope {
    Scope::Services(RestoredServices { from_project: "shop".into(), ..services("staging", &[]) })
}

fn plan(view: &View, scope: Scope, at: i64) -> Result<PlannedRestore, Error> {
    let request = RestoreRequest { scope: Some(scope), at, ..Default::default() };
    restore_plan::plan(view, &BackupSettings::default(), &request)
}

/// Returns a line such as `shop_data@100 > shop_data` for each volume that a plan fills.
fn fills(plan: &PlannedRestore) -> Vec<String> {
    let mut lines = Vec::new();
    for step in &plan.steps {
        let volumes = step.group.iter().flat_map(|group| &group.volumes).zip(&step.sources);
        lines.extend(volumes.map(|(volume, source)| {
            format!("{}@{} > {}", source.path.trim_start_matches('/'), source.taken_at, volume.name)
        }));
    }
    lines
}

/// Returns a cluster with `shop` on both nodes and `blog` on `a`, which were saved at the times 100 and 200.
fn saved_cluster() -> Transaction {
    let mut tx = cluster();
    add_service(&mut tx, "shop_db", "a", &["shop_data"]);
    add_service(&mut tx, "shop_web", "b", &["shop_files"]);
    add_service(&mut tx, "blog_db", "a", &["blog_data"]);
    save_all(&mut tx, 100);
    save_all(&mut tx, 200);
    tx
}

#[test]
fn project_gets_only_its_own_data_as_of_the_time() {
    let tx = saved_cluster();
    let shop = || Scope::Services(services("shop", &[]));

    assert_eq!(
        fills(&plan(&tx, shop(), 0).unwrap()),
        ["shop_data@200 > shop_data", "shop_files@200 > shop_files"]
    );
    assert_eq!(
        fills(&plan(&tx, shop(), 199).unwrap()),
        ["shop_data@100 > shop_data", "shop_files@100 > shop_files"]
    );
    assert!(matches!(plan(&tx, shop(), 99), Err(Error::NotFound(_))));
}

#[test]
fn service_is_found_by_its_short_or_full_name() {
    let tx = saved_cluster();

    for named in
        [services("shop", &["db"]), services("shop", &["shop_db"]), services("", &["shop_db"])]
    {
        assert_eq!(
            fills(&plan(&tx, Scope::Services(named), 0).unwrap()),
            ["shop_data@200 > shop_data"]
        );
    }
    assert!(plan(&tx, Scope::Services(services("shop", &["db", "typo"])), 0).is_err());
}

#[test]
fn snapshots_are_not_found_only_if_no_named_service_has_one() {
    let tx = saved_cluster();
    let error_of = |names| plan(&tx, Scope::Services(services("shop", names)), 0).unwrap_err();

    let of_one = error_of(&["db", "cron"]);
    assert!(matches!(&of_one, Error::InvalidArgument(text) if text.contains("service cron")));
    assert!(matches!(error_of(&["cron", "mail"]), Error::NotFound(_)));
}

#[test]
fn volume_whose_last_backup_has_failed_gets_its_earlier_snapshot() {
    let mut tx = saved_cluster();
    save_nodes(&mut tx, &["b"], 300);

    let planned = plan(&tx, Scope::Services(services("shop", &[])), 0).unwrap();

    assert_eq!(fills(&planned), ["shop_data@200 > shop_data", "shop_files@300 > shop_files"]);
}

#[test]
fn volume_without_a_snapshot_is_named() {
    let mut tx = saved_cluster();
    add_service(&mut tx, "shop_search", "a", &["shop_index"]);
    save_nodes(&mut tx, &["b"], 300);

    let planned = plan(&tx, Scope::Services(services("shop", &[])), 0).unwrap();

    assert_eq!(planned.refusals, ["shop_index has no snapshot up to that time"]);
}

#[test]
fn confirmed_plan_ignores_later_snapshots() {
    let mut tx = saved_cluster();
    let scope = || Scope::Services(services("blog", &[]));
    let confirmed = plan(&tx, scope(), 0).ok();
    save_all(&mut tx, 300);

    let request = RestoreRequest { scope: Some(scope()), confirmed, ..Default::default() };
    let planned = restore_plan::plan(&tx, &BackupSettings::default(), &request).unwrap();

    assert_eq!(fills(&planned), ["blog_data@200 > blog_data"]);
}

/// Returns the outcome of a confirmed restore of `shop`, if the cluster changes during the question.
fn confirm_shop(change: impl FnOnce(&mut Transaction)) -> Result<PlannedRestore, Error> {
    let mut tx = saved_cluster();
    let scope = || Scope::Services(services("shop", &[]));
    let confirmed = plan(&tx, scope(), 0).ok();
    change(&mut tx);

    let request = RestoreRequest { scope: Some(scope()), confirmed, ..Default::default() };
    restore_plan::plan(&tx, &BackupSettings::default(), &request)
}

#[test]
fn confirmed_snapshot_that_has_expired_is_not_exchanged_for_an_older_one() {
    let outcome = confirm_shop(|tx| expire(tx, SHOP, &["shop_data@200".into()]).unwrap());

    assert!(outcome.unwrap_err().to_string().contains("repeat the command"));
}

#[test]
fn confirmed_restore_does_not_go_on_without_a_node_that_has_just_failed() {
    let outcome = confirm_shop(|tx| take_down(tx, "b"));

    assert!(outcome.unwrap_err().to_string().contains("node replace"));
}

#[test]
fn unsaved_volume_of_a_ready_node_does_not_fail_a_rebuild() {
    let mut tx = saved_cluster();
    add_service(&mut tx, "new", "a", &["unsaved"]);

    let planned = plan(&tx, Scope::AllLostData(true), 0).unwrap();

    assert_eq!(planned.refusals, [""; 0]);
    assert_eq!(planned.notices, ["unsaved on a has no snapshot"]);
    assert!(planned.lacks_snapshots);
}

#[test]
fn snapshot_by_a_clock_that_was_ahead_does_not_stay_the_newest() {
    let mut tx = saved_cluster();
    save_all(&mut tx, 9000);
    save_all(&mut tx, 300);

    let planned = plan(&tx, Scope::Services(services("blog", &[])), 0).unwrap();

    assert_eq!(fills(&planned), ["blog_data@300 > blog_data"]);
}

#[test]
fn volumes_of_two_projects_that_are_saved_together_are_restored_apart() {
    let mut tx = cluster();
    add_service(&mut tx, "blog_web", "a", &["media", "blog_cache"]);
    add_service(&mut tx, "shop_web", "a", &["media", "shop_cache"]);
    save_all(&mut tx, 100);

    for project in ["blog", "shop"] {
        let mut filled = fills(&plan(&tx, Scope::Services(services(project, &[])), 0).unwrap());
        filled.retain(|line| !line.starts_with("media"));

        assert_eq!(filled, [format!("{project}_cache@100 > {project}_cache")]);
    }
}

#[test]
fn data_of_a_node_that_is_down_needs_its_replacement() {
    let mut tx = saved_cluster();
    take_down(&mut tx, "a");

    let planned = plan(&tx, Scope::Services(services("shop", &[])), 0).unwrap();

    assert_eq!(fills(&planned), ["shop_files@200 > shop_files"]);
    assert!(planned.refusals[0].contains("swarmctl node replace"), "{:?}", planned.refusals);
}

#[test]
fn other_project_gets_the_data_at_the_same_paths() {
    let mut tx = saved_cluster();
    add_service(&mut tx, "staging_db", "b", &["staging_pg"]);

    let planned = plan(&tx, from_shop(), 0).unwrap();

    assert_eq!(fills(&planned), ["shop_data@200 > staging_pg"]);
    assert_eq!(planned.steps[0].label(), "staging_pg (from shop)");
    assert!(planned.notices.iter().any(|notice| notice.starts_with("shop_files is left out")));
    let users = &planned.steps[0].group.as_ref().unwrap().volumes[0].users;
    assert!(users.iter().all(|user| !user.starts_with("shop")), "{users:?}");
}

#[test]
fn restore_from_another_project_never_writes_to_its_volumes() {
    let undeployed = saved_cluster();
    let mut sharing = saved_cluster();
    add_service(&mut sharing, "staging_db", "a", &["shop_data"]);
    let mut crossed = saved_cluster();
    add_service(&mut crossed, "staging_db", "b", &["shop_files"]);

    for tx in [undeployed, sharing, crossed] {
        let planned = plan(&tx, from_shop(), 0).unwrap();

        assert_eq!(planned.steps, []);
        assert_ne!(planned.refusals, [""; 0]);
    }
}

#[test]
fn lost_node_gets_back_the_data_of_all_its_projects_on_its_successor() {
    let mut tx = saved_cluster();
    take_down(&mut tx, "a");
    let successors = [("a".to_owned(), "c".to_owned())].into();
    let request = RestoreRequest {
        scope: Some(Scope::LostNodeId("a".into())),
        successors,
        ..Default::default()
    };

    let planned = restore_plan::plan(&tx, &BackupSettings::default(), &request).unwrap();

    assert_eq!(fills(&planned), ["blog_data@200 > blog_data", "shop_data@200 > shop_data"]);
    assert!(planned.steps.iter().all(|step| step.node_id == "c"));
}

#[test]
fn node_that_is_ready_is_not_lost() {
    assert!(plan(&saved_cluster(), Scope::LostNodeId("a".into()), 0).is_err());
}

#[test]
fn lost_data_without_a_snapshot_is_named() {
    let mut tx = saved_cluster();
    add_service(&mut tx, "new", "a", &["unsaved"]);
    take_down(&mut tx, "a");

    let planned = plan(&tx, Scope::LostNodeId("a".into()), 0).unwrap();

    assert_eq!(planned.refusals, ["unsaved on a has no snapshot"]);
}

fn saved_group() -> Transaction {
    let member = ComposeService {
        is_typed: true,
        project: "kv".into(),
        group: "etcd".into(),
        ..Default::default()
    };

    let mut tx = cluster();
    add_compose_service(&mut tx, "kv_one", "a", &["kv_first"], Some(member.clone()));
    add_compose_service(&mut tx, "kv_two", "b", &["kv_second"], Some(member));
    save_all(&mut tx, 100);
    tx
}

#[test]
fn member_of_a_group_is_not_restored_while_another_has_data() {
    let mut tx = saved_group();
    take_down(&mut tx, "a");

    let planned = plan(&tx, Scope::LostNodeId("a".into()), 0).unwrap();

    assert_eq!(planned.steps, []);
    assert_eq!(planned.rejoining_volumes, ["kv_first"]);
    assert!(
        planned.notices[0].contains("swarmctl volume release kv_first"),
        "{:?}",
        planned.notices
    );
}

#[test]
fn all_members_are_restored_after_the_loss_of_all_servers() {
    let planned = plan(&saved_group(), Scope::AllLostData(true), 0).unwrap();

    assert_eq!(fills(&planned), ["kv_first@100 > kv_first", "kv_second@100 > kv_second"]);
}

#[test]
fn member_waits_for_another_whose_node_is_only_down() {
    let mut tx = saved_group();
    take_down(&mut tx, "a");
    take_down(&mut tx, "b");

    // No snapshot is as old as the second time.
    for at in [0, 99] {
        let error = plan(&tx, Scope::LostNodeId("a".into()), at).unwrap_err();

        assert!(error.to_string().contains("swarmctl node rm --force b"), "{error}");
    }
}

#[test]
fn old_volume_of_an_image_on_a_lost_node_leaves_its_successor_alone() {
    let volume_of =
        |service_id: &str| VolumeOwner { service: "db", service_id, slot: 1 }.volume_at("/0");
    let old = volume_of(&"1".repeat(25));
    let mut tx = cluster();
    tx.put_state(&format!("{old}/"), &VolumeBinding { node_id: "a".into(), ..Default::default() })
        .unwrap();
    add_service(&mut tx, "db", "b", &[&volume_of(&"2".repeat(25))]);
    save_all(&mut tx, 100);
    take_down(&mut tx, "a");

    let planned = plan(&tx, Scope::LostNodeId("a".into()), 0).unwrap();

    assert_eq!(fills(&planned), [format!("{old}@100 > {old}")]);
}

#[test]
fn lost_data_that_is_saved_elsewhere_is_named() {
    let mut tx = saved_cluster();
    take_down(&mut tx, "a");
    let policy =
        BackupPolicy { saved_elsewhere: vec!["blog_data".into()], ..BackupPolicy::standard() };
    let settings = BackupSettings { policy: Some(policy), ..Default::default() };
    let request =
        RestoreRequest { scope: Some(Scope::LostNodeId("a".into())), ..Default::default() };

    let planned = restore_plan::plan(&tx, &settings, &request).unwrap();

    assert_eq!(planned.notices, ["no backup has blog_data, which is saved elsewhere"]);
}

#[test]
fn copy_of_a_replica_that_the_other_project_lacks_is_left_out() {
    let mut tx = cluster();
    add_service(&mut tx, "shop_db", "a", &["shop_data"]);
    tx.put_state(
        "shop_data/shop_db.2",
        &VolumeBinding { node_id: "b".into(), ..Default::default() },
    )
    .unwrap();
    add_service(&mut tx, "staging_db", "b", &["staging_pg"]);
    save_nodes(&mut tx, &["a"], 100);
    save_nodes(&mut tx, &["b"], 200);

    assert_eq!(fills(&plan(&tx, from_shop(), 0).unwrap()), ["shop_data@100 > staging_pg"]);
}

/// Returns a cluster in which `admin` has begun to mount the volume of `shop`, and has taken its later snapshots.
pub(super) fn cluster_with_changed_owner() -> Transaction {
    let mut tx = cluster();
    add_service(&mut tx, "shop_db", "a", &["shop_data"]);
    save_all(&mut tx, 100);
    add_service(&mut tx, "admin_tool", "a", &["admin_files", "shop_data"]);
    save_all(&mut tx, 200);
    tx
}

#[test]
fn data_that_another_set_has_taken_gets_its_newest_snapshot() {
    let planned =
        plan(&cluster_with_changed_owner(), Scope::Services(services("shop", &[])), 0).unwrap();

    assert_eq!(fills(&planned), ["shop_data@200 > shop_data"]);
}

#[test]
fn volume_that_only_another_project_writes_now_is_not_replaced() {
    let mut tx = cluster();
    add_service(&mut tx, "old_db", "a", &["data"]);
    save_all(&mut tx, 100);
    tx.remove(Kind::Service, &"old_db".into()).unwrap();
    add_service(&mut tx, "new_db", "a", &["data"]);

    let planned = plan(&tx, Scope::Services(services("old", &[])), 0).unwrap();

    assert_eq!(planned.steps, []);
    assert!(planned.refusals[0].contains("new_db"), "{:?}", planned.refusals);
}

#[test]
fn external_volume_that_a_project_only_reads_is_not_replaced() {
    let mut tx = cluster();
    add_service(&mut tx, "shop_web", "a", &["certs", "shop_maps", "shop_files"]);
    let mut web = Service::clone(tx.service_named("shop_web").unwrap());
    let Some(Runtime::Container(container)) =
        &mut Arc::make_mut(&mut web.spec).task.as_mut().unwrap().runtime
    else {
        unreachable!("it has a container")
    };
    container.mounts[..2].iter_mut().for_each(|mount| mount.readonly = true);
    tx.update(web).unwrap();
    save_all(&mut tx, 100);

    let mut filled = fills(&plan(&tx, Scope::Services(services("shop", &[])), 0).unwrap());
    filled.sort();

    assert_eq!(filled, ["shop_files@100 > shop_files", "shop_maps@100 > shop_maps"]);
}

#[test]
fn restore_of_a_recreated_volume_names_the_time_of_its_earlier_data() {
    let mut tx = saved_cluster();
    for (time, lineage) in [(100, "first"), (200, "second")] {
        let key = format!("{SHOP}/shop_data@{time}");
        let snapshot = with_lineage(tx.state(&key).unwrap(), lineage);
        tx.put_state(&key, &snapshot).unwrap();
    }

    let planned = plan(&tx, Scope::Services(services("shop", &["db"])), 0).unwrap();

    assert!(planned.notices[0].contains("--at 1970-01-01T00:00:00Z"), "{:?}", planned.notices);
}
