//! Turns a request and a snapshot of the cluster into the plan of a deployment or a rollback. The leader calls this
//! and executes the result. A client calls it only for a stack that gets no revision, as under Docker.

mod chores;
mod claims;
pub mod consequences;
pub mod data;
mod database_ports;
mod group_suggestions;
mod groups;
mod hand_changes;
mod hooks;
pub mod middlewares;
mod mounted_files;
mod replacements;
pub mod replica_writers;
mod snapshot;
mod succession;
mod takeover;
#[cfg(test)]
mod tests;
pub mod unset_variables;
mod writers;

use std::collections::BTreeMap;

use protocol::{
    finding::Finding,
    harm,
    swarm::{
        DataFacts, DeployStackRequest, MountedFiles, ReplaceCause, RolloutChores, RolloutOptions,
        RolloutStep, StackService, rollout_options::Wait, rollout_step::Action,
    },
    wire::ServiceSpec,
};

pub use self::{
    chores::{emptying_import, stop_obstacle},
    replacements::{describe_cause, force_new_tasks, is_forced},
    snapshot::ClusterFacts,
    succession::without_routes_of,
    takeover::without_taken_routes,
    writers::{keep_one_writer, keep_one_writer_on_file_server},
};
use crate::{
    compare,
    planner::{Planner, Running},
};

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

/// Which deployed services without a spec are removed.
#[derive(Debug, Default)]
enum Pruning {
    #[default]
    Nothing,
    AllExcept(Vec<String>),
    Only(Vec<String>),
}

impl Plan {
    /// Plans a deployment. The error says why nothing may be deployed, and what to do instead.
    pub fn of_deployment(
        mut request: DeployStackRequest,
        cluster: &ClusterFacts<'_>,
    ) -> Result<Self, String> {
        let facts = request.facts.clone().unwrap_or_default();

        let mut findings = writers::check(&request, cluster)?;
        claims::check(&request, cluster)?;
        findings.extend(database_ports::newly_opened(&request, cluster));
        let route_holders = takeover::plan(&request, cluster, &mut findings)?;
        let mut chores = chores::plan(&request, cluster, &mut findings)?;

        let has_docker_manager = cluster.has_docker_manager();
        for spec in request.services.iter_mut().filter_map(|service| service.spec.as_mut()) {
            let deployed = cluster.deployed_spec(spec.name());
            if !has_docker_manager {
                findings.extend(keep_one_writer_on_file_server(deployed, spec));
            }
            findings.extend(keep_one_writer(deployed, spec, cluster.is_required_by_default));
        }

        let mounted_files = mounted_files::updated_record(&facts, cluster, &mut findings);
        let mut causes = replacements::plan(
            &mut request.services,
            &facts,
            &mounted_files,
            cluster,
            &mut findings,
        );

        let wanted = Vec::from_iter(snapshot::wanted_specs(&request));
        findings.extend(hooks::stop_writers(&wanted, cluster, &mut chores, &mut causes));
        findings.extend(group_suggestions::find(&wanted, &facts));
        findings.extend(groups::shared_nodes(&wanted, |name| cluster.tasks_of(name)));
        findings.extend(unset_variables::emptied_values(&wanted, &facts.unset_variables, cluster));

        let data_facts = facts.data.unwrap_or_default();
        findings.extend(harms_of_specs(&wanted, &data_facts, cluster));

        let mut staying = request.inactive_services.clone();
        if !request.prune {
            staying.extend(data::services_of_other_files(
                &data_facts,
                &cluster.running,
                &cluster.data.record,
            ));
        }

        let data = data::plan_data(&wanted, &staying, &data_facts, &cluster.running, &cluster.data);

        let pruning = if request.prune {
            Pruning::AllExcept(request.inactive_services)
        } else {
            Pruning::Nothing
        };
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

    /// Adds the order of the writes, and the findings about their consequences.
    fn completed(
        mut self,
        options: Option<RolloutOptions>,
        cluster: &ClusterFacts<'_>,
        occasion: consequences::Occasion,
    ) -> Self {
        let may_wait = options.unwrap_or_default().wait() != Wait::Nothing;
        self.awaits_successors = may_wait && !cluster.is_without_revision;
        self.planner = Planner::new(self.services.clone());

        let steps = self.steps(&cluster.running);
        self.findings.append(&mut self.data.findings);
        self.findings.extend(succession::findings(&steps, &self.planner, &cluster.running));
        self.findings.extend(consequences::of_steps(&steps, &self.planner, cluster, occasion));
        self.planned_steps = steps;
        self
    }

    /// Returns the steps that lead from the `running` services to this plan.
    pub fn steps(&self, running: &Running) -> Vec<RolloutStep> {
        let mut steps = self.planner.steps(running, |name| self.pruning.removes(name));

        for step in &mut steps {
            if let Some(holders) = self.route_holders.get(&step.name) {
                step.takes_routes_from.clone_from(holders);
            }
            if let Some(cause) = self.cause(&step.name, running) {
                step.set_cause(cause);
                step.set_action(Action::Update);
            }
        }
        // A step that has become an update now waits for its dependencies.
        self.planner.mark_awaited(&mut steps);

        if self.awaits_successors {
            succession::assign(&mut steps, &self.planner, running);
        }
        steps
    }

    /// Returns why a deployed service gets new tasks, if it does.
    fn cause(&self, name: &str, running: &Running) -> Option<ReplaceCause> {
        let deployed = running.get(name)?.spec.as_ref()?;
        if let Some(cause) = self.causes.get(name) {
            return Some(*cause);
        }

        let written = self.planner.change(name, Some(deployed))?;
        (!compare::has_same_tasks(deployed, &written)).then_some(ReplaceCause::ChangedSpec)
    }
}

/// Returns the harms that the `wanted` specs bring each by itself.
fn harms_of_specs(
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

impl Pruning {
    fn removes(&self, service: &str) -> bool {
        match self {
            Self::Nothing => false,
            Self::AllExcept(kept) => kept.iter().all(|name| name != service),
            Self::Only(removed) => removed.iter().any(|name| name == service),
        }
    }
}
