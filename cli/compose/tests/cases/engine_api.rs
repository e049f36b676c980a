//! Writes a stack as the bodies of the Docker Engine API, and a recording in the same form: objects by
//! their names, ports as sets, the defaults of the engine filled in, and empty values left out.

use base64::{Engine, engine::general_purpose::STANDARD};
use compose::{Declared, Stack};
use prost_types::Duration;
use protocol::wire::{
    ContainerSpec, FileTarget, Mount, NetworkSpec, Resources, SecretSpec, ServiceSpec, TaskSpec,
    UpdateConfig, config_reference, generic_resource::Resource, placement_preference::Preference,
    secret_reference, service_spec::Mode,
};
use serde_json::{Value, json};

pub(crate) fn of_stack(stack: &Stack) -> Value {
    let payloads = |all: &[Declared<SecretSpec>]| each(all, |one| payload(&one.value));
    of_recording(&json!({
        "networks": each(&stack.networks, |one| network(&one.value)),
        "secrets": payloads(&stack.secrets.own),
        "configs": payloads(&stack.configs.own),
        "services": each(&stack.services, |one| service(&one.spec)),
    }))
}

pub(crate) fn of_recording(recording: &Value) -> Value {
    let by_name = |kind: &str| {
        let objects = recording[kind].as_array().expect("a list of objects").iter();
        let named =
            objects.map(|one| (one["Name"].as_str().expect("a name").to_owned(), tidy("", one)));
        (kind.to_owned(), Value::Object(named.collect()))
    };
    Value::Object(["networks", "secrets", "configs", "services"].map(by_name).into_iter().collect())
}

/// Returns null for a value that means the same as none.
fn tidy(key: &str, value: &Value) -> Value {
    let defaults = [
        ("Protocol", "tcp"),
        ("PublishMode", "ingress"),
        ("Mode", "vip"),
        ("Order", "stop-first"),
        ("FailureAction", "pause"),
        ("Propagation", "rprivate"),
        ("Consistency", "default"),
        ("Isolation", "default"),
    ];
    match (key, value) {
        ("SecretID" | "ConfigID", _) => Value::Null,
        ("Labels" | "Options" | "Sysctls", Value::Object(pairs)) if !pairs.is_empty() => {
            value.clone()
        }
        ("Mode", Value::Object(modes)) => {
            let (mode, counts) = modes.iter().next().expect("a mode");
            let count = |key: &str| counts[key].as_u64().unwrap_or(1);
            json!([mode, count("Replicas"), count("MaxConcurrent"), count("TotalCompletions")])
        }
        (_, Value::Object(fields)) => {
            let mut fields = fields.clone();
            match key {
                "RestartPolicy" => drop(fields.entry("Condition").or_insert("any".into())),
                "IPAM" if fields["Driver"] == "" => fields["Driver"] = "default".into(),
                _ => {}
            }
            fields.iter_mut().for_each(|(key, value)| *value = tidy(key, value));
            fields.retain(|_, value| !value.is_null());
            if fields.is_empty() { Value::Null } else { Value::Object(fields) }
        }
        (_, Value::Array(items)) if !items.is_empty() => {
            let item = |item: &Value| if item.is_object() { tidy("", item) } else { item.clone() };
            let mut items: Vec<_> = items.iter().map(item).collect();
            if key == "Ports" {
                items.sort_by_key(Value::to_string);
            }
            items.into()
        }
        (_, Value::String(text)) if text.is_empty() || defaults.contains(&(key, text)) => {
            Value::Null
        }
        (_, Value::Number(number)) => number.as_f64().filter(|number| *number != 0.0).into(),
        (_, Value::Bool(false) | Value::Array(_)) => Value::Null,
        _ => value.clone(),
    }
}

fn each<T>(items: &[T], convert: impl Fn(&T) -> Value) -> Value {
    items.iter().map(convert).collect()
}

fn nanos(duration: Option<Duration>) -> Option<i64> {
    duration.map(|duration| duration.seconds * 1_000_000_000 + i64::from(duration.nanos))
}

fn word(name: &str) -> String {
    name.to_lowercase().replace('_', "-")
}

