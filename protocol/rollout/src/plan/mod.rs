//! The checks and the steps that any stack gets. The leader adds what needs a revision or a project
//! (`actors/project-plan/src/revision/`). A client uses them alone for a stack that gets no revision, as under Docker
//! (`cli/src/stack/without_revision.rs`), so a new check belongs in both places.

mod causes;
pub mod consequences;
pub mod data;
pub mod database_ports;
pub mod middlewares;
pub mod profiles;
pub mod replica_writers;
pub mod routes;
pub mod run_data;
mod snapshot;
mod steps;
pub mod unset_variables;
pub mod writers;

use protocol::{finding::Finding, swarm::DataFacts, wire::ServiceSpec};

pub use self::{
    causes::{describe_cause, force_new_tasks, is_forced, is_restart},
    snapshot::{ClusterFacts, pruning_command, wanted_specs},
    steps::{Pruning, planned_steps},
    writers::{keep_one_writer, keep_one_writer_on_file_server},
};

/// Returns the harms that the `wanted` specs bring each by itself.
pub fn harms_of_specs(
    wanted: &[&ServiceSpec],
    facts: &DataFacts,
    cluster: &ClusterFacts<'_>,
) -> Vec<Finding> {
    let mut findings = Vec::new();

    for spec in wanted {
        let deployed = cluster.deployed_spec(spec.name());
        findings.extend(middlewares::of_change(deployed, spec));

        if !cluster.data.record.is_disposable() {
            let image = facts.images.get(spec.name()).or(cluster.data.image_of(spec.name()));
            findings.extend(replica_writers::of_change(deployed, spec, image));
        }
    }
    findings
}
