//! Tests of the network keys.

use std::collections::BTreeSet;

use actors_state::store::View;
use protocol::{
    objects::Cluster,
    wire::{self, Annotations, ClusterSpec, EncryptionKey, encryption_key::Algorithm},
};
use rand::{SeedableRng, rngs::StdRng};

use super::{after, with};
use crate::dispatcher::logic::network_keys::rotate;

fn cluster() -> View {
    let annotations = Some(Annotations { name: "default".to_owned(), ..Default::default() });
    let spec = Some(ClusterSpec { annotations, ..Default::default() });
    let cluster = wire::Cluster { id: "c".to_owned(), spec, ..Default::default() };
    with([Cluster::from(cluster).into()])
}

/// The keys of a subsystem, and the Lamport clock.
fn keys(view: &View, subsystem: &str) -> (Vec<EncryptionKey>, u64) {
    let rest = &view.default_cluster().expect("a cluster").rest;
    let keys = rest.network_bootstrap_keys.iter().filter(|key| key.subsystem == subsystem);
    (keys.cloned().collect(), rest.encryption_key_lamport_clock)
}

#[test]
fn rotation_replaces_the_oldest_key_of_each_subsystem() {
    let mut random = StdRng::seed_from_u64(1);
    let view = cluster();
    let first = after(&view, |tx| rotate(tx, 0, &mut random).unwrap());
    let clock = keys(&first, "").1;
    let second = after(&first, |tx| rotate(tx, clock, &mut random).unwrap());
    for subsystem in ["networking:gossip", "networking:ipsec"] {
        let ((before, _), (now, last)) = (keys(&first, subsystem), keys(&second, subsystem));
        assert_eq!((before.len(), now.len()), (3, 3));
        assert_eq!(before[1..], now[..2], "the oldest key is gone");
        assert!(now[2].lamport_time > clock && now[2].lamport_time <= last);
        for key in now {
            assert_eq!((key.key.len(), key.algorithm()), (16, Algorithm::Aes128Gcm));
        }
    }
    let all = &second.default_cluster().expect("a cluster").rest.network_bootstrap_keys;
    assert_eq!(all.iter().map(|key| &key.key).collect::<BTreeSet<_>>().len(), 6, "all differ");
    let times: BTreeSet<_> = all.iter().map(|key| key.lamport_time).collect();
    assert_eq!((times.len(), times.last()), (6, Some(&(clock + 2))));
}

#[test]
fn keys_that_have_changed_meanwhile_are_not_rotated() {
    let mut random = StdRng::seed_from_u64(1);
    let first = after(&cluster(), |tx| rotate(tx, 0, &mut random).unwrap());
    let second = after(&first, |tx| {
        rotate(tx, 0, &mut random).unwrap();
        assert!(tx.is_empty());
    });
    assert_eq!(second.default_cluster(), first.default_cluster());
}
