//! The manager that has the data is dead.

use std::fs;

use super::{ROW, ThreeManagers};
use crate::{
    backup::swarmd,
    daemon::{Daemon, Place},
    printed_remedy::{find_printed, printed},
    swarm,
    volume_data::assert_has,
};

#[test]
#[ignore = "long, and needs root: --include-ignored"]
fn each_remedy_for_data_on_a_dead_server_ends_the_wait() {
    const TROUBLE: &str = "start that node";
    let mut cluster = ThreeManagers::with_saved_services(&["restored", "imported", "released"]);
    cluster.kill_third();

    cluster.follow("restored", TROUBLE, "volume restore");
    cluster.await_data("restored", Some(ROW));

    cluster.follow("imported", TROUBLE, "volume import");
    cluster.await_data("imported", Some(ROW));

    cluster.follow("released", TROUBLE, "volume release");
    cluster.await_data("released", None);
}

#[test]
#[ignore = "long, and needs root: --include-ignored"]
fn restore_says_how_to_remove_the_dead_server_and_its_remedies_then_work() {
    const TROUBLE: &str = "join its machine again";
    let mut cluster = ThreeManagers::with_saved_services(&["restored", "imported", "released"]);
    cluster.kill_third();

    let restore = "swarmctl volume restore --passphrase-file PATH BACKUP restored";
    let refusal = cluster.run(&format!("! {restore}"));
    cluster.run(&printed(&refusal, "node rm"));

    cluster.follow("restored", TROUBLE, "volume restore");
    cluster.await_data("restored", Some(ROW));

    cluster.follow("imported", TROUBLE, "volume import");
    cluster.await_data("imported", Some(ROW));

    cluster.follow("released", TROUBLE, "volume release");
    cluster.await_data("released", None);
}

#[test]
#[ignore = "long, and needs root: --include-ignored"]
fn each_remedy_for_a_singleton_on_a_dead_server_replaces_it() {
    const TROUBLE: &str = "may still run on m3";
    let mut cluster = ThreeManagers::start();
    for name in ["first", "second"] {
        cluster.put_row(name, "m3");
        cluster.create(name, "--singleton --sticky prefer");
        cluster.await_data(name, Some(ROW));
    }
    cluster.kill_third();

    cluster.follow("first", TROUBLE, "task rm");
    cluster.await_data("first", None);

    cluster.follow("second", TROUBLE, "node rm");
    cluster.await_data("second", None);
}

#[test]
#[cfg_attr(not(feature = "root-tests"), ignore = "needs root: --features root-tests")]
fn new_volume_is_not_sent_to_the_dead_server() {
    let mut cluster = ThreeManagers::start();
    cluster.kill_third();
    cluster.put_row("found", "m2");
    cluster.create("found", "--sticky require");
    cluster.create("new", "--sticky require");

    let text = cluster.await_explanation("new", "may exist on m3", "volume release");
    assert_eq!(find_printed(&text, "volume use"), None);

    cluster.follow("new", "may exist on m3", "volume release");
    cluster.await_data("new", None);

    cluster.follow("found", "was found on m2", "volume use");
    cluster.await_data("found", Some(ROW));
}

/// The service `metrics` stands for the monitoring example, which starts without its data.
#[test]
#[ignore = "long, and needs root: --include-ignored"]
fn steps_that_a_restore_prints_rebuild_the_cluster() {
    let mut cluster = ThreeManagers::start();
    for (name, sticky) in [("db", "require"), ("metrics", "prefer")] {
        cluster.put_row(name, "m3");
        cluster.create(name, &format!("--sticky {sticky}"));
        cluster.await_data(name, Some(ROW));
    }
    cluster.back_up();

    let address = swarm::address(cluster.operator());
    cluster.swarm.managers.iter_mut().for_each(Daemon::kill);
    let mut restored = Daemon::at(Place { address, ..Place::here("m1") });
    let line = format!(
        "restore -d {} --passphrase-file {} {}",
        restored.state().display(),
        cluster.path("passphrase"),
        cluster.path("backup")
    );
    let steps = swarmd(cluster.folder.path(), &line).expect("it is restored");
    restored.launch();
    cluster.swarm.managers.insert(0, restored);

    for lost in ["m2", "m3"] {
        cluster.run(&format!("{} {lost}", printed(&steps, "node rm")));
    }
    cluster.await_data("metrics", None);

    let report = cluster.run(&printed(&steps, "volume restore"));
    cluster.await_data("db", Some(ROW));

    assert_has(&report, "has new data");
    cluster.run(&printed(&report, "--replace"));
    cluster.await_data("metrics", Some(ROW));
}

#[test]
#[ignore = "long, and needs root: --include-ignored"]
fn replica_on_a_dead_server_gets_its_own_data_back_and_leaves_that_of_the_other() {
    const TROUBLE: &str = "start that node";
    const OTHER_ROW: &str = "other row\n";
    let services = ["restored", "imported"];
    let mut cluster = ThreeManagers::start();

    // The first replica of each service has its data on `m2`, and the second on `m3`.
    cluster.run("swarmctl node pause m1");
    for name in services {
        cluster.put_row(name, "m2");
        cluster.create(name, "--sticky require --replicas-max-per-node 1");
        cluster.await_data(name, Some(ROW));

        cluster.run(&format!("swarmctl service scale {name}=2"));
        cluster.await_data_in_slot(name, 2, None);
        fs::write(cluster.volume_folder(name, "m3").join("rows"), OTHER_ROW).expect("a file");
        cluster.run(&format!("swarmctl volume export {name} --node m3 -o {}", cluster.path(name)));
    }
    cluster.run("swarmctl node activate m1");
    cluster.back_up();
    cluster.kill_third();

    cluster.follow("restored", TROUBLE, "volume restore");
    cluster.follow("imported", TROUBLE, "volume import");

    for name in services {
        cluster.await_data_in_slot(name, 2, Some(OTHER_ROW));
        cluster.await_data(name, Some(ROW));
    }
}
