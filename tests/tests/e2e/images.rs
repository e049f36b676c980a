//! The images that managers keep. A service names such an image `swarm.invalid/NAME`. A manager
//! stores each layer and each configuration as one file, a blob.

use std::{fs, path::Path, process::Command};

use protocol::cluster_image::digest;
use ring::digest::SHA256;
use serde_json::json;

use crate::{
    backup::swarmd,
    checks::require,
    daemon::{Daemon, Place, eventually},
    docker_engine::{Engine, IMAGE},
    fleet::lasting,
    operators::Context,
    swarm::{Swarm, persist},
    volume_data::{assert_has, said},
    volumes::await_output,
};

const LAYER_BYTES: usize = 1 << 20;

/// An image with two layers has a third blob, its configuration.
pub(crate) const BLOBS_OF_TWO_LAYERS: usize = 3;

/// Writes the image `app:1` as `docker save` would, and returns the path of the archive. Each byte
/// of `layer_fillers` is repeated to fill one layer, so archives with the same byte share a layer.
pub(crate) fn archive(folder: &Path, layer_fillers: &[u8]) -> String {
    let mut layer_files = Vec::new();
    let mut digests = Vec::new();
    for &byte in layer_fillers {
        let data = vec![byte; LAYER_BYTES];
        fs::write(folder.join(byte.to_string()), &data).expect("a file");
        layer_files.push(byte.to_string());
        digests.push(digest(ring::digest::digest(&SHA256, &data).as_ref()));
    }

    let architecture = if cfg!(target_arch = "x86_64") { "amd64" } else { "arm64" };
    let config =
        json!({"os": "linux", "architecture": architecture, "rootfs": {"diff_ids": digests}});
    let manifest = json!([{"Config": "c", "RepoTags": ["app:1"], "Layers": layer_files}]);
    fs::write(folder.join("c"), config.to_string()).expect("a file");
    fs::write(folder.join("manifest.json"), manifest.to_string()).expect("a file");

    let mut tar = Command::new("tar");
    tar.args(["cf", "a.tar", "c", "manifest.json"]).args(layer_files).current_dir(folder);
    assert!(tar.status().expect("tar starts").success());
    folder.join("a.tar").display().to_string()
}

/// Waits until a manager has exactly `count` blobs. Files with an extension are still incomplete.
#[track_caller]
pub(crate) fn await_blobs(manager: &Daemon, count: usize) {
    eventually("the blobs", || {
        let files = match manager.state().join("images").read_dir() {
            Ok(entries) => entries.flatten().map(|entry| entry.path()).collect(),
            Err(_) => Vec::new(),
        };

        let are_complete = files.iter().all(|file| file.extension().is_none());
        require(files.len() == count && are_complete, format!("{files:?}"))
    });
}

#[test]
fn push_sends_what_is_missing_and_refuses_damage_and_a_full_quota() {
    let mut manager = Daemon::idle();
    let folder = tempfile::tempdir().unwrap();
    manager.launch_with(&["--image-quota", "3m"]);
    await_output(&manager, "node ls", "READY");

    // The command pushes `app:1` with one layer of 1 MiB for each number. Equal numbers give equal
    // layers.
    let push_command = |layers: &[u8]| format!("image push {}", archive(folder.path(), layers));
    manager.swarmctl(&push_command(&[1]));
    manager.swarmctl("service create --name web --replicas 0 swarm.invalid/app:1");
    invalid_images_and_options_are_refused(&manager);
    damaged_archive_is_refused(&manager, folder.path());

    // A deployer cannot replace the image. An admin can, and sends only the new layer.
    let deployer = Context::create(&manager, folder.path(), "deployer", "");
    deployer.denied(&push_command(&[1, 2]), "cannot move the tag app:1");
    assert_has(&said(&manager, &push_command(&[1, 2])), "sent 1.0 MiB of 2.0 MiB");

    // Layer 3 fits once the unused version with layer 2 is gone. The version that `web` uses stays.
    assert_has(&manager.refused(&push_command(&[3])), "quota of 3 MiB");
    manager.swarmctl("image rm app");
    assert_has(&manager.refused("image rm app"), "in use by service web");
    deployer.ok(&(push_command(&[3]) + " app:2"));
}

