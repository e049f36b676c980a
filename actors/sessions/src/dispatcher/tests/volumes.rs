//! Tests of the cluster volumes that a node receives, and of its reports about them.

use std::sync::Arc;

use actors_state::store::View;
use protocol::{
    objects::{Kind, Secret, Volume},
    wire::{self, volume_publish_status::State},
};

use super::{
    after,
    assignments::{sent, text},
    with,
};
use crate::dispatcher::logic::{assignment_set::AssignmentSet, volume_set::record_unpublished};

/// A view with the volume `v`, which has the secret `s` and this state on the node `n`.
fn view(state: State) -> View {
    let secrets = vec![wire::VolumeSecret { key: "k".into(), secret: "s".into() }];
    let (node_id, state) = ("n".to_owned(), state.into());
    let volume = wire::Volume {
        id: "v".into(),
        spec: Some(wire::VolumeSpec { secrets, ..Default::default() }),
        volume_info: Some(wire::VolumeInfo { volume_id: "made".into(), ..Default::default() }),
        publish_status: vec![wire::VolumePublishStatus { node_id, state, ..Default::default() }],
        ..Default::default()
    };
    let secret = wire::Secret { id: "s".into(), ..Default::default() };
    with([Volume::from(volume).into(), Secret::from(secret).into()])
}

#[test]
fn first_message_depends_on_the_state_of_the_volume_on_this_node() {
    for (node, state, expected) in [
        ("n", State::PendingPublish, "->1"),
        ("n", State::Published, "->1 +secret:s +volume:v"),
        ("n", State::PendingNodeUnpublish, "->1 -volume:v"),
        ("n", State::PendingUnpublish, "->1"),
        ("m", State::Published, "->1"),
    ] {
        let message = AssignmentSet::new(node.into()).next(&view(state));
        assert_eq!(text(message), expected, "{state:?}");
    }
}

#[test]
fn volume_is_sent_once_and_withdrawn_with_its_secret() {
    let mut view = view(State::PendingPublish);
    let mut stream = sent(&view);
    for (state, expected) in [
        (Some(State::Published), "1->2 +secret:s +volume:v"),
        (Some(State::Published), "nothing"),
        (Some(State::PendingNodeUnpublish), "2->3 -secret:s -volume:v"),
        (Some(State::PendingUnpublish), "nothing"),
        (Some(State::Published), "3->4 +secret:s +volume:v"),
        (None, "4->5 -secret:s -volume:v"),
    ] {
        let mut volume = Volume::clone(view.volume(&"v".into()).unwrap());
        view = after(&view, |tx| match state {
            Some(state) => {
                Arc::make_mut(&mut volume.body).publish_status[0].set_state(state);
                tx.update(volume).unwrap();
            }
            None => tx.remove(Kind::Volume, volume.id.as_id()).unwrap(),
        });
        stream.touch_volume("v".into());
        assert!(stream.is_due());
        assert_eq!(text(stream.next(&view)), expected);
    }
}

#[test]
fn report_counts_only_for_a_status_that_waits_for_it() {
    for (id, node, state, expected) in [
        ("v", "n", State::PendingNodeUnpublish, State::PendingUnpublish),
        ("v", "m", State::PendingNodeUnpublish, State::PendingNodeUnpublish),
        ("x", "n", State::PendingNodeUnpublish, State::PendingNodeUnpublish),
        ("v", "n", State::Published, State::Published),
    ] {
        let view =
            after(&view(state), |tx| record_unpublished(tx, &id.into(), &node.into()).unwrap());
        assert_eq!(view.volume(&"v".into()).unwrap().status_on("n").unwrap().state(), expected);
    }
}
