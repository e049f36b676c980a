//! Leaders that are lost, are replaced, or turn out not to lead.

use std::{sync::atomic::Ordering, time::Duration};

use http_body_util::BodyExt;
use node_transport::identity::Credentials;
use protocol::{error_code::ErrorCode, wire::NodeRole};
use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    time::{Instant, sleep, timeout},
};
use tonic::{Code, Status};

use super::{
    A_MOMENT, AT_ONCE, HEARTBEAT, LEADER, Leader, MUTE, OWN, READ, SESSION, THIRD, UPLOAD,
    WAIT_TIMEOUT, WRITE, World, access, endless, listen, manager, message,
    net::{call, framed, open},
    request,
};

const UNKNOWN: &str = "the leader changed while this was being written: it may have been written \
                       or not; look before you try again";

const LOST: &str = "the leader was lost or has changed; try again";

const LONG: Duration = Duration::from_secs(5 * 60);

#[track_caller]
fn check(status: &Status, code: Code, text: &str) {
    assert_eq!((status.code(), status.message()), (code, text));
}

#[tokio::test(start_paused = true)]
async fn streams_of_a_lost_leader_end_with_a_status() {
    let mut world = World::new();
    let client = world.client(Some(manager())).await;
    let mut response = open(&client, message(SESSION, "half")).await;
    let first = response.frame().await.expect("not the end").expect("no fault");
    assert_eq!(first.into_data().expect("data"), framed(b"half"));
    world.serving.abort();
    let end = response.frame().await.expect("trailers").expect("no fault reaches a client");
    let trailers = end.into_trailers().expect("trailers");
    check(&Status::from_header_map(&trailers).expect("a status"), Code::Unavailable, LOST);
    assert!(response.frame().await.is_none());
}

/// 64 KiB of headers would close the connection to the leader, with the streams of all agents on it.
#[tokio::test(start_paused = true)]
async fn long_status_of_a_leader_is_shortened_and_ends_no_other_call() {
    let mut world = World::new();
    let client = world.client(Some(manager())).await;
    let mut other = open(&client, message(SESSION, "half")).await;
    other.frame().await.expect("not the end").expect("no fault");
    for path in [SESSION, WRITE] {
        let status = call(&client, message(path, "complain")).await.status();
        assert_eq!(status.code(), Code::InvalidArgument);
        assert!(status.message().len() < 8 << 10, "{} bytes", status.message().len());
        assert_eq!(ErrorCode::of(&status), Some(ErrorCode::OutOfSequence), "the code is kept");
    }
    assert!(timeout(A_MOMENT, other.frame()).await.is_err(), "it goes on");
}

#[tokio::test(start_paused = true)]
async fn streams_end_when_another_member_leads() {
    for next in [THIRD, OWN] {
        let mut world = World::new();
        let client = world.client(Some(manager())).await;
        let mut response = open(&client, message(SESSION, "half")).await;
        response.frame().await.expect("not the end").expect("no fault");
        world.elect(Some(next));
        let end = timeout(AT_ONCE, response.frame()).await.expect("it ends at once");
        let trailers = end.expect("trailers").expect("no fault").into_trailers().expect("they are");
        check(&Status::from_header_map(&trailers).expect("a status"), Code::Unavailable, LOST);
    }
}

#[tokio::test(start_paused = true)]
async fn streams_end_after_a_long_time_without_a_leader() {
    let mut world = World::new();
    let client = world.client(Some(manager())).await;
    let mut response = open(&client, message(SESSION, "half")).await;
    response.frame().await.expect("not the end").expect("no fault");
    for _ in 0..2 {
        world.elect(None);
        assert!(timeout(A_MOMENT, response.frame()).await.is_err(), "the leader may be there");
        world.elect(Some(LEADER));
        assert!(timeout(2 * WAIT_TIMEOUT, response.frame()).await.is_err(), "it is the same one");
    }
    world.elect(None);
    let began = Instant::now();
    let end = timeout(WAIT_TIMEOUT + A_MOMENT, response.frame()).await.expect("it ends by itself");
    assert!(began.elapsed() >= WAIT_TIMEOUT, "{:?}", began.elapsed());
    let trailers = end.expect("trailers").expect("no fault").into_trailers().expect("they are");
    check(&Status::from_header_map(&trailers).expect("a status"), Code::Unavailable, LOST);
}

