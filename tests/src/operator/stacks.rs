//! A simulated operator who deploys one stack again and again, rolls the stack back, and removes
//! it as Docker does. It works beside the operator of services in the parent module.
//!
//! `revision` counts this operator's requests and makes their specs differ. It is not the number
//! under which the stack stores a revision.

use std::{ops::Range, time::Duration};

use actors::{
    control::{Error, logic::service},
    store::{Store, Transaction},
};
use protocol::swarm::{RolloutOptions, Stack, rollout_options::Wait};
use rand::{RngExt, SeedableRng, rngs::StdRng};
use tokio::time::{Instant, sleep};

use super::{attempt, now};
use crate::{
    cluster::Cluster,
    ending::variable,
    oracle::Oracle,
    stacks::{self, Deployment},
    worker::WORKER,
};

/// One of this many seeds has this operator.
const SEED_INTERVAL: u64 = 5;

/// How long the operator waits before each request, in milliseconds.
const REQUEST_DELAY: Range<u64> = 100..8_000;

const STACK: &str = "app";

/// Makes random requests about the stack until `end`. Does nothing for most seeds: only one in
/// `SEED_INTERVAL` has a stack.
pub(super) async fn operate(cluster: Cluster, oracle: Oracle, seed: u64, end: Instant) {
    if !seed.is_multiple_of(SEED_INTERVAL) {
        return;
    }

    // The arbitrary constant gives this operator other random numbers than the seed's other users.
    let mut random = StdRng::seed_from_u64(seed ^ 0x57ac);
    for revision in 1.. {
        let pause = Duration::from_millis(random.random_range(REQUEST_DELAY));
        if Instant::now() + pause >= end {
            return;
        }
        sleep(pause).await;

        let Some((store, _)) = cluster.leader() else { continue };
        // The operator of services admits the worker. Until then, the cluster is still being set
        // up.
        let is_worker_admitted = store.view().node(&WORKER.into()).is_some();
        if is_worker_admitted {
            make_request(&cluster, &oracle, &store, &mut random, revision).await;
        }
    }
}

/// Makes one random request: a removal of the stack (10 %), a rollback (30 %) or a deployment. If
/// there is no stack to roll back, a deployment takes the place of the rollback.
async fn make_request(
    cluster: &Cluster,
    oracle: &Oracle,
    store: &Store,
    random: &mut StdRng,
    revision: u64,
) {
    let deployment = draw_deployment(random, revision);
    let now = now(cluster);
    let deploy = move |tx: &mut Transaction| deployment.submit(tx, now);

    match random.random_range(0..10) {
        0 => attempt(cluster, oracle, store, "remove the stack", remove_services).await,
        1..=3 => {
            let roll_back = move |tx: &mut Transaction| match tx.state_version::<Stack>(STACK) {
                Some(_) => stacks::roll_back(tx, STACK.into(), now),
                None => deploy(tx),
            };
            attempt(cluster, oracle, store, "roll back the stack", roll_back).await;
        }
        _ => attempt(cluster, oracle, store, "deploy the stack", deploy).await,
    }
}

/// Removes the services of the stack and leaves its revisions, like `docker stack rm`, which knows
/// nothing of revisions.
fn remove_services(tx: &mut Transaction) -> Result<(), Error> {
    let services = tx.services().filter(|service| service.name().starts_with(STACK));
    let ids = Vec::from_iter(services.map(|service| service.id.to_string()));
    ids.iter().try_for_each(|id| service::remove(tx, id))
}

/// Draws a compose file and the options of its rollout.
fn draw_deployment(random: &mut StdRng, revision: u64) -> Deployment {
    let stack = stacks::parse(STACK, &draw_file(random, revision)).expect("the file is valid");
    let options = RolloutOptions {
        wait: random.random_range(Wait::Dependencies as i32..=Wait::All as i32),
        rollback_on_failure: random.random_bool(0.5),
        timeout_seconds: 30,
    };
    Deployment::new(&stack, options)
}

/// Draws a file with a job, a service `a` that waits for the job, and usually a service `b` that
/// waits for `a`. Successive files therefore make rollouts add and prune `b`, and move a port
/// between `a` and `b`.
fn draw_file(random: &mut StdRng, revision: u64) -> String {
    const PORT: &str = "'9000:80'";

    // A variable such as `REVISION=3` makes the specs of each revision differ.
    let keys = format!("image: host, command: x, environment: [{}]", variable(revision));
    let (ports_of_a, ports_of_b) = if random.random_bool(0.5) { (PORT, "") } else { ("", PORT) };

    let mut text = format!(
        "services:\n job: {{{keys}}}\n a: {{{keys}, ports: [{ports_of_a}], \
         depends_on: {{job: {{condition: service_completed_successfully}}}}}}\n"
    );
    if random.random_bool(0.7) {
        text += &format!(" b: {{{keys}, ports: [{ports_of_b}], depends_on: [a]}}");
    }
    text
}
