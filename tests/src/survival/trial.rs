//! One fault in a new cluster that runs the stack, and what becomes of each service.

use std::{fmt, time::Duration};

use anyhow::{Error, Result, bail, ensure};
use protocol::{swarm::stack_revision::State, wire::node_spec::Availability};
use tokio::time::Instant;

use super::impact::{ImpactMeter, Impacts};
use crate::{
    application::{NodeProfile, ROLLOUT_TIMEOUT},
    stacks::Deployment,
    world::World,
};

/// How long a fault lasts.
pub(super) const FAULT_TIME: Duration = Duration::from_secs(120);

/// How long the cluster is watched after a fault.
const RECOVERY_TIME: Duration = Duration::from_secs(30);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum TrialKind {
    Lose,
    Drain,
    Partition,
    Update,
}

/// One fault, and the nodes that it hits.
pub(super) struct Trial {
    pub(super) kind: TrialKind,
    nodes: Vec<String>,
    /// The value of `--trial` that selects this trial.
    pub(super) text: String,
}

impl Trial {
    /// Reads a value of `--trial`, and checks that it names only known nodes.
    pub(super) fn parse(text: &str, known: &[NodeProfile]) -> Result<Self> {
        let split = |names: &str| Vec::from_iter(names.split(',').map(str::to_owned));
        let (kind, nodes) = match text.split_once(':') {
            Some(("lose", names)) => (TrialKind::Lose, split(names)),
            Some(("drain", names)) => (TrialKind::Drain, split(names)),
            Some(("partition", names)) => (TrialKind::Partition, split(names)),
            None if text == "update" => (TrialKind::Update, Vec::new()),
            Some(_) | None => bail!(
                "unknown trial {text:?}: use lose:NODES, drain:NODES, partition:NODES or update"
            ),
        };

        for name in &nodes {
            let is_known = known.iter().any(|node| node.hostname == *name);
            ensure!(is_known, "there is no node {name:?}: the first is {:?}", known[0].hostname);
        }
        Ok(Self { kind, nodes, text: text.to_owned() })
    }

    /// Deploys the stack on a new cluster, and measures its services during the fault and the
    /// recovery.
    pub(super) async fn run(
        &self,
        deployment: Deployment,
        nodes: &[NodeProfile],
        seed: u64,
    ) -> Result<Impacts> {
        let stack = deployment.stack.name.clone();
        let mut world = World::with_nodes(nodes, seed).await;
        // The invariant checkers understand only some settings of a spec, so a user's compose file
        // could make them report false violations.
        world.checkers.is_off = true;
        submit(&mut world, deployment.clone()).await?;
        wait_for_first_rollout(&mut world, &stack).await?;

        let mut meter = ImpactMeter::start(&world);
        self.begin_fault(&mut world, deployment).await?;
        while meter.started_at.elapsed() < fault_time(&world, &stack) {
            meter.advance(&mut world).await;
        }
        meter.record_end_of_fault(&world);

        self.end_fault(&mut world).await;
        let end = Instant::now() + RECOVERY_TIME;
        while Instant::now() < end {
            meter.advance(&mut world).await;
        }

        Ok(meter.impacts)
    }

    /// Loses, cuts off or drains the nodes of the trial, or begins an update of all services.
    async fn begin_fault(&self, world: &mut World, mut deployment: Deployment) -> Result<()> {
        let hostnames = Vec::from_iter(self.nodes.iter().map(String::as_str));
        match self.kind {
            TrialKind::Lose => world.lose_nodes(&hostnames),
            TrialKind::Partition => {
                world.isolate_nodes(&hostnames);
            }
            TrialKind::Drain => {
                for hostname in hostnames {
                    world.drain(hostname).await;
                }
            }
            TrialKind::Update => {
                // A new variable makes the rollout replace every task.
                for container in deployment.specs_mut().filter_map(|spec| spec.container_mut()) {
                    container.env.push("SIM_UPDATE=1".into());
                }
                submit(world, deployment).await?;
            }
        }
        Ok(())
    }

    /// Brings back the nodes that the trial has lost, cut off or drained.
    async fn end_fault(&self, world: &mut World) {
        world.restore_nodes().await;

        if self.kind == TrialKind::Drain {
            for hostname in &self.nodes {
                world.set_availability(hostname, Availability::Active).await;
            }
        }
    }
}

/// Submits a deployment to the leader. A refusal is returned as an error instead of a panic,
/// because the compose file comes from the user.
async fn submit(world: &mut World, deployment: Deployment) -> Result<()> {
    world.request(|tx, now| deployment.submit(tx, now)).await.map_err(Error::msg)
}

/// Waits until the stack runs, because a trial says nothing about a stack that fails by itself.
async fn wait_for_first_rollout(world: &mut World, stack: &str) -> Result<()> {
    let Err(message) = world.rolled_out(stack).await else { return Ok(()) };

    // Cuts off a trailing hint to run `swarmctl`, which cannot reach a simulated cluster.
    let reason = message.split("; `swarmctl").next().unwrap_or_default();
    bail!(
        "the stack does not run even without a fault: {reason}; \
         describe your nodes with --nodes FILE"
    )
}

/// Returns how long the fault is measured. A rollout extends that time, so that a slow update is
/// measured to its end.
fn fault_time(world: &World, stack: &str) -> Duration {
    let newest_state = world.revisions(stack).first().map(|revision| revision.state());
    if newest_state == Some(State::RollingOut) { ROLLOUT_TIMEOUT } else { FAULT_TIME }
}

impl fmt::Display for Trial {
    /// Names the trial as a phrase for the report, such as "the loss of node-1" after "cause:".
    fn fmt(&self, text: &mut fmt::Formatter<'_>) -> fmt::Result {
        let nodes = self.nodes.join(" and ");
        // Hostnames can come from a file, and must not send control characters to the terminal.
        let nodes = nodes.escape_debug();
        match self.kind {
            TrialKind::Lose => write!(text, "the loss of {nodes}"),
            TrialKind::Drain => write!(text, "a drain of {nodes}"),
            TrialKind::Partition => write!(text, "a partition that cuts off {nodes}"),
            TrialKind::Update => write!(text, "an update"),
        }
    }
}
