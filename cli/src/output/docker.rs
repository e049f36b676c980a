//! Objects with the field names and values of Docker's API, which the templates of its users refer to.

use prost::Message;
use prost_reflect::{FieldDescriptor, Kind, MessageDescriptor};
use serde_json::{Map, Value, json};

use super::json;

/// Fields that Docker names differently: the message, the field, and Docker's name.
const RENAMED: &[(&str, &str, &str)] = &[
    ("IPAMOptions", "configs", "Config"),
    ("Mount", "readonly", "ReadOnly"),
    ("NodeSpec", "desired_role", "Role"),
    ("ServiceSpec", "endpoint", "EndpointSpec"),
    ("ServiceSpec", "rollback", "RollbackConfig"),
    ("ServiceSpec", "task", "TaskTemplate"),
    ("ServiceSpec", "update", "UpdateConfig"),
    ("Task", "networks", "NetworksAttachments"),
    ("TaskSpec", "container", "ContainerSpec"),
    ("TaskSpec", "restart", "RestartPolicy"),
    ("TaskStatus", "container", "ContainerStatus"),
];

/// The words that Go does not write with only a capital first letter.
const ACRONYMS: &[&str] = &[
    "CA", "CAs", "CPUs", "DNS", "GID", "ID", "IDs", "IP", "IPAM", "IPs", "IPv6", "OS", "PID",
    "TLS", "TTY", "UID", "URL",
];

/// Converts an object of the SwarmKit protocol, given the name of its message. The fields of its spec,
/// such as `Name`, are also at the top, unless it has one with that name.
pub(crate) fn object(kind: &str, message: &impl Message) -> Value {
    let descriptor = json::descriptor(&format!("docker.swarmkit.v1.{kind}"));
    let mut object = fields(json::of(kind, message), &descriptor);
    if let Some(Value::Object(spec)) = object.get("Spec").cloned() {
        for (name, value) in spec {
            object.entry(name).or_insert(value);
        }
    }
    if ["Network", "Secret", "Volume"].contains(&kind) {
        let driver = object.get("DriverState").or(object.get("Driver"));
        let name = driver.map_or(json!(""), |driver| driver["Name"].clone());
        object.insert("Driver".to_owned(), name);
    }
    if kind == "Network" {
        object.insert("Id".to_owned(), object["ID"].clone());
        object.insert("Scope".to_owned(), json!("swarm"));
    }
    Value::Object(object)
}

/// Converts several objects of one kind.
pub(crate) fn all<M: Message>(kind: &str, messages: &[M]) -> impl Iterator<Item = Value> {
    messages.iter().map(move |message| object(kind, message))
}

/// Converts a message of the package `swarm.v1`.
pub(crate) fn ours(name: &str, message: &impl Message) -> Value {
    Value::Object(fields(json::ours(name, message), &json::descriptor(&format!("swarm.v1.{name}"))))
}

fn fields(mut message: Value, descriptor: &MessageDescriptor) -> Map<String, Value> {
    let mut object = Map::new();
    for field in descriptor.fields() {
        let Some(value) = message.get_mut(field.name()).map(Value::take) else { continue };
        let is_mode = field.containing_oneof().is_some_and(|oneof| oneof.name() == "mode");
        match (field.name(), converted(value, &field)) {
            // Go embeds these messages.
            ("annotations" | "meta", Value::Object(inner)) => object.extend(inner),
            (_, value) if is_mode => {
                object.extend([("Mode".to_owned(), json!({ name(&field): value }))])
            }
            (_, value) => object.extend([(name(&field), value)]),
        }
    }
    object
}

fn converted(value: Value, field: &FieldDescriptor) -> Value {
    match (value, field.kind()) {
        (Value::Array(items), _) => items.into_iter().map(|item| converted(item, field)).collect(),
        (message @ Value::Object(_), Kind::Message(descriptor)) if !field.is_map() => {
            Value::Object(fields(message, &descriptor))
        }
        (Value::String(name), Kind::Enum(descriptor)) => {
            let has_hyphens = ["RestartCondition", "UpdateOrder"].contains(&descriptor.name());
            json!(name.to_lowercase().replace('_', if has_hyphens { "-" } else { "_" }))
        }
        (value, _) => value,
    }
}

/// Docker's name of a field: `NodeID` for `node_id`.
fn name(field: &FieldDescriptor) -> String {
    let message = field.parent_message();
    let renamed = RENAMED.iter().find(|row| (row.0, row.1) == (message.name(), field.name()));
    let word = |word: &str| match ACRONYMS.iter().find(|one| one.eq_ignore_ascii_case(word)) {
        Some(acronym) => (*acronym).to_owned(),
        None => word[..1].to_uppercase() + &word[1..],
    };
    let words = field.name().split('_').filter(|word| !word.is_empty());
    renamed.map_or_else(|| words.map(word).collect(), |row| row.2.to_owned())
}

#[cfg(test)]
mod tests {
    use protocol::wire::{
        Annotations, ContainerSpec, Meta, ReplicatedService, RestartPolicy, Service, ServiceSpec,
        TaskSpec, Version, container_spec::PullOptions, restart_policy::RestartCondition,
        service_spec::Mode, task_spec::Runtime,
    };

    use super::*;

    #[test]
    fn service_has_the_fields_of_docker_and_no_password() {
        let pull_options = Some(PullOptions { registry_auth: "password".to_owned() });
        let container = ContainerSpec { image: "nginx".into(), pull_options, ..Default::default() };
        let restart =
            RestartPolicy { condition: RestartCondition::OnFailure.into(), ..Default::default() };
        let labels = [("node_id".to_owned(), "A".to_owned())].into();
        let spec = ServiceSpec {
            annotations: Some(Annotations { name: "web".into(), labels, ..Default::default() }),
            task: Some(TaskSpec {
                runtime: Some(Runtime::Container(container)),
                restart: Some(restart),
                ..Default::default()
            }),
            mode: Some(Mode::Replicated(ReplicatedService { replicas: 3 })),
            ..Default::default()
        };
        let meta = Some(Meta { version: Some(Version { index: 7 }), ..Default::default() });
        let service = object(
            "Service",
            &Service { id: "s".into(), meta, spec: Some(spec), ..Default::default() },
        );
        for (path, expected) in [
            ("/ID", json!("s")),
            ("/Name", json!("web")),
            ("/Version/Index", json!(7)),
            ("/Spec/Labels", json!({ "node_id": "A" })),
            ("/Spec/Mode/Replicated/Replicas", json!(3)),
            ("/Spec/TaskTemplate/ContainerSpec/Image", json!("nginx")),
            ("/Spec/TaskTemplate/RestartPolicy/Condition", json!("on-failure")),
        ] {
            assert_eq!(service.pointer(path), Some(&expected), "{path}");
        }
        assert!(!service.to_string().contains("password"));
    }

    #[test]
    fn renamed_fields_exist() {
        for (message, field, _) in RENAMED {
            let descriptor = json::descriptor(&format!("docker.swarmkit.v1.{message}"));
            assert!(descriptor.get_field_by_name(field).is_some(), "{message}.{field}");
        }
    }
}
