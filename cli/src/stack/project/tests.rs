//! Tests of where bind mounts go.

use std::fs;

use protocol::{
    swarm::StackPlaces,
    wire::{Mount, Node, NodeDescription, PluginDescription, mount::Type, node_status::State},
};

use super::mounts::MountPlan;

fn node(id: &str) -> Node {
    let mut description = NodeDescription { hostname: id.into(), ..Default::default() };
    description.set_own_version();
    description
        .engine
        .get_or_insert_default()
        .plugins
        .push(PluginDescription { r#type: "Runtime".into(), name: "docker".into() });
    let mut node = Node {
        id: id.into(),
        description: Some(description),
        spec: Some(Default::default()),
        ..Default::default()
    };
    node.status.get_or_insert_default().set_state(State::Ready);
    node
}

/// Plans a service in a new folder. Returns its constraints, mounts and secrets, and the warnings.
fn plan(keys: &str, here: &str, places: &mut StackPlaces) -> String {
    let (folder, nodes) = (tempfile::tempdir().unwrap(), ["n1", "n2"].map(node));
    fs::create_dir(folder.path().join("dir")).unwrap();
    fs::File::create(folder.path().join("large")).unwrap().set_len(17 << 20).unwrap();
    fs::write(folder.path().join("compose.yml"), format!("services: {{a: {{image: a, {keys}}}}}"))
        .unwrap();
    let options = compose::Options { folder: folder.path().to_owned(), ..Default::default() };
    let project = compose::load_as_compose(&options, None, &compose::read_file).unwrap();
    let mut stack = compose::convert(project, "p").unwrap();
    // With these targets, the service already has data on n2.
    let mounts = [("/had-bind", Type::Bind), ("/had-volume", Type::Volume)]
        .into_iter()
        .filter(|it| keys.contains(it.0));
    let mounts: Vec<Mount> = mounts
        .map(|(target, kind)| Mount {
            r#type: kind.into(),
            source: "old".into(),
            target: target.into(),
            ..Default::default()
        })
        .collect();
    let is_bound = mounts.iter().any(Mount::binds);
    let running =
        super::running::RunningMounts { mounts, is_bound, node_id: "n2".into(), is_compose: false };
    let plan = match MountPlan::apply(
        &mut stack,
        places.clone(),
        here,
        &nodes,
        [("p_a".into(), running)].into(),
    ) {
        Ok(plan) => plan,
        Err(error) => return error.to_string(),
    };
    *places = plan.places;
    let spec = &stack.services[0].spec;
    let container = spec.container().unwrap();
    let mounts = container.mounts.iter().map(|it| it.r#type().as_str_name());
    let words = spec
        .constraints()
        .iter()
        .map(String::as_str)
        .chain(mounts)
        .chain(container.secrets.iter().map(|_| "SECRET"));
    Vec::from_iter(words.chain(plan.warnings.iter().map(|_| "warning"))).join(" ")
}

#[test]
fn writable_path_keeps_the_place_that_its_first_deployment_gave_it() {
    for (keys, steps) in [
        ("volumes: [./dir:/a]", [("n2", "node.id==n2 BIND"), ("", "node.id==n2 BIND warning")]),
        ("volumes: [./dir:/a]", [("n2", "node.id==n2 BIND"), ("n2", "node.id==n2 BIND warning")]),
        ("volumes: [./dir:/a, ./absent:/b]", [("", "VOLUME VOLUME"), ("n2", "VOLUME VOLUME")]),
        ("volumes: [./dir:/a:ro]", [("n2", "node.id==n2 BIND"), ("n1", "node.id==n2 SECRET")]),
        ("volumes: [./compose.yml:/a]", [("", "SECRET warning"); 2]),
        ("volumes: [/srv:/a]", [("", "node.id==n1 BIND"), ("n2", "node.id==n1 BIND")]),
        ("volumes: [/srv:/a:ro, /var/run/docker.sock:/b]", [("", "BIND BIND"); 2]),
        (
            "volumes: [/srv:/a], deploy: {placement: {constraints: [node.id!=n2]}}",
            [("n2", "node.id!=n2 node.id==n1 BIND"); 2],
        ),
        ("volumes: [./dir:/had-bind]", [("n1", "node.id==n2 BIND warning"); 2]),
        ("volumes: [/had-volume, ./dir:/a:ro]", [("n1", "VOLUME SECRET"); 2]),
        ("ports: ['127.0.0.1:1:1']}, b: {image: b, network_mode: host", [("", "node.id==n1"); 2]),
        (
            "volumes: [/srv/a:/a:ro]}, b: {image: b, volumes: [/srv:/a]",
            [("", "node.id==n1 BIND"); 2],
        ),
        ("ports: ['127.0.0.1:1:1']", [("n2", "node.id==n2"), ("", "node.id==n2")]),
    ] {
        let mut places = StackPlaces::default();
        steps.iter().for_each(|(here, expected)| {
            assert_eq!(plan(keys, here, &mut places), *expected, "{keys} from {here}")
        });
    }
}

#[test]
fn what_cannot_travel_or_run_is_refused() {
    for (keys, here, error) in [
        ("volumes: [./large:/a]", "", "at most 500 KiB"),
        ("volumes: [{type: bind, source: absent, target: /a}]", "", "does not exist"),
        ("volumes: [/srv:/a], devices: [/dev/fuse]", "", "no active node"),
        ("volumes: [/srv:/a], devices: [/dev/fuse]", "n1", "node n1"),
    ] {
        let found = plan(keys, here, &mut StackPlaces::default());
        assert!(found.contains(error), "{found}");
    }
}
