//! The volume that an image declares has data which neither an archive nor the running task has.

use nix::pty::openpty;

use super::servers::{
    await_explanation, in_database, run_on, shell_on, three_empty_servers, write_database,
};
use crate::{
    containers::project_machine::Machine,
    printed_remedy::{output_of, printed},
    volume_data::assert_has,
};

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs a Docker Engine: --features tests/engine")]
fn advised_exports_have_the_data_in_the_volume_of_an_image() {
    let servers = three_empty_servers();
    let [operator, _, home] = &servers;
    home.engine.import("database", "VOLUME /data/inner");
    deploy_database(operator, "data:/data");
    in_database(&servers, "printf row >/data/inner/rows");

    export_of_the_outer_volume_is_completed(operator);
    volume_that_an_update_has_hidden_is_read(operator);
}

fn export_of_the_outer_volume_is_completed(operator: &Machine) {
    let warning = operator.run("volume export shop_data -o outer.tar");
    assert_has(&warning, "the archive lacks /data/inner");

    assert_eq!(exported_rows(operator, &printed(&warning, "volume export"), "inner.tar"), "row");
}

fn volume_that_an_update_has_hidden_is_read(operator: &Machine) {
    deploy_database(operator, "data:/data/inner");

    let text = await_explanation(operator, "volume export");
    assert_has(&text, "/data/inner no longer has the data");

    assert_eq!(exported_rows(operator, &printed(&text, "volume export"), "hidden.tar"), "row");
}

fn deploy_database(operator: &Machine, mount: &str) {
    let keys = format!("image: database, network_mode: none, volumes: ['{mount}']");

    write_database(operator, "m3", &keys);
    operator.run("up --resolve-image never --leave-data db");
}

/// Runs a printed export, and returns the file `rows` of its archive. The export runs on a terminal, as it does for an operator,
/// because `swarmctl` writes no archive there.
#[track_caller]
fn exported_rows(operator: &Machine, export: &str, archive: &str) -> String {
    let terminal = openpty(None, None).expect("a terminal");
    output_of(shell_on(operator, &export.replace("FILE", archive)).stdout(terminal.slave));

    run_on(operator, &format!("tar --extract --to-stdout --file {archive} --wildcards '*rows'"))
}
