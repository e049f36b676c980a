//! Another operator, who deploys one stack again and again, rolls it back, and removes it as Docker does.

use std::time::Duration;

use actors::{control::logic::service, store::Transaction};
use protocol::swarm::RolloutOptions;
use rand::{Rng, SeedableRng, rngs::StdRng};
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
const INTERVAL: u64 = 5;

const NAME: &str = "app";

pub(super) async fn operate(cluster: Cluster, oracle: Oracle, seed: u64, end: Instant) {
    let mut random = StdRng::seed_from_u64(seed ^ 0x57ac);
    for revision in (1..).take_while(|_| seed.is_multiple_of(INTERVAL)) {
        let pause = Duration::from_millis(random.gen_range(100..8_000));
        if Instant::now() + pause >= end {
            return;
        }
        sleep(pause).await;
        let Some((store, _)) =
            cluster.leader().filter(|(it, _)| it.view().node(&WORKER.into()).is_some())
        else {
            continue;
        };
        let (deployment, now) = (draw(&mut random, revision), now(&cluster));
        match random.gen_range(0..10) {
            0 => {
                let remove = |tx: &mut Transaction| {
                    let own = tx.services().filter(|it| it.name().starts_with(NAME));
                    Vec::from_iter(own.map(|it| it.id.to_string()))
                        .iter()
                        .try_for_each(|id| service::remove(tx, id))
                };
                attempt(&cluster, &oracle, &store, "remove the stack", remove).await;
            }
            1..=3 => {
                let roll_back = move |tx: &mut Transaction| match tx
                    .state_version::<protocol::swarm::Stack>(NAME)
                {
                    Some(_) => stacks::roll_back(tx, NAME.into(), now),
                    None => deployment.submit(tx, now),
                };
                attempt(&cluster, &oracle, &store, "roll back the stack", roll_back).await;
            }
            _ => {
                attempt(&cluster, &oracle, &store, "deploy the stack", move |tx| {
                    deployment.submit(tx, now)
                })
                .await
            }
        }
    }
}

/// A job, and a chain of one or two services, between which a port moves.
fn draw(random: &mut StdRng, revision: u64) -> Deployment {
    let keys = format!("image: host, command: x, environment: [{}]", variable(revision));
    let [first, second] = if random.gen_bool(0.5) { ["'9000:80'", ""] } else { ["", "'9000:80'"] };
    let mut text = format!(
        "services:\n job: {{{keys}}}\n a: {{{keys}, ports: [{first}], \
         depends_on: {{job: {{condition: service_completed_successfully}}}}}}\n"
    );
    if random.gen_bool(0.7) {
        text += &format!(" b: {{{keys}, ports: [{second}], depends_on: [a]}}");
    }
    let options = RolloutOptions {
        wait: random.gen_range(0..3),
        rollback_on_failure: random.gen_bool(0.5),
        timeout_seconds: 30,
    };
    Deployment::new(&stacks::parse(NAME, &text).expect("the file is valid"), options)
}
