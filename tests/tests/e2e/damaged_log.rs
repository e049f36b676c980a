//! A page of a manager's log is set to zero, as by a disk that lies about a flush, and the operator follows the printed remedies.

use std::{fs, path::Path};

use nix::sys::signal::Signal;

use crate::{
    autolock::await_key,
    backup::swarmd,
    checks::require,
    daemon::{Daemon, ends, eventually},
    printed_remedy::{printed, run_in_shell},
    swarm::{self, Swarm},
};

const PAGE_BYTES: usize = 4096;
const SEGMENT: &str = "raft/0000000000000001.log";

/// Creates configs until the last of them fill more than two pages of the log.
fn write_configs(manager: &Daemon) {
    write_named_configs(manager, ["first", "second", "third", "last"]);
}

fn write_named_configs(manager: &Daemon, names: [&str; 4]) {
    let content = tempfile::NamedTempFile::new().expect("a file");
    fs::write(&content, "x".repeat(PAGE_BYTES)).expect("a file");

    for name in names {
        swarm::persist(manager, &format!("config create {name} {}", content.path().display()));
    }
}

/// Returns the offset of the last byte that was written to a segment.
fn last_written_byte(segment: &[u8]) -> usize {
    segment.iter().rposition(|byte| *byte != 0).expect("it has entries")
}

/// Whether one of the two durable marks of a segment covers all its entries. `docs/internals/design/log.md` has the format.
fn is_end_marked(segment: &[u8]) -> bool {
    const OFFSET_IN_MARK: usize = 24;

    let marked_end_in = |page: usize| {
        let field = segment[page * PAGE_BYTES + OFFSET_IN_MARK..].first_chunk().expect("8 bytes");
        u64::from_le_bytes(*field)
    };
    marked_end_in(1).max(marked_end_in(2)) > last_written_byte(segment) as u64
}

/// Returns the number of the last full page of a manager's log.
fn last_full_page(manager: &Daemon) -> usize {
    let bytes = fs::read(manager.state().join(SEGMENT)).expect("a manager has a log");
    last_written_byte(&bytes) / PAGE_BYTES - 1
}

/// Returns a page of the log whose damage loses all later changes, and no earlier one.
pub(crate) fn page_before_next_changes(manager: &Daemon) -> usize {
    write_configs(manager);
    last_full_page(manager)
}

/// Damages a page of a manager's log, repairs the log, and starts the manager again.
pub(crate) fn lose_changes_from(manager: &mut Daemon, page: usize) {
    stop_with_marked_end(manager);
    zero_page(manager, page);

    swarmd_on(manager, "repair -d").expect("it is repaired");
    manager.launch();
}

/// Stops a manager, and sets the last full page of its log to zero. Returns the damaged file.
fn damage_end_of_log(manager: &mut Daemon) -> Vec<u8> {
    stop_with_marked_end(manager);
    zero_page(manager, last_full_page(manager))
}

fn stop_with_marked_end(manager: &mut Daemon) {
    let path = manager.state().join(SEGMENT);

    // An idle log marks its end. Before that, the damage would look like a torn write.
    eventually("a durable mark at the end of the log", || {
        require(is_end_marked(&fs::read(&path).expect("a manager has a log")), "none yet")
    });
    manager.end(Signal::SIGTERM);
}

