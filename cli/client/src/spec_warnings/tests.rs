//! The warnings about faults, file targets and volumes.

use protocol::wire::{
    self, ContainerSpec, FileTarget, Mount, config_reference, mount::Type, service_spec::Mode,
    task_spec::Runtime, update_config::UpdateOrder,
};

use super::{file_targets::conflicts, *};

fn config(name: &str, uid: &str) -> wire::ConfigReference {
    let file = FileTarget { name: name.into(), uid: uid.into(), ..FileTarget::default() };
    let target = Some(config_reference::Target::File(file));
    wire::ConfigReference { target, ..Default::default() }
}

fn volume(source: &str, target: &str) -> Vec<Mount> {
    vec![Mount {
        r#type: Type::Volume.into(),
        source: source.into(),
        target: target.into(),
        ..Mount::default()
    }]
}

/// A process with a config at `/etc/site`.
fn spec(name: &str, replicas: u64, change: impl FnOnce(&mut ContainerSpec)) -> ServiceSpec {
    let mut container = ContainerSpec {
        image: "host".into(),
        args: vec!["true".into()],
        configs: vec![config("/etc/site", "")],
        ..ContainerSpec::default()
    };
    change(&mut container);
    let runtime = Some(Runtime::Container(container));
    ServiceSpec {
        annotations: Some(wire::Annotations { name: name.into(), ..Default::default() }),
        task: Some(wire::TaskSpec { runtime, ..Default::default() }),
        mode: Some(Mode::Replicated(wire::ReplicatedService { replicas })),
        ..ServiceSpec::default()
    }
}

#[test]
fn spec_that_no_node_can_run_causes_a_warning() {
    #[track_caller]
    fn check(change: impl FnOnce(&mut ContainerSpec), expected: &str) {
        let found = warnings(&spec("a", 1, change));
        assert_eq!(found.len(), usize::from(!expected.is_empty()), "{found:?}");
        assert!(found.concat().contains(expected), "{found:?}");
    }
    check(|_| {}, "");
    check(|container| container.args.clear(), "needs a command");
    check(|container| container.stop_signal = "SIGTREM".into(), "SIGTREM is unknown");
    check(|container| container.stop_signal = "quit".into(), "");
    check(|container| container.configs.push(config("a", "www")), "must be numbers");
    check(|container| container.configs.push(config("/etc//site", "")), "two secrets or configs");
    check(|container| container.configs.push(config("../a", "")), "must not contain");
    check(|container| container.mounts = volume("v", "data"), "must be an absolute path");
    check(|container| container.mounts = volume("a b", "/data"), "the volume name");
    check(|container| container.mounts = volume("v{{.Task.Slot}}", "/data"), "");
    check(|container| container.mounts = volume("v", "/etc"), "would hide the file /etc/site");
}

fn spec_with_volume(replicas: u64, name: &str) -> ServiceSpec {
    spec("a", replicas, |container| container.mounts = volume(name, "/data"))
}

#[test]
fn replicas_with_one_volume_name_cause_a_warning() {
    let warning = overlap_warning(&spec_with_volume(2, "v")).unwrap();
    assert!(warning.ends_with("name it v-{{.Task.Slot}}"));
}

#[test]
fn autoscaling_onto_one_volume_causes_a_warning() {
    let mut spec = spec_with_volume(1, "v");
    protocol::workload::AUTOSCALE.set_text(&mut spec, "1-3").unwrap();

    assert!(warnings(&spec).concat().contains("autoscaled replicas"));
}

#[test]
fn one_volume_for_each_replica_causes_no_warning() {
    assert_eq!(overlap_warning(&spec_with_volume(1, "v")), None);
    assert_eq!(overlap_warning(&spec_with_volume(2, "v-{{.Task.Slot}}")), None);
}

#[test]
fn start_first_update_with_a_volume_causes_a_warning() {
    let mut spec = spec_with_volume(2, "v-{{.Task.Slot}}");
    spec.update.get_or_insert_default().set_order(UpdateOrder::StartFirst);

    assert!(warnings(&spec).concat().contains("two tasks have volume"));
}

fn process(name: &str, replicas: u64) -> ServiceSpec {
    spec(name, replicas, |_| {})
}

#[test]
fn replicas_with_one_absolute_target_cause_a_warning_once() {
    let for_second_replica = new_warnings(&process("a", 1), &process("a", 2));
    let for_third_replica = new_warnings(&process("a", 2), &process("a", 3));

    assert!(for_second_replica.concat().contains("/etc/site: add --replicas-max-per"));
    assert_eq!(for_third_replica, [""; 0]);
}

#[test]
fn containers_and_relative_targets_share_no_path() {
    let containers = spec("a", 2, |container| container.image = "redis".into());
    let relative = spec("a", 2, |container| container.configs = vec![config("site", "")]);

    assert_eq!(warnings(&containers), [""; 0]);
    assert_eq!(warnings(&relative), [""; 0]);
}

#[test]
fn replicas_on_different_nodes_meet_only_in_a_start_first_update() {
    let mut spec = process("a", 2);
    spec.task.as_mut().unwrap().placement.get_or_insert_default().max_replicas = 1;
    assert_eq!(warnings(&spec), [""; 0]);

    spec.update.get_or_insert_default().set_order(UpdateOrder::StartFirst);
    assert!(warnings(&spec).concat().contains("--update-order stop-first"));
}

#[test]
fn only_different_services_conflict_at_a_target() {
    let new = process("a", 1);
    let other = process("b", 1);

    assert_eq!(conflicts(&[&new], &[process("a", 2)]), [""; 0], "it replaces the stored one");
    assert_eq!(conflicts(&[&new, &other], &[]).len(), 1);
    assert!(conflicts(&[&new], &[other])[0].starts_with("tasks of a fail on nodes that run b,"));
}
