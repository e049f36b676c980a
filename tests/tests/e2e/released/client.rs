//! The `swarmctl` of the last release runs the daily commands against the daemons under test, as on a laptop that is
//! upgraded after its servers.

use serde_json::Value;

use super::site::{Site, Version};
use crate::{
    backup::swarmd, checks::require, containers::await_containers, daemon::eventually,
    volume_data::assert_has,
};

const PROJECT: &str = include_str!("client.yml");

#[test]
#[ignore = "needs a Docker Engine and SWARM_TEST_RELEASED: --include-ignored"]
fn released_swarmctl_runs_the_daily_commands() {
    assert!(Version::Released.program("swarmctl").exists(), "the release has been built");
    let site = Site::start(Version::UnderTest, 1);
    for role in ["admin", "viewer"] {
        site.run(Version::Released, &format!("cluster operator create {role} --role {role}"));
    }

    deploy(&site);
    list_objects(&site);
    look_as_viewer(&site);
    enter_containers(&site);
    stop_and_start(&site);
    update_and_roll_back(&site);
    back_up(&site);
    remove(&site);
}

#[track_caller]
fn run(site: &Site, line: &str) -> String {
    site.run(Version::Released, &format!("--context admin.json {line}"))
}

#[track_caller]
fn containers(site: &Site, service: &str, count: usize) -> Vec<String> {
    await_containers(site.manager(), &site.engines[0], service, count)
}

fn deploy(site: &Site) {
    site.write("compose.yml", PROJECT);
    site.write("site/page", "first page");
    site.write("app/code", "first code");
    site.write("password", "planted-secret");
    assert_has(&run(site, "up --dry-run"), "shop_web");

    run(site, "up");
    let web = containers(site, "shop_web", 1);

    assert_has(&run(site, "up"), "Keeping service shop_web");
    assert_eq!(containers(site, "shop_web", 1), web);
}

fn list_objects(site: &Site) {
    for (line, expected) in [
        ("ls", "shop"),
        ("ps", "Running"),
        ("images", "swarm-test"),
        ("volumes", "shop_rows"),
        ("port web 80", "8080"),
        ("node ls", "READY"),
        ("node inspect h0", "h0"),
        ("service ls", "1/1"),
        ("service inspect shop_db", "shop_rows"),
        ("service explain shop_db", "shop_db"),
        ("secret ls", "shop_password"),
        ("config ls", "shop_settings"),
        ("network ls", "shop_default"),
        ("volume ls", "shop_rows"),
        ("http ls", "shop.localhost"),
        ("cluster status", ""),
    ] {
        let output = run(site, line);
        assert!(output.contains(expected), "{line}: {output}");
    }

    let tasks: Value = serde_json::from_str(&run(site, "ps db --format json")).expect("JSON");
    assert_eq!(tasks[0]["status"]["state"], "RUNNING");
}

fn look_as_viewer(site: &Site) {
    for line in ["ps", "service ls", "service inspect shop_db", "service explain shop_db"] {
        let output = site.run(Version::Released, &format!("--context viewer.json {line}"));
        assert!(output.contains("shop_db"), "{line}: {output}");
    }
}

fn enter_containers(site: &Site) {
    eventually("the log of db", || {
        let log = run(site, "logs db");
        require(log.contains("db is ready"), log)
    });
    assert_eq!(run(site, "exec db cat /run/secrets/password"), "planted-secret");
    site.try_run(Version::Released, "exec db false").expect_err("it has the code of its program");

    site.write("row", "copied row");
    run(site, "cp row db:/rows/first");
    assert_has(&run(site, "run --rm db cat /rows/first"), "copied row");
}

fn stop_and_start(site: &Site) {
    run(site, "stop web");
    assert_eq!(site.engines[0].running("shop_web"), Ok(Vec::new()));

    run(site, "start web");
    let started = containers(site, "shop_web", 1);

    run(site, "restart web");
    assert_ne!(containers(site, "shop_web", 1), started);

    run(site, "scale web=2");
    containers(site, "shop_web", 2);
}

fn update_and_roll_back(site: &Site) {
    site.write("site/page", "second page");
    site.write("app/code", "second code");

    run(site, "up");
    assert_eq!(run(site, "exec db wget -qO- web/page"), "second page");
    assert_eq!(run(site, "exec db cat /app/code"), "second code");
    assert_has(&run(site, "stack history shop"), "completed");

    run(site, "stack rollback shop --wait");
    assert_eq!(run(site, "exec web cat /site/page"), "first page");
    assert_eq!(run(site, "exec db cat /app/code /rows/first"), "first codecopied row");
}

/// The daemon under test can read what the released client has written.
fn back_up(site: &Site) {
    site.write("passphrase", "secret");

    run(site, "cluster backup --volumes --require-complete --passphrase-file passphrase saved");

    let contents = swarmd(&site.path(""), "inspect --passphrase-file passphrase saved");
    assert_has(&contents.expect("it is a backup"), "shop_rows");
}

fn remove(site: &Site) {
    run(site, "down -v --yes");

    assert_eq!(run(site, "service ls -q"), "");
    assert!(!site.engines[0].docker("volume ls --quiet").contains("shop_rows"));
}