fn invalid_images_and_options_are_refused(manager: &Daemon) {
    for (flags, error) in [
        // A tag of 64 hexadecimal digits is reserved: on engines it stands for a digest.
        (&*format!("swarm.invalid/app:{:064}", 0), "invalid name of an image"),
        // The image `host` means a process, which has no options of containers.
        ("--privileged host true", "a process cannot have"),
        // A port that is limited to one address cannot be published on every node.
        ("-p 1:1 --container-options port-address=1:1/tcp=::1 a", "must stay in host mode"),
        // The old and the new task would both have the volumes of the image open.
        ("--update-order start-first --container-options keep-image-volumes=true a", "two tasks"),
    ] {
        let result = manager.try_swarmctl(&format!("service create {flags}"));
        assert_has(&result.expect_err(flags), error);
    }
}

/// Changes one byte of a layer, which then no longer matches its digest. It has to be the second
/// layer: the manager already has the first, so that one is not sent.
fn damaged_archive_is_refused(manager: &Daemon, folder: &Path) {
    let file = archive(folder, &[1, 2]);
    let mut data = fs::read(&file).expect("it exists");
    let inside_second_layer = LAYER_BYTES * 3 / 2;
    data[inside_second_layer] = 0;
    fs::write(&file, data).expect("a file");

    let error = manager.try_swarmctl(&format!("image push {file}")).expect_err("it is damaged");
    assert_has(&error, "the archive is damaged");
}

#[test]
#[ignore = "long: --include-ignored"]
fn image_reaches_every_manager_and_survives_a_demotion_and_a_restore() {
    let mut swarm = Swarm::on(["m1", "m2", "m3"].map(lasting).into());
    let folder = tempfile::tempdir().unwrap();
    let folder = folder.path();
    let [m1, m2, m3] = &mut swarm.managers[..] else { panic!("there are three managers") };

    // A manager that has missed the push gets the image from the only holder that still runs.
    m3.kill();
    m2.swarmctl(&format!("image push {}", archive(folder, &[1, 2])));
    m1.kill();
    m3.launch();
    await_blobs(m3, BLOBS_OF_TWO_LAYERS);

    // A demoted manager deletes its copy.
    m1.launch();
    persist(m3, "node demote m1");
    await_blobs(m1, 0);

    backup_has_the_image_unless_told_otherwise(m3, folder);

    m3.swarmctl("image rm app:1");
    for manager in &swarm.managers {
        await_blobs(manager, 0);
    }
}

/// Restores a backup with images and a backup without. The manager has one image with two layers.
fn backup_has_the_image_unless_told_otherwise(manager: &Daemon, folder: &Path) {
    fs::write(folder.join("pass"), "x").expect("a file");
    for (name, flag, blobs) in [("whole", "", BLOBS_OF_TWO_LAYERS), ("small", "--no-images", 0)] {
        manager.swarmctl(&format!(
            "cluster backup {flag} --passphrase-file {0}/pass {0}/{name}",
            folder.display()
        ));

        let restored = Daemon::idle();
        let restore =
            format!("restore -d {} --passphrase-file pass {name}", restored.state().display());
        let said = swarmd(folder, &restore).expect("it is restored");

        assert_eq!(said.contains("lacks images"), blobs == 0, "{said}");
        await_blobs(&restored, blobs);
    }
}

/// Flips an arbitrary bit in each blob of a manager. The files keep their names and sizes, so only
/// a check of their digests can notice the damage.
fn damage_blobs(manager: &Daemon) {
    for entry in manager.state().join("images").read_dir().expect("it has images") {
        let blob = entry.expect("an entry").path();
        let mut data = fs::read(&blob).expect("it exists");
        data[9] ^= 1;
        fs::write(blob, data).expect("a file");
    }
}

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs a Docker Engine: --features tests/engine")]
fn engine_with_another_loopback_gets_an_image_although_one_copy_is_damaged() {
    // The engine has a network namespace of its own, so it cannot pull from the daemon's loopback.
    let engine = Engine::isolated();
    let swarm =
        Swarm::on(vec![Place { engine: engine.host(), ..Place::here("m1") }, Place::here("m2")]);
    let manager = &swarm.managers[0];

    // After these steps, only the second manager has an intact copy.
    let file = engine.folder().join("a.tar").display().to_string();
    engine.docker(&format!("save -o {file} {IMAGE}"));
    engine.docker(&format!("rmi {IMAGE}"));
    manager.swarmctl(&format!("image push {file}"));
    damage_blobs(manager);

    manager.swarmctl(&format!("service create --name web swarm.invalid/{IMAGE}"));
    manager.await_replicas("web", "1/1");

    // The node removes the image from the engine once no task uses it.
    manager.swarmctl("service rm web");
    eventually("no image", || {
        let images = engine.docker("images -q");
        require(images.is_empty(), images)
    });
}
