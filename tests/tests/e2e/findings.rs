//! Commands name the services that they stop, and the data and access that they put at risk.

use crate::{
    daemon::{Daemon, binary, swarmctl},
    dashboard::Ui,
    printed_remedy::printed,
    volume_data::{assert_has, said},
    volumes::await_output,
};

#[test]
fn node_change_names_the_service_that_it_stops() {
    let manager = Daemon::start();
    await_output(&manager, "node ls", "node-1");
    manager.swarmctl("node update node-1 --label-add disk=ssd");
    manager.swarmctl(
        "service create --name db --constraint node.labels.disk==ssd --wait host sleep 1000",
    );
    let stops = "db: must leave node-1, and can run on no other node";

    let ui = Ui::start(swarmctl(&manager.socket(), &["ui"]));
    ui.await_text("/nodes/node-1/drain", stops);

    assert!(!said(&manager, "node update node-1 --label-add zone=a").contains(stops));
    assert_has(&said(&manager, "node update node-1 --label-rm disk"), stops);
}

#[test]
fn rollback_removes_a_restriction_only_if_that_is_accepted() {
    let manager = Daemon::start();
    let file = manager.state().with_file_name("stack.yml");
    for options in ["", ",allow=10.0.0.0/8"] {
        let route = format!("x-swarm: {{http: ['host=a.test,tls=off{options}']}}");
        let web = format!("{{image: host, command: 'true', deploy: {{replicas: 0}}, {route}}}");
        std::fs::write(&file, format!("services: {{web: {web}}}")).expect("a file");
        manager.swarmctl(&format!("stack deploy a --wait -c {}", file.display()));
    }
    assert_has(&manager.swarmctl("http ls"), "10.0.0.0/8");
    let opens = "a_web: a.test";

    let ui = Ui::start(swarmctl(&manager.socket(), &["ui"]));
    ui.await_text("/services/a_web/rollback", opens);
    ui.await_text("/stacks/a/restore?to=1", opens);

    for line in ["service rollback a_web", "service rollback a_web --dry-run", "stack rollback a"] {
        assert_has(&manager.refused(line), opens);
    }
    assert_has(&manager.swarmctl("http ls"), "10.0.0.0/8");

    assert_has(&said(&manager, "stack rollback a --accept restriction-removed"), opens);
    assert_has(&manager.swarmctl("stack inspect a --format json"), "restriction-removed");
}

#[test]
fn automatic_rollback_names_the_restriction_that_it_keeps() {
    let manager = Daemon::start();
    let file = manager.state().with_file_name("stack.yml");
    let deploy = |command: &str, options: &str| {
        let route = format!("x-swarm: {{http: ['host=a.test,tls=off{options}']}}");
        let web = format!("{{image: host, command: '{command}', {route}}}");
        std::fs::write(&file, format!("services: {{web: {web}}}")).expect("a file");
        manager.run(&format!("stack deploy a --rollback-on-failure -c {}", file.display()))
    };

    assert!(
        deploy(&format!("{} sample-http --host=h --slot=1", binary("swarmd").display()), "")
            .status
            .success()
    );
    let failed = deploy("false", ",allow=10.0.0.0/8");

    assert_has(&String::from_utf8_lossy(&failed.stderr), "keeps the restrictions of a.test");
}

#[test]
fn new_writer_on_nfs_is_a_singleton() {
    let manager = Daemon::start();
    let becomes_singleton = |name: &str, options: &str| {
        let mount = "source=data,target=/data,volume-opt=type=nfs";
        let output =
            said(&manager, &format!("service create --name {name} --mount {mount}{options} db"));

        assert_eq!(output.contains("it is a singleton"), is_singleton(&manager, name), "{output}");
        is_singleton(&manager, name)
    };

    assert!(becomes_singleton("db", ""));

    assert!(!becomes_singleton("reader", ",readonly"));
    assert!(!becomes_singleton("uploads", " --allow-overlap"));
    assert!(!becomes_singleton("web", " --replicas 2"));
}

fn is_singleton(manager: &Daemon, service: &str) -> bool {
    let shown = manager.swarmctl(&format!("service inspect {service} --format json"));
    shown.replace(' ', "").contains(r#""singleton":true"#)
}

#[test]
fn deployed_writer_on_nfs_keeps_its_setting_and_is_listed_without_one() {
    let manager = Daemon::start();
    let file = manager.state().with_file_name("stack.yml");
    let deploy = |stack: &str, replicas: u32| {
        let db = format!("{{image: db, volumes: ['data:/d'], deploy: {{replicas: {replicas}}}}}");
        let text = format!(
            "{{services: {{db: {db}}}, volumes: {{data: {{driver_opts: {{type: nfs}}}}}}}}"
        );
        std::fs::write(&file, text).expect("a file");
        manager
            .swarmctl(&format!("stack deploy {stack} --resolve-image never -c {}", file.display()));
        await_output(&manager, "service ls", &format!("{stack}_db"));
        manager.await_replicas(&format!("{stack}_db"), &format!("0/{replicas}"));
    };

    // Two replicas are no singleton, like a service of an earlier release.
    for (stack, first_replicas) in [("new", 1), ("old", 2)] {
        deploy(stack, first_replicas);
        deploy(stack, 0);
    }

    assert!(is_singleton(&manager, "new_db") && !is_singleton(&manager, "old_db"));
    let status = String::from_utf8_lossy(&manager.run("cluster status").stdout).into_owned();
    assert!(!status.contains("update new_db"), "{status}");

    manager.swarmctl(printed(&status, "--singleton").trim_start_matches("swarmctl "));
    assert!(is_singleton(&manager, "old_db"));
}

#[test]
fn mounted_docker_socket_is_reported_until_it_has_a_role() {
    let manager = Daemon::start();
    let warns_with = |flags: &str| {
        let bind = "--bind /run/docker.sock:/run/docker.sock";
        let command = format!("service create --dry-run --name proxy {bind}{flags} proxy");
        said(&manager, &command).contains("the whole cluster")
    };

    assert!(warns_with(""));
    assert!(!warns_with(" --label swarm.docker-api=full"));
}

#[test]
fn dry_run_in_a_pipeline_hides_the_values_of_variables() {
    let manager = Daemon::start();
    let file = manager.state().with_file_name("stack.yml");
    let web = "{image: host, command: 'true', deploy: {replicas: 0}, environment: [PASSWORD]}";
    std::fs::write(&file, format!("services: {{web: {web}}}")).expect("a file");
    manager.swarmctl(&format!("stack deploy a --wait -c {}", file.display()));

    let plan_with = |ci: &str| {
        let mut command = swarmctl(&manager.socket(), &["stack", "deploy", "a", "--dry-run", "-c"]);
        command.arg(&file).env("PASSWORD", "sesame").env("CI", ci);
        String::from_utf8(command.output().expect("it starts").stdout).expect("a text")
    };

    assert_has(&plan_with(""), "PASSWORD=sesame");
    assert_has(&plan_with("true"), "PASSWORD=(hidden)");
}
