//! A deployment would give data a second writer, or would start without its data.

use std::fs;

use super::{
    ROW, ThreeManagers,
    servers::{in_database, run_on, three_empty_servers},
};
use crate::{
    docker_engine::IMAGE,
    printed_remedy::{output_of, printed, shell_of},
    volume_data::assert_has,
};

/// The volumes of a compose file whose names do not depend on the project.
const FIXED_VOLUMES: &str = "volumes: {data: {name: data}, other: {name: other}}";

impl ThreeManagers {
    /// Returns the keys of a service whose task runs in a volume.
    fn service_in(&self, volume: &str) -> String {
        let target = self.path("mount");

        format!(
            "image: host, command: [sleep, '7298'], volumes: ['{volume}:{target}'], \
             working_dir: {target}, deploy: {{update_config: {{monitor: 1s}}}}"
        )
    }

    /// Writes the compose file of the folder `shop`. `top` has further keys of the file.
    fn write_shop(&self, services: &str, top: &str) {
        let file = format!("services: {{{services}}}\n{top}");

        fs::create_dir_all(self.path("shop")).expect("a folder");
        fs::write(self.path("shop/compose.yml"), file).expect("a file");
    }

    /// Runs a line in the folder `shop`.
    #[track_caller]
    fn run_in_shop(&self, line: &str) -> String {
        output_of(shell_of(self.operator(), line).current_dir(self.path("shop")))
    }
}

#[test]
#[cfg_attr(not(feature = "root-tests"), ignore = "needs root: --features root-tests")]
fn renamed_project_gets_the_volume_once_the_old_service_is_removed() {
    let cluster = ThreeManagers::start();
    cluster.put_row("data", "m3");
    cluster.write_shop(&format!("db: {{{}}}", cluster.service_in("data")), FIXED_VOLUMES);
    cluster.run_in_shop("swarmctl up");

    let refusal = cluster.run_in_shop("! swarmctl -p store up");
    cluster.run_in_shop(&printed(&refusal, "service rm"));

    cluster.run_in_shop("swarmctl -p store up");
    cluster.await_data("store_db", Some(ROW));
}

#[test]
#[ignore = "long, and needs root: --include-ignored"]
fn volume_passes_to_another_service_once_the_old_writer_is_scaled_to_zero() {
    let cluster = ThreeManagers::start();
    let in_data = cluster.service_in("data");
    let in_other = cluster.service_in("other");
    cluster.put_row("data", "m3");
    cluster.write_shop(&format!("old: {{{in_data}}}"), FIXED_VOLUMES);
    cluster.run_in_shop("swarmctl up");

    // The dependency delays the update that takes the volume from `old`.
    let services = format!("new: {{{in_data}}}, old: {{{in_other}, depends_on: [new]}}");
    cluster.write_shop(&services, FIXED_VOLUMES);
    let refusal = cluster.run_in_shop("! swarmctl up");
    cluster.run_in_shop(&printed(&refusal, "service scale"));

    cluster.run_in_shop("swarmctl up --leave-data old");
    cluster.await_data("shop_new", Some(ROW));
    cluster.operator().await_replicas("shop_old", "1/1");
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn renamed_folder_is_deployed_with_its_files_once_the_old_project_is_down() {
    let servers = three_empty_servers();
    let server = &servers[2];
    let keys = "network_mode: none, stop_signal: SIGKILL, deploy: {update_config: {monitor: 1s}}";
    let database = format!("{{image: '{IMAGE}', volumes: [./files:/files], {keys}}}");
    server.write("store/compose.yml", &format!("services: {{db: {database}}}"));
    server.write("store/files/rows", "row");
    run_on(server, "cd store && swarmctl up");

    server.rename("store", "shop");
    let refusal = run_on(server, "cd shop && ! swarmctl up");
    assert_has(&refusal, "still writes to its files");
    run_on(server, &format!("cd shop && {}", printed(&refusal, " down")));

    run_on(server, "cd shop && swarmctl up");
    assert_eq!(in_database(&servers, "cat /files/rows"), "row");
    assert_eq!(server.engine.running("store_db"), Ok(Vec::new()));
}

#[test]
#[ignore = "long, and needs root: --include-ignored"]
fn import_on_the_node_of_the_task_fills_an_empty_external_volume() {
    let (cluster, import) = with_empty_external_volume();

    cluster.run(&import.replace("NODE", "m3"));

    cluster.await_data("shop_db", Some(ROW));
}

#[test]
#[ignore = "long, and needs root: --include-ignored"]
fn import_of_an_external_volume_on_another_node_says_how_the_task_gets_there() {
    let (cluster, import) = with_empty_external_volume();

    let report = cluster.run(&import.replace("NODE", "m2"));
    cluster.run(&printed(&report, "volume use"));

    cluster.await_data("shop_db", Some(ROW));
}

/// Deploys a stack whose task starts on `m3` with an empty external volume. Also returns the printed import, with its `FILE`
/// filled in.
fn with_empty_external_volume() -> (ThreeManagers, String) {
    let cluster = ThreeManagers::with_saved_services(&["saved"]);
    let database = format!("db: {{{}}}", cluster.service_in("data"));
    cluster.write_shop(&database, "volumes: {data: {external: true}}");

    cluster.run("swarmctl node pause m1 && swarmctl node pause m2");
    let warning =
        cluster.run_in_shop("swarmctl stack deploy -c compose.yml shop --accept volume-empty");
    cluster.await_data("shop_db", None);
    cluster.run("swarmctl node activate m1 && swarmctl node activate m2");

    let import = printed(&warning, "volume import").replace("FILE", &cluster.path("saved"));
    (cluster, import)
}
