//! Tests of heartbeats: which are accepted, their period, and when a session expires.

use super::*;

#[test]
fn node_is_ready_while_it_sends_heartbeats_and_then_down() {
    run(two_nodes(), async |rig| {
        let (session, mut messages) = rig.register("").await;
        for _ in 0..10 {
            sleep(SECOND * 4).await;
            let period = rig.heartbeat(session.as_str()).expect("valid");
            assert!((SECOND * 9 / 2..=SECOND * 11 / 2).contains(&period), "{period:?}");
            assert_eq!(rig.state("n"), State::Ready);
        }
        sleep(SECOND * 18).await;
        assert_eq!(rig.state("n"), State::Down);
        while messages.recv().await.is_some() {}
    });
}

/// Advances the time and sends a heartbeat from another thread, while the dispatcher's thread is blocked.
fn hold_up(rig: &Rig, time: Duration, session: &SessionId) -> Result<Duration, Error> {
    tokio::time::advance(time).now_or_never();
    let (handle, session, runtime) = (rig.handle.clone(), session.clone(), Handle::current());
    let beat = std::thread::spawn(move || {
        let _clock = runtime.enter();
        handle.heartbeat(&"n".into(), &session)
    });
    beat.join().expect("it was answered")
}

#[test]
fn heartbeat_is_answered_and_counts_while_the_dispatcher_is_blocked() {
    for is_heard in [true, false] {
        run(two_nodes(), async |rig| {
            let (session, _messages) = rig.register("").await;
            sleep(SECOND * 10).await;
            let session = if is_heard { session } else { "made up".into() };
            for _ in 0..2 {
                assert_eq!(hold_up(&rig, SECOND * 4, &session).is_ok(), is_heard);
            }
            // For a silent node, only the pause of the dispatcher is excluded.
            sleep(SECOND * 6).await;
            assert_eq!(rig.state("n"), if is_heard { State::Ready } else { State::Down });
            sleep(SECOND * 11).await;
            assert_eq!(rig.state("n"), State::Down, "its heartbeat counts for three periods");
        });
    }
}

#[test]
fn lost_node_is_refused_before_its_state_is_committed() {
    run_slow(two_nodes(), SECOND, async |rig| {
        rig.handle.attach(rig.dispatcher.clone());
        let (session, _messages) = rig.register("").await;
        let check = || CheckSession { node: "n".into(), session: session.clone() };
        while rig.dispatcher.send(check()).await.expect("alive").is_ok() {
            sleep(SECOND / 100).await;
        }
        assert_eq!(rig.state("n"), State::Ready, "it is not written yet");
        assert_eq!(rig.heartbeat(session.as_str()), Err(Error::NotRegistered));
    });
}

#[test]
fn grace_period_starts_when_the_registration_is_answered() {
    // Also if the response takes longer than the grace period.
    for period in [5, 1] {
        let grace = 3 * u32::try_from(period).expect("a few seconds");
        let node = node("n", State::Ready);
        let view = with([node.into(), heard_every(period).into()]);
        run_slow(view, SECOND * 4, async |rig| {
            let (session, _messages) = rig.register("").await;
            for (wait, is_valid) in [(grace - 1, true), (2, false)] {
                sleep(SECOND * wait).await;
                let check = CheckSession { node: "n".into(), session: session.clone() };
                let answer = rig.dispatcher.send(check).await.expect("alive");
                assert_eq!(answer.is_ok(), is_valid, "{period} {wait}");
            }
        });
    }
}

#[test]
fn expected_node_is_known_before_its_state_is_committed() {
    run_slow(two_nodes(), SECOND * 4, async |rig| {
        rig.handle.attach(rig.dispatcher.clone());
        assert_eq!(rig.state("n"), State::Ready);
        assert_eq!(rig.heartbeat("of an earlier leader"), Err(Error::SessionInvalid));
    });
}

#[test]
fn heartbeats_are_refused_until_the_dispatcher_is_attached() {
    run_unseated(two_nodes(), async |rig| {
        let (session, _messages) = rig.register("").await;
        assert_eq!(rig.heartbeat(session.as_str()), Err(Error::Stopped));
        rig.handle.attach(rig.dispatcher.clone());
        assert!(rig.heartbeat(session.as_str()).is_ok());
    });
}

