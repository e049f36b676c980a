//! Round trips of random messages, their keys against bollard's models, and a fuzzer for requests.

use std::fmt::Debug;

use bollard::models;
use proptest::prelude::*;
use prost::Message;
use prost_reflect::{DynamicMessage, Kind, MapKey, MessageDescriptor, Value as Reflected};
use protocol::{
    swarm::{InitClusterRequest, JoinClusterRequest},
    wire::{self, task_spec::Runtime},
};
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IteratorRandom};
use serde::{Serialize, de::DeserializeOwned};
use serde_json::{Value, json};

use super::*;

/// Sets the fields of messages from their descriptors, so that a new field is tested at once.
struct Generator {
    random: StdRng,
    /// How likely a field is set.
    density: f64,
}

impl Generator {
    fn new(seed: u64, density: f64) -> Self {
        Self { random: StdRng::seed_from_u64(seed), density }
    }

    fn any<M: Message + Default>(&mut self, name: &str) -> M {
        let descriptor = swarm_client::json::descriptor(&format!("docker.swarmkit.v1.{name}"));
        self.message(descriptor).transcode_to().unwrap()
    }

    fn message(&mut self, descriptor: MessageDescriptor) -> DynamicMessage {
        let mut message = DynamicMessage::new(descriptor.clone());
        let chosen = descriptor.oneofs().filter_map(|it| it.fields().choose(&mut self.random));
        let chosen = Vec::from_iter(chosen);
        for field in descriptor.fields() {
            let is_set = match field.containing_oneof() {
                Some(_) => chosen.contains(&field),
                // Docker does not distinguish most empty durations from unset ones.
                None => field.name() == "seconds" || self.random.random_bool(self.density),
            };
            if !is_set {
                continue;
            }
            let value = match field.kind().as_message().filter(|_| field.is_map()) {
                Some(entry) if entry.map_entry_key_field().kind() != Kind::String => continue,
                Some(entry) => {
                    let value = self.value(entry.map_entry_value_field().kind());
                    Reflected::Map([(MapKey::String("Key.\"".into()), value)].into())
                }
                None if field.is_list() => {
                    Reflected::List([(); 2].map(|()| self.value(field.kind())).into())
                }
                None => self.value(field.kind()),
            };
            message.set_field(&field, value);
        }
        message
    }

    fn value(&mut self, kind: Kind) -> Reflected {
        let number = self.random.random_range(1..60_000_u16);
        let text = format!("{}{number}", ["a", "\"\\\n", "é{"][usize::from(number % 3)]);
        match kind {
            Kind::Message(descriptor) => Reflected::Message(self.message(descriptor)),
            Kind::Enum(values) => {
                Reflected::EnumNumber(values.values().choose(&mut self.random).unwrap().number())
            }
            Kind::Bool => Reflected::Bool(true),
            Kind::Float => Reflected::F32(1.0 / f32::from(number)),
            Kind::Int32 => Reflected::I32(number.into()),
            Kind::Int64 => Reflected::I64(number.into()),
            Kind::Uint32 => Reflected::U32(number.into()),
            Kind::Uint64 => Reflected::U64(number.into()),
            Kind::Bytes => Reflected::Bytes(text.into()),
            Kind::String => Reflected::String(text),
            Kind::Double
            | Kind::Sint32
            | Kind::Sint64
            | Kind::Fixed32
            | Kind::Fixed64
            | Kind::Sfixed32
            | Kind::Sfixed64 => {
                unreachable!("no object has such a field")
            }
        }
    }

