//! Which file a name stands for.

use protocol::swarm::{FetchBackupFileRequest, PlacedMount, ServicePlaces};

use super::*;
use crate::backups::logic::fetch::find;

fn saved_cluster() -> Transaction {
    let mut tx = cluster();
    add_service(&mut tx, "shop_db", "a", &["shop_data"]);
    add_service(&mut tx, "blog_db", "a", &["blog_data"]);
    save_all(&mut tx, 100);
    save_all(&mut tx, 200);
    tx
}

fn request(project: &str, name: &str, at: i64) -> FetchBackupFileRequest {
    FetchBackupFileRequest { project: project.into(), name: name.into(), at }
}

#[test]
fn file_is_found_by_the_full_or_short_name_of_its_volume() {
    let tx = saved_cluster();

    for request in [request("", "shop_data/a/b", 150), request("shop", "data/a/b", 150)] {
        let file = find(&tx, &request).unwrap().unwrap();
        assert_eq!((&*file.snapshot_id, &*file.path), ("shop_data@100", "/shop_data/a/b"));
    }
}

#[test]
fn volume_of_a_folder_is_known_by_its_path_in_the_files() {
    let mount = PlacedMount { target: "/1".into(), key: "./data".into(), ..Default::default() };
    let places = Some(ServicePlaces { mounts: vec![mount], ..Default::default() });
    let facts = Some(ComposeService { places, ..Default::default() });

    let mut tx = cluster();
    add_compose_service(&mut tx, "shop_db", "a", &["shop_data", "shop_data-8a5235f8"], facts);
    save_all(&mut tx, 100);

    let path_of = |name| find(&tx, &request("shop", name, 0)).unwrap().unwrap().path;
    assert_eq!(path_of("./data/a"), "/shop_data-8a5235f8/a");
    assert_eq!(path_of("data/a"), "/shop_data/a");
    assert_eq!(stored_set(&tx, SHOP).items[1].label, "./data");
}

#[test]
fn name_that_two_projects_have_needs_the_project() {
    assert!(find(&saved_cluster(), &request("", "data/a", 0)).is_err());
}

#[test]
fn name_must_match_whole_parts_and_stay_in_its_volume() {
    let tx = saved_cluster();

    assert_eq!(find(&tx, &request("shop", "database/a", 0)), Ok(None));
    assert!(find(&tx, &request("shop", "data/../other", 0)).is_err());
}

#[test]
fn file_comes_from_the_set_that_has_its_newest_snapshot() {
    let tx = restore_plan::cluster_with_changed_owner();

    for project in ["", "shop"] {
        let file = find(&tx, &request(project, "shop_data/a", 0)).unwrap().unwrap();
        assert_eq!(file.taken_at, 200);
    }
}
