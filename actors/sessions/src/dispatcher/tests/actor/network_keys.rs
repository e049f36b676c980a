//! Tests of the network keys that Docker engines receive.

use protocol::wire::EncryptionKey;
use rand::{SeedableRng, rngs::StdRng};
use tokio::time::advance;

use super::*;
use crate::dispatcher::logic::network_keys::{ROTATION_INTERVAL, rotate};

/// Returns the generator of the keys. It is not the one of all other random numbers.
pub(super) fn generator() -> StdRng {
    StdRng::seed_from_u64(1)
}

fn keys(view: &View) -> Vec<EncryptionKey> {
    view.default_cluster().expect("a cluster").rest.network_bootstrap_keys.clone()
}

impl Rig {
    /// Turns a node into a Docker engine.
    async fn make_engine(&self, id: &'static str) {
        self.write(move |tx| {
            let mut engine = (**tx.node(&id.into()).expect("a node")).clone();
            let description =
                wire::NodeDescription { engine: Some(Default::default()), ..Default::default() };
            engine.description = Some(description.into());
            tx.update(engine).unwrap();
        })
        .await;
    }
}

#[test]
fn engines_receive_network_keys_that_are_rotated() {
    let view = with([node("n", State::Ready).into(), heard_every(5).into()]);
    run(view, async |rig| {
        let (_, mut messages) = rig.register("").await;
        sleep(SECOND).await;
        let before = rig.store.view();
        assert!(keys(&before).is_empty(), "no engine needs them");
        rig.make_engine("n").await;
        let received = loop {
            let message = timeout(SECOND, messages.recv()).await.expect("soon").expect("open");
            if !message.network_bootstrap_keys.is_empty() {
                break message.network_bootstrap_keys;
            }
        };
        assert_eq!((received.len(), &received), (6, &keys(&rig.store.view())));
        let expected = after(&before, |tx| rotate(tx, 0, &mut generator()).unwrap());
        assert_eq!(received, keys(&expected), "they come from their own generator");
        advance(ROTATION_INTERVAL).await;
        sleep(SECOND).await;
        let rotated = keys(&rig.store.view());
        let kept = received.iter().filter(|key| rotated.contains(key)).count();
        assert_eq!((rotated.len(), kept), (6, 4));
    });
}

#[test]
fn engine_that_joins_while_the_keys_are_written_does_not_rotate_them() {
    let (one, other) = (node("n", State::Ready), node("other", State::Ready));
    let view = with([one.into(), other.into(), heard_every(5).into()]);
    run_slow(view, SECOND * 2 / 5, async |rig| {
        let second = async {
            sleep(SECOND * 3 / 10).await;
            rig.make_engine("other").await;
            assert!(keys(&rig.store.view()).is_empty(), "they are not written yet");
        };
        tokio::join!(rig.make_engine("n"), second);
        sleep(SECOND / 2).await;
        let first = keys(&rig.store.view());
        assert_eq!(first.len(), 6);
        sleep(SECOND * 5).await;
        assert_eq!(keys(&rig.store.view()), first);
    });
}