#[test]
fn heartbeats_are_refused_after_the_dispatcher_is_detached() {
    run(two_nodes(), async |rig| {
        let (session, messages) = rig.register("").await;
        assert!(rig.heartbeat(session.as_str()).is_ok());
        rig.handle.detach();
        assert_eq!(rig.heartbeat(session.as_str()), Err(Error::Stopped));
        drop(messages);
        // The dispatcher still handles its mailbox.
        let (late, _messages) = rig.register("").await;
        rig.handle.attach(rig.dispatcher.clone());
        assert_eq!(rig.heartbeat(late.as_str()), Err(Error::Stopped));
    });
}

#[test]
fn session_ends_with_its_dispatcher() {
    run(two_nodes(), async |rig| {
        let (session, _messages) = rig.register("").await;
        rig.tree.stop().await;
        assert_eq!(rig.heartbeat(session.as_str()), Err(Error::Stopped));
    });
}

#[test]
fn an_earlier_session_is_invalid_as_soon_as_a_later_one_is_answered() {
    run(two_nodes(), async |rig| {
        let (earlier, messages) = rig.register("").await;
        drop(messages);
        let (later, _messages) = rig.register("").await;
        assert_eq!(rig.heartbeat(earlier.as_str()), Err(Error::SessionInvalid));
        assert!(rig.heartbeat(later.as_str()).is_ok());
    });
}

#[test]
fn node_that_sent_a_heartbeat_can_restart_before_the_next_check() {
    run(two_nodes(), async |rig| {
        for _ in 0..10 {
            let (session, _messages) = rig.register("").await;
            rig.heartbeat(session.as_str()).expect("valid");
        }
    });
}

#[test]
fn sessions_are_counted_while_they_last() {
    run(two_nodes(), async |rig| {
        let handle = DispatcherHandle::default();
        assert_eq!(handle.count_sessions().await, Some(0), "this manager does not lead");
        handle.attach(rig.dispatcher.clone());
        assert_eq!(handle.count_sessions().await, Some(0), "an expected node has none");
        let (session, _messages) = rig.register("").await;
        let (_resumed, _messages) = rig.register(session.as_str()).await;
        assert_eq!(handle.count_sessions().await, Some(1));
        sleep(SECOND * 20).await;
        assert_eq!(handle.count_sessions().await, Some(0), "it fell silent");
        rig.tree.stop().await;
        assert_eq!(handle.count_sessions().await, None, "no dispatcher responds");
    });
}

#[test]
fn changed_heartbeat_period_applies_from_the_next_heartbeat() {
    run(two_nodes(), async |rig| {
        let (session, _messages) = rig.register("").await;
        rig.write(|tx| tx.create(heard_every(30)).unwrap()).await;
        sleep(SECOND / 10).await;
        let period = rig.heartbeat(session.as_str()).expect("valid");
        assert!((SECOND * 59 / 2..=SECOND * 61 / 2).contains(&period), "{period:?}");
        sleep(SECOND * 80).await;
        assert_eq!(rig.state("n"), State::Ready, "three of the longer periods are not over");
        rig.hear_every(1).await;
        sleep(SECOND / 10).await;
        let period = rig.heartbeat(session.as_str()).expect("valid");
        assert!((SECOND / 2..=SECOND * 3 / 2).contains(&period), "{period:?}");
        sleep(SECOND * 6).await;
        assert_eq!(rig.state("n"), State::Down, "three of the shorter ones are");
    });
}

#[test]
fn far_shorter_heartbeat_period_ends_the_session_streams() {
    run(two_nodes(), async |rig| {
        rig.write(|tx| tx.create(heard_every(36_000)).unwrap()).await;
        let (session, mut messages) = rig.register("").await;
        rig.hear_every(5).await;
        let ended = async { while messages.recv().await.is_some() {} };
        timeout(SECOND, ended).await.expect("its stream ends");
        let (again, _messages) = rig.register(session.as_str()).await;
        assert_eq!(again, session, "it continues its session");
        sleep(14 * SECOND).await;
        assert_eq!(rig.state("n"), State::Ready);
        sleep(2 * SECOND).await;
        assert_eq!(rig.state("n"), State::Down);
    });
}
