//! What messages say.

use protocol::swarm::{RevisionKind, Stack, StackRevision, stack_revision::State};

use super::*;

/// Stores a stack whose revision with this number has failed, and is being rolled back.
async fn fail_deployment(rig: &Rig, number: u64) {
    let failed = StackRevision {
        number,
        created_at: Some(rig.dependencies.clock.now()),
        state: State::Failed.into(),
        message: "service web: the update is paused: planted".into(),
        ..Default::default()
    };
    let rollback = StackRevision {
        number: number + 1,
        restores: 1,
        kind: RevisionKind::AutomaticRollback.into(),
        ..Default::default()
    };

    let stack =
        Stack { name: "shop".into(), revisions: vec![rollback, failed], ..Default::default() };
    rig.dependencies.store.transact(move |tx| tx.put_state("shop", &stack)).await.unwrap();
}

#[test]
fn failed_deployment_is_reported_once() {
    run(async |rig| {
        fail_deployment(rig, 2).await;

        let messages = rig.show(&[], 30).await;
        assert_one_with(&messages, "project `shop`: deployment failed");
        assert_one_with(
            &messages,
            "`revision 2: service web: the update is paused; rolling back to revision 1`",
        );

        rig.elect().await;
        assert_quiet(&rig.show(&[], 2 * 24 * 60 * 60).await);
    });
}

#[test]
fn new_url_is_not_told_of_earlier_deployments() {
    run(async |rig| {
        rig.set_url("").await;
        fail_deployment(rig, 2).await;

        rig.set_url("second").await;

        assert_quiet(&rig.show(&[], 600).await);
    });
}

#[test]
fn flood_is_one_message_that_every_chat_accepts() {
    run(async |rig| {
        let flood = Vec::from_iter((0..900).map(|number| dead(&format!("node-{number}"))));

        let messages = rig.show(&flood, 120).await;

        let described = messages[0].matches("Problem:").count();
        assert_one_with(&messages, &format!("Further changes: {}.", flood.len() - described));
        assert!(described > 5 && messages[0].len() <= 2_000, "{messages:?}");
    });
}

#[test]
fn message_has_only_what_a_viewer_may_read() {
    run(async |rig| {
        let problem = Problem { full_reason: "its reason: planted".into(), ..dead("a") };

        assert_one_with(&rig.show(&[problem], 120).await, "Cause: `its reason`");
    });
}

#[test]
fn text_of_users_stays_in_its_span() {
    run(async |rig| {
        let reason = format!("` <!channel>\n@all {}", "ü".repeat(2_000));

        let messages = rig.show(&[Problem { reason, ..dead("`@here`") }], 120).await;

        assert_one_with(&messages, "node `'@here'`");
        assert_one_with(&messages, "Cause: `' ‹!channel› @all üü");
        assert_one_with(&messages, "ü`\nWhat to do");
    });
}