fn pair() -> (Vec<CertificateDer<'static>>, PrivatePkcs8KeyDer<'static>) {
    let key = rcgen::KeyPair::generate().expect("a key");
    let params = rcgen::CertificateParams::new(vec!["swarm-manager".to_owned()]);
    let certificate = params.expect("a name").self_signed(&key).expect("a certificate");
    (vec![certificate.der().clone()], key.into())
}

/// The leader would close all of them at once when the old certificate expires.
#[tokio::test(start_paused = true)]
async fn agent_streams_move_to_a_new_certificate_one_by_one() {
    let (chain, key) = pair();
    let credentials = Credentials::new(&chain, &key, &chain).expect("credentials");
    let mut world = World::new();
    world.net.tls = Some(credentials.client_config().expect("a configuration"));
    let client = world.client(Some(manager())).await;
    let mut streams = Vec::new();
    for _ in 0..4 {
        streams.push(open(&client, message(SESSION, "half")).await);
    }
    let mut upload = open(&client, request(UPLOAD, "half", endless())).await;
    for stream in streams.iter_mut().chain([&mut upload]) {
        stream.frame().await.expect("not the end").expect("no fault");
        assert!(timeout(LONG, stream.frame()).await.is_err(), "the certificate is the same");
    }
    let (chain, key) = pair();
    credentials.replace(&chain, &key).expect("a certificate for the key");
    let began = Instant::now();
    let ended = futures_util::future::join_all(streams.iter_mut().map(async |stream| {
        let end = timeout(LONG, stream.frame()).await.expect("it ends by itself");
        let trailers = end.expect("trailers").expect("no fault").into_trailers().expect("they are");
        let status = Status::from_header_map(&trailers).expect("a status");
        check(&status, Code::Unavailable, "manager certificate replaced, reconnect");
        began.elapsed()
    }));
    let ended = ended.await;
    assert!(ended.iter().any(|at| at.abs_diff(ended[0]) > A_MOMENT), "all at once: {ended:?}");
    assert!(ended.iter().all(|at| *at < LONG), "{ended:?}");
    assert!(timeout(LONG, upload.frame()).await.is_err(), "such a call is not repeated");
}

#[tokio::test(start_paused = true)]
async fn stopping_manager_ends_forwarded_streams_but_not_calls() {
    let mut world = World::new();
    let client = world.client(Some(manager())).await;
    let mut response = open(&client, message(SESSION, "half")).await;
    response.frame().await.expect("not the end").expect("no fault");
    let mut calls = open(&client, message(READ, "half")).await;
    calls.frame().await.expect("not the end").expect("no fault");
    drop(world.stop.take());
    let end = timeout(A_MOMENT, response.frame()).await.expect("it ends by itself");
    let trailers = end.expect("trailers").expect("no fault").into_trailers().expect("they are");
    let status = Status::from_header_map(&trailers).expect("a status");
    check(&status, Code::Unavailable, "the manager is stopping");
    assert!(timeout(A_MOMENT, calls.frame()).await.is_err(), "what has begun may end");
}

#[tokio::test(start_paused = true)]
async fn unanswered_stream_ends_when_the_leader_changes() {
    let mut world = World::new();
    let client = world.client(Some(manager())).await;
    let request = request(UPLOAD, "hang", endless());
    let (ended, ()) = tokio::join!(call(&client, request), async {
        world.heard.asked.recv().await.expect("it is asked");
        world.elect(Some(THIRD));
    });
    check(&ended.status(), Code::Unavailable, LOST);
}

