//! Stacks and a real Docker Engine: one that Docker has deployed, and the example of containers. Also checks that
//! an engine among the managers loses none of the settings that only `swarmd` knows.

use std::{
    io::{Read, Write},
    net::{SocketAddr, TcpStream},
    time::Duration,
};

use protocol::facts::labels::COMPOSE_LABEL;

use super::{Project, assert_has, example};
use crate::{
    checks::require,
    daemon::{Daemon, Place, eventually},
    docker_engine::{Engine, IMAGE},
    network::within,
};

/// Has the keys that engines store in another form than `swarmctl`. No node fits, so nothing runs.
const FILE: &str = "
services:
  web:
    image: web
    environment: {B: 1.10, A: x}
    ports: ['8081:81', '8080:80', 9000-9001]
    networks: {front: {aliases: [www]}, default: }
    secrets: [{source: key, target: b}, {source: key, target: a}]
    configs: [page]
    volumes:
      - data:/data
      - {type: bind, source: ., target: /here, consistency: cached, bind: {}}
      - {type: tmpfs, target: /tmp}
    healthcheck: {test: 'true', timeout: 2s}
    logging: {driver: local}
    restart: on-failure
    deploy:
      replicas: ${REPLICAS:-1}
      update_config: {order: start-first}
      rollback_config: {monitor: 0s}
      resources: {limits: {pids: 9}}
      placement: {constraints: [node.labels.none==1]}
networks: {front: {ipam: {config: [{subnet: 10.99.0.0/24}]}}}
volumes: {data: }
secrets: {key: {file: key.txt}}
configs: {page: {file: key.txt}}
";

/// The address of the machine of an isolated engine.
const HOST: [u8; 4] = [10, 77, 0, 1];

/// The machine of an isolated engine.
fn place(engine: &Engine) -> Place {
    let address = SocketAddr::from((HOST, 4242)).to_string();
    Place { address, network: Some(engine.network()), ..Place::here("m1") }
}

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs a Docker Engine: --features tests/engine")]
fn stack_that_docker_has_deployed_keeps_its_tasks() {
    let engine = Engine::isolated();
    engine.found();
    let mut manager = Daemon::at(place(&engine));
    manager.launch_with(&engine.invitation("manager"));
    let project = Project::new(&manager);
    project.write("a.yml", FILE);
    project.write("key.txt", "key");
    engine.docker(&format!(
        "stack deploy --resolve-image never -c {} d",
        project.path("a.yml").display()
    ));
    let tasks = || manager.try_swarmctl("stack ps -q d");
    let first = eventually("a task", || {
        tasks().and_then(|ids| if ids.is_empty() { Err(ids) } else { Ok(ids) })
    });

    let (out, said) = project.run_with("stack deploy --resolve-image changed -c a.yml d", 0);
    assert_eq!(out, "Keeping service d_web\n");
    // `FILE` causes two warnings: for the unquoted number 1.10, and for the volume that two tasks
    // have open during a start-first update.
    assert_eq!(
        said.lines().count(),
        2,
        "only the number and the two users of the volume are mentioned: {said}"
    );

    project.write(".env", "REPLICAS=2");
    let spec = || project.json("service inspect d_web")["service"]["spec"].take();
    let before = spec();
    assert_has(&project.run("stack deploy -c a.yml d"), "Updating service d_web");
    let after = spec();
    assert_eq!([&after["task"], &after["endpoint"]], [&before["task"], &before["endpoint"]]);
    assert_has(&tasks().expect("it has tasks"), &first);

    // An engine that leads keeps no revisions.
    assert_has(
        &project.error_of("stack deploy -c a.yml --rollback-on-failure d"),
        "need revisions",
    );
    services_can_swap_their_ports(&project);
    project_commands_are_refused_with_advice(&project, &engine);

    assert_has(&project.run("stack rm d p"), "Removing network d_front");
    assert_eq!(engine.docker("stack ls --format {{.Name}}"), "");
}

/// Deploys the stack `p` twice. The second time, each service needs the port that the other one
/// holds. A Docker engine leads here and runs no rollouts, so `swarmctl` itself has to free the
/// ports first.
fn services_can_swap_their_ports(project: &Project<'_>) {
    let service = |port| format!("{{image: x, scale: 0, ports: ['{port}:1']}}");
    for (port_of_x, port_of_y) in [(70, 71), (71, 70)] {
        let file = format!("services: {{x: {}, y: {}}}", service(port_of_x), service(port_of_y));
        project.write("p.yml", &file);
        project.run("stack deploy -c p.yml --resolve-image never p");
    }
}

