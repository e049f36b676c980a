//! The flags that select the nodes for tasks.

use protocol::wire::{
    Placement, PlacementPreference, Platform, ServiceSpec, placement_preference::Preference,
};
use swarm_client::Error;

use super::{
    edit::each,
    flag::{Flag, Setter},
    parts::{change_part, task},
};
use crate::value::{self, List};

pub(super) const FLAGS: &[Flag] = &[
    Flag::new(
        "constraint",
        "Placement constraints (node.labels.key==value)",
        Setter::List(str::parse::<List>, |spec, edit| {
            let key = |constraint: &String| constraint_key(constraint);
            let is_named = |text: &str, item: &String| constraint_key(text) == key(item);
            placement(spec, |placement| {
                edit.apply_matching(&mut placement.constraints, value::constraints, key, is_named)
            })
        }),
    ),
    Flag::new(
        "placement-pref",
        "Placement preferences, in order of precedence (spread=node.labels.rack)",
        Setter::List(str::parse::<List>, |spec, edit| {
            placement(spec, |placement| {
                edit.apply(&mut placement.preferences, each(value::preference), preference_key)
            })
        }),
    ),
    Flag::new(
        "platform",
        "Platforms that the image supports (linux/amd64)",
        Setter::List(str::parse::<List>, |spec, edit| {
            placement(spec, |placement| {
                edit.apply(&mut placement.platforms, each(value::platform), platform_key)
            })
        }),
    ),
];

/// A constraint without the spaces around its key and its value.
fn constraint_key(text: &str) -> String {
    let trimmed = ["==", "!="].into_iter().find_map(|operator| {
        let (key, value) = text.split_once(operator)?;
        Some(format!("{}{operator}{}", key.trim(), value.trim()))
    });
    trimmed.unwrap_or_else(|| text.to_owned())
}

fn preference_key(preference: &PlacementPreference) -> String {
    let key = |Preference::Spread(over): &Preference| format!("spread={}", over.spread_descriptor);
    preference.preference.as_ref().map(key).unwrap_or_default()
}

fn platform_key(Platform { os, architecture }: &Platform) -> String {
    if architecture.is_empty() { os.clone() } else { format!("{os}/{architecture}") }
}

fn placement<T>(
    spec: &mut ServiceSpec,
    change: impl FnOnce(&mut Placement) -> Result<T, Error>,
) -> Result<T, Error> {
    change_part(&mut task(spec).placement, change)
}
