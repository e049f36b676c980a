//! What a deployment writes, what it leaves alone, and what it refuses.

use std::{fs::File, net::TcpListener};

use serde_json::json;

use super::{Project, assert_has};

const APP: &str = "
name: app
services:
  reader:
    image: host
    command: sh -c 'cat $$SWARM_SECRETS_DIR/key $$SWARM_CONFIGS_DIR/page; exec sleep 100801'
    secrets: [key]
    configs: [page]
  idle: {image: host, command: sleep 100802, deploy: {replicas: '${IDLE:-1}'}}
secrets: {key: {file: key.txt, labels: {owner: '${OWNER:-a}'}}}
configs: {page: {content: \"${PAGE:-page 1}\\n\"}}
";

pub(super) fn check_lifecycle(project: &Project<'_>) {
    project.write("app.yml", APP);
    project.write("key.txt", "key 1\n");
    let created = "create secret app_key\ncreate config app_page\ncreate service app_idle\ncreate service app_reader\n";
    assert_eq!(project.run("stack deploy -c app.yml --dry-run"), created);
    assert_eq!(project.run("secret ls -q") + &project.run("service ls -q"), "");
    assert_has(&project.run("stack deploy -c app.yml"), "Creating service app_reader\n");
    project.await_logs("app", "key 1");
    assert_eq!(project.json("stack ls"), json!([{ "name": "app", "services": 2 }]));
    assert_has(&project.run("stack ps app"), " app_reader.1 ");

    // The merged file means the same, also from standard input.
    let (versions, secrets) = (project.versions("app"), project.json("secret ls"));
    project.write("merged.yml", &project.run("stack config -c app.yml"));
    let merged = File::open(project.path("merged.yml")).expect("it was written");
    let again = project.command("stack deploy -c -").stdin(merged).output().expect("it starts");
    assert_eq!(
        String::from_utf8_lossy(&again.stdout),
        "Keeping service app_idle\nKeeping service app_reader\n"
    );
    assert_eq!((project.versions("app"), project.json("secret ls")), (versions, secrets));

    let idle = project.manager.await_processes("100802", 1);
    project.write("key.txt", "key 2\n");
    project.write(".env", "IDLE=2\nPAGE='page 2'");
    let planned = project.run("stack deploy -c app.yml --dry-run");
    assert_has(&planned, "create secret app_key.2\ncreate config app_page.2\n");
    assert_has(&planned, "update service app_idle\n  replicated.replicas: 1 -> 2\n");
    let changes = project.json("stack deploy -c app.yml");
    assert_eq!(changes["changes"][2]["fields"][0]["after"], 2, "{changes}");
    project.await_logs("app", "key 2");
    project.await_logs("app", "page 2");
    assert!(project.manager.await_processes("100802", 2).contains(&idle[0]), "its task stays");
    project.write(".env", "IDLE=2\nPAGE='page 2'\nOWNER=b");
    let relabelled =
        "Updating secret app_key.2\nKeeping service app_idle\nKeeping service app_reader\n";
    assert_eq!(project.run("stack deploy -c app.yml"), relabelled);
    assert!(project.run("stack deploy -c app.yml").starts_with("Keeping"));

    project.write("less.yml", "services: {idle: !reset null}");
    assert_has(
        &project.run_with("stack deploy -c app.yml -c less.yml", 0).1,
        "kept unless you add --prune: app_idle",
    );
    assert_has(
        &project.run("stack deploy -c app.yml,less.yml --prune"),
        "Removing service app_idle\n",
    );
    project.manager.await_processes("100802", 0);

    assert_has(&project.run("stack rm app"), "Removing secret app_key.2\n");
    assert_eq!(project.manager.processes("100801"), [0; 0], "the removal waits for tasks");
    assert_eq!(project.run("secret ls -q") + &project.run("config ls -q"), "");
    assert_eq!(project.run_with("stack rm app", 0).1, "Nothing found in stack: app\n");
    assert_has(&project.run_with("stack ps app", 255).1, "nothing found in stack app");
    assert_eq!(project.manager.run_words(&["stack", "rm", ""]).status.code(), Some(255));
}

/// A mistake that only the cluster reveals stops the deployment before its first write.
pub(super) fn check_refusals(project: &Project<'_>) {
    project.write("key.txt", "theirs");
    project.run("secret create theirs --file key.txt");
    let base = "services: {a: {image: x, deploy: {replicas: 0}}}\nconfigs: {c: {content: x}}";
    project.write("base.yml", base);
    let listed =
        || ["service", "config", "network"].map(|noun| project.run(&format!("{noun} ls -q")));
    let refuse = |text: &str, expected: &str| {
        let before = listed();
        project.write("bad.yml", text);
        let (out, said) = project.run_with("stack deploy -c base.yml -c bad.yml bad", 255);
        assert_has(&said, expected);
        assert_eq!((out, listed()), (String::new(), before), "{text}");
    };
    refuse("services: {z: {imag: x}}", "Error: bad.yml:1:16: services.z.imag: unknown key");
    refuse("services: {z: {image: x, cpus: 0.0001}}", "services.z.cpus: must be at least");
    refuse("services: {z: {image: UPPER}}", "bad.yml:1:12: services.z: ContainerSpec: ");
    refuse("networks: {default: {external: true}}", "the external network does not exist");
    refuse("networks: {default: {name: shared}}", "the network shared exists outside this stack");
    refuse(
        "secrets: {s: {name: theirs, content: x}}",
        "the secret theirs exists outside this stack",
    );
    refuse(
        "services: {a: {secrets: [s]}}\nsecrets: {s: {external: true}}",
        "the external secret does not",
    );
    project.run("stack deploy -c base.yml bad");
    refuse(
        "services: {a: {deploy: {mode: replicated-job}}}",
        "the mode of a service cannot change",
    );
    project.run("stack rm bad");
}

pub(super) fn check_networks_and_credentials(project: &Project<'_>) {
    let port =
        TcpListener::bind("127.0.0.1:0").and_then(|one| one.local_addr()).expect("a port").port();
    let file = |service: &str, network: &str| {
        let keys =
            format!("image: x, networks: [own, shared], secrets: [theirs], ports: ['{port}:80']");
        let others = "secrets: {theirs: {external: true}}";
        let networks = format!("networks: {{own: {{{network}}}, shared: {{external: true}}}}");
        project.write(
            "net.yml",
            &format!("services: {{{service}: {{{keys}}}}}\n{networks}\n{others}"),
        );
    };
    // A network that names no subnet could otherwise get the one that a later network names.
    let networks = "networks: {a: , z: {ipam: {config: [{subnet: 10.0.2.0/24}]}}}";
    project
        .write("net.yml", &format!("services: {{a: {{image: x, networks: [a, z]}}}}\n{networks}"));
    let (planned, said) =
        project.run_with("stack deploy -c net.yml --dry-run --resolve-image always net", 0);
    assert_has(&planned, "create network net_z\ncreate network net_a\n");
    assert_has(&said, "image x:latest is not resolved to a digest");

    file("a", "");
    for _ in 0..3 {
        assert_has(&project.run("stack deploy -c net.yml net"), "Creating network net_own\n");
        assert_has(&project.run("stack rm --detach net"), "Removing network net_own\n");
    }
    project.run("stack deploy -c net.yml net");
    let attached = &project.json("service inspect net_a")["service"]["spec"]["task"]["networks"][0];
    assert_eq!(attached["target"], project.json("network inspect net_own")["network"]["id"]);

    project.write("config.json", r#"{"auths": {"https://index.docker.io/v1/": {"auth": "YTpi"}}}"#);
    assert_has(
        &project.run("stack deploy -c net.yml --with-registry-auth net"),
        "Updating service net_a",
    );
    assert_has(&project.run("stack deploy -c net.yml net"), "Keeping service net_a");

    // A pruned service leaves its port to another one.
    file("b", "labels: {tone: cold}");
    assert_has(&project.run_with("stack deploy -c net.yml net", 255).1, "already in use");
    let (_, said) = project.run_with("stack deploy -c net.yml --prune net", 0);
    assert_has(&said, "the network net_own exists with other labels");

    project.run("service create --name guest --image x --replicas 0 --network net_own");
    assert_has(
        &project.run_with("stack rm net", 255).1,
        "cannot remove network net_own: service guest uses it",
    );
    project.run("service rm guest");
    assert_eq!(project.run("stack rm net"), "Removing network net_own\n");
    assert_has(&project.run("network ls"), "shared");
}
