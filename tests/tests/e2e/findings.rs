//! Commands name the services that they stop, and the restrictions that they remove.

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
