//! Clock and random numbers. Actors receive both from outside and have no other source of time or
//! randomness.

use std::{
    hash::{Hash, Hasher},
    sync::Arc,
    time::Instant,
};

use prost_types::Timestamp;
use rand::{SeedableRng, rngs::StdRng};

/// The wall clock, only for times that are shown or stored. Waiting uses tokio's clock.
pub trait Clock: Send + Sync + 'static {
    /// Returns the current time.
    fn now(&self) -> Timestamp;
}

/// The source of all random numbers of a node.
#[derive(Clone, Copy, Debug)]
pub struct Entropy {
    seed: u64,
    for_keys: Option<fn() -> StdRng>,
}

impl Entropy {
    /// Creates a source. `seed` determines all its numbers.
    pub fn new(seed: u64) -> Self {
        Self { seed, for_keys: None }
    }

    /// Takes keys from other generators. A seed of 64 bits is too short for keys.
    pub fn with_keys_from(self, generator: fn() -> StdRng) -> Self {
        Self { for_keys: Some(generator), ..self }
    }

    /// Returns a generator for keys. Without a source of their own, as in the simulation, `random`
    /// determines them.
    pub fn key_generator(&self, random: &mut StdRng) -> StdRng {
        match self.for_keys {
            Some(generator) => generator(),
            None => StdRng::from_rng(random),
        }
    }

    /// Derives the source for one period, such as a term. Every period can use the same labels.
    pub fn branch(&self, label: &str, number: u64) -> Self {
        Self { seed: self.hash(label, number), ..*self }
    }

    /// Returns the generator for one incarnation of one actor. The same label and incarnation yield
    /// the same numbers, so a run is reproducible regardless of the order in which actors start.
    pub fn fork(&self, label: &str, incarnation: u64) -> StdRng {
        StdRng::seed_from_u64(self.hash(label, incarnation))
    }

    fn hash(&self, label: &str, number: u64) -> u64 {
        stable_hash((self.seed, label, number))
    }
}

/// Hashes a value. The result is the same on every machine and in every version.
pub fn stable_hash(value: impl Hash) -> u64 {
    let mut hasher = Fnv(0xcbf2_9ce4_8422_2325);
    value.hash(&mut hasher);
    hasher.finish()
}

/// FNV-1a. The standard library does not guarantee that its hashes stay the same between versions.
struct Fnv(u64);

impl Hasher for Fnv {
    fn finish(&self) -> u64 {
        self.0
    }

    fn write(&mut self, bytes: &[u8]) {
        for byte in bytes {
            self.0 = (self.0 ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3);
        }
    }
}

/// The clock and the random numbers of an actor.
#[derive(Clone)]
pub struct Environment {
    /// The wall clock.
    pub clock: Arc<dyn Clock>,
    /// The source of random numbers.
    pub entropy: Entropy,
}

/// The time of a plan, on both clocks.
#[derive(Clone, Copy, Debug)]
pub struct PlanTime {
    /// The wall-clock time, for the timestamps of new objects.
    pub wall: Timestamp,
    /// The monotonic time, which decides whether a task failure is recent.
    pub instant: Instant,
}

/// An environment for tests. Its clock follows tokio's, paused or not.
#[cfg(any(test, feature = "testing"))]
pub mod testing {
    use tokio::time::Instant;

    use super::{Arc, Clock, Entropy, Environment, Timestamp};

    /// The initial time of the clock, in seconds since 1970.
    pub const BEGINNING: i64 = 1_000_000_000;

    struct TokioClock {
        began: Instant,
    }

    impl Clock for TokioClock {
        fn now(&self) -> Timestamp {
            let elapsed = self.began.elapsed();
            let seconds = i64::try_from(elapsed.as_secs()).expect("tests end before that");
            let nanos = i32::try_from(elapsed.subsec_nanos()).expect("below 1e9");
            Timestamp { seconds: BEGINNING + seconds, nanos }
        }
    }

    /// Returns an environment with a fixed seed.
    pub fn environment() -> Environment {
        let clock = Arc::new(TokioClock { began: Instant::now() });
        Environment { clock, entropy: Entropy::new(4711) }
    }
}

#[cfg(test)]
mod tests {
    use rand::{RngExt, SeedableRng, rngs::StdRng};

    use super::Entropy;

    #[test]
    fn keys_have_a_source_of_their_own_also_in_a_branch() {
        let key = |entropy: Entropy| {
            let mut random = entropy.fork("a", 0);
            entropy.key_generator(&mut random).random::<u64>()
        };
        let seeded = Entropy::new(7);
        assert_eq!(key(seeded), key(Entropy::new(7)));
        let other = seeded.with_keys_from(|| StdRng::seed_from_u64(1));
        let expected = StdRng::seed_from_u64(1).random::<u64>();
        assert_eq!([key(other), key(other.branch("leader", 2))], [expected; 2]);
        assert_ne!(key(seeded), expected);
    }

    #[test]
    fn random_numbers_are_reproducible_and_differ_by_branch_label_and_incarnation() {
        let draw = |entropy: Entropy, label, number| entropy.fork(label, number).random::<u64>();
        let root = Entropy::new(7);
        let all = [
            draw(root, "a", 0),
            draw(root, "a", 1),
            draw(root, "b", 0),
            draw(root.branch("leader", 2), "a", 0),
            draw(root.branch("leader", 3), "a", 0),
        ];
        let distinct = all.iter().collect::<std::collections::BTreeSet<_>>();
        assert_eq!(distinct.len(), all.len());
        assert_eq!(draw(Entropy::new(7).branch("leader", 3), "a", 0), all[4]);
    }
}
