//! A simulation in which pushes and removals of images meet faults, and which ends with the loss of a disk.

use std::time::Duration;

use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IndexedRandom};
use tokio::time::sleep;

use super::{ImageWorld, disks::DiskCondition};
use crate::{cluster::FOUNDERS, run::simulate};

const STEPS: u32 = 60;

/// There are so few layers that one image is often removed while another with the same layer is pushed.
const LAYERS: u32 = 3;

/// The pauses between two steps. After the short ones, the previous step is still in progress.
const PAUSES_MILLIS: [u64; 6] = [0, 100, 400, 1_000, 3_000, 8_000];

/// Enough for a manager to fetch all images, and for the leader's next regular pass.
const RECOVERY_TIME: Duration = Duration::from_secs(180);

/// What happens next.
#[derive(Clone, Copy)]
enum ImageStep {
    Push,
    Remove,
    Crash,
    CutOff,
    CutOffFromRaft,
    Disk(DiskCondition),
    Heal,
}

/// How often each step is drawn.
const WEIGHTS: [(ImageStep, u32); 8] = [
    (ImageStep::Push, 7),
    (ImageStep::Remove, 4),
    (ImageStep::Crash, 1),
    (ImageStep::CutOff, 1),
    (ImageStep::CutOffFromRaft, 1),
    (ImageStep::Disk(DiskCondition::Slow), 1),
    (ImageStep::Disk(DiskCondition::Full), 1),
    (ImageStep::Heal, 4),
];

/// Takes the random steps of a seed, wipes the blobs of one manager, and checks that all managers
/// get every pushed image back. Returns the number of those images.
pub(crate) fn run(seed: u64) -> usize {
    simulate(async || {
        let mut random = StdRng::seed_from_u64(seed);
        let mut world = ImageWorld::new(seed).await;

        for _ in 0..STEPS {
            take_random_step(&mut world, &mut random).await;
            let pause = PAUSES_MILLIS.choose(&mut random).expect("there are pauses");
            world.watch(Duration::from_millis(*pause)).await;
        }

        let lost = random.random_range(1..=FOUNDERS);
        world.crash(lost);
        world.lose_blobs(lost);

        // This sleeps instead of calling `watch`, which demands that a majority holds each image
        // (IMAGE-1). After the loss of a disk, that is rightly untrue until the blobs are copied
        // again.
        world.heal().await;
        sleep(RECOVERY_TIME).await;
        world.check_full_replication();

        world.acknowledged.borrow().len()
    })
}

async fn take_random_step(world: &mut ImageWorld, random: &mut StdRng) {
    let (step, _) = WEIGHTS.choose_weighted(random, |(_, weight)| *weight).expect("valid weights");
    let manager = random.random_range(1..=FOUNDERS);

    match *step {
        ImageStep::Push => world.push(random.random_range(0..LAYERS)),
        ImageStep::Remove => world.remove_newest(),
        ImageStep::Crash => world.crash(manager),
        ImageStep::CutOff => world.cut_off(manager),
        ImageStep::CutOffFromRaft => world.cut_off_from_raft(manager),
        ImageStep::Disk(condition) => world.set_disk(manager, condition),
        ImageStep::Heal => world.heal().await,
    }
}
