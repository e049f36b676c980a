//! A path that had data starts on the same data, or waits.

use std::process::Command;

use super::{beside, project_machine::Machine};
use crate::{
    daemon::{Daemon, Place, eventually},
    docker_engine::{Engine, IMAGE},
    swarm::{Swarm, address},
    volume_data::assert_has,
    volumes::await_output,
    workloads::shell,
};

const BACKUP: &str =
    "cluster backup --volumes --stop --require-complete --passphrase-file pass saved";
const PROTECTED: &str = "name: shop\nx-swarm: {protect: true}";

/// Writes the compose file of a folder. Each service has only these further keys, and `top` has those of the file.
fn write_file(machine: &Machine, folder: &str, services: &[(&str, &str)], top: &str) {
    let quick = "restart: always, network_mode: none, stop_signal: SIGKILL, deploy: {update_config: {monitor: 1s}}";

    let mut lines = vec!["services:".to_owned()];
    for (name, keys) in services {
        lines.push(format!("  {name}: {{image: '{IMAGE}', {quick}, {keys}}}"));
    }
    lines.push(top.to_owned());
    machine.write(&format!("{folder}/c.yml"), &lines.join("\n"));
}

/// Writes a project whose service `db` mounts `./data`, as a clone of its repository has it.
fn clone_into(machine: &Machine, folder: &str, top: &str) {
    write_file(machine, folder, &[("db", "volumes: [./data:/data]")], top);
    machine.write(&format!("{folder}/data/.gitkeep"), "");
}

fn deploy_with_rows(up: &str, top: &str) -> Machine {
    let machine = Machine::start();
    machine.write("pass", "secret");
    clone_into(&machine, "shop", top);

    machine.run(&format!("-f shop/c.yml {up}"));
    machine.shell("db", "printf rows >/data/table");
    machine
}

fn run_in_folder(machine: &Machine, script: &str) {
    let status =
        Command::new("sh").args(["-ec", script]).current_dir(machine.folder.path()).status();
    assert!(status.expect("a shell").success(), "{script}");
}

#[track_caller]
fn refusal(machine: &Machine, line: &str) -> String {
    machine.try_run(line).expect_err("it is refused")
}

