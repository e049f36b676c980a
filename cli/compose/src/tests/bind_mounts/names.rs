//! A path shows the same data under each of its names, and inside each folder that contains it.

use protocol::project_path::volume_of;

use super::*;

/// Returns a checkout with these volumes, in which `alias` is a link to `target`.
fn checkout_with_link(volumes: &str, target: &str) -> TempDir {
    let project = checkout(&format!("volumes: [{volumes}]"));
    fs::create_dir(project.path().join("dir/public")).unwrap();
    fs::write(project.path().join("dir/public/page"), "text").unwrap();
    symlink(target, project.path().join("alias")).unwrap();
    project
}

/// Deploys a checkout from a laptop, and returns the volume and its part at `/b`. Returns `None` for a secret.
fn data_at_b(cluster: &mut Cluster, project: &TempDir) -> Option<(String, String)> {
    cluster.engine_version = "26.1.5";
    let stack = cluster.plan(project.path(), LAPTOP).unwrap().stack;
    cluster.deployed_spec = Some(stack.services[0].spec.clone());

    let mounts = &stack.services[0].spec.container().unwrap().mounts;
    let mount = mounts.iter().find(|mount| mount.target == "/b")?;
    Some((mount.source.clone(), mount.project_part().unwrap_or_default().to_owned()))
}

fn volume(key: &str, part: &str) -> (String, String) {
    (volume_of("p", key), part.to_owned())
}

#[test]
fn second_name_of_a_sent_folder_gets_the_volume_of_the_first() {
    let mut cluster = Cluster::default();
    cluster.deploy("volumes: [./dir:/a]", LAPTOP);
    let project = checkout_with_link("./dir:/a, ./alias:/b", "dir");

    for _ in 0..2 {
        assert_eq!(data_at_b(&mut cluster, &project), Some(volume("./dir", "")));
    }
}

#[test]
fn folder_is_named_after_itself_and_not_after_its_link() {
    let project = checkout_with_link("./dir:/a, ./alias:/b", "dir");

    assert_eq!(data_at_b(&mut Cluster::default(), &project), Some(volume("./dir", "")));
}

#[test]
fn reader_behind_a_link_gets_the_live_data_also_from_a_checkout_without_that_link() {
    let mut cluster = Cluster::default();
    let project = checkout_with_link("./dir:/a, ./alias:/b:ro", "dir/public");
    assert_eq!(data_at_b(&mut cluster, &project), Some(volume("./dir", "public")));

    let clone = checkout("volumes: [./dir:/a, ./alias:/b:ro]");

    assert_eq!(data_at_b(&mut cluster, &clone), Some(volume("./dir", "public")));
}

#[test]
fn reader_behind_a_link_gets_the_data_of_an_earlier_release_folder() {
    let mut cluster = Cluster::default();
    let first = checkout("volumes: [./dir:/a]");
    let data = cluster.mounted_source(first.path());
    let second = checkout_with_link("./alias:/b:ro, ./dir:/a", "dir");

    assert_eq!(cluster.mounted_source(second.path()), data);
}

#[test]
fn second_name_that_has_a_volume_keeps_it() {
    let mut cluster = Cluster::default();
    cluster.deploy("volumes: [./dir:/a, ./alias:/b]", LAPTOP);
    let project = checkout_with_link("./dir:/a, ./alias:/b", "dir");

    assert_eq!(data_at_b(&mut cluster, &project), Some(volume("./alias", "")));
}

#[test]
fn link_that_leads_out_of_a_sent_folder_is_no_part_of_its_volume() {
    let disk = TempDir::new().unwrap();
    let project = checkout_with_link(".:/a, ./alias:/b", disk.path().to_str().unwrap());

    assert_eq!(data_at_b(&mut Cluster::default(), &project), Some(volume("./alias", "")));
}

/// Returns what a reader gets for a file inside the writable folder `outer`.
fn data_of_file(outer: &str, file: &str) -> Option<(String, String)> {
    let project = checkout(&format!("volumes: [{outer}:/a, ./{file}:/b:ro]"));
    fs::write(project.path().join(file), "text").unwrap();

    data_at_b(&mut Cluster::default(), &project)
}

#[test]
fn reader_of_a_file_in_a_sent_folder_gets_the_live_file() {
    assert_eq!(data_of_file("./dir", "dir/access.log"), Some(volume("./dir", "access.log")));
    assert_eq!(data_of_file("./dir", "dir/state.json"), Some(volume("./dir", "state.json")));
    assert_eq!(data_of_file(".", "db.sqlite3"), Some(volume("./", "db.sqlite3")));
}

#[test]
fn settings_in_a_sent_folder_are_sent_by_themselves() {
    assert_eq!(data_of_file("./dir", "dir/nginx.conf"), None);
    assert_eq!(data_of_file(".", "package.json"), None);
}