#[tokio::test(start_paused = true)]
async fn calls_go_to_the_new_leader() {
    let mut world = World::new();
    let (third, mut records) = Leader::new("third");
    listen(&mut world.net, "host3:1", &third);
    let client = world.client(Some(manager())).await;
    assert_eq!(call(&client, message(WRITE, "")).await.by, "leader");
    world.elect(Some(THIRD));
    assert_eq!(call(&client, message(WRITE, "")).await.by, "third");
    world.elect(Some(LEADER));
    assert_eq!(call(&client, message(WRITE, "")).await.by, "leader");
    assert_eq!(world.times_asked(), 2);
    assert!(records.asked.recv().await.is_some() && records.asked.try_recv().is_err());
}

#[tokio::test(start_paused = true)]
async fn declined_call_goes_to_a_new_leader_at_once() {
    let mut world = World::new();
    let (third, _heard) = Leader::new("third");
    listen(&mut world.net, "host3:1", &third);
    let client = world.client(Some(manager())).await;
    world.leader.refusals.store(usize::MAX, Ordering::Relaxed);
    let (answer, elected) = tokio::join!(call(&client, message(WRITE, "decline")), async {
        sleep(A_MOMENT).await;
        world.elect(Some(THIRD));
        Instant::now()
    });
    assert_eq!(answer.by, "third");
    assert!(elected.elapsed() < AT_ONCE, "{:?}", elected.elapsed());
    assert!(world.times_asked() < 10, "the former leader was asked without a pause");
}

#[tokio::test(start_paused = true)]
async fn restarted_leader_is_found_again() {
    let mut world = World::new();
    let client = world.client(Some(manager())).await;
    assert_eq!(call(&client, message(WRITE, "")).await.by, "leader");
    world.serving.abort();
    let again = async {
        sleep(A_MOMENT).await;
        listen(&mut world.net, "host2:1", &world.leader)
    };
    let (answer, _) = tokio::join!(call(&client, message(WRITE, "")), again);
    assert_eq!(answer.by, "leader");
}

#[tokio::test(start_paused = true)]
async fn call_that_the_leader_did_not_receive_is_retried() {
    for what in ["refuse", "decline", "decline twice", "decline by code"] {
        let mut world = World::new();
        let client = world.client(Some(manager())).await;
        world.leader.refusals.store(3, Ordering::Relaxed);
        let answer = call(&client, message(WRITE, what)).await;
        assert_eq!(answer.bytes, framed(b"message"), "{what}");
        assert_eq!(world.times_asked(), 4, "{what}");
    }
}

/// Clients take this status to mean that this version does not support the call.
#[tokio::test(start_paused = true)]
async fn unimplemented_call_is_not_retried() {
    let mut world = World::new();
    let client = world.client(Some(manager())).await;
    let status = call(&client, message(WRITE, "unknown")).await.status();
    check(&status, Code::Unimplemented, "");
    assert_eq!(world.times_asked(), 1);
}

/// The forwarding manager was demoted or removed and does not know it yet. Its callers are not at fault.
#[tokio::test(start_paused = true)]
async fn rejected_manager_does_not_reject_its_callers() {
    for (peer, what, code) in [
        (None, "refuse the peer", Code::Unavailable),
        (Some(manager()), "refuse the forwarder", Code::Unavailable),
        (Some(manager()), "refuse the forwarder by code", Code::Unavailable),
        (Some(manager()), "refuse the ended", Code::Unavailable),
        (Some(manager()), "refuse the caller", Code::PermissionDenied),
    ] {
        let mut world = World::new();
        let client = world.client(peer).await;
        let status = call(&client, message(WRITE, what)).await.status();
        assert_eq!(status.code(), code, "{what}: {status}");
        assert!(status.message().contains("node m"), "{status}");
        assert_eq!(world.times_asked(), 1, "{what}");
    }
}

