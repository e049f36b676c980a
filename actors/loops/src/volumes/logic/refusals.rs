//! The calls that plugins have refused, which this leader does not repeat.

use std::collections::BTreeMap;

use actors_state::store::View;
use protocol::{id::VolumeId, objects::Volume, wire::VolumeSpec};

use super::calls::{PluginCall, next_calls};

/// The refused calls of each volume, with the spec that it had then. They are not stored: the next
/// leader has another instance of the plugin, and asks it once.
#[derive(Debug, Default)]
pub(in crate::volumes) struct RefusedCalls(
    BTreeMap<VolumeId, Vec<(PluginCall, Option<VolumeSpec>)>>,
);

impl RefusedCalls {
    /// Records a refusal.
    pub(in crate::volumes) fn insert(&mut self, volume: &Volume, call: PluginCall) {
        self.0.entry(volume.id.clone()).or_default().push((call, volume.body.spec.clone()));
    }

    /// Returns the next calls of a volume that were not refused. A refusal ends when the volume no
    /// longer needs the call, or when the operator changes its spec.
    pub(in crate::volumes) fn allowed_calls(
        &mut self,
        view: &View,
        id: &VolumeId,
    ) -> Vec<PluginCall> {
        let mut refused = self.0.remove(id).unwrap_or_default();
        let Some(volume) = view.volume(id) else { return Vec::new() };
        let mut calls = next_calls(view, volume);
        refused.retain(|(call, spec)| *spec == volume.body.spec && calls.contains(call));
        calls.retain(|call| refused.iter().all(|(other, _)| other != call));
        if !refused.is_empty() {
            self.0.insert(id.clone(), refused);
        }
        calls
    }
}
