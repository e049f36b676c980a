//! All nodes are up, but the right copy of a volume is lost or in doubt.

use std::fs;

use super::{ROW, ThreeManagers};

impl ThreeManagers {
    /// Deletes the volumes of some services behind the cluster's back, while these are stopped. `afterwards` can put other
    /// files in the place of each.
    fn delete_volumes(&self, services: &[&str], afterwards: impl Fn(&str)) {
        for name in services {
            self.run(&format!("swarmctl service scale --wait {name}=0"));

            fs::remove_dir_all(self.volume_folder(name, "m3")).expect("it exists");
            afterwards(name);

            self.run(&format!("swarmctl service scale --detach {name}=1"));
        }
    }
}

#[test]
#[ignore = "long, and needs root: --include-ignored"]
fn each_remedy_for_a_missing_volume_ends_the_wait() {
    const TROUBLE: &str = "is missing on m3";
    let services = ["restored", "imported", "released"];
    let cluster = ThreeManagers::with_saved_services(&services);
    cluster.delete_volumes(&services, |_| {});

    cluster.follow("restored", TROUBLE, "volume restore");
    cluster.await_data("restored", Some(ROW));

    cluster.follow("imported", TROUBLE, "volume import");
    cluster.await_data("imported", Some(ROW));

    cluster.follow("released", TROUBLE, "volume release");
    cluster.await_data("released", None);
}

#[test]
#[ignore = "long, and needs root: --include-ignored"]
fn each_remedy_for_a_recreated_volume_ends_the_wait() {
    const TROUBLE: &str = "was deleted and recreated";
    let services = ["restored", "imported", "accepted"];
    let cluster = ThreeManagers::with_saved_services(&services);
    cluster.delete_volumes(&services, |name| {
        fs::create_dir(cluster.volume_folder(name, "m3")).expect("a folder");
    });

    cluster.follow("restored", TROUBLE, "volume restore");
    cluster.await_data("restored", Some(ROW));

    cluster.follow("imported", TROUBLE, "volume import");
    cluster.await_data("imported", Some(ROW));

    cluster.follow("accepted", TROUBLE, "volume use");
    cluster.await_data("accepted", None);
}

#[test]
#[cfg_attr(not(feature = "root-tests"), ignore = "needs root: --features root-tests")]
fn operator_chooses_between_two_copies() {
    let cluster = ThreeManagers::start();
    fs::create_dir_all(cluster.volume_folder("db", "m2")).expect("a folder");
    cluster.put_row("db", "m3");
    cluster.create("db", "--sticky require");

    cluster.follow("db", "select the right copy", "--node m3");
    cluster.await_data("db", Some(ROW));
}

#[test]
#[cfg_attr(not(feature = "root-tests"), ignore = "needs root: --features root-tests")]
fn volumes_on_two_nodes_are_moved_together() {
    let cluster = ThreeManagers::start();
    cluster.put_row("db", "m3");
    cluster.put_row("archive", "m2");
    let archive = format!("--mount source=archive,target={}", cluster.path("archive.mount"));
    cluster.create("db", &format!("--sticky require {archive}"));

    cluster.follow("db", "but volume", "volume move");
    cluster.await_data("db", Some(ROW));
}
