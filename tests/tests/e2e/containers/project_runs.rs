//! A one-off run gets the mounts and files that `up` would give its service.

use std::{fs, os::unix::fs::symlink, process::Command};

use super::project_machine::Machine;
use crate::{docker_engine::IMAGE, volume_data::assert_has};

/// Writes a checkout in which `web` mounts `./data`, and `tool` mounts nothing.
fn check_out(machine: &Machine, folder: &str, script: &str) {
    let quick = format!("image: '{IMAGE}', network_mode: none, stop_signal: SIGKILL");
    let web = format!("web: {{{quick}, volumes: [./data:/data]}}");
    let tool = format!("tool: {{{quick}, profiles: [tools]}}");

    machine
        .write(&format!("{folder}/c.yml"), &format!("{{name: shop, services: {{{web}, {tool}}}}}"));
    machine.write(&format!("{folder}/data/script"), script);
}

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs a Docker Engine: --features tests/engine")]
fn run_writes_to_the_live_data_from_a_release_folder_but_not_from_a_scratch_clone() {
    let machine = Machine::start();
    for folder in ["v1", "v2", "scratch"] {
        check_out(&machine, folder, "printf row >>/data/table");
    }
    let link = machine.folder.path().join("live");
    symlink("v1", &link).expect("a link");
    machine.run("-f live/c.yml up --detach");

    let refusal = machine.try_run("-f scratch/c.yml run --rm -T web sh /data/script");
    assert_has(&refusal.expect_err("it is refused"), "could change the live data");

    fs::remove_file(&link).expect("the link");
    symlink("v2", &link).expect("a link");
    machine.run("-f live/c.yml run --rm -T web sh /data/script");
    assert_eq!(machine.shell("web", "cat /data/table"), "row");
}

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs a Docker Engine: --features tests/engine")]
fn run_gets_the_edits_of_a_sent_folder() {
    let machine = Machine::start();
    check_out(&machine, "shop", "echo old migration");
    check_out(&machine, "releases/2", "echo next migration");
    machine.run("-f shop/c.yml up --detach --send-files");
    machine.shell("web", "printf live-rows >/data/table");

    let refusal =
        machine.try_run("-f releases/2/c.yml run --rm -T --accept mount-elsewhere web true");
    assert_has(&refusal.expect_err("it is refused"), "runs with the files of another checkout");

    machine.run("-f shop/c.yml stop");
    machine.write("shop/data/script", "echo new migration");
    assert_has(&machine.run("-f shop/c.yml run --rm -T web sh /data/script"), "new migration");

    let table = machine.run("-f shop/c.yml run --rm -T -v ./shop/data:/d:ro tool cat /d/table");
    assert_has(&table, "live-rows");
}

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs a Docker Engine: --features tests/engine")]
fn run_gets_the_live_data_through_a_link() {
    let machine = Machine::start();
    check_out(&machine, "shop", "");
    symlink("shop", machine.folder.path().join("live")).expect("a link");
    machine.run("-f shop/c.yml up --detach --send-files");
    machine.shell("web", "printf live-rows >/data/table");

    let table = machine.run("-f shop/c.yml run --rm -T -v ./live/data:/d:ro tool cat /d/table");

    assert_has(&table, "live-rows");
}

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs a Docker Engine: --features tests/engine")]
fn service_from_another_machine_gets_the_folder_that_a_run_has_filled() {
    let machine = Machine::start();
    check_out(&machine, "shop", "printf seeded >/d/table");
    check_out(&machine, "laptop", "");
    fs::remove_dir_all(machine.folder.path().join("laptop/data")).expect("the folder");

    let output = machine.run("-f shop/c.yml run --rm -T -v ./shop/data:/d tool sh /d/script");
    assert!(!output.contains("Warning"), "{output}");
    machine.run("-f laptop/c.yml -p shop up --detach --send-files");

    assert_eq!(machine.shell("web", "cat /data/table"), "seeded");
}

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs a Docker Engine: --features tests/engine")]
fn folder_of_compose_is_replaced_only_if_git_has_all_its_files() {
    let machine = Machine::start();
    for folder in ["server", "laptop"] {
        check_out(&machine, folder, "tracked");
    }
    for words in [&["init"][..], &["add", "."]] {
        let mut git = Command::new("git");
        git.args(words).current_dir(machine.folder.path().join("server"));
        assert!(git.output().expect("Git runs").status.success());
    }
    let folder = format!("project.working_dir={}/server", machine.folder.path().display());
    let labels = ["project=shop", "service=web", "config-hash=1", "oneoff=False", &folder]
        .map(|label| format!("--label com.docker.compose.{label}"))
        .join(" ");
    let data = machine.folder.path().join("server/data");
    machine.engine.docker(&format!("create {labels} -v {}:/data {IMAGE} true", data.display()));
    let up = || machine.try_run("-f laptop/c.yml up --detach --send-files");

    machine.write("server/data/table", "rows");
    assert_has(&up().expect_err("it is refused"), "under Docker Compose");

    fs::remove_file(data.join("table")).expect("the file");
    up().expect("nothing is left behind");
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn run_reads_no_outdated_copy_inside_a_sent_project_folder() {
    let machine = Machine::start();
    machine.write_services(
        "web: {<<: *quick, volumes: ['.:/app']}, tool: {<<: *quick, profiles: [t]}",
    );
    machine.write("up/table", "seed");
    machine.write("job.sh", "echo from-script");
    machine.run("up --send-files");
    machine.shell("web", "printf live-rows >/app/up/table");
    let run = |words: &str| machine.try_run(&format!("run --rm -T -v {words}"));

    assert_has(&run("./up/table:/f:ro tool cat /f").expect("a file is a part"), "live-rows");
    assert_has(&run(".:/p:ro tool cat /p/up/table").expect("it has a volume"), "live-rows");
    assert_has(&run("./job.sh:/s:ro tool sh /s").expect("it is source"), "from-script");

    // Only a recent engine can mount a folder within a volume.
    match run("./up:/p:ro tool cat /p/table") {
        Ok(output) => assert_has(&output, "live-rows"),
        Err(refusal) => assert_has(&refusal, "mount ./ itself"),
    }
}