/// The leader closes the connection and reports that it has processed no call.
#[tokio::test(start_paused = true)]
async fn call_refused_with_goaway_is_sent_to_the_next_leader() {
    const SETTINGS: &[u8] = &[0, 0, 0, 4, 0, 0, 0, 0, 0];
    const GO_AWAY: &[u8] = &[0, 0, 8, 7, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0];
    let mut world = World::new();
    let mut going = world.net.open("host3:1");
    world.net.spawn(async move {
        while let Some(mut stream) = going.recv().await {
            stream.write_all(SETTINGS).await.expect("it is read");
            let mut read = Vec::new();
            // The message itself is sent last.
            while !read.ends_with(b"message") {
                stream.read_buf(&mut read).await.expect("it is written");
            }
            stream.write_all(GO_AWAY).await.expect("it is read");
        }
    });
    let client = world.client(Some(manager())).await;
    world.elect(Some(THIRD));
    let (answer, ()) = tokio::join!(call(&client, message(WRITE, "")), async {
        sleep(A_MOMENT).await;
        world.elect(Some(LEADER));
    });
    assert_eq!((&*answer.by, answer.status().code()), ("leader", Code::Ok));
}

#[tokio::test(start_paused = true)]
async fn new_leader_answers_waiting_calls_itself() {
    let mut world = World::new();
    let client = world.client(Some(manager())).await;
    world.serving.abort();
    let (answer, ()) = tokio::join!(call(&client, message(WRITE, "")), async {
        sleep(A_MOMENT).await;
        world.elect(Some(OWN));
    });
    assert_eq!((&*answer.by, answer.bytes), ("here", framed(b"message")));
}

#[tokio::test(start_paused = true)]
async fn former_leader_forwards_calls_that_it_has_declined() {
    let mut world = World::new();
    let client = world.client(None).await;
    world.elect(Some(OWN));
    world.own_refusals.store(3, Ordering::Relaxed);
    assert_eq!(call(&client, message(WRITE, "")).await.by, "here", "it leads again");
    world.own_refusals.store(usize::MAX, Ordering::Relaxed);
    let (answer, ()) = tokio::join!(call(&client, message(WRITE, "")), async {
        sleep(A_MOMENT).await;
        world.elect(Some(LEADER));
    });
    assert_eq!((&*answer.by, answer.bytes), ("leader", framed(b"message")));
    world.elect(Some(OWN));
    let began = Instant::now();
    let refused = call(&client, message(WRITE, "")).await;
    check(&refused.status(), Code::Unavailable, "raft: no elected cluster leader");
    assert!(began.elapsed() >= WAIT_TIMEOUT, "an election may end that");
}

/// Buffered calls take memory, so a call that will be refused is not buffered.
#[tokio::test(start_paused = true)]
async fn leader_does_not_read_a_call_that_it_will_refuse() {
    let mut world = World::new();
    world.elect(Some(OWN));
    let worker = access::peer(Some(("w", NodeRole::Worker, access::VALID)));
    let client = world.client(Some(worker)).await;
    let refused = timeout(A_MOMENT, call(&client, request(WRITE, "", endless()))).await;
    assert_eq!(refused.expect("at once").status().code(), Code::PermissionDenied);
}

/// Agents look for another manager by themselves, and a forwarding manager retries.
#[tokio::test(start_paused = true)]
async fn call_that_its_caller_retries_is_not_buffered() {
    let mut world = World::new();
    world.elect(Some(OWN));
    world.own_refusals.store(usize::MAX, Ordering::Relaxed);
    let client = world.client(Some(manager())).await;
    let mut passed_on = message(WRITE, "");
    passed_on.headers_mut().insert("redirect", "10.0.0.7:1".parse().expect("a value"));
    for request in [message(HEARTBEAT, ""), passed_on] {
        let (path, began) = (request.uri().path().to_owned(), Instant::now());
        let refused = call(&client, request).await;
        check(&refused.status(), Code::Unavailable, "raft: no elected cluster leader");
        assert!(began.elapsed() < A_MOMENT, "{path}");
    }
}