/// Returns the damaged file.
fn zero_page(manager: &Daemon, page: usize) -> Vec<u8> {
    let path = manager.state().join(SEGMENT);

    let mut bytes = fs::read(&path).expect("a manager has a log");
    bytes[page * PAGE_BYTES..(page + 1) * PAGE_BYTES].fill(0);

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
fn only_manager_without_its_log_says_so_and_so_does_a_repair() {
    let mut manager = Daemon::start();
    stop_with_marked_end(&mut manager);
    let segment = manager.state().join(SEGMENT);
    let elsewhere = manager.state().with_file_name("moved");
    fs::rename(&segment, &elsewhere).expect("a file");

    let (status, said) = ends(&mut manager.command());
    assert!(!status.success() && said.contains("is missing"), "{said}");
    assert!(swarmd_on(&manager, "repair -d").unwrap_err().contains("is missing"));

    fs::rename(&elsewhere, &segment).expect("a file");
    manager.launch();
    manager.swarmctl("node ls");
}

#[test]
fn unreadable_end_of_the_log_is_not_dropped_in_silence() {
    let mut manager = Daemon::start();
    stop_with_marked_end(&mut manager);
    let path = manager.state().join(SEGMENT);
    let mut segment = fs::read(&path).expect("a manager has a log");
    let after_end = last_written_byte(&segment) + PAGE_BYTES;
    segment[after_end] = 1;
    fs::write(&path, segment).expect("a file");

    manager.launch();

    eventually("a warning", || {
        require(manager.log().contains("dropped the unreadable end"), "none yet")
    });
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
#[ignore = "long: --include-ignored"]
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

/// Loses two of three managers, and repairs and starts the third. Returns the report of the repair too.
fn repair_last_of_three() -> (Swarm, String) {
    let mut swarm = Swarm::of(3);
    write_configs(&swarm.managers[0]);
    damage_end_of_log(&mut swarm.managers[2]);
    swarm.managers[..2].iter_mut().for_each(Daemon::kill);
    let last = &mut swarm.managers[2];

    let report = run_in_shell(last, &printed(&refusal_of(last), "swarmd repair"));
    last.launch();
    last.swarmctl("config rm first");

    (swarm, report)
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow: --features slow-tests")]
fn last_of_three_managers_is_repaired_into_a_cluster_of_its_own() {
    let (swarm, report) = repair_last_of_three();
    let last = &swarm.managers[2];
    assert!(report.contains("must stay off"), "{report}");

    run_in_shell(last, &printed(&report, "node rm"));

    assert_eq!(swarm::nodes(last).expect("it leads").len(), 1);
}

#[test]
#[ignore = "long: --include-ignored"]
fn managers_that_a_repair_has_left_out_no_longer_count() {
    let (mut swarm, _report) = repair_last_of_three();
    let last = &mut swarm.managers[2];

    let status = eventually("the advice for the old managers", || {
        let status =
            String::from_utf8_lossy(&last.run_words(&["cluster", "status"]).stdout).into_owned();
        require(status.contains("keep the server off"), &status).map(|()| status)
    });
    run_in_shell(last, &printed(&status, "node rm"));
    assert_eq!(swarm::nodes(last).expect("it leads").len(), 2);

    // The manager that is still listed has no vote, so it does not stand in the way of another repair.
    write_named_configs(last, ["fifth", "sixth", "seventh", "eighth"]);
    damage_end_of_log(last);
    swarmd_on(last, "repair --dry-run -d").expect("it is the only member");
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow: --features slow-tests")]
fn manager_that_has_lost_its_list_of_peers_is_not_taken_for_the_only_one() {
    let mut swarm = Swarm::of(3);
    write_configs(&swarm.managers[1]);
    let other_address = swarm::address(&swarm.managers[1]);
    let founder = &mut swarm.managers[0];
    damage_end_of_log(founder);
    fs::remove_file(founder.state().join("state.json")).expect("it exists");

    let error = swarmd_on(founder, "repair -d").expect_err("the log names other managers");
    assert!(error.contains("lists other managers") && error.contains("--join-addr"), "{error}");

    run_in_shell(founder, &printed(&error, "rm -r"));
    founder.launch_with(&["--join-addr", &other_address]);

    swarm.await_reachable(3);
    eventually("the last write", || swarm.managers[0].try_swarmctl("config inspect last"));
}

#[test]
fn dry_run_does_not_complete_an_interrupted_repair() {
    let mut manager = Daemon::start();
    write_configs(&manager);
    damage_end_of_log(&mut manager);
    swarmd_on(&manager, "repair -d").expect("it is repaired");

    // A crash between the two moves of a repair leaves these folders.
    let log = manager.state().join("raft");
    fs::rename(&log, manager.state().join("former-manager.1/raft.repaired")).expect("it moves");

    let error = swarmd_on(&manager, "repair --dry-run -d").expect_err("nothing is left to repair");
    assert!(error.contains("start swarmd") && !log.exists(), "{error}");

    manager.launch();
    manager.swarmctl("config inspect first");
}
