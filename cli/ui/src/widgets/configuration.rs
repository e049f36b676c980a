//! The table of all that a spec sets, with one row for each setting. Values are formatted for people.

use std::{collections::BTreeMap, mem, slice};

use maud::{Html, html};
use protocol::{swarm::NetworkSummary, wire::ServiceSpec};
use serde_json::Value;
use swarm_client::{
    diff::{FieldDiff, diff},
    human::{self, shortened},
};

use super::{card, more, short, spec_changes, table};

const VALUES_MAX: usize = 500;
const VALUE_CHARS_MAX: usize = 2_000;

const NANO_CPUS_PER_CPU: f64 = 1e9;

/// The values of enums that only say that nothing was chosen.
const DEFAULT_VARIANTS: [&str; 3] = ["DEFAULT", "ISOLATION_DEFAULT", "STICKY_DEFAULT"];

/// One value of a setting. A list has one for each of its items.
struct SettingValue<'s> {
    setting: &'s str,
    text: String,
}

/// Renders all that a spec sets. The settings are found by a comparison with an empty spec, so new
/// fields appear by themselves.
pub(crate) fn configuration(spec: &ServiceSpec, networks: &[NetworkSummary]) -> Html {
    let mut spec = spec.clone();
    name_networks(&mut spec, networks);

    // Labels are taken out first, because the comparison would miss those that have no value.
    let service_labels = spec.annotations.take().unwrap_or_default().labels;
    let container_labels =
        spec.container_mut().map(|container| mem::take(&mut container.labels)).unwrap_or_default();

    let fields = non_default_fields(&spec);
    let mut values = Vec::from_iter(fields.iter().flat_map(field_values));
    values.extend(label_values("labels", service_labels));
    values.extend(label_values("container labels", container_labels));

    card("Configuration", settings_table(&values))
}

/// Replaces the IDs of networks in a spec with the names that users know.
fn name_networks(spec: &mut ServiceSpec, networks: &[NetworkSummary]) {
    let Some(task) = &mut spec.task else { return };
    for attachment in &mut task.networks {
        if let Some(network) = networks.iter().find(|network| network.id == attachment.target) {
            attachment.target.clone_from(&network.name);
        }
    }
}

/// Returns the fields that a spec sets, ordered by name.
fn non_default_fields(spec: &ServiceSpec) -> Vec<FieldDiff> {
    let mut fields = spec_changes(&ServiceSpec::default(), spec);
    fields.retain(is_set);

    // The comparison leaves out zeros, but for these counts zero is not the default.
    for (field, count) in [
        ("replicated.replicas", spec.replicas()),
        ("rollback.parallelism", spec.rollback.map(|rollback| rollback.parallelism)),
        ("update.parallelism", spec.update.map(|update| update.parallelism)),
    ] {
        if count == Some(0) {
            fields.push(FieldDiff {
                field: field.to_owned(),
                before: Value::Null,
                after: 0.into(),
            });
        }
    }

    fields.sort_by(|one, other| one.field.cmp(&other.field));
    fields
}

/// Whether a field from the comparison with an empty spec is worth showing. Default variants of enums are not. Nor
/// are objects: the comparison lists their members separately, so only empty objects arrive here.
fn is_set(FieldDiff { field, after, .. }: &FieldDiff) -> bool {
    // The global modes are empty objects, which mean something just by being present.
    if field.starts_with("global") {
        return true;
    }

    let is_default = after.as_str().is_some_and(|variant| DEFAULT_VARIANTS.contains(&variant));
    !is_default && !after.is_object()
}

/// Returns the value of a field, or one value for each item of a list. The name of the setting drops the prefixes
/// that most fields share: `task.container.env` becomes `env`.
fn field_values(field: &FieldDiff) -> impl Iterator<Item = SettingValue<'_>> {
    let setting = field.field.trim_start_matches("task.").trim_start_matches("container.");
    let values = match field.after.as_array() {
        Some(items) => items.as_slice(),
        None => slice::from_ref(&field.after),
    };

    values.iter().map(move |value| SettingValue { setting, text: value_text(setting, value) })
}

/// Returns each label as a value `key=value` of one setting.
fn label_values(
    setting: &str,
    labels: BTreeMap<String, String>,
) -> impl Iterator<Item = SettingValue<'_>> {
    labels
        .into_iter()
        .map(move |(key, value)| SettingValue { setting, text: format!("{key}={value}") })
}

/// Renders one row for each setting, with all its values. The number and the length of the values are limited, so
/// that a huge spec cannot make a huge page.
fn settings_table(values: &[SettingValue<'_>]) -> Html {
    let shown = &values[..values.len().min(VALUES_MAX)];
    let rows = html! {
        @for of_setting in shown.chunk_by(|one, other| one.setting == other.setting) {
            tr {
                td.text { (short(of_setting[0].setting)) }
                td.text {
                    @for value in of_setting {
                        div { code { (shortened(&value.text, VALUE_CHARS_MAX)) } }
                    }
                }
            }
        }
    };

    html! {
        (table(&["Setting", "Value"], rows))
        (more(values.len(), VALUES_MAX))
    }
}

/// Formats the JSON value of a field for people.
fn value_text(field: &str, value: &Value) -> String {
    if let Some(number) = value.as_i64() {
        number_text(field, number)
    } else if let Some(text) = value.as_str() {
        text.to_owned()
    } else if value.as_object().is_some_and(|parts| !parts.is_empty()) {
        object_text(value)
    } else {
        value.to_string()
    }
}

/// Formats a number in the unit that the name of its field implies. The permissions of a file are octal, as for
/// `chmod`.
fn number_text(field: &str, number: i64) -> String {
    if field.ends_with("bytes") {
        human::bytes(number)
    } else if field.ends_with("nano_cpus") {
        format!("{} CPUs", number as f64 / NANO_CPUS_PER_CPU)
    } else if field == "file.mode" {
        format!("{number:04o}")
    } else {
        number.to_string()
    }
}

/// Formats an item of a list, such as a mount, as `key=value` pairs. Fields such as `secret_id` are left out,
/// because the item also has the name of the secret or config.
fn object_text(object: &Value) -> String {
    // A comparison with null flattens the object into fields such as `file.mode`.
    let parts = diff(&Value::Null, object);
    let shown = parts.iter().filter(|part| is_set(part) && !part.field.ends_with("_id"));

    let pairs =
        shown.map(|part| format!("{}={}", part.field, value_text(&part.field, &part.after)));
    Vec::from_iter(pairs).join(", ")
}
