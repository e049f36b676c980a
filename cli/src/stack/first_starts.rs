//! The last wait of `up --detach`: for the first containers of each service.

use protocol::{
    finding::{Finding, FindingCode},
    remedy,
    swarm::{ExplainRequest, RolloutStep, rollout_step::Action},
};
use rollout::{
    convergence::{FirstStart, StartProgress},
    planner::awaited_version,
};
use swarm_client::{Client, Error, pace::poll_pause};
use tokio::time::{Instant, sleep};

use crate::wait::Progress;

struct StartingService<'s> {
    step: &'s RolloutStep,
    wait: FirstStart,
}

/// Polls the services that a rollout has deployed, one for each of its `steps`, until each has started its first containers.
///
/// A service that has to wait, for example for a node with room, is not awaited: it gets a warning in `findings`. Fails as
/// soon as a service has failed to start, or no node could ever run it. The caller sets the timeout.
pub(super) async fn await_all(
    client: &mut Client,
    steps: &[RolloutStep],
    bars: &mut Progress,
    findings: &mut Vec<Finding>,
) -> Result<(), Error> {
    let mut starting = Vec::new();
    for step in steps.iter().filter(|step| may_start_tasks(step)) {
        starting.push(StartingService { step, wait: FirstStart::new(awaited_version(step)) });
    }

    let began = Instant::now();
    while !starting.is_empty() {
        let round_began = Instant::now();
        let mut pending = Vec::new();

        for mut service in starting {
            let Some(status) = service.poll(client, began, findings).await? else {
                // The service has started, or a warning says that it will start later.
                continue;
            };

            // There is one status line, which shows the first service that is still starting.
            let is_first_still_starting = pending.is_empty();
            if is_first_still_starting {
                bars.draw_status(&format!("{}: {status}", service.step.name), began.elapsed());
            }
            pending.push(service);
        }

        starting = pending;
        if !starting.is_empty() {
            sleep(poll_pause(began.elapsed(), round_began.elapsed())).await;
        }
    }

    bars.erase();
    Ok(())
}

fn may_start_tasks(step: &RolloutStep) -> bool {
    match step.action() {
        Action::Create | Action::Update => true,
        // An earlier `up` may have left its tasks starting. An unchanged job does not run again.
        Action::Keep => !step.is_job,
        Action::Remove | Action::Leave => false,
    }
}

impl StartingService<'_> {
    /// Looks at the service once. Returns its status if the wait goes on.
    async fn poll(
        &mut self,
        client: &mut Client,
        began: Instant,
        findings: &mut Vec<Finding>,
    ) -> Result<Option<String>, Error> {
        let RolloutStep { name, service_id, .. } = self.step;
        let observe = async |client: &mut Client| client.observe_service(service_id).await;
        let seen = client.until_answered(observe).await?;

        match self.wait.update(&seen, began.elapsed()) {
            StartProgress::Pending(status) => Ok(Some(status)),
            StartProgress::Deferred(reason) if fits_no_node(client, service_id).await? => {
                Err(failure(name, &format!("no node can ever run it: {reason}")))
            }
            StartProgress::Deferred(reason) => {
                let statement = format!("has not started yet: {reason}");
                findings.push(FindingCode::TaskWaiting.of_service(name, statement));
                Ok(None)
            }
            StartProgress::Failed(why) => Err(failure(name, &why)),
            StartProgress::Started => Ok(None),
        }
    }
}

fn failure(name: &str, why: &str) -> Error {
    Error::Failed(format!("service {name}: {why}; {} tells more", remedy::explain_service(name)))
}

/// Whether a service would not start even if all nodes were available and empty.
async fn fits_no_node(client: &mut Client, service_id: &str) -> Result<bool, Error> {
    let request = ExplainRequest { service_id: service_id.to_owned(), ..Default::default() };
    let explain = async |client: &mut Client| Ok(client.advisor.explain(request.clone()).await?);

    Ok(client.until_answered(explain).await?.into_inner().fits_no_node)
}