    /// A spec with a container, in the form in which Docker's JSON returns it.
    fn service_spec(&mut self) -> wire::ServiceSpec {
        let (mut spec, mut container): (wire::ServiceSpec, wire::ContainerSpec) =
            (self.any("ServiceSpec"), self.any("ContainerSpec"));
        spec.annotations.get_or_insert_default();

        // A progress deadline survives only if it is valid, and only in a service that is no job.
        let deadline = (!spec.is_job()).then_some(prost_types::Duration { seconds: 90, nanos: 1 });
        for config in spec.update.iter_mut().chain(&mut spec.rollback) {
            config.progress_deadline = config.progress_deadline.and(deadline);
        }

        let tmpfs = container.mounts.iter_mut().flat_map(|mount| &mut mount.tmpfs_options);
        tmpfs.for_each(|tmpfs| tmpfs.options = r#"[["noexec"],["uid","1"]]"#.to_owned());
        let task = spec.task.get_or_insert_default();
        if container.pids_limit != 0 {
            task.resources.get_or_insert_default().limits.get_or_insert_default();
        }
        // Only reservations can have them.
        task.resources.iter_mut().flat_map(|it| &mut it.limits).for_each(|it| it.generic.clear());
        #[expect(deprecated, reason = "the networks of old clients")]
        for (number, network) in task.networks.iter_mut().chain(&mut spec.networks).enumerate() {
            network.target += &format!("-{number}");
        }
        task.runtime = Some(Runtime::Container(container));
        spec
    }
}

fn round_trip<T: Json>(message: T) -> T {
    read(&to_value(message)).unwrap()
}

/// Replaces some values of a request, and changes the case of some keys.
fn mutate(value: &mut Value, random: &mut StdRng) {
    if random.random_bool(0.01) {
        let others = json!([null, true, -1, 0, 1.5, 1e39, u64::MAX, i64::MIN, "", "x", [], [null], [[]], {}, { "": {} }]);
        *value = others.as_array().unwrap().iter().choose(random).unwrap().clone();
    } else if let Value::Array(items) = value {
        items.iter_mut().for_each(|item| mutate(item, random));
    } else if let Value::Object(object) = value {
        for (key, mut item) in std::mem::take(object) {
            mutate(&mut item, random);
            object.insert(if random.random_bool(0.1) { key.to_lowercase() } else { key }, item);
        }
    }
}

/// Checks that a request is refused with a reason, or means the same after it was shown and sent again.
fn check_request<T: Json + Clone + Debug + PartialEq>(mut request: Value, random: &mut StdRng) {
    mutate(&mut request, random);
    match read::<T>(&request) {
        Ok(message) => assert_eq!(to_value(round_trip(message.clone())), to_value(message)),
        Err(error) => assert!(!error.to_string().is_empty()),
    }
}

proptest! {
    /// The change of one field keeps the task from being taken over as a whole.
    #[test]
    fn update_through_json_loses_no_field_of_a_service(seed: u64, density in 0.2..=1.0) {
        let stored = Generator::new(seed, density).service_spec();
        let change = |mut spec: wire::ServiceSpec| {
            spec.task.as_mut().unwrap().force_update += 1;
            spec.update.iter_mut().chain(&mut spec.rollback).for_each(|it| it.parallelism += 1);
            spec
        };
        prop_assert_eq!(&updated_service(&stored, round_trip(stored.clone())), &stored);
        prop_assert_eq!(updated_service(&stored, change(round_trip(stored.clone()))), change(stored));
    }

    #[test]
    fn other_specs_survive_a_round_trip(seed: u64, density in 0.2..=1.0) {
        let mut generator = Generator::new(seed, density);
        let mut annotations: wire::Annotations = generator.any("Annotations");
        annotations.indices.clear();
        let annotations = Some(annotations);
        let secret = wire::SecretSpec { annotations: annotations.clone(), ..generator.any("SecretSpec") };
        prop_assert_eq!(round_trip(secret.clone()), secret);
        let config = wire::ConfigSpec { annotations: annotations.clone(), ..generator.any("ConfigSpec") };
        prop_assert_eq!(round_trip(config.clone()), config);
        let mut volume = wire::VolumeSpec { annotations: annotations.clone(), ..generator.any("VolumeSpec") };
        volume.driver.get_or_insert_default();
        prop_assert_eq!(round_trip(VolumeRequest { spec: volume.clone(), is_of_cluster: true }).spec, volume);
        let node = wire::NodeSpec { annotations, drain_deadline: None, paced_drain: false, ..generator.any("NodeSpec") };
        prop_assert_eq!(updated_node(node.clone(), round_trip(node.clone())), node);
        let cluster: wire::ClusterSpec = generator.any("ClusterSpec");
        let (mut merged, shown) = (cluster.clone(), to_value(cluster.clone()));
        merged.read(&shown).unwrap();
        prop_assert_eq!((merged.exec, merged.task_docker_api), (cluster.exec, cluster.task_docker_api));
        prop_assert_eq!(&to_value(merged), &shown);
        prop_assert_eq!(to_value(round_trip(cluster)), shown);
    }

    /// `PROPTEST_CASES` makes it a long run.
    #[test]
    fn no_request_panics_or_changes_its_meaning(seed: u64, density in 0.2..=1.0) {
        let mut generator = Generator::new(seed, density);
        let service = to_value(generator.service_spec());
        let network = to_value(NetworkResource(generator.any("Network")));
        let volume = to_value(VolumeRequest { spec: generator.any("VolumeSpec"), is_of_cluster: true });
        let cluster = to_value(generator.any::<wire::ClusterSpec>("ClusterSpec"));
        let node = to_value(generator.any::<wire::NodeSpec>("NodeSpec"));
        let secret = to_value(generator.any::<wire::SecretSpec>("SecretSpec"));
        let entry = json!({
            "ListenAddr": "a", "AdvertiseAddr": "b", "Availability": "drain", "DataPathPort": 1,
            "DefaultAddrPool": ["c"], "RemoteAddrs": ["d"], "JoinToken": "e",
        });
        let random = &mut generator.random;
        check_request::<wire::ServiceSpec>(service, random);
        check_request::<NetworkRequest>(network, random);
        check_request::<VolumeRequest>(volume, random);
        check_request::<wire::ClusterSpec>(cluster, random);
        check_request::<wire::NodeSpec>(node, random);
        check_request::<wire::SecretSpec>(secret, random);
        check_request::<InitClusterRequest>(entry.clone(), random);
        check_request::<JoinClusterRequest>(entry, random);
    }
}

/// Adds the paths of all keys, in lower case.
fn keys(value: &Value, path: &str, found: &mut std::collections::BTreeSet<String>) {
    value.as_array().into_iter().flatten().for_each(|item| keys(item, path, found));
    for (key, item) in value.as_object().into_iter().flatten().filter(|(_, item)| !item.is_null()) {
        let path = format!("{path}/{}", key.to_lowercase());
        keys(item, &path, found);
        found.insert(path);
    }
}

/// Returns the outermost keys that a model of bollard drops.
fn unknown_keys<Model: DeserializeOwned + Serialize>(message: impl Json) -> Vec<String> {
    let ours = to_value(message);
    let theirs =
        serde_json::to_value(serde_json::from_value::<Model>(ours.clone()).unwrap()).unwrap();
    let [mut all, mut known] = Default::default();
    keys(&ours, "", &mut all);
    keys(&theirs, "", &mut known);
    let is_outermost = |path: &&String| {
        path.rsplit_once('/').is_some_and(|(it, _)| it.is_empty() || known.contains(it))
    };
    all.difference(&known).filter(is_outermost).cloned().collect()
}

#[test]
fn keys_and_values_are_those_of_the_api_description() {
    let mut unknown = std::collections::BTreeSet::new();
    for seed in 0..50 {
        let mut generator = Generator::new(seed, 1.0);
        let mut spec = generator.service_spec();
        // A manager refuses a rollback of a rollback.
        spec.rollback.iter_mut().for_each(|config| config.failure_action = 0);
        let mut task: wire::Task = generator.any("Task");
        task.spec.clone_from(&spec.task);
        // The description gives an attachment the network of `/networks`, and Docker sends that of a swarm.
        task.networks.iter_mut().for_each(|attachment| attachment.network = None);
        let service =
            wire::Service { spec: Some(spec), previous_spec: None, ..generator.any("Service") };
        unknown.extend(unknown_keys::<models::Service>(CountedService(
            service,
            Some(Default::default()),
        )));
        unknown.extend(unknown_keys::<models::Task>(task));
        unknown.extend(unknown_keys::<models::Node>(generator.any::<wire::Node>("Node")));
        unknown.extend(unknown_keys::<models::Swarm>(SwarmInfo(
            generator.any("Cluster"),
            generator.any("NodeTLSInfo"),
        )));
        unknown.extend(unknown_keys::<models::Secret>(generator.any::<wire::Secret>("Secret")));
        unknown.extend(unknown_keys::<models::Config>(generator.any::<wire::Config>("Config")));
        unknown.extend(unknown_keys::<models::NetworkInspect>(NetworkResource(
            generator.any("Network"),
        )));
        let mut volume: wire::Volume = generator.any("Volume");
        // Its model of a mount cannot have any key.
        volume
            .spec
            .iter_mut()
            .flat_map(|it| &mut it.access_mode)
            .for_each(|it| it.access_type = None);
        unknown.extend(unknown_keys::<models::Volume>(volume));
    }
    // Docker has these, and its description lacks them or has them in another place.
    let expected = [
        "/clustervolume/spec/accessibilityrequirements",
        "/clustervolume/spec/availability",
        "/clustervolume/spec/capacityrange",
        "/clustervolume/spec/secrets",
        "/description/csiinfo",
        "/genericresources",
        "/volumes",
    ];
    assert_eq!(Vec::from_iter(unknown), expected);
}

#[test]
fn requests_are_read_as_docker_reads_them() {
    let container = json!({ "ContainerSpec": { "Image": "x", "Labels": { "MiXed": "1" } } });
    let shown = |mode: Value| {
        let spec = read::<wire::ServiceSpec>(
            &json!({ "tasktemplate": container, "Mode": mode, "New": 1 }),
        );
        spec.map(to_value).map_err(|error| error.to_string())
    };
    let task = &shown(Value::Null).unwrap()["TaskTemplate"];
    let container = json!({ "Image": "x", "Labels": { "MiXed": "1" }, "Isolation": "default" });
    assert_eq!(
        *task,
        json!({ "ContainerSpec": container, "ForceUpdate": 0, "Runtime": "container" })
    );
    let job = json!({ "ReplicatedJob": { "MaxConcurrent": 3, "TotalCompletions": 3 } });
    for (mode, expected) in [
        (json!({ "Replicated": {} }), Ok(json!({ "Replicated": { "Replicas": 1 } }))),
        (
            json!({ "replicated": { "Replicas": 0 } }),
            Ok(json!({ "Replicated": { "Replicas": 0 } })),
        ),
        (json!({ "ReplicatedJob": { "MaxConcurrent": 3 } }), Ok(job)),
        (json!({ "Global": {}, "Replicated": {} }), Err("must specify only one service mode")),
        (
            json!({ "Replicated": { "Replicas": -1 } }),
            Err("invalid JSON: Mode.Replicated.Replicas: expected an integer that is not negative"),
        ),
    ] {
        assert_eq!(
            shown(mode).map(|mut spec| spec["Mode"].take()),
            expected.map_err(str::to_owned)
        );
    }
    let error = read::<wire::NodeSpec>(&json!({ "Availability": "active" })).unwrap_err();
    assert_eq!(error.to_string(), "invalid Role: \"\"");
}

#[test]
fn forced_init_keeps_autolock_and_the_log_driver() {
    let stored = json!({
        "TaskDefaults": { "LogDriver": { "Name": "local" } }, "EncryptionConfig": { "AutoLockManagers": true },
    });
    let mut spec = InitialSpec(read(&stored).unwrap());
    let sent = json!({ "TaskDefaults": {}, "EncryptionConfig": { "AutoLockManagers": false } });
    spec.read(&json!({ "ForceNewCluster": true, "AutoLockManagers": false, "Spec": sent }))
        .unwrap();
    let shown = to_value(spec.0);
    for key in ["TaskDefaults", "EncryptionConfig"] {
        assert_eq!(shown[key], stored[key]);
    }
}
