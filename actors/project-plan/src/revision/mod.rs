//! Turns a request and a snapshot of the cluster into the plan of a revision: a deployment or a rollback, which the
//! leader stores and rolls out. The checks that a stack also gets without a revision are in [`rollout::plan`].

mod chores;
mod claims;
mod group_suggestions;
mod groups;
mod hand_changes;
mod hooks;
mod mounted_files;
mod replacements;
mod succession;
mod takeover;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use protocol::{
    finding::Finding,
    harm,
    swarm::{
        DataFacts, DeployStackRequest, MountedFiles, ProjectData, ProjectFacts, ReplaceCause,
        RolloutChores, RolloutOptions, RolloutStep, StackService, rollout_options::Wait,
    },
    wire::ServiceSpec,
};
use rollout::{
    plan::{
        ClusterFacts, Pruning, consequences, database_ports, harms_of_specs, planned_steps, routes,
        unset_variables, wanted_specs, writers,
    },
    planner::{Planner, Running},
};

pub use self::{
    chores::{emptying_import, stop_obstacle},
    succession::without_routes_of,
    takeover::without_taken_routes,
};
use crate::data;

/// All that a deployment or a rollback does.
#[derive(Debug, Default)]
pub struct Plan {
    /// The specs to write.
    pub planner: Planner,
    /// The same specs with their dependencies, as a revision stores them.
    pub services: Vec<StackService>,
    pub findings: Vec<Finding>,
    pub chores: RolloutChores,
    /// The record that replaces the one in the snapshot.
    pub mounted_files: MountedFiles,
    pub data: data::DataPlan,
    /// The steps from the services that ran when the plan was made.
    pub planned_steps: Vec<RolloutStep>,
    /// Why services get new tasks apart from their specs, by name.
    causes: BTreeMap<String, ReplaceCause>,
    pruning: Pruning,
    route_holders: takeover::RouteHolders,
    /// Whether a removed service stays until the successor for its routes serves.
    awaits_successors: bool,
}

impl Plan {
    /// Plans a deployment: the specs to write and their order, the work beside that (`chores`), the new records of
    /// the project's files and volumes, and the notes and warnings for the user (`findings`). Stores nothing.
    ///
    /// Fails if the request is invalid, or if the plan has a "harm" that the request does not accept: a dangerous
    /// consequence, such as a service that loses its data. The error says what to do instead.
    pub fn of_deployment(
        mut request: DeployStackRequest,
        cluster: &ClusterFacts<'_>,
    ) -> Result<Self, String> {
        let mut facts = request.facts.clone().unwrap_or_default();

        // Check the request, and find the HTTP routes that it takes from other stacks and the volumes that it empties.
        let mut findings = check_request(&request, cluster)?;
        let route_holders = takeover::plan(&request, cluster, &mut findings)?;
        let mut chores = chores::plan(&request, cluster, &mut findings)?;
        chores::add_to_stopped_services(&mut facts, &chores);
        findings.extend(writers::keep_single_writers(&mut request.services, cluster));

        // Force new tasks where the spec is the same but, for example, a mounted file was edited. This is the last
        // change to the specs.
        let mounted_files = mounted_files::updated_record(&facts, cluster, &mut findings);
        let mut causes = replacements::force_where_needed(
            &mut request.services,
            &facts,
            &mounted_files,
            cluster,
            &mut findings,
        );

        let wanted = Vec::from_iter(wanted_specs(&request));
        findings.extend(hooks::stop_writers(&wanted, cluster, &mut chores, &mut causes));
        findings.extend(advice(&wanted, &facts, cluster));

        // Find the dangers to data, also to that of the deployed services which stay without being in the request.
        let data_facts = facts.data.take().unwrap_or_default();
        findings.extend(harms_of_specs(&wanted, &data_facts, cluster));
        let staying = staying_services(&request, &data_facts, cluster);
        let mut data =
            data::plan_data(&wanted, &staying, &data_facts, &cluster.running, &cluster.data);
        let renewals = &chores.renewals;
        data::renewal::record_first_images(
            &mut data.record,
            &wanted,
            renewals,
            &data_facts,
            &cluster.data,
        );
        record_filled_paths(&mut data.record, &wanted, &facts, cluster);

        let pruning = Pruning::of_request(&request);
        let plan = Self {
            services: request.services,
            findings,
            chores,
            mounted_files,
            data,
            causes,
            pruning,
            route_holders,
            ..Self::default()
        };
        let plan = plan.completed(request.options, cluster, consequences::Occasion::Deployment);

        plan.check_harms(request.accepted)?;
        Ok(plan)
    }

    /// Fails if the plan has a harm that is not `accepted`. The data of a disposable project needs no acceptance.
    pub fn check_harms(&self, mut accepted: Vec<String>) -> Result<(), String> {
        if self.data.record.is_disposable() {
            accepted.extend(harm::names(&harm::DATA_CODES));
        }

        harm::check(&self.findings, &accepted).map_err(|refusal| refusal.to_string())
    }

