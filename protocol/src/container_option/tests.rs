//! Tests of the checks and the encoding of options, of the types that they are decoded into, and of
//! the reservation of GPUs.

use proptest::{prelude::*, sample::select};

use super::*;
use crate::{
    device::DeviceMapping,
    wire::{ContainerSpec, PortConfig, TaskSpec, generic_resource::Resource, task_spec::Runtime},
};

/// One of each instruction, as release 0.3 stores them.
const RELEASED_INSTRUCTIONS: [&str; 6] = [
    "fill-volume=data=swarm.invalid/seed",
    "keep-image-volumes=true",
    "own-names=true",
    "port-address=8080:80/tcp=::1",
    "share-volumes=shop",
    "unpack=/etc/app",
];

fn container_with(options: &[&str]) -> ContainerSpec {
    ContainerSpec {
        options: options.iter().map(ToString::to_string).collect(),
        ..Default::default()
    }
}

fn http_port(published_port: u32) -> PortConfig {
    PortConfig { published_port, target_port: 80, ..Default::default() }
}

/// Returns the numbers of generic resources that a task reserves.
fn reserved_counts(task: &TaskSpec) -> Vec<i64> {
    let reservations = task.resources.clone().unwrap().reservations.unwrap();
    let counts = reservations.generic.into_iter().map(|generic| match generic.resource.unwrap() {
        Resource::DiscreteResourceSpec(counted) => counted.value,
        Resource::NamedResourceSpec(named) => panic!("{named:?} is reserved by name"),
    });
    counts.collect()
}

/// Stored task specs have these texts, so the encoding must not change. The instructions are added in
/// reverse order.
#[test]
fn instructions_are_stored_sorted_in_the_released_encoding() {
    let mut container = ContainerSpec::default();
    for instruction in [
        Instruction::Unpack { target: "/etc/app" },
        Instruction::ShareVolumes { stack: "shop" },
        Instruction::PortAddress { port: &http_port(8080), address: "::1" },
        Instruction::OwnNames,
        Instruction::KeepImageVolumes,
        Instruction::FillVolume { volume: "data", image: "swarm.invalid/seed" },
    ] {
        container.add_instruction(instruction).unwrap();
    }

    assert_eq!(container.options, RELEASED_INSTRUCTIONS);
}

/// Each assertion reads back one entry of `RELEASED_INSTRUCTIONS`, in the same order.
#[test]
fn released_instructions_are_decoded() {
    let container = container_with(&RELEASED_INSTRUCTIONS);
    let instructions = container.instructions();

    assert_eq!(instructions.fill_of("data").unwrap().image, "swarm.invalid/seed");
    assert!(instructions.keeps_image_volumes());
    assert!(instructions.has_own_names());
    assert_eq!(instructions.address_of(&http_port(8080)), Some("::1"));
    assert_eq!(instructions.volume_sharing_stack(), Some("shop"));
    assert!(instructions.is_packed("/etc/app"));
}

#[test]
fn instruction_applies_only_to_the_volume_port_or_secret_that_it_names() {
    let container = container_with(&RELEASED_INSTRUCTIONS);
    let instructions = container.instructions();

    // The instructions name the volume `data`, the port 8080 and the secret `/etc/app`.
    assert_eq!(instructions.fill_of("logs"), None);
    assert_eq!(instructions.address_of(&http_port(8081)), None);
    assert!(!instructions.is_packed("/etc"));
}

#[test]
fn instructions_do_not_reach_the_engine() {
    let container = container_with(&RELEASED_INSTRUCTIONS);
    assert_eq!(container.engine_flags().host_config_fields().count(), 0);
}

#[test]
fn port_that_the_engine_has_chosen_keeps_its_address() {
    // The published port 0 lets the engine choose a port, here 32768.
    let container = container_with(&["port-address=0:80/tcp=127.0.0.1"]);
    assert_eq!(container.port_address(&http_port(32768)), "127.0.0.1");
}

#[test]
fn flags_are_decoded_into_fields_of_the_engine() {
    for (item, name, value) in [
        ("privileged=true", "Privileged", HostConfigValue::On),
        ("cpu-quota=-1", "CpuQuota", HostConfigValue::Number(-1)),
        ("pid=host", "PidMode", HostConfigValue::Text("host")),
        ("security-opt=a=b", "SecurityOpt", HostConfigValue::ListItem("a=b")),
        ("annotation=a=b=c", "Annotations", HostConfigValue::MapEntry { key: "a", value: "b=c" }),
    ] {
        let container = container_with(&[item]);
        let fields = Vec::from_iter(container.engine_flags().host_config_fields());
        assert_eq!(fields, [Ok(HostConfigField { name, value })]);
    }
}

