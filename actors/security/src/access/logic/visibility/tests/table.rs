//! The table has a fitting rule for each field that a viewer can reach, and for no other.

use std::collections::{BTreeMap, BTreeSet};

use prost_types::{FieldDescriptorProto, field_descriptor_proto::Type};
use protocol::{
    container_option::{OPTIONS, without_confidential_values},
    operator::OperatorRole,
    rpc,
};

use crate::access::logic::{
    schema::{Schema, is_map_entry, message_in},
    visibility::{
        ResponseFilter,
        table::{Decisions, Rule, decisions},
    },
};

/// Returns the responses of the methods that an operator or a task with the role can call.
fn responses_to_viewers(schema: &Schema) -> Vec<&str> {
    let is_for_viewers = |path: &str| {
        let rpc = rpc::find(path).unwrap();
        rpc.operator == Some(OperatorRole::Viewer) || ResponseFilter::of(rpc, None).is_some()
    };

    let responses = schema.responses.iter().filter(|(path, _)| is_for_viewers(path));
    responses.map(|(_, response)| response.as_str()).collect()
}

/// Returns the fields of these responses at any depth by their full names, except those inside hidden fields.
fn reachable_fields<'s>(
    schema: &'s Schema,
    decisions: &Decisions,
) -> BTreeMap<String, &'s FieldDescriptorProto> {
    let mut fields = BTreeMap::new();
    let mut visited = BTreeSet::new();
    let mut pending = responses_to_viewers(schema);

    while let Some(name) = pending.pop() {
        if !visited.insert(name) {
            continue;
        }

        let message = &schema.messages[name];
        for field in &message.field {
            let full_name = format!("{name}.{}", field.name());
            if decisions.get(&full_name) != Some(&Rule::Hidden) {
                pending.extend(message_in(field));
            }
            if !is_map_entry(message) {
                fields.insert(full_name, field);
            }
        }
    }
    fields
}

#[test]
fn every_field_that_a_viewer_can_reach_has_a_rule() {
    let schema = Schema::of_protocol();
    let decisions = decisions();

    let mut undecided = reachable_fields(&schema, &decisions);
    undecided.retain(|name, _| !decisions.contains_key(name));

    assert!(
        undecided.is_empty(),
        "decide in visibility/fields.tsv what a viewer gets of {:#?}. A text is `shown` only if it \
         never quotes a hidden value or the cause of a task's error",
        undecided.keys()
    );
}

#[test]
fn every_rule_fits_a_field_that_a_viewer_can_reach() {
    let schema = Schema::of_protocol();
    let decisions = decisions();
    let fields = reachable_fields(&schema, &decisions);
    let is_text = |field: &FieldDescriptorProto| field.r#type() == Type::String;

    for (name, rule) in &decisions {
        let field = fields.get(name).unwrap_or_else(|| panic!("no response contains {name}"));

        let fits = match rule {
            Rule::Shown | Rule::Hidden => true,
            Rule::Summary | Rule::Names | Rule::Program | Rule::Options => is_text(field),
            Rule::Keys | Rule::Labels => message_in(field).is_some_and(|inner| {
                let entry = &schema.messages[inner];
                is_map_entry(entry) && entry.field.iter().all(is_text)
            }),
        };
        assert!(fits, "{rule:?} does not fit the type of {name}");
    }
}

/// All options of a container share one field, so the table cannot tell them apart.
#[test]
fn viewer_reads_the_values_of_only_these_container_options() {
    let allowed = "cgroup-parent cgroupns cpu-period cpu-quota cpu-rt-period cpu-rt-runtime \
        cpu-shares cpuset-cpus device device-cgroup-rule domainname fill-volume gpus image-mount \
        ipc ipc-of keep-image-volumes network network-of oom-kill-disable own-names pid pid-of port-address \
        privileged runtime security-opt share-volumes shm-size unpack userns uts";

    let is_shown =
        |name: &&str| without_confidential_values(&format!("{name}=key=value")).ends_with("value");
    let shown: BTreeSet<_> = OPTIONS.iter().map(|option| option.name).filter(is_shown).collect();

    assert_eq!(
        shown,
        allowed.split_whitespace().collect(),
        "add a new option here, or to `CONFIDENTIAL` if its value can contain a password"
    );
}
