//! `cluster rebuild`, after the loss of all managers.

use std::collections::BTreeSet;

use super::site::Site;
use crate::{
    blank_servers::machines::number_of,
    daemon::eventually,
    http_routes::{HttpsPage, https_get},
    network::within,
    printed_remedy::printed,
    routers::https::Pebble,
    volume_data::assert_has,
};

const HOST: &str = "shop.example.com";

const DATABASE: &str = "
services:
  db: {IDLE, volumes: ['data:/data'], deploy: {update_config: {monitor: 1s}}}
volumes: {data: {}}
";

const SHOP: &str = "
services:
  db:
    {IDLE, volumes: ['data:/data'], deploy: {placement: {constraints: [node.labels.disk==ssd]}}}
  mail:
    {IDLE, volumes: ['mail:/mail'], deploy: {placement: {constraints: [node.hostname==c]}}}
  web:
    image: busybox:1
    command: /bin/busybox httpd -f -h /site
    stop_signal: SIGKILL
    restart: always
    volumes: ['./site:/site:ro']
    deploy: {replicas: 3}
    x-swarm: {http: shop.example.com}
volumes: {data: {}, mail: {}}
";

/// Deployed on a manager, which then has its folder.
const WIKI: &str = "services: {app: {IDLE, volumes: ['./pages:/pages']}}";

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs a Docker Engine: --features engine")]
fn only_server_is_rebuilt_from_the_recovery_file_once_it_is_off() {
    const REBUILD: &str = "swarmctl cluster rebuild recovery.json root@d --yes";
    let mut site = Site::start(&["a"], &["d"]);
    site.deploy(DATABASE);
    site.in_task("shop_db", "echo row >/data/rows");
    site.init_backups();

    assert_has(&site.refused(REBUILD), "a manager of this cluster still answers");
    site.power_off("a");

    site.kill_after(REBUILD, "has begun");
    assert_has(&site.operate(REBUILD), "the context prod leads to it");

    site.await_nodes(&["d manager ready"]);
    assert_eq!(site.in_task("shop_db", "busybox cat /data/rows"), "row\n");
    assert_has(&site.refused(REBUILD), "root@d: it is a manager of a cluster");
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn unsaved_volume_of_the_restored_manager_can_be_given_up() {
    const REBUILD: &str = "swarmctl cluster rebuild recovery.json root@d --yes";
    let mut site = Site::start(&["a"], &["d"]);
    site.init_backups();
    site.run("swarmctl backup update --saved-elsewhere-add shop_data");
    site.deploy(DATABASE);
    site.in_task("shop_db", "echo row >/data/rows");
    site.operate("swarmctl backup run");
    site.power_off("a");

    let refusal = site.refused(REBUILD);
    assert_has(&refusal, "no snapshot has volume shop_data");
    assert_has(&refusal, "--accept volume-empty");

    site.operate(&format!("{REBUILD} --accept volume-empty"));
    assert_eq!(site.in_task("shop_db", "busybox ls /data"), "");
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn repeated_rebuild_still_misses_a_path_that_no_backup_has() {
    const REBUILD: &str = "swarmctl cluster rebuild recovery.json root@d root@e --yes";
    let mut site = Site::start(&["a", "b"], &["d", "e"]);
    site.run("swarmctl node promote b");
    site.await_nodes(&["a manager ready", "b manager ready"]);
    let films = "services: {app: {IDLE, volumes: ['/srv/media:/media']}}";
    site.deploy_on("b", "films", "mkdir /srv/media", films);
    site.deploy_on("b", "wiki", "mkdir pages", WIKI);
    site.init_backups();
    ["a", "b"].into_iter().for_each(|server| site.power_off(server));

    let first_refusal = site.refused(REBUILD);
    eprintln!("{first_refusal}");
    assert_has(&first_refusal, "not saved, so its service may start without data");
    assert_has(&first_refusal, "./pages  b ");
    assert_eq!(first_refusal.matches("root@e: uploading").count(), 1);

    for refusal in [first_refusal, site.refused(REBUILD)] {
        assert_has(&refusal, "--accept volume-empty");
    }
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn three_servers_are_rebuilt_with_https_and_data_although_the_command_is_killed() {
    const REBUILD: &str = "swarmctl cluster rebuild recovery.json root@d root@e root@f --use --yes";
    let mut site = Site::start(&["a", "b", "c"], &["d", "e", "f"]);
    site.run("swarmctl node update b --label-add disk=ssd; swarmctl cluster update --autolock");
    site.run("mkdir site; echo page >site/index.html");
    site.deploy(SHOP);
    site.deploy_on("a", "wiki", "mkdir pages", WIKI);
    site.deploy_on("b", "blog", "mkdir pages", WIKI);
    site.in_task("blog_app", "echo post >/pages/home");
    site.in_task("shop_db", "echo row >/data/rows");
    site.in_task("shop_mail", "echo letter >/mail/inbox");
    site.in_task("wiki_app", "echo text >/pages/home");
    let (root, certificate) = obtain_certificate(&site);
    site.init_backups();

    // Only the recovery file is left.
    ["a", "b", "c"].into_iter().for_each(|server| site.power_off(server));
    site.run("rm -r $XDG_CONFIG_HOME/swarmctl site compose.yaml");
    site.run("ssh root@d hostname c; ssh root@e hostname b; ssh root@f hostname a");

    for words in
        ["installing swarmd", "restoring the state", "joining at", "takes the place", "has begun"]
    {
        site.kill_after(REBUILD, words);
    }
    let report = site.operate(REBUILD);

    site.await_nodes(&["a manager ready", "b manager ready disk=ssd", "c manager ready"]);
    assert_eq!(site.in_task("shop_db", "busybox cat /data/rows"), "row\n");
    assert_eq!(site.in_task("shop_mail", "busybox cat /mail/inbox"), "letter\n");
    assert_eq!(site.run("ssh root@f cat /srv/wiki/pages/home"), "text\n");
    assert_eq!(site.in_task("wiki_app", "busybox cat /pages/home"), "text\n");
    assert_eq!(site.run("ssh root@e cat /srv/blog/pages/home"), "post\n");
    for server in ["d", "e", "f"] {
        assert_eq!(await_page(&site, server, &root).certificate, certificate);
    }
    await_spread_replicas(&site);

    assert_has(&site.run(&printed(&report, "unlock-key")), "SWMKEY");
    site.refused("swarmctl backup run");
    site.operate(&format!("{} --yes; swarmctl backup run", printed(&report, "take-over")));
}

/// Returns the root of the authority, and the certificate that it has issued. The authority is gone afterwards.
fn obtain_certificate(site: &Site) -> (String, Vec<u8>) {
    let _authority = Pebble::start(&site.network, &site.path("shop"));
    let root = eventually("the authority", || {
        site.try_run("curl -ksSf --noproxy '*' https://127.0.0.1:15000/roots/0")
    });

    let laptop = site.address_of("laptop");
    site.run(&format!(
        "swarmctl cluster update --acme https://{laptop}:14000/dir --acme-ca own.crt"
    ));
    let certificate = await_page(site, "a", &root).certificate;
    (root, certificate)
}

fn await_page(site: &Site, server: &str, root: &str) -> HttpsPage {
    let laptop = site.network.file(number_of("laptop"));
    let address = site.address_of(server);

    eventually("a trusted page", || within(&laptop, || https_get(&address, 443, HOST, root)))
}

fn await_spread_replicas(site: &Site) {
    eventually("a replica on each node", || {
        let tasks = site.json("service ps shop_web")?;
        let all = tasks.as_array().into_iter().flatten();
        let running = all.filter(|task| task["desired_state"] == "RUNNING");

        let nodes = BTreeSet::from_iter(running.map(|task| task["node_id"].to_string()));
        if nodes.len() == 3 { Ok(()) } else { Err(format!("{nodes:?}")) }
    });
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn rehearsal_leaves_the_cluster_its_context_and_its_backups_alone() {
    const LIST_FILES: &str = "find $XDG_CONFIG_HOME ../offsite -type f | sort | xargs sha256sum";
    let site = Site::start(&["a", "b"], &["d", "e", "f"]);
    site.run("swarmctl node pause a");
    site.deploy(DATABASE);
    site.in_task("shop_db", "echo row >/data/rows");
    site.init_backups();
    let files = site.run(LIST_FILES);

    let rehearse =
        |servers| format!("swarmctl cluster rebuild recovery.json --rehearse -y {servers}");
    assert_has(&site.refused(&rehearse("root@d root@b")), "it is a node of the real cluster");
    site.kill_after(&rehearse("root@d root@e"), "joining at");
    let in_earnest = site.refused("swarmctl cluster rebuild recovery.json -y root@d root@e");
    assert_has(&in_earnest, "it has an unfinished rehearsal");
    assert_has(&site.operate(&rehearse("root@d root@e")), "--context ssh://root@d");

    let in_rehearsal = "swarmctl --context ssh://root@d";
    let rows =
        site.run(&format!("{in_rehearsal} task exec shop_db.1 -- /bin/busybox cat /data/rows"));
    assert_eq!(rows, "row\n");
    site.refused(&format!("{in_rehearsal} backup take-over --yes"));
    site.run(&format!("{in_rehearsal} node add root@f"));

    assert_eq!(site.run(LIST_FILES), files);
    site.await_nodes(&["a manager ready", "b worker ready"]);
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn surviving_worker_keeps_its_newer_data_and_another_cluster_is_not_touched() {
    let mut site = Site::start(&["a", "b"], &["d", "e"]);
    site.run("swarmctl node pause a; swarmctl node add --new-cluster --name other root@e");
    site.deploy(DATABASE);
    site.in_task("shop_db", "echo old >/data/rows");
    site.init_backups();
    site.in_task("shop_db", "echo new >/data/rows");
    site.power_off("a");

    let rebuild = |servers| format!("swarmctl cluster rebuild recovery.json --yes {servers}");
    assert_has(&site.refused(&rebuild("root@e root@d")), "root@e: it is a manager of a cluster");
    assert_has(&site.refused(&rebuild("root@d")), "the server of b still answers");
    site.operate(&rebuild("root@d root@b"));

    site.await_nodes(&["b worker ready", "d manager ready"]);
    assert_eq!(site.in_task("shop_db", "busybox cat /data/rows"), "new\n");
    assert_has(&site.run("swarmctl --context other node ls"), "READY");
}
