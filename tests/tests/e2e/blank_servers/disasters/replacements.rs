//! `node replace`, with all kinds of services on the dead server.

use super::site::{Site, UP};
use crate::{daemon::eventually, printed_remedy::printed, volume_data::assert_has};

/// Deployed from the laptop. Only `b` has the label at first.
const SHOP: &str = "
x-on-ssd: &on-ssd {placement: {constraints: [node.labels.disk==ssd]}, update_config: {monitor: 1s}}
services:
  db: {IDLE, deploy: *on-ssd, volumes: ['data:/data', './uploads:/uploads']}
  web: {IDLE, deploy: *on-ssd, volumes: ['./site:/site:ro']}
  cron: {IDLE, deploy: *on-ssd, x-swarm: {singleton: true}}
volumes: {data: {}}
";

/// Deployed on `b`, as are the next two.
const WIKI: &str = "services: {app: {IDLE, volumes: ['./pages:/pages']}}";

/// It is pinned because of its port, and has no data that it could follow.
const RELAY: &str = "services: {app: {IDLE, ports: ['127.0.0.1:8025:25']}}";

const DOCS: &str = "services: {app: {IDLE, volumes: ['./html:/html:ro']}}";

const REPLACE: &str = "swarmctl node replace b root@d --yes";

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn manager_is_replaced_with_all_that_it_ran_although_the_command_is_killed() {
    let mut site = Site::start(&["a", "b", "c"], &["d"]);
    site.run("swarmctl node update b --label-add disk=ssd");
    site.run("mkdir site uploads; echo page >site/index.html; echo logo >uploads/logo");
    site.deploy(SHOP);
    site.deploy_on("b", "wiki", "mkdir pages", WIKI);
    site.deploy_on("b", "relay", "true", RELAY);
    site.in_task("shop_db", "echo row >/data/rows; echo photo >/uploads/photo");
    site.in_task("wiki_app", "echo text >/pages/home");
    site.init_backups();

    refuse_while_the_server_answers(&mut site);
    assert_has(&site.refused("swarmctl node replace b --yes"), "matches node.labels.disk==ssd");
    assert_has(&site.refused("swarmctl node replace b root@d"), "nothing was changed: add --yes");
    site.await_nodes(&["a manager ready", "b manager down disk=ssd", "c manager ready"]);

    for words in ["installing swarmd", "joining at", "has begun", "Removed the node"] {
        site.kill_after(REPLACE, words);
    }
    assert_has(&site.operate(REPLACE), "b is replaced, and its services run");

    site.await_nodes(&["a manager ready", "c manager ready", "d manager ready disk=ssd"]);
    assert_eq!(site.in_task("shop_db", "busybox cat /data/rows /uploads/*"), "row\nlogo\nphoto\n");
    assert_eq!(site.in_task("shop_web", "busybox cat /site/index.html"), "page\n");
    assert_eq!(site.in_task("wiki_app", "busybox cat /pages/home"), "text\n");
    site.in_task("shop_cron", "true");
    site.in_task("relay_app", "true");
    assert_has(&site.run("swarmctl context ls"), "root@a, root@c, root@d\n");

    site.operate(UP);
    site.operate("swarmctl backup run");
    assert_eq!(site.in_task("shop_db", "busybox cat /data/rows"), "row\n");
}

fn refuse_while_the_server_answers(site: &mut Site) {
    assert_has(&site.refused(REPLACE), "`swarmctl node drain b --move-volumes`");

    site.run("ssh root@b systemctl stop swarmd");
    site.await_down("b");
    assert_has(&site.refused(REPLACE), "the server of b still answers at root@b");

    // Without a saved context, only the leader can find that out.
    let refusal = site.refused("ssh root@a swarmctl node replace b --yes");
    assert_has(&refusal, &format!("still answers at {}", site.address_of("b")));

    site.power_off("b");
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn remaining_nodes_take_over_and_all_that_is_missing_is_named() {
    let mut site = Site::start(&["a", "b", "c"], &[]);
    site.deploy_on("b", "wiki", "mkdir pages", WIKI);
    site.deploy_on("b", "docs", "mkdir html; echo page >html/index.html", DOCS);
    site.in_task("wiki_app", "echo text >/pages/home");
    site.init_backups();

    site.run(
        "swarmctl backup update --saved-elsewhere-add cache
        swarmctl node pause a; swarmctl node pause c
        swarmctl service create --name cache --wait --sticky require --mount source=cache,target=/cache \
            busybox:1 /bin/busybox sleep 10000
        swarmctl service create --name metrics --wait --sticky prefer --mount source=metrics,target=/data \
            busybox:1 /bin/busybox sleep 10000
        swarmctl node activate a; swarmctl node activate c",
    );
    site.power_off("b");
    site.await_down("b");

    eventually("a start without the data", || {
        site.try_run("swarmctl cluster status --format json | grep data_left_behind")
    });

    let replace = printed(&site.refused("swarmctl cluster status"), "node replace") + " --yes";
    let refusal = site.refused(&replace);
    assert_has(&refusal, "nothing was changed. no snapshot has volume cache of b");
    assert_has(&refusal, "add --accept volume-empty");
    site.await_nodes(&["a manager ready", "b manager down", "c manager ready"]);

    let report = site.refused(&format!("{replace} --accept volume-empty"));
    eprintln!("{report}");
    assert_has(&report, "cannot start without /srv/docs/html");
    assert_has(&report, "`swarmctl restore --at TIME` goes back");
    assert_has(&report, "two managers remain");
    assert_has(&report, "b is replaced, but not all of its services run: service docs_app");
    assert_has(&site.refused(&replace), "not all of its services run: service docs_app");

    site.await_nodes(&["a manager ready", "c manager ready"]);
    assert_eq!(site.in_task("wiki_app", "busybox cat /pages/home"), "text\n");
    site.in_task("cache", "true");

    site.power_off("c");
    let without_leader = eventually("the loss of the leader", || {
        let refusal = site.refused("swarmctl node replace c --yes");
        if refusal.contains("is up") { Err(refusal) } else { Ok(refusal) }
    });
    assert_has(&without_leader, "`swarmctl cluster init --force-new-cluster`");

    site.run("swarmctl --context ssh://root@a cluster init --force-new-cluster");
    site.await_down("c");

    // The exit code depends on whether `c` had the service that lacks its path.
    let report = site.try_run("swarmctl node replace c --yes --accept volume-empty");
    assert_has(&report.unwrap_or_else(|report| report), "c is replaced");
    site.await_nodes(&["a manager ready"]);
    assert_eq!(site.in_task("wiki_app", "busybox cat /pages/home"), "text\n");
}
