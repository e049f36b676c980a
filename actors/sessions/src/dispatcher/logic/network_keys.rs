//! The network keys, with which Docker engines encrypt what they send each other about overlay
//! networks, and the traffic of encrypted ones. Without keys, an engine reaches no container of
//! another engine.

use std::time::Duration;

use actors_state::store::{self, Transaction};
use bytes::Bytes;
use protocol::{
    objects::Cluster,
    wire::{self, EncryptionKey, encryption_key::Algorithm},
};
use rand::{RngExt, rngs::StdRng};

/// The time between two rotations.
pub(crate) const ROTATION_INTERVAL: Duration = Duration::from_secs(12 * 60 * 60);
/// The purposes of the keys. Each has its own.
const SUBSYSTEMS: [&str; 2] = ["networking:gossip", "networking:ipsec"];
/// The number of keys for each purpose. Engines accept no other number.
const KEYS: usize = 3;
const KEY_BYTES: usize = 16;

/// Replaces the oldest key of each purpose, or creates the first keys. Does nothing if the keys
/// have changed since their Lamport clock was `clock`.
pub(crate) fn rotate(
    tx: &mut Transaction,
    clock: u64,
    random: &mut StdRng,
) -> Result<(), store::Error> {
    let cluster = tx.default_cluster();
    let cluster = cluster.filter(|found| found.rest.encryption_key_lamport_clock == clock);
    let Some(cluster) = cluster.cloned() else { return Ok(()) };
    let rest = rotated(&cluster.rest, random);
    tx.update(Cluster { rest: rest.into(), ..(*cluster).clone() })
}

fn rotated(cluster: &wire::Cluster, random: &mut StdRng) -> wire::Cluster {
    let mut clock = match cluster.encryption_key_lamport_clock {
        0 => random.random::<u16>().into(),
        clock => clock,
    };
    let mut all = Vec::new();
    for subsystem in SUBSYSTEMS {
        let current = cluster.network_bootstrap_keys.iter();
        let mut keys: Vec<_> = current.filter(|key| key.subsystem == subsystem).cloned().collect();
        keys.sort_by_key(|key| key.lamport_time);
        keys.drain(..keys.len().saturating_sub(KEYS - 1));
        while keys.len() < KEYS {
            clock += 1;
            keys.push(new_key(subsystem, clock, random));
        }
        all.extend(keys);
    }
    wire::Cluster {
        network_bootstrap_keys: all,
        encryption_key_lamport_clock: clock,
        ..cluster.clone()
    }
}

fn new_key(subsystem: &str, lamport_time: u64, random: &mut StdRng) -> EncryptionKey {
    let key: [u8; KEY_BYTES] = random.random();
    EncryptionKey {
        subsystem: subsystem.to_owned(),
        algorithm: Algorithm::Aes128Gcm.into(),
        key: Bytes::copy_from_slice(&key),
        lamport_time,
    }
}
