//! The random numbers of the operating system. Actors never use them: they get a seeded generator.

use rand::{CryptoRng, rand_core::UnwrapErr, rngs::SysRng};

/// Returns the generator of the operating system, which is fit for keys. It panics if the kernel gives no bytes.
pub fn os_random() -> impl CryptoRng + Copy + Send + Sync {
    UnwrapErr(SysRng)
}
