//! A checkout that lacks the files of a read-only folder.

use std::{fs, path::Path};

use protocol::{swarm::missing_paths::Nodes, wire::mount::Type};
use tempfile::TempDir;

use super::{Cluster, LAPTOP, N1, checkout};

const KEYS: &str = "volumes: [./dir:/a:ro]";

/// Returns a cluster from which the project was removed, and the path of `./dir` on `n1`, which the `lacking` nodes lack.
fn after_removal(lacking: &[&str]) -> (Cluster, String) {
    let first = checkout(KEYS);
    let mut cluster = Cluster { is_removed: true, ..Cluster::default() };
    let path = cluster.mounted_source(first.path());

    let ids = lacking.iter().map(ToString::to_string).collect();
    cluster.missing_paths.nodes.insert(path.clone(), Nodes { ids });
    (cluster, path)
}

fn checkout_with(file: &str) -> TempDir {
    let folder = checkout(KEYS);
    fs::write(folder.path().join("dir").join(file), "text").unwrap();
    folder
}

#[test]
fn empty_folder_does_not_replace_the_path_on_a_node() {
    let (mut cluster, path) = after_removal(&["n2"]);

    for from in [LAPTOP, N1, LAPTOP] {
        let stack = cluster.plan(checkout_with(".gitkeep").path(), from).unwrap().stack;

        let mount = &stack.services[0].spec.container().unwrap().mounts[0];
        assert_eq!((mount.r#type(), &mount.source), (Type::Bind, &path));
    }
}

#[test]
fn folder_with_files_replaces_the_path_on_a_node() {
    for file in ["page", ".htpasswd"] {
        let (mut cluster, _) = after_removal(&[]);

        let planned = cluster.plan(checkout_with(file).path(), LAPTOP).unwrap();

        assert_eq!(planned.plan.files.len(), 1, "{file}");
    }
}

#[test]
fn path_that_its_node_lacks_is_not_kept() {
    let (mut cluster, _) = after_removal(&["n1"]);

    assert_eq!(cluster.deploy(KEYS, LAPTOP), "node.id==n1 SECRET");
}

#[test]
fn folder_follows_a_new_checkout_once_it_is_read_only() {
    let mut cluster = Cluster::default();
    let writable = checkout("volumes: [./dir:/a]");
    let read_only = checkout_with("page");
    let first_source = cluster.mounted_source(writable.path());

    assert_eq!(Path::new(&cluster.mounted_source(read_only.path())), read_only.path().join("dir"));

    let writable_again = checkout("volumes: [./dir:/a]");
    assert_eq!(cluster.mounted_source(writable_again.path()), first_source);
}

#[test]
fn folder_that_was_written_stays_if_the_new_checkout_has_no_files() {
    let mut cluster = Cluster::default();
    let first_source = cluster.mounted_source(checkout("volumes: [./dir:/a]").path());

    assert_eq!(cluster.mounted_source(checkout(KEYS).path()), first_source);
}

#[test]
fn missing_folder_around_live_data_is_sent_unless_that_would_replace_a_container() {
    let sent_targets = |mut cluster: Cluster| {
        let folder = checkout("volumes: [./files/db:/db, ./files:/data:ro]");
        let files = cluster.plan(folder.path(), LAPTOP).unwrap().plan.files;
        Vec::from_iter(files.into_iter().map(|file| file.target))
    };
    assert_eq!(sent_targets(Cluster::default()), ["/data"]);

    let mut deployed = Cluster::with_earlier_mount(Type::Volume);
    deployed.earlier_mount.as_mut().unwrap().target = "/data/db".into();
    assert_eq!(sent_targets(deployed), Vec::<String>::new());
}

#[test]
fn empty_folder_is_kept_beside_data_that_stays_in_another_checkout() {
    let keys = "volumes: [./data:/data, ./dir:/a:ro]";
    let first = checkout(keys);
    let second = checkout(keys);
    let mut cluster = Cluster { is_removed: true, ..Cluster::default() };
    let sources_from = |cluster: &mut Cluster, folder: &TempDir| {
        fs::create_dir_all(folder.path().join("data")).unwrap();
        let stack = cluster.plan(folder.path(), N1).unwrap().stack;

        Vec::from_iter(stack.services[0].spec.bind_mounts().map(|mount| mount.source.clone()))
    };

    let deployed = sources_from(&mut cluster, &first);
    cluster.missing_paths.nodes.insert(deployed[1].clone(), Nodes::default());

    assert_eq!(sources_from(&mut cluster, &second), deployed);
}
