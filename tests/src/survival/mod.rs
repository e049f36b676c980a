//! `sim -c FILE`: what a stack survives.
//!
//! A trial deploys the stack on a new simulated cluster, and measures its services during one fault
//! or update.

mod impact;
mod report;
mod trial;

use std::{env, fs, path::PathBuf};

use anyhow::{Context, Result, anyhow, ensure};
use clap::{ArgGroup, Args};
use compose::{Diagnostic, Project, Stack};
use project_plan::{DeployedProject, deployment::prepare};

use self::{
    report::{SurvivalReport, TrialResult},
    trial::Trial,
};
use crate::{
    application::{NodeProfile, listed_nodes, node_ids},
    run::simulate,
    stacks::Deployment,
};

/// Each node costs two runs of the whole cluster.
const NODES_MAX: usize = 100;

/// The flags of `sim` for a compose file.
#[derive(Args)]
#[command(next_help_heading = "What a stack survives")]
#[command(group(ArgGroup::new("stack").args(["compose_file", "compose"]).multiple(true)))]
pub struct Survival {
    /// Lose, drain and cut off nodes under this compose file, and update it. A later file overrides
    /// an earlier one.
    #[arg(short, long, value_name = "FILE")]
    compose_file: Vec<PathBuf>,
    /// Read the files as `swarmctl up` does on the first manager. Without --compose-file, find them as
    /// Docker Compose does.
    #[arg(long)]
    compose: bool,
    /// The number of nodes, or a file with the output of `swarmctl node ls --format json`.
    #[arg(long, default_value = "3", requires = "stack")]
    nodes: String,
    /// Show one trial in detail: lose:NODES, drain:NODES, partition:NODES or update. Commas
    /// separate nodes.
    #[arg(long, requires = "stack")]
    trial: Option<String>,
}

impl Survival {
    /// Whether the user has passed a compose file, and so wants this report instead of random runs.
    pub fn is_requested(&self) -> bool {
        self.compose || !self.compose_file.is_empty()
    }

    /// Runs the trials, and returns the report.
    pub fn report(&self, seed: u64) -> Result<String> {
        let nodes = self.nodes()?;
        let stack = self.stack(&nodes)?;
        let mut deployment = Deployment::new(&stack, Default::default());
        translate_node_ids(&mut deployment, &nodes);

        let trials = match &self.trial {
            Some(selected) => vec![selected.clone()],
            None => all_trials(&nodes),
        };

        let mut results = Vec::new();
        for text in trials {
            let trial = Trial::parse(&text, &nodes)?;
            let impacts =
                simulate(async || Box::pin(trial.run(deployment.clone(), &nodes, seed)).await)?;
            results.push(TrialResult { trial, impacts });
        }

        Ok(SurvivalReport { flags: self, stack: &stack, nodes: &nodes, seed, results }.to_string())
    }

    /// Returns the nodes that `--nodes` asks for. Its value is a count or the path of a node list.
    fn nodes(&self) -> Result<Vec<NodeProfile>> {
        let nodes = match self.nodes.parse::<usize>() {
            // The cap keeps a huge count from exhausting the memory, and still fails the check
            // below.
            Ok(count) => NodeProfile::numbered(count.min(NODES_MAX + 1)),
            Err(_) => read_nodes(&self.nodes)?,
        };

        ensure!((1..=NODES_MAX).contains(&nodes.len()), "use 1 to {NODES_MAX} nodes");
        Ok(nodes)
    }

    /// Reads the compose files, with the environment variables of this process.
    fn stack(&self, nodes: &[NodeProfile]) -> Result<Stack> {
        let unicode_variables = env::vars_os().filter_map(|(name, value)| {
            Some((name.into_string().ok()?, value.into_string().ok()?))
        });
        let options = compose::Options {
            files: self.compose_file.clone(),
            environment: unicode_variables.collect(),
            folder: env::current_dir()?,
            ..Default::default()
        };

        if self.compose {
            return read_project(&options, nodes);
        }
        read_stack(&options).map_err(|error| anyhow!("{error}"))
    }
}

/// Reads the file that `--nodes` names.
fn read_nodes(path: &str) -> Result<Vec<NodeProfile>> {
    let failure =
        || format!("cannot read {path} as the output of `swarmctl node ls --format json`");
    let text = fs::read_to_string(path).with_context(failure)?;
    NodeProfile::from_json(&text).with_context(failure)
}

/// Reads compose files as a stack.
fn read_stack(options: &compose::Options) -> Result<Stack, Diagnostic> {
    convert(compose::load(options, &compose::read_file)?)
}

/// Reads a Compose project, and plans its mounts as a first `swarmctl up` on the first manager does.
fn read_project(options: &compose::Options, nodes: &[NodeProfile]) -> Result<Stack> {
    let files = compose::load_as_compose(options, None, &compose::read_file);
    let mut stack = files.and_then(convert).map_err(|error| anyhow!("{error}"))?;

    let listed = listed_nodes(nodes);
    let first_manager = nodes.iter().position(|node| node.is_manager);
    let local_node = first_manager.map(|position| listed[position].id.as_str());
    let request = stack.prepare_request(local_node);

    let cluster = DeployedProject { nodes: listed, ..Default::default() };
    stack.apply_preparation(&prepare(request, &cluster).preparation).map_err(anyhow::Error::msg)?;
    Ok(stack)
}

/// Converts the merged files. Fails at the first key that a real deployment would refuse.
fn convert(project: Project<'_>) -> Result<Stack, Diagnostic> {
    let name = project.name().unwrap_or("stack").to_owned();
    let stack = compose::convert(project, &name)?;

    match stack.refusals.first() {
        Some(refusal) => Err(refusal.clone()),
        None => Ok(stack),
    }
}

/// Replaces the IDs of real nodes in constraints, because the simulated nodes have other IDs.
fn translate_node_ids(deployment: &mut Deployment, nodes: &[NodeProfile]) {
    let placements =
        deployment.specs_mut().filter_map(|spec| spec.task.as_mut()?.placement.as_mut());
    let constraints = placements.flat_map(|placement| &mut placement.constraints);

    for constraint in constraints.filter(|constraint| constraint.contains("node.id")) {
        for (node, simulated_id) in nodes.iter().zip(node_ids(nodes)) {
            if let Some(real_id) = &node.real_id {
                *constraint = constraint.replace(real_id, simulated_id.as_str());
            }
        }
    }
}

/// Returns the default trials as values of `--trial`: the loss and the drain of each node, one
/// partition, and an update.
fn all_trials(nodes: &[NodeProfile]) -> Vec<String> {
    let mut trials = Vec::new();
    trials.extend(nodes.iter().map(|node| format!("lose:{}", node.hostname)));
    trials.extend(nodes.iter().map(|node| format!("drain:{}", node.hostname)));

    let minority = minority(nodes);
    if !minority.is_empty() {
        trials.push(format!("partition:{}", minority.join(",")));
    }

    trials.push("update".to_owned());
    trials
}

/// Returns the hostnames that the default partition cuts off. They include only one manager, so
/// that three managers keep their quorum. They are less than half of the nodes, so that the leader
/// replaces their tasks instead of suspecting a partition.
fn minority(nodes: &[NodeProfile]) -> Vec<&str> {
    let one_manager = nodes.iter().filter(|node| node.is_manager).take(1);
    let workers = nodes.iter().filter(|node| !node.is_manager);
    let less_than_half = (nodes.len() - 1) / 2;

    one_manager.chain(workers).take(less_than_half).map(|node| node.hostname.as_str()).collect()
}
