//! Reads `rules.tsv`, which has a rule for each method that a limited operator's role allows, and for each text in the
//! requests of these methods. A row has a method and its rule, or a message, a rule and fields.

use std::collections::BTreeMap;

const TABLE: &str = include_str!("rules.tsv");

/// How a method is kept to the operator's projects. Its request is checked in any case. The table has these names in lower case.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum MethodRule {
    /// The call concerns only the objects that its request names, or no project at all.
    Named,
    /// The same for each message of a stream, and not only for the first.
    Streamed,
    /// Its service removes from the response what the operator does not reach.
    Narrowed,
    Refused,
}

/// What a text may be. For a map, that is each key. The table has these names in lower case, with hyphens.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FieldRule {
    /// Anything, because it names no object of a project.
    Plain,
    /// Anything, because it is looked up only among what the operator reaches, or only inside the request's project.
    Inner,
    /// It is checked together with other fields, by the function for its message or for one around it.
    Typed,
    /// It must be absent. This rule also fits a field with a message.
    Refused,
    /// For a field with specs whose images are not final: these images need no proof.
    Planned,
    /// For a field with specs that the request does not deploy.
    Unselected,
    Project,
    ServiceId,
    ServiceName,
    TaskId,
    /// The ID of an object that is used, or that is changed.
    Network,
    OwnNetwork,
    Secret,
    OwnSecret,
    Config,
    OwnConfig,
    /// The ID of a secret or a config that is only read or kept.
    Payload,
    /// The name of a volume that is used or created, or that is changed.
    Volume,
    OwnVolume,
    /// A reference to an image of the cluster.
    Image,
}

#[derive(Default)]
pub(super) struct Rules {
    pub(super) methods: BTreeMap<&'static str, MethodRule>,
    /// By the full name of a field, such as `swarm.v1.ExecStart.task_id`.
    pub(super) fields: BTreeMap<String, FieldRule>,
}

impl Rules {
    /// Returns the content of the table. Panics if it is malformed, which the tests rule out.
    pub(super) fn read() -> Self {
        let mut rules = Self::default();

        for row in TABLE.lines().skip(1) {
            let mut words = row.split_whitespace();
            let subject = words.next().expect("a row begins with a method or a message");
            let rule = words.next().expect("a rule follows");

            if subject.starts_with('/') {
                rules.methods.insert(subject, method_rule(rule));
            }
            for field in words {
                let earlier = rules.fields.insert(format!("{subject}.{field}"), field_rule(rule));
                assert!(earlier.is_none(), "{subject}.{field} has two rules");
            }
        }
        rules
    }
}

fn method_rule(name: &str) -> MethodRule {
    match name {
        "named" => MethodRule::Named,
        "streamed" => MethodRule::Streamed,
        "narrowed" => MethodRule::Narrowed,
        "refused" => MethodRule::Refused,
        _ => panic!("{name} is no rule for a method"),
    }
}

fn field_rule(name: &str) -> FieldRule {
    match name {
        "plain" => FieldRule::Plain,
        "inner" => FieldRule::Inner,
        "typed" => FieldRule::Typed,
        "refused" => FieldRule::Refused,
        "planned" => FieldRule::Planned,
        "unselected" => FieldRule::Unselected,
        "project" => FieldRule::Project,
        "service-id" => FieldRule::ServiceId,
        "service-name" => FieldRule::ServiceName,
        "task-id" => FieldRule::TaskId,
        "network" => FieldRule::Network,
        "own-network" => FieldRule::OwnNetwork,
        "secret" => FieldRule::Secret,
        "own-secret" => FieldRule::OwnSecret,
        "config" => FieldRule::Config,
        "own-config" => FieldRule::OwnConfig,
        "payload" => FieldRule::Payload,
        "volume" => FieldRule::Volume,
        "own-volume" => FieldRule::OwnVolume,
        "image" => FieldRule::Image,
        _ => panic!("{name} is no rule for a field"),
    }
}
