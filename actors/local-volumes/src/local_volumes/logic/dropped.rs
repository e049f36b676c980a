//! Warns when an update has taken data away from a service, as a renamed volume in a compose file does.

use std::path::Path;

use actors_placement::bindings::{MAIN, binding};
use actors_state::store::View;
use protocol::{
    objects::Service,
    wire::{Mount, ServiceSpec, mount::Type},
};

/// Returns a warning for each path at which a service finds other data since its last update.
pub(crate) fn warnings(view: &View, service: &Service) -> Vec<String> {
    let previous = service.previous_spec.as_ref().and_then(|spec| spec.container());
    let Some(previous) = previous else { return Vec::new() };
    let Some(current) = service.spec.container() else { return Vec::new() };

    // An update of a restored spec may repeat a change that the managers have lost. Undoing it would lead back to outdated data.
    let previous_version = service.previous_spec_version.unwrap_or_default();
    let was_restored = view.last_restore_index().is_some_and(|index| previous_version <= index);
    let advice = if was_restored {
        ""
    } else {
        ", so undo that change of the mounts if the data is needed there"
    };

    let mut warnings = Vec::new();
    for old in previous.mounts.iter().filter(|mount| !mount.readonly) {
        let replacement =
            current.mounts.iter().find(|mount| Path::new(&mount.target) == Path::new(&old.target));
        let is_unchanged = replacement.is_some_and(|new| new.has_source_of(old));
        // Many bind mounts are sockets or source code, so only their replacement is worth a warning.
        let is_removed_bind_mount = replacement.is_none() && old.r#type() == Type::Bind;
        if is_unchanged || is_removed_bind_mount || has_followed_data(service, old) {
            continue;
        }

        if let Some(data) = describe_data(view, old) {
            warnings.push(format!(
                "since the last update, {} no longer has the data of {data}; nothing was deleted{advice}",
                old.target
            ));
        }
    }
    warnings
}

/// Whether a mount has another source only because its data has moved, as with its project folder. A place then keeps its ID.
fn has_followed_data(service: &Service, old: &Mount) -> bool {
    let earlier = service.previous_spec.as_ref().and_then(|spec| place_id(spec, old));

    earlier.is_some() && earlier == place_id(&service.spec, old)
}

/// Returns the ID of the place that a spec has at the target of a mount.
fn place_id<'s>(spec: &'s ServiceSpec, mount: &Mount) -> Option<&'s str> {
    let fact = spec.places()?.of_mount(mount)?;
    Some(fact.place_id.as_str()).filter(|id| !id.is_empty())
}

/// Names the place where a mount has lasting data, if it has any.
fn describe_data(view: &View, mount: &Mount) -> Option<String> {
    let source = &mount.source;
    if mount.r#type() == Type::Bind {
        return Some(format!("the host's path {source}"));
    }
    if !mount.binds() {
        return None;
    }
    if mount.is_per_slot() {
        return Some(format!("the volumes {source}"));
    }

    // Without a binding, the volume was never used, or an admin has deleted or released it.
    let bound = binding(view, source, MAIN)?;
    Some(format!("volume {source} on {}", view.node_name(&bound.node_id)))
}
