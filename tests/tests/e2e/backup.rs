//! Online backups, and managers that are made from them.

use std::{fs, path::Path, process::Command};

use nix::sys::signal::Signal;

use crate::{
    autolock::{await_key, contains},
    daemon::{Daemon, Place, binary, eventually},
    fleet::lasting,
    operators::Context,
    swarm::{self, Swarm},
    writer::{self, Writer},
};

/// Runs `swarmd` in a folder, and returns all that it prints.
pub(crate) fn swarmd(folder: &Path, line: &str) -> Result<String, String> {
    let output =
        Command::new(binary("swarmd")).args(line.split_whitespace()).current_dir(folder).output();
    let output = output.expect("swarmd starts");
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    if output.status.success() { Ok(text) } else { Err(text) }
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow: --features slow-tests")]
fn manager_is_restored_at_another_address_after_all_were_destroyed() {
    let mut swarm = Swarm::on(["m1", "m2", "m3"].map(lasting).into());
    let (mut worker, folder) =
        (swarm.worker(Place::here("w1")), tempfile::tempdir().expect("a folder"));
    let (manager, folder) = (&swarm.managers[1], folder.path());
    let [passphrase, file] = ["pass", "backup"].map(|name| folder.join(name));
    fs::write(&passphrase, "planted-secret\n").expect("a file");
    manager.swarmctl(&format!("secret create password {}", passphrase.display()));
    let create = |name, argument| {
        manager.swarmctl(&format!(
            "service create --name {name} --constraint node.role==worker host sleep {argument}"
        ));
        manager.await_replicas(name, "1/1");
        manager.await_processes(argument, 1)
    };
    let tasks = create("kept", "103404");
    let place = lasting("new");
    let (address, mut restored) = (place.address.clone(), Daemon::at(place));
    let admin = Context::create(
        manager,
        folder,
        "admin",
        &format!("--manager {} --manager {address}", swarm::address(manager)),
    );
    manager.swarmctl("cluster update default --autolock");
    let key = manager.swarmctl("cluster unlock-key -q");

    let load = Writer::start("load", &swarm.managers);
    let before = Writer::start("before", &swarm.managers);
    before.await_more(30);
    let before = before.end().acknowledged;
    admin.ok(&format!(
        "cluster backup --passphrase-file {} {}",
        passphrase.display(),
        file.display()
    ));
    load.end();
    assert!(!contains(&file, b"planted-secret") && !contains(&file, b"PRIVATE KEY"));
    create("newer", "103405");
    swarm.managers.iter_mut().for_each(Daemon::kill);

    let state = restored.state();
    let restore = |name: &str| {
        swarmd(folder, &format!("restore -d {} --passphrase-file pass {name}", state.display()))
    };
    let whole = fs::read(&file).expect("the backup");
    fs::write(folder.join("cut"), &whole[..whole.len() - 1]).expect("a file");
    assert!(
        restore("cut").is_err_and(|error| error.contains("damaged or cut off")) && !state.exists()
    );
    let said = restore("backup").expect("it is restored");
    assert!(
        ["must stay off", "newer than the backup stop", "were removed"]
            .iter()
            .all(|it| said.contains(it)),
        "{said}"
    );
    assert!(restore("backup").is_err_and(|error| error.contains("is not empty")));

    restored.launch();
    assert!(before.is_subset(&writer::services(&restored).expect("a list")));
    assert!(admin.ok("node inspect w1").contains("expected after the restore"));
    worker.end(Signal::SIGTERM);
    worker.spawn_with_words(&["--join-addr", &swarm::address(&restored)]);
    restored.await_processes("103405", 0);
    restored.swarmctl("service scale kept=2");
    assert!(restored.await_processes("103404", 2).contains(&tasks[0]));
    let _second = replace_managers(&swarm, &restored);
    check_listings(&mut restored, &key, folder);
}

fn replace_managers(swarm: &Swarm, restored: &Daemon) -> Daemon {
    for id in swarm.managers.iter().map(swarm::node_id).filter(|id| *id != swarm::node_id(restored))
    {
        restored.swarmctl(&format!("node rm {id}"));
    }
    let mut second = Daemon::at(Place::here("m4"));
    second.launch_with(&swarm::invitation(restored, "manager"));
    eventually("a second manager with the data", || second.try_swarmctl("secret inspect password"));
    second
}

fn check_listings(restored: &mut Daemon, key: &str, folder: &Path) {
    let state = restored.state();
    await_key(restored, key);
    fs::write(folder.join("key"), key).expect("a file");
    let inspect = format!("inspect {} --unlock-key-file key", state.display());
    assert!(swarmd(folder, &inspect).is_err_and(|error| error.contains("is running")));
    restored.kill();
    assert!(
        swarmd(folder, &format!("inspect {}", state.display()))
            .is_err_and(|error| error.contains("is locked"))
    );
    for (line, node) in [(&*inspect, " m4\n"), ("inspect --passphrase-file pass backup", " w1\n")] {
        let listing = swarmd(folder, line).expect("a listing");
        assert!(
            [" kept\n", " password\n", node].iter().all(|it| listing.contains(it))
                && !listing.contains("planted"),
            "{listing}"
        );
    }
}
