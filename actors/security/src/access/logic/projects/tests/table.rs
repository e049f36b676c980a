//! The table has a rule for everything that a limited operator can send, and each rule stops a foreign object.

use std::collections::{BTreeMap, BTreeSet};

use proptest::{collection::vec, prelude::*, sample::Index};
use prost::encoding;
use prost_types::{FieldDescriptorProto, field_descriptor_proto::Type};
use protocol::{operator::OperatorRole, rpc};

use super::{World, stored_image};
use crate::access::logic::{
    projects::rules::{FieldRule, MethodRule, Rules},
    schema::{Schema, is_map_entry, message_in},
};

/// One way from the request of a method to a field.
#[derive(Clone)]
struct FieldPath<'s> {
    method: &'s str,
    /// The messages on the way, with the field that is taken in each.
    steps: Vec<(&'s str, &'s FieldDescriptorProto)>,
}

impl<'s> FieldPath<'s> {
    fn field(&self) -> &'s FieldDescriptorProto {
        self.steps.last().unwrap().1
    }

    fn full_name(&self) -> String {
        let (message, field) = self.steps.last().unwrap();

        format!("{message}.{}", field.name())
    }

    /// Whether the field has texts, or is a map with texts as its keys.
    fn has_text(&self, schema: &Schema) -> bool {
        self.field().r#type() == Type::String || self.is_map(schema)
    }

    fn is_map(&self, schema: &Schema) -> bool {
        let entry = message_in(self.field()).map(|inner| &schema.messages[inner]);

        entry.is_some_and(|entry| is_map_entry(entry) && entry.field[0].r#type() == Type::String)
    }

    /// Returns a request that has only this field.
    fn request_with(&self, schema: &Schema, text: &str) -> Vec<u8> {
        let mut numbers =
            Vec::from_iter(self.steps.iter().map(|(_, field)| field.number().cast_unsigned()));
        if self.is_map(schema) {
            numbers.push(1);
        }

        numbers.into_iter().rev().fold(text.as_bytes().to_vec(), |content, number| {
            let mut outer = Vec::new();
            encoding::bytes::encode(number, &content, &mut outer);
            outer
        })
    }
}

fn methods_of_limited_operators(schema: &Schema) -> BTreeSet<&str> {
    let is_allowed = |path: &&str| {
        rpc::find(path).unwrap().operator.is_some_and(|role| role < OperatorRole::Admin)
    };

    schema.requests.keys().map(String::as_str).filter(is_allowed).collect()
}

/// Returns all ways to all fields, except for those inside refused methods and refused fields.
fn field_paths<'s>(schema: &'s Schema, rules: &Rules) -> Vec<FieldPath<'s>> {
    let mut methods = methods_of_limited_operators(schema);
    methods.retain(|method| rules.methods.get(method) != Some(&MethodRule::Refused));
    let mut pending =
        Vec::from_iter(methods.into_iter().map(|method| {
            (FieldPath { method, steps: Vec::new() }, schema.requests[method].as_str())
        }));
    let mut found = Vec::new();

    while let Some((start, name)) = pending.pop() {
        let message = &schema.messages[name];
        for field in &message.field {
            let mut path = start.clone();
            path.steps.push((name, field));

            let is_refused = rules.fields.get(&path.full_name()) == Some(&FieldRule::Refused);
            if !is_refused && let Some(inner) = message_in(field) {
                let is_recursive = path.steps.iter().any(|(outer, _)| *outer == inner);
                assert!(
                    !is_recursive,
                    "a request can nest {inner} until the check overflows its stack"
                );
                pending.push((path.clone(), inner));
            }
            if !is_map_entry(message) {
                found.push(path);
            }
        }
    }
    found
}

/// Returns what a field with a rule would have to say to name an object of a project; `None` if the rule is about no single name.
fn object_of(project: &str, rule: FieldRule) -> Option<String> {
    let key = match rule {
        FieldRule::Plain
        | FieldRule::Inner
        | FieldRule::Typed
        | FieldRule::Refused
        | FieldRule::Planned
        | FieldRule::Unselected => return None,
        FieldRule::Project => return Some(project.to_owned()),
        FieldRule::Image => return Some(stored_image(project).pinned()),
        FieldRule::ServiceId | FieldRule::ServiceName => "web",
        FieldRule::TaskId => "task",
        FieldRule::Network | FieldRule::OwnNetwork => "net",
        FieldRule::Secret | FieldRule::OwnSecret | FieldRule::Payload => "secret",
        FieldRule::Config | FieldRule::OwnConfig => "config",
        FieldRule::Volume | FieldRule::OwnVolume => "data",
    };

    Some(format!("{project}_{key}"))
}