fn network(spec: &NetworkSpec) -> Value {
    let (names, driver) = (
        spec.annotations.clone().unwrap_or_default(),
        spec.driver_config.clone().unwrap_or_default(),
    );
    let ipam = spec.ipam.as_ref().map(|ipam| {
        json!({
            "Driver": ipam.driver.as_ref().map(|driver| &driver.name),
            "Config": each(&ipam.configs, |one| json!({ "Subnet": one.subnet })),
        })
    });
    json!({
        "Name": names.name, "Labels": names.labels, "Driver": driver.name, "Options": driver.options,
        "Attachable": spec.attachable, "Internal": spec.internal, "Ingress": spec.ingress,
        "EnableIPv6": spec.ipv6_enabled, "IPAM": ipam,
    })
}

fn payload(spec: &SecretSpec) -> Value {
    let names = spec.annotations.clone().unwrap_or_default();
    json!({
        "Name": names.name, "Labels": names.labels, "Data": STANDARD.encode(&spec.data),
        "Templating": { "Name": spec.templating.as_ref().map(|driver| &driver.name) },
    })
}

fn service(spec: &ServiceSpec) -> Value {
    let (names, endpoint) =
        (spec.annotations.clone().unwrap_or_default(), spec.endpoint.clone().unwrap_or_default());
    let mode = match spec.mode.expect("a mode") {
        Mode::Replicated(mode) => json!({ "Replicated": { "Replicas": mode.replicas } }),
        Mode::Global(_) => json!({ "Global": {} }),
        Mode::GlobalJob(_) => json!({ "GlobalJob": {} }),
        Mode::ReplicatedJob(job) => json!({ "ReplicatedJob": {
            "MaxConcurrent": job.max_concurrent, "TotalCompletions": job.total_completions,
        }}),
    };
    let ports = each(&endpoint.ports, |port| {
        json!({
            "Name": port.name, "TargetPort": port.target_port, "PublishedPort": port.published_port,
            "Protocol": word(port.protocol().as_str_name()),
            "PublishMode": word(port.publish_mode().as_str_name()),
        })
    });
    json!({
        "Name": names.name, "Labels": names.labels, "Mode": mode,
        "EndpointSpec": { "Mode": word(endpoint.mode().as_str_name()), "Ports": ports },
        "UpdateConfig": spec.update.map(update), "RollbackConfig": spec.rollback.map(update),
        "TaskTemplate": spec.task.as_ref().map(task),
    })
}

fn update(config: UpdateConfig) -> Value {
    json!({
        "Parallelism": config.parallelism, "Delay": nanos(config.delay), "Monitor": nanos(config.monitor),
        "FailureAction": word(config.failure_action().as_str_name()),
        "Order": word(config.order().as_str_name()),
        "MaxFailureRatio": config.max_failure_ratio.to_string().parse::<f64>().ok(),
    })
}

fn task(task: &TaskSpec) -> Value {
    let Some(spec) = task.container() else { panic!("no container") };
    let (placement, resources) =
        (task.placement.clone().unwrap_or_default(), task.resources.clone().unwrap_or_default());
    let amounts = |amounts: Option<Resources>, pids| {
        let amounts = amounts.unwrap_or_default();
        let generic = each(&amounts.generic, |one| {
            let Some(Resource::DiscreteResourceSpec(one)) = &one.resource else {
                panic!("{one:?}")
            };
            json!({ "DiscreteResourceSpec": { "Kind": one.kind, "Value": one.value } })
        });
        json!({
            "NanoCPUs": amounts.nano_cpus, "MemoryBytes": amounts.memory_bytes, "Pids": pids,
            "GenericResources": generic,
        })
    };
    let preferences = each(&placement.preferences, |one| {
        let Preference::Spread(spread) = one.preference.as_ref().expect("a preference");
        json!({ "Spread": { "SpreadDescriptor": spread.spread_descriptor } })
    });
    json!({
        "ContainerSpec": container(spec), "ForceUpdate": task.force_update,
        "LogDriver": task.log_driver.as_ref().map(|one| json!({ "Name": one.name, "Options": one.options })),
        "Networks": each(&task.networks, |one| json!({
            "Target": one.target, "Aliases": one.aliases, "DriverOpts": one.driver_attachment_opts,
        })),
        "Placement": {
            "Constraints": placement.constraints, "MaxReplicas": placement.max_replicas,
            "Preferences": preferences,
        },
        "Resources": {
            "Limits": amounts(resources.limits, spec.pids_limit),
            "Reservations": amounts(resources.reservations, 0),
        },
        "RestartPolicy": task.restart.map(|policy| json!({
            "Condition": word(policy.condition().as_str_name()), "Delay": nanos(policy.delay),
            "MaxAttempts": policy.max_attempts, "Window": nanos(policy.window),
        })),
    })
}