#[tokio::test(start_paused = true)]
async fn call_that_the_leader_may_have_received_is_not_retried() {
    for (path, code, text) in [(WRITE, Code::Unknown, UNKNOWN), (READ, Code::Unavailable, LOST)] {
        for what in ["fail", "hang", "half"] {
            let mut world = World::new();
            let client = world.client(Some(manager())).await;
            let (answer, ()) = tokio::join!(call(&client, message(path, what)), async {
                sleep(A_MOMENT).await;
                world.serving.abort();
            });
            check(&answer.status(), code, text);
            assert_eq!(world.times_asked(), 1, "{path} {what}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn former_leader_has_time_to_answer_until_shortly_after_another_leads() {
    for (next, time) in [(None, WAIT_TIMEOUT), (Some(THIRD), Duration::from_millis(200))] {
        let mut world = World::new();
        let client = world.client(Some(manager())).await;
        let (answer, changed) = tokio::join!(call(&client, message(WRITE, "hang")), async {
            sleep(A_MOMENT).await;
            world.elect(next);
            Instant::now()
        });
        check(&answer.status(), Code::Unknown, UNKNOWN);
        assert!((time..time + AT_ONCE).contains(&changed.elapsed()), "{:?}", changed.elapsed());
    }
}

#[tokio::test(start_paused = true)]
async fn read_that_a_frozen_leader_holds_goes_to_the_next_one() {
    let mut world = World::new();
    let client = world.client(Some(manager())).await;
    let (answer, ()) = tokio::join!(call(&client, message(READ, "hang")), async {
        sleep(A_MOMENT).await;
        world.elect(Some(OWN));
    });
    assert_eq!((&*answer.by, answer.bytes), ("here", framed(b"message")));
}

/// A learner does not notice that the leader has stopped.
#[tokio::test(start_paused = true)]
async fn call_without_an_answer_ends_after_a_minute() {
    let mut world = World::new();
    let client = world.client(Some(manager())).await;
    let began = Instant::now();
    let answer = call(&client, message(WRITE, "hang")).await;
    check(&answer.status(), Code::Unknown, UNKNOWN);
    assert_eq!(began.elapsed().as_secs(), 60);
}

#[tokio::test(start_paused = true)]
async fn call_to_an_unreachable_leader_is_not_executed() {
    let mut world = World::new();
    let client = world.client(Some(manager())).await;
    world.serving.abort();
    let began = Instant::now();
    let refused = call(&client, message(WRITE, "")).await.status();
    let text =
        "leader unreachable (connection to host2:1 refused): request not executed, try again";
    check(&refused, Code::Unavailable, text);
    assert!(began.elapsed() >= WAIT_TIMEOUT && began.elapsed().as_secs() < 4);
    // A leader that never answers does not delay calls any longer.
    world.elect(Some(MUTE));
    let began = Instant::now();
    let refused = call(&client, message(WRITE, "")).await.status();
    let text = "leader unreachable (silent:1 does not answer): request not executed, try again";
    check(&refused, Code::Unavailable, text);
    assert!(began.elapsed().as_secs() < 4);
}

#[tokio::test(start_paused = true)]
async fn call_that_is_always_declined_fails() {
    const NO_LEADER: &str = "The swarm does not have a leader. It's possible that too few managers \
                             are online. Make sure more than half of the managers are online.";
    for (what, text) in [
        ("decline", "raft: failed to process the request: node lost leader status"),
        ("decline twice", NO_LEADER),
    ] {
        let mut world = World::new();
        let client = world.client(Some(manager())).await;
        world.leader.refusals.store(usize::MAX, Ordering::Relaxed);
        let refused = call(&client, message(WRITE, what)).await.status();
        check(&refused, Code::Unavailable, text);
    }
}
