//! The store of a cluster of release 0.6, as `tests/data/152c7d99/record-specs.sh` has recorded it. The cluster has the
//! manager `old-1`, the worker `old-2`, and the projects in `tests/data/152c7d99/specs/projects`.

use actors::store::{View, ViewBuilder};

/// The files lack the index of the log. This one is higher than the version of each of their objects.
const INDEX: u64 = 10_000;

/// Returns the store after the commands of all projects.
pub fn deployed() -> View {
    load(include_bytes!("../data/152c7d99/specs/deployed.binpb"))
}

/// Returns the same store after `swarmctl rollback` in the projects `moved`, `renamed`, `resent` and `reset`.
pub fn rolled_back() -> View {
    load(include_bytes!("../data/152c7d99/specs/rolled-back.binpb"))
}

fn load(mut snapshot: &[u8]) -> View {
    let mut builder = ViewBuilder::default();

    while !snapshot.is_empty() {
        builder.add_field(&mut snapshot).expect("what a release has stored can be read");
    }
    builder.finish(INDEX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_recorded_stores_open_with_all_nodes_and_services() {
        for view in [deployed(), rolled_back()] {
            assert_eq!(view.nodes().count(), 2);
            assert_eq!(view.services().count(), 37);
            assert!(view.service_named("moved_db").is_some());
        }
    }
}
