//! All simulated agents. A limited number of them joins concurrently; then they run until the end.

use std::{convert::Infallible, sync::Arc, time::Duration};

use anyhow::{Context, Result};
use node_os::clock::SystemClock;
use node_transport::join::{JoinConfig, TrustedCluster};
use protocol::wire;
use tokio::{sync::Semaphore, task::JoinSet, time::sleep};

use super::{
    agent::SimulatedAgent,
    events::{BenchRun, Events},
    logic,
    measurements::Event,
};

/// How many agents join concurrently.
const JOINING_MAX: usize = 64;

/// The number of attempts to join, and the delay between them.
const TRIES: u32 = 5;
const RETRY_DELAY: Duration = Duration::from_secs(2);

/// The resources of a simulated machine, more than any number of tasks reserves.
const NANO_CPUS: i64 = 64_000_000_000;
const MEMORY_BYTES: i64 = 256 << 30;

/// The engine label that contains the run of a node.
pub(super) const LABEL: &str = "bench";

/// Settings that all agents of a run share.
pub(super) struct Fleet {
    pub(super) cluster: TrustedCluster,
    pub(super) invitations: Vec<JoinConfig>,
    pub(super) start_delay: Duration,
    pub(super) run: BenchRun,
    pub(super) events: Events,
}

impl Fleet {
    /// Starts this number of agents. An agent only ends if it cannot join.
    pub(super) fn start(self, agents: usize) -> JoinSet<Result<Infallible>> {
        let (fleet, permits) = (Arc::new(self), Arc::new(Semaphore::new(JOINING_MAX)));
        let mut started = JoinSet::new();
        for number in 0..agents {
            started.spawn(fleet.clone().live(number, permits.clone()));
        }
        started
    }

    async fn live(self: Arc<Self>, number: usize, permits: Arc<Semaphore>) -> Result<Infallible> {
        let agent = {
            let _permit =
                permits.acquire().await.context("the bench has stopped joining agents")?;
            self.join(number).await?
        };
        drop(self);
        agent.run().await
    }

    async fn join(&self, number: usize) -> Result<SimulatedAgent> {
        let mut tries = 0;
        let (node, credentials) = loop {
            let invitation = &self.invitations[(number + tries as usize) % self.invitations.len()];
            tries += 1;
            match self.cluster.admit(invitation, &SystemClock).await {
                Err(error) if tries < TRIES && error.is_retryable() => sleep(RETRY_DELAY).await,
                admitted => break admitted?,
            }
        };
        self.events.tell(Event::Admitted { node: node.to_string() }).await;
        Ok(SimulatedAgent {
            number,
            description: description(number, self.run),
            tls: credentials.client_config()?,
            managers: self.invitations.iter().map(|it| it.address.clone()).collect(),
            tasks: logic::AgentTasks::new(self.start_delay),
            run: self.run,
            events: self.events.clone(),
        })
    }
}

/// Returns the description of a simulated node, which resembles one with the process executor.
fn description(number: usize, run: BenchRun) -> wire::NodeDescription {
    let mut description = wire::NodeDescription {
        hostname: format!("bench-{number}"),
        platform: Some(wire::Platform { architecture: "x86_64".into(), os: "linux".into() }),
        resources: Some(wire::Resources {
            nano_cpus: NANO_CPUS,
            memory_bytes: MEMORY_BYTES,
            generic: Vec::new(),
        }),
        engine: Some(wire::EngineDescription {
            engine_version: env!("CARGO_PKG_VERSION").into(),
            labels: [(LABEL.to_owned(), run.label())].into(),
            plugins: vec![wire::PluginDescription {
                r#type: "Runtime".into(),
                name: "process".into(),
            }],
        }),
        ..Default::default()
    };
    description.set_own_version();
    description
}
