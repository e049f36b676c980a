//! Commands name the services that they stop, and the data and access that they put at risk.

use crate::{
    daemon::{Daemon, binary, swarmctl},
    dashboard::Ui,
    volume_data::{assert_has, said},
};

#[test]
fn node_change_names_the_service_that_it_stops() {
    let manager = Daemon::start();
    crate::volumes::await_output(&manager, "node ls", "node-1");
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
fn rollback_names_the_restriction_that_it_removes() {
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

    assert_has(&said(&manager, "service rollback a_web --dry-run"), opens);
    assert_has(&said(&manager, "stack rollback a"), opens);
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
fn writer_on_nfs_is_told_to_be_a_singleton() {
    let manager = Daemon::start();
    let warns_with = |options: &str| {
        let mount = "source=data,target=/data,volume-opt=type=nfs";
        let command = format!("service create --dry-run --name db --mount {mount}{options} db");
        said(&manager, &command).contains("add --singleton")
    };

    assert!(warns_with(""));

    assert!(!warns_with(",readonly"));
    assert!(!warns_with(" --singleton"));
    assert!(!warns_with(" --replicas 2"));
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