#[test]
fn unknown_option_is_an_error_among_the_fields_of_the_engine() {
    // `later` stands for an option of a later release. The node must refuse the container, not run it
    // without the option.
    let container = container_with(&["later=1"]);
    let fields = Vec::from_iter(container.engine_flags().host_config_fields());
    assert_eq!(fields, [Err("later is no option of containers".to_owned())]);
}

#[test]
fn device_is_a_path_or_a_cdi_name() {
    let container = container_with(&["device=/dev/a:/dev/b:r", "device=a.com/gpu=0"]);
    let mapping = DeviceMapping { on_node: "/dev/a", in_container: "/dev/b", permissions: "r" };

    let devices = Vec::from_iter(container.engine_flags().devices());
    assert_eq!(devices, [RequestedDevice::Path(mapping), RequestedDevice::Cdi("a.com/gpu=0")]);
}

#[test]
fn only_devices_that_nodes_report_are_required() {
    // Every machine has `/dev/null`, so nodes do not report it. They report other paths without
    // `/dev/`.
    let container = container_with(&["device=/dev/dri/", "device=/dev/null", "device=a.com/gpu=0"]);
    assert_eq!(Vec::from_iter(container.required_devices()), ["dri", "a.com/gpu=0"]);
}

#[test]
fn reservation_follows_each_change_of_the_gpu_request() {
    let runtime = Runtime::Container(ContainerSpec::default());
    let mut task = TaskSpec { runtime: Some(runtime), ..Default::default() };

    for (options, request, reserved) in [
        ("gpus=2", Some(GpuRequest::Count(2)), vec![2]),
        // `all` reserves one GPU. The scheduler adds the other free GPUs when it has chosen the node.
        ("gpus=all", Some(GpuRequest::AllFree), vec![1]),
        ("pid=host", None, vec![]),
    ] {
        task.replace_options(parse_list(options).unwrap()).unwrap();

        assert_eq!(task.engine_flags().gpus(), request);
        assert_eq!(reserved_counts(&task), reserved);
    }
}

#[test]
fn disabled_network_is_stored_as_none_and_read_back() {
    let mut container = ContainerSpec::default();
    container.disable_network();

    assert_eq!(container.options, ["network=none"]);
    assert!(container.engine_flags().is_network_disabled());
}

#[test]
fn second_value_replaces_the_first_unless_the_option_can_repeat() {
    // `shm-size` has one value. `unpack` can repeat, and its values are sorted and stored once each.
    let options = parse_list("shm-size=1;unpack=/b;shm-size=2;unpack=/a;unpack=/b").unwrap();
    assert_eq!(options, ["shm-size=2", "unpack=/a", "unpack=/b"]);
}

#[test]
fn error_describes_the_valid_values() {
    for (name, value, expected) in [
        ("runtime", "a;b", "a value without a semicolon"),
        ("gpus", "0", "a number or all"),
        ("port-address", "1:1/tcp=localhost", "an IP address"),
        ("fill-volume", "data=nginx", "VOLUME=IMAGE, with an image of the cluster"),
        ("privileged", "false", "true"),
        ("shm-size", "-2", "a whole number"),
        ("cgroupns", "other", "host or private"),
        ("annotation", "key", "KEY=VALUE"),
        ("device", "fuse", "PATH[:PATH][:rwm] or VENDOR/CLASS=NAME"),
    ] {
        let error = ContainerSpec::default().add_option(name, value).unwrap_err();
        assert_eq!(error, format!("{name} must be {expected}, not \"{value}\""));
    }
}

fn any_option_name() -> impl Strategy<Value = &'static str> {
    select(Vec::from_iter(OPTIONS.iter().map(|option| option.name)))
}

/// Matches valid values of most options, and texts with the characters that separate their parts.
const ANY_VALUE: &str = "true|host|[0-9a/:=;rw.é]{0,12}";

proptest! {
    #[test]
    fn value_is_stored_as_it_is_or_refused(name in any_option_name(), value in ANY_VALUE) {
        let mut container = ContainerSpec::default();
        let is_accepted = container.add_option(name, &value).is_ok();

        prop_assert_eq!(container.option(name).next(), is_accepted.then_some(&*value));
        prop_assert!(!container.options.concat().contains(';'));
    }

    #[test]
    fn unchecked_option_is_decoded_without_a_panic(name in any_option_name(), value in ANY_VALUE) {
        let container = container_with(&[&format!("{name}={value}")]);

        prop_assert!(container.required_devices().count() <= 1);
        prop_assert!(container.engine_flags().host_config_fields().count() <= 1);
        prop_assert_eq!(container.engine_flags().gpus().is_some(), name == GPUS);
    }
}
