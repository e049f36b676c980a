//! Tasks never start on a volume that is absent, recreated or superseded.

use std::{fs, path::Path};

use crate::{
    containers::{await_containers, beside},
    daemon::{Daemon, Place, eventually},
    docker_engine::{Engine, IMAGE},
    released::restore_backup,
    swarm::{Swarm, address},
    volume_data::{assert_has, said},
    volumes::{await_output, await_text, create},
};

/// Waits until a service lacks a volume, and runs the printed command that gives its data up.
pub(crate) fn release_missing_volume(manager: &Daemon, service: &str) {
    let command = eventually("the remedy for a missing volume", || {
        let text = manager.try_swarmctl(&format!("service explain {service}"))?;
        let (_, remedies) = text.split_once("is missing on").ok_or(&text)?;

        let mut commands = remedies.split('`').filter_map(|part| part.strip_prefix("swarmctl "));
        Ok(commands.find(|line| line.starts_with("volume release")).ok_or(&text)?.to_owned())
    });
    manager.swarmctl(&command);
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn container_never_gets_an_empty_volume_in_place_of_its_data() {
    let folder = tempfile::tempdir().expect("a folder");
    let engine = Engine::isolated();
    let swarm = Swarm::on(vec![beside(&engine, "m1")]);
    let manager = &swarm.managers[0];
    let archive = folder.path().join("data.tar");

    up_needs_its_external_volume(manager, &engine, folder.path());
    write_and_export_a_row(manager, &engine, &archive);
    pruned_volume_is_not_created_again(manager, &engine);
    recreated_volume_is_not_accepted(manager, &engine);
    import_ends_the_wait(manager, &engine, &archive);
}

fn up_needs_its_external_volume(manager: &Daemon, engine: &Engine, folder: &Path) {
    let db =
        format!("image: {IMAGE}, network_mode: none, stop_grace_period: 1s, volumes: ['data:/d']");
    let project =
        format!("name: shop\nvolumes: {{data: {{external: true}}}}\nservices: {{db: {{{db}}}}}");
    let file = folder.join("compose.yml");
    fs::write(&file, project).expect("a file");
    let up = format!("up --resolve-image never -f {}", file.display());

    assert_has(&manager.refused(&up), "the external volume data was not found");

    let deploy = format!("stack deploy --dry-run --resolve-image never -c {}", file.display());
    assert_has(&manager.refused(&deploy), "the external volume data was not found");
    let accepted = said(manager, &format!("{deploy} --accept volume-empty"));
    assert_has(&accepted, "Warning: the external volume data was not found");

    engine.docker("volume create data");
    said(manager, &up);
}

fn write_and_export_a_row(manager: &Daemon, engine: &Engine, archive: &Path) {
    engine.shell(&await_containers(manager, engine, "shop_db", 1)[0], "echo row >/d/table");
    said(manager, &format!("volume export data -o {}", archive.display()));
}

fn pruned_volume_is_not_created_again(manager: &Daemon, engine: &Engine) {
    said(manager, "service update shop_db --replicas 0");
    eventually("the removal of the volume", || engine.try_docker("volume rm data"));

    said(manager, "service update shop_db --replicas 1");

    await_output(manager, "service explain shop_db", "volume data is missing on m1");
    assert_eq!(engine.docker("volume ls --quiet"), "");
}

fn recreated_volume_is_not_accepted(manager: &Daemon, engine: &Engine) {
    engine.docker("volume create data");

    await_output(manager, "service explain shop_db", "volume data on m1 was deleted and recreated");
}

fn import_ends_the_wait(manager: &Daemon, engine: &Engine, archive: &Path) {
    said(manager, &format!("volume import data --node m1 --input {}", archive.display()));

    let container = &await_containers(manager, engine, "shop_db", 1)[0];
    assert_eq!(engine.shell(container, "read row </d/table; echo $row"), "row");
}

/// Each start of a task adds a line to the file `runs` in the volume.
#[test]
#[cfg_attr(not(feature = "root-tests"), ignore = "needs root: --features root-tests")]
fn restored_manager_sends_a_process_to_the_copy_that_has_moved() {
    let folder = tempfile::tempdir().expect("a folder");
    let top = folder.path().display().to_string();
    let runs = |node: &Daemon| node.state().join("volumes/data/runs");
    let mut swarm = Swarm::of(1);
    let source = swarm.worker(Place::here("w1"));
    let target = swarm.worker(Place::here("w2"));
    let manager = &mut swarm.managers[0];

    fs::create_dir_all(source.state().join("volumes/data")).expect("a folder");
    let flags =
        format!("--name db --sticky require --mount source=data,target={top}/d --workdir {top}/d");
    create(manager, &flags, "echo run >>runs; exec sleep 7251");
    await_text(manager, &runs(&source), "run\n");

    fs::write(folder.path().join("passphrase"), "secret").expect("a file");
    said(manager, &format!("cluster backup --passphrase-file {top}/passphrase {top}/backup.age"));
    said(manager, "volume move data --to w2");
    await_text(manager, &runs(&target), &"run\n".repeat(2));

    let restored = replace_manager(manager, &top);

    await_text(&restored, &runs(&target), &"run\n".repeat(3));
    await_text(&restored, &runs(&source), "run\n");
}

/// Kills a manager, and starts another one at its address from the backup in a folder.
fn replace_manager(lost: &mut Daemon, folder: &str) -> Daemon {
    let mut restored = Daemon::at(Place { address: address(lost), ..Place::here("m1") });
    lost.kill();

    restore_backup(&restored, folder);
    restored.launch();
    restored
}