fn container(spec: &ContainerSpec) -> Value {
    let file = |file: &FileTarget| json!({ "Name": file.name, "UID": file.uid, "GID": file.gid, "Mode": file.mode });
    let secrets = each(&spec.secrets, |one| {
        let secret_reference::Target::File(target) = one.target.as_ref().expect("a target");
        json!({ "SecretName": one.secret_name, "File": file(target) })
    });
    let configs = each(&spec.configs, |one| match one.target.as_ref().expect("a target") {
        config_reference::Target::File(target) => {
            json!({ "ConfigName": one.config_name, "File": file(target) })
        }
        config_reference::Target::Runtime(_) => json!({ "ConfigName": one.config_name }),
    });
    let check = spec.healthcheck.as_ref().map(|check| {
        json!({
            "Test": check.test, "Interval": nanos(check.interval), "Timeout": nanos(check.timeout),
            "Retries": check.retries, "StartPeriod": nanos(check.start_period),
            "StartInterval": nanos(check.start_interval),
        })
    });
    let dns = spec.dns_config.clone().unwrap_or_default();
    json!({
        "Image": spec.image, "Labels": spec.labels, "Command": spec.command, "Args": spec.args,
        "Env": spec.env, "Dir": spec.dir, "User": spec.user, "Groups": spec.groups,
        "Hostname": spec.hostname, "Hosts": spec.hosts, "Healthcheck": check,
        "DNSConfig": { "Nameservers": dns.nameservers, "Search": dns.search, "Options": dns.options },
        "Mounts": each(&spec.mounts, mount), "Secrets": secrets, "Configs": configs,
        "StopGracePeriod": nanos(spec.stop_grace_period), "StopSignal": spec.stop_signal,
        "TTY": spec.tty, "OpenStdin": spec.open_stdin, "ReadOnly": spec.read_only, "Init": spec.init,
        "Isolation": word(spec.isolation().as_str_name().trim_start_matches("ISOLATION_")),
        "Privileges": spec.privileges != Some(Default::default()), "Sysctls": spec.sysctls,
        "CapabilityAdd": spec.capability_add, "CapabilityDrop": spec.capability_drop,
        "OomScoreAdj": spec.oom_score_adj,
        "Ulimits": each(&spec.ulimits, |one| json!({ "Name": one.name, "Soft": one.soft, "Hard": one.hard })),
    })
}

fn mount(mount: &Mount) -> Value {
    let (bind, volume) =
        (mount.bind_options.unwrap_or_default(), mount.volume_options.clone().unwrap_or_default());
    let (tmpfs, driver) =
        (mount.tmpfs_options.clone().unwrap_or_default(), volume.driver_config.unwrap_or_default());
    json!({
        "Type": word(mount.r#type().as_str_name()), "Source": mount.source, "Target": mount.target,
        "ReadOnly": mount.readonly, "Consistency": word(mount.consistency().as_str_name()),
        "BindOptions": {
            "Propagation": word(bind.propagation().as_str_name()), "CreateMountpoint": bind.createmountpoint,
        },
        "TmpfsOptions": { "SizeBytes": tmpfs.size_bytes, "Mode": tmpfs.mode },
        "VolumeOptions": {
            "NoCopy": volume.nocopy, "Labels": volume.labels, "Subpath": volume.subpath,
            "DriverConfig": { "Name": driver.name, "Options": driver.options },
        },
    })
}