/// Checks the plain stack `d`, and the stack `p` as a project from the time before the engine became the leader.
fn project_commands_are_refused_with_advice(project: &Project<'_>, engine: &Engine) {
    for service in ["p_x", "p_y"] {
        let flags = format!("--detach --no-resolve-image --label-add {COMPOSE_LABEL}=true");
        retry_docker(engine, &format!("service update {flags} {service}"));
    }

    for (stack, reason) in [("d", "is not from `swarmctl up`"), ("p", "is a Docker engine")] {
        let versions = project.versions(stack);

        for command in ["stop", "down"] {
            let refusal = project.error_of(&format!("-p {stack} {command}"));
            for part in [reason, "swarmctl service scale", "swarmctl stack rm"] {
                assert_has(&refusal, part);
            }
        }
        assert_eq!(project.versions(stack), versions);
    }
}

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs a Docker Engine: --features tests/engine")]
fn example_of_containers_answers_on_its_port() {
    let engine = Engine::isolated();
    let mut manager = Daemon::at(Place { engine: engine.host(), ..place(&engine) });
    manager.launch();
    manager.swarmctl("network create --name first");
    let project = Project::new(&manager);
    project.write("image.env", &format!("IMAGE={IMAGE}"));
    project
        .run(&format!("stack deploy -c {} --env-file image.env demo", example("containers.yml")));
    let get = || {
        let mut stream = TcpStream::connect_timeout(&(HOST, 8080).into(), Duration::from_secs(1))?;
        stream.set_read_timeout(Some(Duration::from_secs(5)))?;
        stream.write_all(b"GET / HTTP/1.0\r\n\r\n")?;
        let mut answer = String::new();
        stream.read_to_string(&mut answer).map(|_| answer)
    };
    eventually("the page of api", || match within(&engine.network(), get) {
        Ok(answer) if answer.ends_with("Hello from api\n") => Ok(()),
        other => Err(format!("{other:?}\n{}", manager.swarmctl("stack ps --no-trunc demo"))),
    });
    project.run("stack rm demo");
    assert_eq!(engine.running("demo_api"), Ok(Vec::new()));
}

/// A Docker engine joins as a second manager, and forwards its clients' requests to the `swarmd`
/// that leads. The engine knows neither the additional settings of `swarmd` nor revisions.
#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs a Docker Engine: --features tests/engine")]
fn engine_that_follows_loses_no_setting_and_its_stack_is_adopted() {
    let engine = Engine::isolated();
    let mut manager = Daemon::at(place(&engine));
    manager.launch();
    let engine_id = engine.join(&manager, "manager");
    let project = Project::new(&manager);

    nodes_name_their_programs(&project, &engine_id);
    service_settings_outlast_updates_by_the_engine(&project, &engine);
    cluster_settings_outlast_updates_by_the_engine(&project, &engine);
    stack_of_the_engine_is_adopted_until_the_engine_removes_it(&project, &engine);
}

/// Repeats a `docker` command until it succeeds, because an engine that has just joined may refuse
/// it.
#[track_caller]
fn retry_docker(engine: &Engine, line: &str) {
    eventually(line, || engine.try_docker(line));
}

/// Checks that `node inspect` tells whether a node runs `swarmd`, as `m1` does, or Docker.
fn nodes_name_their_programs(project: &Project<'_>, engine_id: &str) {
    assert_has(&project.run("node inspect m1"), concat!("swarmd ", env!("CARGO_PKG_VERSION")));

    eventually("its description", || {
        let page = project.manager.try_swarmctl(&format!("node inspect {engine_id}"))?;
        require(page.contains(": Docker "), page)
    });
}

/// Updates a service through the engine, and checks that the settings that only `swarmd` knows
/// stay. An engine drops unknown fields from a spec, so the leader has to put them back.
fn service_settings_outlast_updates_by_the_engine(project: &Project<'_>, engine: &Engine) {
    let create = "service create --name s --replicas 0 --strategy binpack --progress-deadline 1m x";
    let (_, warnings) = project.run_with(create, 0);
    assert_has(&warnings, "is a Docker engine: while it leads, the setting strategy");

    // Through an engine, only the label `swarm.strategy` changes the strategy.
    for (label, strategy) in [("a=b", "BINPACK"), ("swarm.strategy=spread", "SPREAD")] {
        let update = format!("service update --detach --no-resolve-image --label-add {label} s");
        retry_docker(engine, &update);

        let spec = project.json("service inspect s")["service"]["spec"].take();
        assert_eq!(spec["task"]["placement"]["strategy"], strategy);
        assert_eq!(spec["update"]["progress_deadline"], "60s");
    }

    // Unlike the engine, `swarmctl` knows the strategy, so its update can remove the setting.
    project.run("service update s --strategy default");
    assert!(!project.run("service inspect s").contains("Strategy"));
}

fn cluster_settings_outlast_updates_by_the_engine(project: &Project<'_>, engine: &Engine) {
    project.run(
        "cluster update default --strategy binpack --rebalance-per-minute 3 --service-history 4",
    );
    let settings =
        || project.json("cluster inspect default")["cluster"]["spec"]["orchestration"].take();
    let before = settings();

    // To rotate a token, the engine writes back the cluster's spec without the fields unknown to
    // it.
    retry_docker(engine, "swarm join-token --rotate worker");

    assert_eq!(settings(), before);
}

fn stack_of_the_engine_is_adopted_until_the_engine_removes_it(
    project: &Project<'_>,
    engine: &Engine,
) {
    project.write("a.yml", FILE);
    project.write("key.txt", "key");
    let file = project.path("a.yml");
    retry_docker(engine, &format!("stack deploy --resolve-image never -c {} d", file.display()));

    // `swarmctl` deploys the same file, so the file's only service stays as it is. The history
    // records what the engine had deployed as an adopted revision.
    let progress = project.run("stack deploy --resolve-image changed -c a.yml d");
    assert_eq!(progress, "Keeping service d_web\n");
    assert_eq!(project.json("stack history d")[1]["state"], "ADOPTED");

    retry_docker(engine, "stack rm d");
    eventually("no revision", || {
        let history = project.manager.try_swarmctl("stack history d");
        require(history.is_err(), format!("{history:?}"))
    });
}
