//! What the containers of a Compose project have beyond their specs.

use super::*;

const DOCKER_20_10: ClientVersion = ClientVersion { major_version: 1, minor_version: 41 };

fn of_project() -> wire::ContainerSpec {
    let mut container = plain();
    container.label_as_compose("shop", "web");
    container
}

#[test]
fn container_has_its_number_and_no_label_by_which_compose_would_take_it_over() {
    let mut container = of_project();
    container.labels.insert("com.docker.compose.config-hash".into(), "1".into());
    let task = task(container);

    check_task(&task, "/Labels/com.docker.compose.container-number", json!("2"));
    check_task(&task, "/Labels/com.docker.compose.config-hash", Value::Null);
}

#[test]
fn published_ports_and_those_of_expose_are_exposed() {
    let mut container = of_project();
    container.set_exposed_ports(&texts(&["53/udp", "80/tcp"]));
    let mut task = task(container);
    let ports = vec![wire::PortConfig { target_port: 80, ..Default::default() }];
    task.endpoint = Some(wire::Endpoint { ports, ..Default::default() });

    assert_eq!(plan(&task).body.exposed_ports.unwrap(), ["80/tcp", "53/udp"]);
}

#[test]
fn tmpfs_gets_its_owner_and_exec_on_an_old_engine_but_no_devices() {
    let mut container = of_project();
    let options =
        wire::mount::TmpfsOptions { mode: 0o700, size_bytes: 4096, options: "exec".into() };
    let mut mount =
        wire::Mount { target: "/run".into(), tmpfs_options: Some(options), ..Default::default() };
    mount.set_type(wire::mount::Type::Tmpfs);
    container.mounts.push(mount);
    container.set_mount_options("/run", &["exec", "uid=7", "dev"]);

    let plan = container_plan(&task(container), &node(), DOCKER_20_10, &Routers::new()).unwrap();

    let host = plan.body.host_config.unwrap();
    assert_eq!(host.tmpfs.unwrap()["/run"], "exec,uid=7,size=4096,mode=700");
    assert_eq!(host.mounts.unwrap(), []);
}
