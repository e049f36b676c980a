//! Waits until the nodes have removed the containers of withdrawn tasks. As under Compose, their names, networks and volumes
//! are then free for the next command.

use std::time::Duration;

use protocol::{
    finding::{Finding, FindingCode},
    swarm::{PlacedTask, PlacedTasks, projects_client::ProjectsClient},
    wire::Task,
};
use swarm_client::{
    Client, Error,
    convergence::{POLL_TIMEOUT, within},
    pace::poll_pause,
};
use tokio::{
    signal::ctrl_c,
    time::{Instant, sleep},
};

use crate::text;

/// How many tasks the leader accepts in one request.
const TASKS_PER_REQUEST: usize = 10_000;

/// How long a node may need beyond the grace period of a container.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(30);

/// After how long the user is told what the command waits for.
const NOTICE_DELAY: Duration = Duration::from_secs(3);

/// The tasks from before a command, some of which it may withdraw.
#[derive(Default)]
pub(crate) struct EarlierTasks {
    tasks: Vec<PlacedTask>,
    longest_grace_period: Duration,
}

impl EarlierTasks {
    pub(crate) fn new(tasks: &[Task]) -> Self {
        let mut earlier = Self::default();

        for task in tasks.iter().filter(|task| !task.node_id.is_empty()) {
            earlier.tasks.push(PlacedTask { id: task.id.clone(), node_id: task.node_id.clone() });
            earlier.longest_grace_period = earlier.longest_grace_period.max(grace_period(task));
        }
        earlier
    }

    /// Waits until no ready node has the container of a withdrawn task, and prints a warning if that takes too long. Fails only
    /// for Ctrl-C.
    pub(crate) async fn await_removal(self, client: &mut Client) -> Result<(), Error> {
        let mut findings = Vec::new();
        self.await_removal_with(client, &mut findings).await?;

        text::findings::print(&findings);
        Ok(())
    }

    /// The same, but the warning is added to `findings`.
    pub(crate) async fn await_removal_with(
        mut self,
        client: &mut Client,
        findings: &mut Vec<Finding>,
    ) -> Result<(), Error> {
        if self.tasks.is_empty() {
            return Ok(());
        }

        let limit = self.longest_grace_period.saturating_add(REMOVAL_TIMEOUT);
        let polled = tokio::select! {
            biased;
            _ = ctrl_c() => {
                let text = "stopped waiting, and the nodes go on removing containers";
                return Err(Error::Failed(text.to_owned()));
            }
            () = sleep(limit) => Ok(()),
            polled = self.poll_until_removed(client) => polled,
        };

        findings.extend(self.warning(polled));
        Ok(())
    }

    /// Returns what the user must know after a wait with this outcome.
    fn warning(&self, polled: Result<(), Error>) -> Option<Finding> {
        let message = match polled {
            Err(error) => format!("cannot check that the containers are removed: {error}"),
            Ok(()) => {
                let PlacedTask { id, node_id } = self.tasks.first()?;
                format!("node {node_id} has not yet removed the container of task {id}")
            }
        };
        let remedy = "the nodes keep trying; `swarmctl cluster status` shows if one has a problem";
        Some(FindingCode::ContainerKept.general(message).with_remedy(remedy))
    }

    /// Drops tasks from the list until it is empty.
    async fn poll_until_removed(&mut self, client: &mut Client) -> Result<(), Error> {
        let began = Instant::now();
        let mut has_told_user = false;

        loop {
            let poll_began = Instant::now();
            self.tasks = find_remnants(client, &self.tasks).await?;
            if self.tasks.is_empty() {
                return Ok(());
            }

            if !has_told_user && began.elapsed() > NOTICE_DELAY {
                text::report_line("Waiting for the removal of containers");
                has_told_user = true;
            }
            sleep(poll_pause(began.elapsed(), poll_began.elapsed())).await;
        }
    }
}

async fn find_remnants(
    client: &mut Client,
    tasks: &[PlacedTask],
) -> Result<Vec<PlacedTask>, Error> {
    let mut remnants = Vec::new();

    for part in tasks.chunks(TASKS_PER_REQUEST) {
        let ask = async |client: &mut Client| {
            let mut leader = ProjectsClient::new(client.channel.clone());
            let request = PlacedTasks { tasks: part.to_vec() };
            within(POLL_TIMEOUT, async { Ok(leader.find_remnants(request).await?) }).await
        };
        remnants.extend(client.until_answered(ask).await?.into_inner().tasks);
    }
    Ok(remnants)
}

fn grace_period(task: &Task) -> Duration {
    let period = task.container().and_then(|container| container.stop_grace_period);

    period.and_then(|period| Duration::try_from(period).ok()).unwrap_or_default()
}
