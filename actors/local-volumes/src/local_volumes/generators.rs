//! The random numbers of one call.

use std::sync::atomic::{AtomicU64, Ordering};

use actors_runtime::environment::Entropy;
use rand::{Rng, rngs::StdRng};

/// Gives each transaction of a call a generator of its own, so that no two of them draw the same IDs.
pub struct Generators {
    entropy: Entropy,
    given: AtomicU64,
}

impl Generators {
    /// Returns a generator that differs from all earlier ones.
    pub(super) fn fork(&self) -> StdRng {
        self.entropy.fork("volume-call", self.given.fetch_add(1, Ordering::Relaxed))
    }
}

impl From<StdRng> for Generators {
    fn from(mut random: StdRng) -> Self {
        Self { entropy: Entropy::new(random.next_u64()), given: AtomicU64::new(0) }
    }
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng;

    use super::*;

    #[test]
    fn transactions_of_one_call_draw_different_numbers() {
        let generators = Generators::from(StdRng::seed_from_u64(1));

        assert_ne!(generators.fork().next_u64(), generators.fork().next_u64());
    }
}
