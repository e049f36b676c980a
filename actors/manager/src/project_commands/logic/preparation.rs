//! Answers `Projects/Prepare`, which plans the mounts of a deployment.

use std::collections::BTreeSet;

use actors_state::store::View;
pub use projects::deployment::NodeQuestions;
use protocol::{
    finding::Finding,
    swarm::{MissingPaths, Preparation, PrepareRequest},
};
use rollout::mounts::bind_mounts;

use super::snapshot;
use crate::{
    control::Error,
    stacks::logic::submit::{check_name, unsupported_beyond},
};

/// The most bind mounts that the leader plans, because the plan compares each with all others. The client plans a
/// larger project itself.
const BIND_MOUNTS_MAX: usize = 2000;

/// What the nodes have answered to [`NodeQuestions`].
#[derive(Default)]
pub struct NodeAnswers {
    pub missing_paths: MissingPaths,
    pub absent_volumes: BTreeSet<String>,
    /// The warning if the paths could not be checked. Every node then counts as having them.
    pub warning: Option<Finding>,
}

/// Fails if the leader cannot plan a request.
pub fn check(request: &PrepareRequest) -> Result<(), Error> {
    check_name(&request.project)?;

    let services = request.services.iter().chain(&request.unselected_services);
    let specs = services.filter_map(|service| service.spec.as_ref());
    unsupported_beyond(
        specs.flat_map(bind_mounts).count(),
        BIND_MOUNTS_MAX,
        "bind mounts in a plan",
    )
}

/// Plans a request that has passed [`check`].
pub fn prepare(view: &View, request: PrepareRequest, answers: NodeAnswers) -> Preparation {
    let mut project = snapshot::take_for_deployment(view, &request);
    project.missing_paths = answers.missing_paths;
    project.absent_volumes = answers.absent_volumes;

    let mut preparation = projects::deployment::prepare(request, &project);
    preparation.findings.extend(answers.warning);
    preparation
}