/// Returns the first `volume use` in a text.
#[track_caller]
fn printed_choice(text: &str) -> &str {
    let mut commands = text.split('`').filter_map(|quoted| quoted.strip_prefix("swarmctl "));
    commands.find(|command| command.starts_with("volume use")).expect("a remedy")
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn fresh_clone_gets_no_backup_and_no_start_until_an_admin_accepts_it() {
    let machine = deploy_with_rows("up", PROTECTED);
    machine.run("-p shop restart");
    machine.rename("shop", "shop.old");
    clone_into(&machine, "shop", PROTECTED);

    assert_has(&refusal(&machine, "-f shop/c.yml up"), "--leave-data");
    assert_has(&refusal(&machine, BACKUP), "was replaced since its tasks started");
    assert_eq!(machine.shell("db", "cat /data/table"), "rows");

    machine.engine.crash(&machine.container("db"));
    await_output(&machine.manager, "service ps --no-trunc shop_db", "replaced by an empty one");

    machine.run(printed_choice(&machine.run("service ps --no-trunc shop_db")));
    assert_eq!(machine.shell("db", "busybox ls -A /data"), ".gitkeep");
    assert!(!machine.run("-f shop/c.yml up").contains("Warning"));
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn folder_that_was_restored_by_hand_starts_with_a_remark() {
    let machine = deploy_with_rows("up", PROTECTED);
    machine.run("-p shop stop");
    run_in_folder(&machine, "mv shop/data old; cp -a old shop/data");

    assert_has(&machine.run("-f shop/c.yml up"), "was replaced since its last task started");

    assert_eq!(machine.shell("db", "cat /data/table"), "rows");
}

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs a Docker Engine: --features tests/engine")]
fn folder_that_no_task_has_had_is_no_loss() {
    let machine = Machine::start();
    write_file(
        &machine,
        "shop",
        &[("db", "volumes: [./data:/data]"), ("tool", "command: 'true'")],
        PROTECTED,
    );

    machine.run("-f shop/c.yml create db");

    assert!(!machine.run("-f shop/c.yml up db").contains("may lack its data"));
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn run_starts_without_a_deleted_folder_only_if_asked() {
    let machine = deploy_with_rows("up", "name: shop");
    machine.run("-f shop/c.yml down");
    run_in_folder(&machine, "rm -r shop/data");

    assert_has(&refusal(&machine, "-f shop/c.yml run --rm -T db true"), "was deleted or replaced");

    machine.run("-f shop/c.yml run --rm -T --leave-data db db true");
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn up_in_a_copy_of_a_stopped_project_asks_which_data_is_meant() {
    let machine = deploy_with_rows("up", "name: shop");
    machine.run("-p shop stop");
    run_in_folder(&machine, "cp -a shop copy; printf +copy >>copy/data/table");

    assert_has(&refusal(&machine, "-f copy/c.yml up"), "this folder has a copy of ./data");

    machine.run("-f copy/c.yml up --reset-mounts");
    assert_eq!(machine.shell("db", "cat /data/table"), "rows+copy");
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn new_name_in_a_fresh_clone_is_recognised_by_its_remote() {
    let machine = deploy_with_rows("up", PROTECTED);
    let add_remote = |folder: &str| {
        run_in_folder(
            &machine,
            &format!("cd {folder}; git init -q; git remote add origin git@git.example:us/shop"),
        );
    };
    add_remote("shop");
    machine.run("-f shop/c.yml up");
    machine.run("-f shop/c.yml down");

    clone_into(&machine, "clone", "name: store");
    add_remote("clone");

    assert_has(&refusal(&machine, "-f clone/c.yml up"), "write `name: shop`");
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn new_mount_from_another_machine_shares_the_data_around_it() {
    let machine = deploy_with_rows("up", "name: shop");
    machine.shell("db", "busybox mkdir /data/db; printf live >/data/db/table");
    let services = [("db", "volumes: [./data:/data]"), ("saver", "volumes: [./data/db:/saved:ro]")];
    write_file(&machine, "ci", &services, "name: shop");

    machine.run("-f ci/c.yml up --send-files");

    assert_eq!(machine.shell("saver", "cat /saved/table"), "live");
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn service_of_an_inactive_profile_shares_its_folder() {
    let machine = Machine::start();
    let services = [
        ("web", "volumes: [./certs:/certs:ro]"),
        ("certbot", "profiles: [tools], volumes: [./certs:/out]"),
    ];
    write_file(&machine, "shop", &services, "name: shop");
    machine.write("shop/certs/.gitkeep", "");
    machine.run("-f shop/c.yml up --send-files");

    machine.run("-f shop/c.yml run --rm -T certbot busybox cp /bin/busybox /out/certificate");

    assert_eq!(machine.shell("web", "busybox ls /certs"), "certificate");
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn renamed_folder_within_a_sent_one_stops_and_stays_listed() {
    let machine = Machine::start();
    let write = |folder: &str| {
        let services =
            [("app", "volumes: [.:/code]"), ("db", &*format!("volumes: [{folder}:/data]"))];
        write_file(&machine, "shop", &services, PROTECTED);
    };
    write("./data/db");
    machine.run("-f shop/c.yml up --send-files");
    machine.shell("db", "printf rows >/data/table");

    write("./pgdata");
    assert_has(&refusal(&machine, "-f shop/c.yml up --send-files"), "no longer has its data");

    machine.run("-f shop/c.yml up --send-files --leave-data db");
    assert_has(&machine.run("-p shop volumes"), "the earlier data of /data is left behind");
}

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs a Docker Engine: --features tests/engine")]
fn volumes_says_which_paths_are_data() {
    let machine = Machine::start();
    write_file(&machine, "shop", &[("app", "volumes: [.:/code]")], "name: shop");
    machine.run("-f shop/c.yml up --send-files");

    machine.shell("app", "busybox mkdir /code/uploads; printf photo >/code/uploads/cat");

    let listing = machine.run("-p shop volumes");
    assert_has(&listing, "uploads in shop_");
    assert_has(&listing, "is data, because tasks have filled it");
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn restart_sends_files_only_from_the_checkout_that_has_deployed_them() {
    let machine = Machine::start();
    for (folder, page) in [("stale", "old"), ("shop", "new")] {
        write_file(&machine, folder, &[("web", "volumes: [./page:/page:ro]")], "name: shop");
        machine.write(&format!("{folder}/page"), page);
    }
    machine.run("-f shop/c.yml up --send-files");

    assert_has(&machine.run("-f stale/c.yml restart"), "no files are sent");
    assert_eq!(machine.shell("web", "cat /page"), "new");

    machine.write("shop/page", "newer");
    assert_has(&machine.run("-f shop/c.yml restart"), "Replacing /page in shop_web");
    assert_eq!(machine.shell("web", "cat /page"), "newer");
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn up_on_a_new_manager_finds_the_restored_volume_of_a_folder() {
    let old = deploy_with_rows("up --send-files", "name: shop");
    old.run(BACKUP);
    let machine = Machine { folder: old.folder, ..Machine::start() };
    machine.run("volume restore --passphrase-file pass saved");

    machine.run("-f shop/c.yml up");

    assert_eq!(machine.shell("db", "cat /data/table"), "rows");
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn pre_start_hook_sees_the_volumes_of_the_image() {
    let machine = Machine::start();
    let image = "127.0.0.1:1/with-volume:1";
    machine.engine.import(image, "VOLUME /data");

    for (hook, expected) in [("first", "first"), ("second", "firstsecond")] {
        machine.write_services(&format!(
            "db: {{<<: *quick, image: '{image}', command: sleep 1000, network_mode: none, \
             pre_start: [{{command: [sh, -c, 'printf {hook} >>/data/log']}}]}}"
        ));
        machine.run("up");

        assert_eq!(machine.shell("db", "cat /data/log"), expected);
    }
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn restored_manager_finds_the_folder_that_has_moved_since_its_backup() {
    let engine = Engine::isolated();
    let target = Engine::isolated();
    let mut swarm = Swarm::on(vec![beside(&engine, "m1")]);
    let _worker = swarm.worker(beside(&target, "w1"));
    let folder = tempfile::tempdir().expect("a folder");
    let mut machine = Machine { manager: swarm.managers.remove(0), engine, folder };
    let on_worker = |script: &str| {
        eventually("a container", || {
            target.try_shell(&target.running("shop_db")?.pop().ok_or_else(String::new)?, script)
        })
    };

    machine.write("pass", "secret");
    clone_into(&machine, "shop", "name: shop");
    machine.run("-f shop/c.yml up");
    machine.shell("db", "printf rows >/data/table");
    machine.run(BACKUP);

    write_file(&machine, "report", &[("reader", "volumes: [../shop/data:/data:ro]")], "");
    machine.run("-f report/c.yml up");
    assert_has(
        &refusal(&machine, "node drain m1 --move-volumes --wait"),
        "report_reader of another project",
    );
    machine.run("-f report/c.yml down");

    machine.run("node drain m1 --move-volumes --wait");
    on_worker("printf +later >>/data/table; touch /before-restore");
    restore_manager(&mut machine);

    assert_eq!(on_worker("! test -e /before-restore && cat /data/table"), "rows+later");
    assert_eq!(machine.engine.running("shop_db"), Ok(Vec::new()));
}

/// Replaces the state of the manager by that in the backup. It keeps its address.
fn restore_manager(machine: &mut Machine) {
    let place = Place { address: address(&machine.manager), ..beside(&machine.engine, "m1") };
    machine.manager.kill();
    machine.manager = Daemon::at(place);

    let state = machine.manager.state();

    let folder = machine.folder.path().display();
    shell(
        &machine.manager,
        &format!("cd {folder}; swarmd restore -d {} --passphrase-file pass saved", state.display()),
    );
    machine.manager.launch();
}
