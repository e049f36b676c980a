//! A page of a manager's log is set to zero, as by a disk that lies about a flush, and the operator follows the printed remedies.

use std::{fs, path::Path, thread::sleep, time::Duration};

use nix::sys::signal::Signal;

use crate::{
    autolock::await_key,
    backup::swarmd,
    daemon::{Daemon, ends, eventually},
    printed_remedy::{printed, run_in_shell},
    swarm::{self, Swarm},
};

const PAGE_BYTES: usize = 4096;
const SEGMENT: &str = "raft/0000000000000001.log";

/// Creates configs until the last of them fill more than two pages of the log.
fn write_configs(manager: &Daemon) {
    let content = tempfile::NamedTempFile::new().expect("a file");
    fs::write(&content, "x".repeat(PAGE_BYTES)).expect("a file");

    for name in ["first", "second", "third", "last"] {
        swarm::persist(manager, &format!("config create {name} {}", content.path().display()));
    }
}

/// Stops a manager, and sets the last full page of its log to zero. Returns the damaged file.
fn damage_end_of_log(manager: &mut Daemon) -> Vec<u8> {
    // An idle log marks its end. Before that, the damage would look like a torn write.
    sleep(Duration::from_secs(1));
    manager.end(Signal::SIGTERM);

    let path = manager.state().join(SEGMENT);
    let mut bytes = fs::read(&path).expect("a manager has a log");
    let last_page = bytes.iter().rposition(|byte| *byte != 0).expect("it has entries") / PAGE_BYTES;
    bytes[(last_page - 1) * PAGE_BYTES..last_page * PAGE_BYTES].fill(0);

    fs::write(&path, &bytes).expect("a file");
    bytes
}

fn refusal_of(manager: &Daemon) -> String {
    let (status, said) = ends(&mut manager.command());

    assert!(!status.success() && said.contains("is corrupt at byte"), "{said}");
    said
}

fn swarmd_on(manager: &Daemon, command: &str) -> Result<String, String> {
    swarmd(Path::new("/"), &format!("{command} {}", manager.state().display()))
}

#[test]
fn only_manager_is_repaired_and_keeps_its_task() {
    let mut manager = Daemon::start();
    manager.swarmctl("service create --name kept host sleep 109901");
    let task = manager.await_processes("109901", 1);
    write_configs(&manager);
    let damaged = damage_end_of_log(&mut manager);

    let refusal = refusal_of(&manager);
    assert!(!refusal.contains("rm -r"), "{refusal}");

    let listing = swarmd_on(&manager, "inspect").expect("the intact part is listed");
    assert!(listing.contains("only the intact part") && listing.contains("first"), "{listing}");

    swarmd_on(&manager, "repair --dry-run -d").expect("it reports");
    assert_eq!(fs::read(manager.state().join(SEGMENT)).expect("a file"), damaged);

    let report = run_in_shell(&manager, &printed(&refusal, "swarmd repair"));
    assert!(report.contains("are lost") || report.contains("may have held"), "{report}");
    assert!(report.contains("withdrawn"), "{report}");
    let kept = manager.state().join("former-manager.1");
    assert_eq!(fs::read(kept.join(SEGMENT)).expect("the damaged file is kept"), damaged);

    let second = swarmd_on(&manager, "repair -d").expect_err("nothing is left to repair");
    assert!(second.contains("the log is intact"), "{second}");

    manager.launch();
    let configs = manager.swarmctl("config ls");
    assert!(configs.contains("first") && !configs.contains("last"), "{configs}");

    manager.swarmctl("service scale kept=2");
    assert!(manager.await_processes("109901", 2).contains(&task[0]));

    run_in_shell(&manager, &printed(&report, "rm -r"));
    assert!(!kept.exists());
}

#[test]
fn locked_manager_keeps_the_unlock_key_whose_entry_was_lost() {
    let mut manager = Daemon::start();
    manager.swarmctl("cluster update --autolock");
    await_key(&manager, &manager.swarmctl("cluster unlock-key -q"));
    write_configs(&manager);

    manager.swarmctl("cluster unlock-key --rotate");
    let key = manager.swarmctl("cluster unlock-key -q");
    await_key(&manager, &key);
    let key_file = manager.state().with_file_name("unlock-key");
    fs::write(&key_file, &key).expect("a file");

    // The last config and the rotation share the last two pages, and the earlier of these is damaged.
    damage_end_of_log(&mut manager);
    let error = swarmd_on(&manager, "repair -d").expect_err("it needs the key");
    assert!(error.contains("--unlock-key-file"), "{error}");
    let repair = format!("repair --unlock-key-file {} -d", key_file.display());
    swarmd_on(&manager, &repair).expect("it is repaired");

    manager.launch_with(&["--unlock-key-file".as_ref(), key_file.as_os_str()]);
    assert_eq!(manager.swarmctl("cluster unlock-key -q"), key);
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow: --features slow-tests")]
fn one_of_three_managers_joins_again_instead_of_a_repair() {
    let mut swarm = Swarm::of(3);
    write_configs(&swarm.managers[0]);
    let damaged = &mut swarm.managers[2];
    damage_end_of_log(damaged);

    let refusal = refusal_of(damaged);
    let error = swarmd_on(damaged, "repair -d").expect_err("others hold the state");
    assert!(error.contains("Other managers hold the state"), "{error}");

    run_in_shell(damaged, &printed(&refusal, "rm -r"));
    damaged.launch();

    swarm.await_reachable(3);
    eventually("the last write", || swarm.managers[2].try_swarmctl("config inspect last"));
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow: --features slow-tests")]
fn last_of_three_managers_is_repaired_into_a_cluster_of_its_own() {
    let mut swarm = Swarm::of(3);
    write_configs(&swarm.managers[0]);
    damage_end_of_log(&mut swarm.managers[2]);
    swarm.managers[..2].iter_mut().for_each(Daemon::kill);
    let last = &mut swarm.managers[2];

    let report = run_in_shell(last, &printed(&refusal_of(last), "swarmd repair"));
    assert!(report.contains("must stay off"), "{report}");

    last.launch();
    last.swarmctl("config rm first");

    run_in_shell(last, &printed(&report, "node rm"));
    assert_eq!(swarm::nodes(last).expect("it leads").len(), 1);
}
