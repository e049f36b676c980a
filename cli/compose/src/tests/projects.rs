//! Files as Compose reads them. `cli/compose/tests/applications` compares more with Compose itself.
//!
//! The tests run in the folder `/app`, and convert each project to a stack with the name `demo`.

use super::Folder;

/// Returns a project in `a.yml` whose service `a` has these keys. Its service `b` has an anonymous volume, and
/// its network has the subnet 10.9.0.0/24.
fn project(keys: &str) -> Folder {
    let text = format!(
        "services: {{a: {{image: a, {keys}}}, b: {{image: b, volumes: [/data]}}}}\n\
        networks: {{default: {{ipam: {{config: [subnet: 10.9.0.0/24]}}}}}}"
    );
    Folder { is_compose: true, ..Folder::of(text) }
}

/// Returns a project in `/app` that is read from `/app/src` without `-f`. The image of its service is
/// `$COMPOSE_PROJECT_NAME`, so that a test can read the project's name from the image.
fn project_above() -> Folder {
    let mut folder =
        project("").with("docker-compose.yml", "services: {a: {image: $COMPOSE_PROJECT_NAME}}");
    folder.options.files.clear();
    folder.options.folder = "/app/src".into();
    folder
}

/// Returns the image of the service `a`. Tests name this image after the project, to learn the project's name.
fn image(folder: &Folder) -> String {
    folder.spec().container().unwrap().image.clone()
}

#[test]
fn project_is_found_above_the_working_directory_and_named_after_its_folder() {
    // The project is in `/app`, and names its image after itself.
    assert_eq!(image(&project_above()), "app:latest");
}

#[test]
fn name_in_the_override_file_is_normalized_and_wins_over_the_folder() {
    let folder = project_above().with("compose.override.yaml", "name: My.Shop");
    // The project names its image after itself.
    assert_eq!(image(&folder), "myshop:latest");
}

#[test]
fn name_in_a_variable_wins_over_the_files() {
    let folder = project_above()
        .with("compose.override.yaml", "name: My.Shop")
        .with(".env", "COMPOSE_PROJECT_NAME=x");
    // The project names its image after itself.
    assert_eq!(image(&folder), "x:latest");
}

#[test]
fn variable_in_the_working_directory_selects_another_file() {
    // The working directory is `src`. Only `a.yml`, which `project` writes, has the image `a`.
    let folder = project_above().with("src/.env", "COMPOSE_FILE=../a.yml");
    assert_eq!(image(&folder), "a:latest");
}

#[test]
fn folder_outside_any_project_is_refused_with_advice() {
    let mut folder = project_above();
    folder.options.folder = "/other".into();

    assert!(folder.error().contains("name a file with -f"));
}

/// The keys belong to the service `a`, and `b` is the only other service. So `volumes_from: [a]` is a cycle, and
/// `depends_on: [c]` names no service.
#[test]
fn unsupported_or_invalid_value_is_refused_with_its_key() {
    for keys in [
        "network_mode: 'container:b'",
        "network_mode: 'service:b', ports: ['80:80']",
        "network_mode: 'service:b', scale: 2",
        "pid: 'service:b', scale: 2",
        "ipc: 'service:b', pid: 'service:a'",
        "ipc: 'container:'",
        "volumes_from: ['container:b']",
        "volumes_from: [a]",
        "post_start: [user: a]",
        "use_api_socket: true",
        "depends_on: [c]",
        "gpus: some",
    ] {
        let error = project(keys).error();

        let (key, _value) = keys.split_once(':').unwrap();
        assert!(error.contains(&format!("services.a.{key}")), "{error}");
    }
}

#[test]
fn own_mount_wins_over_a_shared_one() {
    for own in ["volumes: [{type: tmpfs, target: /data/}]", "tmpfs: ['/data:size=1m']"] {
        let stack = project(&format!("volumes_from: [b], {own}")).stack();

        let mounts = &stack.service("demo_a").unwrap().spec.container().unwrap().mounts;
        let sources = Vec::from_iter(mounts.iter().map(|mount| mount.source.as_str()));
        assert_eq!(sources, [""], "{own}");
    }
}

#[test]
fn source_of_volumes_lists_the_mounts_that_it_has_given() {
    let stack = project("volumes_from: [b], volumes: [/own]").stack();

    assert_eq!(stack.service("demo_a").unwrap().volume_sources[0].targets, ["/data"]);
}

#[test]
fn anonymous_volume_gets_a_name_that_others_can_share() {
    // `project` gives these keys to the service `a`, and gives the service `b` an anonymous volume at `/data`.
    let stack = project("volumes_from: ['b:ro']").stack();

    let containers = stack.services.iter().map(|service| service.spec.container().unwrap());
    let mounts: Vec<_> = containers.flat_map(|container| &container.mounts).collect();
    let [of_b, of_a] = mounts[..] else { panic!("each service has one mount: {mounts:?}") };

    assert!(of_b.source.starts_with("demo_b_data-"));
    assert_eq!(of_a.source, of_b.source);
    assert!(of_a.readonly);
    assert!(!of_b.readonly);
}

/// Returns a project whose service `a` has a fixed address, in a network with the subnet 10.9.0.0/24.
fn project_with_address(address: &str, replicas: u64) -> Folder {
    project(&format!("scale: {replicas}, networks: {{default: {{ipv4_address: {address}}}}}"))
}

#[test]
fn range_for_automatic_addresses_excludes_a_fixed_address() {
    let stack = project_with_address("10.9.0.2", 1).stack();

    let ipam = stack.networks[0].value.ipam.as_ref().unwrap();
    // The project's subnet is 10.9.0.0/24, and the fixed address is in its lower half.
    assert_eq!(ipam.configs[0].range, "10.9.0.128/25");
}

#[test]
fn fixed_address_of_two_replicas_is_refused() {
    assert!(project_with_address("10.9.0.2", 2).error().contains("use one replica"));
}

#[test]
fn fixed_address_outside_the_subnet_is_refused() {
    // The project's subnet is 10.9.0.0/24.
    assert!(project_with_address("10.8.0.2", 1).error().contains("must be in a `subnet`"));
}

#[test]
fn container_gets_the_labels_the_name_and_the_exposed_ports_of_compose() {
    let container = project("container_name: my.app, expose: [80-81, 53/udp]").container();

    assert_eq!(container.labels["com.docker.compose.project"], "demo");
    assert_eq!(container.labels["com.docker.compose.service"], "a");
    assert_eq!(container.labels["swarmctl.container-name"], "my.app");
    assert_eq!(Vec::from_iter(container.exposed_ports()), ["53/udp", "80/tcp", "81/tcp"]);
}

#[test]
fn owner_of_a_tmpfs_and_selinux_options_reach_the_node_without_a_warning() {
    let folder = project("tmpfs: '/run:uid=7,mode=700,exec', volumes: ['./a:/a:ro,z,rslave']");
    let container = folder.container();

    assert_eq!(Vec::from_iter(container.mount_options("/run")), ["exec", "uid=7"]);
    assert_eq!(Vec::from_iter(container.mount_options("/a")), ["z"]);
    assert_eq!(container.mounts[0].bind_options.unwrap().propagation().as_str_name(), "RSLAVE");
    // The tests deploy the project under another name, which has a warning of its own.
    assert_eq!(folder.warnings(), project("").warnings());
}