#[test]
fn every_method_of_viewers_and_deployers_has_a_rule() {
    let schema = Schema::of_protocol();

    assert_eq!(
        BTreeSet::from_iter(Rules::read().methods.into_keys()),
        methods_of_limited_operators(&schema),
        "decide in projects/rules.tsv how each method is kept to the projects of its caller"
    );
}

#[test]
fn every_text_in_their_requests_has_a_rule() {
    let schema = Schema::of_protocol();
    let rules = Rules::read();

    let texts = field_paths(&schema, &rules)
        .into_iter()
        .filter(|path| path.has_text(&schema))
        .map(|path| path.full_name());
    let undecided = BTreeSet::from_iter(texts.filter(|name| !rules.fields.contains_key(name)));

    assert!(
        undecided.is_empty(),
        "decide in projects/rules.tsv which objects these fields can name: {undecided:#?}"
    );
}

#[test]
fn every_rule_fits_a_field_of_these_requests() {
    let schema = Schema::of_protocol();
    let rules = Rules::read();
    let paths = BTreeMap::from_iter(
        field_paths(&schema, &rules).into_iter().map(|path| (path.full_name(), path)),
    );

    for (name, rule) in &rules.fields {
        let path = paths.get(name).unwrap_or_else(|| panic!("no request contains {name}"));

        assert!(
            object_of("law", *rule).is_none() || path.has_text(&schema),
            "{rule:?} does not fit the type of {name}"
        );
    }
}

#[test]
fn every_field_that_names_an_object_stops_a_foreign_one_in_every_method() {
    let schema = Schema::of_protocol();
    let rules = Rules::read();
    let world = World::new();
    let mut tried_rules = Vec::new();

    for path in field_paths(&schema, &rules) {
        let Some(&rule) = rules.fields.get(&path.full_name()) else { continue };
        let Some(foreign) = object_of("law", rule) else { continue };
        let own = object_of("shop", rule).unwrap();
        let refusal = |text: &str| {
            world
                .check_encoded(path.method, &path.request_with(&schema, text))
                .err()
                .map(|error| error.to_string())
        };

        // A request with one field can be refused as incomplete, but then the refusal is about another thing.
        let place = format!("{} in {}", path.full_name(), path.method);
        assert!(
            refusal(&foreign).is_some_and(|text| text.contains(&foreign)),
            "{place} may name {foreign}"
        );
        assert!(
            !refusal(&own).is_some_and(|text| text.contains(&own)),
            "{place}: {:?}",
            refusal(&own)
        );
        tried_rules.push(rule);
    }
    assert!(
        rules
            .fields
            .values()
            .all(|rule| object_of("law", *rule).is_none() || tried_rules.contains(rule))
    );
}

#[test]
fn refused_methods_and_fields_are_refused_with_any_content() {
    let schema = Schema::of_protocol();
    let rules = Rules::read();
    let world = World::new();

    for (method, _) in rules.methods.iter().filter(|(_, rule)| **rule == MethodRule::Refused) {
        assert!(world.check_encoded(method, &[]).is_err(), "{method}");
    }
    for path in field_paths(&schema, &rules) {
        if rules.fields.get(&path.full_name()) == Some(&FieldRule::Refused) {
            let error =
                world.check_encoded(path.method, &path.request_with(&schema, "")).unwrap_err();
            assert!(
                error.to_string().contains(&format!("use {} in this call", path.field().name())),
                "{error}"
            );
        }
    }
}

#[test]
fn second_value_of_a_field_cannot_replace_the_one_that_was_checked() {
    let mut request = Vec::new();
    for _ in 0..2 {
        encoding::string::encode(1, &"shop_web".to_owned(), &mut request);
    }

    let error = World::new()
        .check_encoded("/docker.swarmkit.v1.Control/RemoveService", &request)
        .unwrap_err();
    assert!(error.to_string().contains("twice"), "{error}");
}

proptest! {
    #[test]
    fn no_request_makes_the_check_panic(method in any::<Index>(), request in vec(any::<u8>(), 0..64)) {
        let methods = Vec::from_iter(Rules::read().methods.into_keys());

        World::new().check_encoded(method.get(&methods), &request).ok();
    }
}