    /// Plans a rollback to the `restored` specs, which removes the services `added_since`. Only a rollback that a
    /// user asks for goes through [`Self::check_harms`].
    pub fn of_rollback(
        restored: Vec<StackService>,
        added_since: Vec<String>,
        leaving_services: Vec<String>,
        options: Option<RolloutOptions>,
        cluster: &ClusterFacts<'_>,
    ) -> Self {
        let wanted = Vec::from_iter(restored.iter().filter_map(|service| service.spec.as_ref()));
        let staying = Vec::from_iter(
            cluster.running.keys().filter(|name| !added_since.contains(name)).cloned(),
        );
        let facts = DataFacts { leaving_services, ..Default::default() };

        let plan = Self {
            data: data::plan_data(&wanted, &staying, &facts, &cluster.running, &cluster.data),
            findings: harms_of_specs(&wanted, &facts, cluster),
            services: restored,
            mounted_files: cluster.mounted_files.clone(),
            pruning: Pruning::Only(added_since),
            ..Self::default()
        };
        plan.completed(options, cluster, consequences::Occasion::Rollback)
    }

    /// Lets a rollback renew the anonymous volumes of the replicas that it creates again, as a deployment does. An automatic
    /// rollback does not, because it returns to the replicas that have just run.
    pub fn renew_outdated_volumes(&mut self, cluster: &ClusterFacts<'_>) {
        let specs =
            Vec::from_iter(self.services.iter().filter_map(|service| service.spec.as_ref()));
        self.chores = chores::of_rollback(&specs, cluster, &mut self.findings);

        data::renewal::record_first_images(
            &mut self.data.record,
            &specs,
            &self.chores.renewals,
            &DataFacts::default(),
            &cluster.data,
        );
    }

    /// Adds the order of the writes, and the findings about their consequences.
    fn completed(
        mut self,
        options: Option<RolloutOptions>,
        cluster: &ClusterFacts<'_>,
        occasion: consequences::Occasion,
    ) -> Self {
        self.awaits_successors = options.unwrap_or_default().wait() != Wait::Nothing;
        self.planner = Planner::new(self.services.clone());

        let steps = self.steps(&cluster.running);
        self.findings.append(&mut self.data.findings);
        self.findings.extend(routes::handovers(&steps, &self.planner, &cluster.running));

        let undone_change = |name: &str| self.undone_change(name, cluster);
        let of_steps =
            consequences::of_steps(&steps, &self.planner, cluster, occasion, undone_change);
        self.findings.extend(of_steps);
        self.planned_steps = steps;
        self
    }

    /// Names the changes by hand that the plan undoes in a service.
    fn undone_change(&self, name: &str, cluster: &ClusterFacts<'_>) -> Option<Finding> {
        let last_written = cluster.last_written.get(name)?;
        let deployed = cluster.deployed_spec(name)?;
        let written = self.planner.change(name, Some(deployed))?;

        hand_changes::undone(last_written, deployed, &written)
    }

    /// Returns the steps that lead from the `running` services to this plan.
    pub fn steps(&self, running: &Running) -> Vec<RolloutStep> {
        let mut steps = planned_steps(&self.planner, running, &self.pruning, &self.causes);

        for step in &mut steps {
            if let Some(holders) = self.route_holders.get(&step.name) {
                step.takes_routes_from.clone_from(holders);
            }
        }
        if self.awaits_successors {
            succession::assign(&mut steps, &self.planner, running);
        }
        steps
    }
}

/// Fails if the specs cannot be deployed as the client has sent them. Otherwise returns the warnings about them.
fn check_request(
    request: &DeployStackRequest,
    cluster: &ClusterFacts<'_>,
) -> Result<Vec<Finding>, String> {
    let mut findings = writers::check(request, cluster)?;
    claims::check(request, cluster)?;

    findings.extend(database_ports::newly_opened(request, cluster));
    Ok(findings)
}

/// Records what the client has found in the images that it has searched, because a rollback searches none.
fn record_filled_paths(
    record: &mut ProjectData,
    wanted: &[&ServiceSpec],
    facts: &ProjectFacts,
    cluster: &ClusterFacts<'_>,
) {
    for spec in wanted.iter().filter(|spec| !spec.is_placeholder()) {
        let Some(found) = facts.services.get(spec.name()) else { continue };
        let deployed = cluster.deployed_spec(spec.name()).filter(|old| !old.is_placeholder());
        let searched = spec.paths_to_search(&cluster.data.record, deployed);

        let filled = &mut record.filled_paths.entry(spec.name().to_owned()).or_default().paths;
        filled.retain(|path| !searched.contains(path));
        filled.extend(searched.into_iter().filter(|path| found.filled_paths.contains(path)));
    }

    let ProjectData { filled_paths, last_images, .. } = record;
    filled_paths
        .retain(|service, filled| !filled.paths.is_empty() && last_images.contains_key(service));
}

/// Returns the findings about groups and about variables that have lost their values.
fn advice(
    wanted: &[&ServiceSpec],
    facts: &ProjectFacts,
    cluster: &ClusterFacts<'_>,
) -> Vec<Finding> {
    let mut findings = Vec::new();

    findings.extend(group_suggestions::find(wanted, facts));
    findings.extend(groups::shared_nodes(wanted, |name| cluster.tasks_of(name)));
    findings.extend(unset_variables::emptied_values(wanted, &facts.unset_variables, cluster));
    findings
}

/// Returns the services that keep their data although the request has no spec for them.
fn staying_services(
    request: &DeployStackRequest,
    facts: &DataFacts,
    cluster: &ClusterFacts<'_>,
) -> Vec<String> {
    let mut staying = request.inactive_services.clone();
    if !request.prune {
        staying.extend(data::services_of_other_files(
            facts,
            &cluster.running,
            &cluster.data.record,
        ));
    }
    staying
}
