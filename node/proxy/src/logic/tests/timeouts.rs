//! When the connection of a client ends.
//!
//! The expected seconds are constants of the tested module: 2 is `CHECK_INTERVAL` and so the
//! first check, 10 is `HEAD_TIMEOUT`, 120 is `IDLE_TIMEOUT`, and 240 is `IDLE_CLOSE_TIMEOUT`.
//! `Finish` ends a connection after its open requests, and `Close` at once. A retiring proxy has
//! been replaced or stopped.

use crate::logic::timeouts::{ClientProtocol::*, ConnectionVerdict::*, *};

const IDLE: ClientActivity = ClientActivity {
    is_idle: true,
    has_read: false,
    has_written: false,
    has_waiting_body: false,
    body_bytes: 0,
};
const BUSY: ClientActivity = ClientActivity { is_idle: false, ..IDLE };
const SENDING_HEAD: ClientActivity = ClientActivity { has_read: true, ..IDLE };
/// A client that moves one byte less than `BODY_BYTES_MIN` between two checks.
const SLOW_BODY: ClientActivity =
    ClientActivity { has_waiting_body: true, body_bytes: 1023, ..BUSY };

const CALM: ProxyPressure =
    ProxyPressure { has_many_connections: false, has_many_requests: false, is_retiring: false };
const MANY_CONNECTIONS: ProxyPressure = ProxyPressure { has_many_connections: true, ..CALM };
const MANY_REQUESTS: ProxyPressure = ProxyPressure { has_many_requests: true, ..CALM };
const RETIRING: ProxyPressure = ProxyPressure { is_retiring: true, ..CALM };

/// Enough checks to exceed every timeout.
const CHECKS: u32 = 1000;

/// Returns after how many seconds of the same conditions a connection gets `verdict`, if it does.
fn seconds_until(
    verdict: ConnectionVerdict,
    protocol: ClientProtocol,
    activity: ClientActivity,
    pressure: ProxyPressure,
) -> Option<u64> {
    let mut timers = ConnectionTimers::new(protocol);
    let checks = (1..CHECKS).find(|_| timers.check(activity, pressure) == verdict)?;
    Some((checks * CHECK_INTERVAL).as_secs())
}

#[test]
fn idle_connection_is_asked_to_finish_and_later_closed() {
    assert_eq!(seconds_until(Finish, Http1, IDLE, CALM), Some(120));
    assert_eq!(seconds_until(Close, Http1, IDLE, CALM), Some(240));
}

#[test]
fn idle_connection_ends_early_among_many() {
    assert_eq!(seconds_until(Finish, Http1, IDLE, MANY_CONNECTIONS), Some(2));
    assert_eq!(seconds_until(Close, Http1, IDLE, MANY_CONNECTIONS), Some(10));
}

/// Over HTTP/2, bytes between requests may be pings, and a client that still receives a response is
/// not stalling. Both get only the timeout for idle connections.
#[test]
fn incomplete_head_ends_early_only_over_http_1_and_after_the_last_response() {
    let still_receiving = ClientActivity { has_written: true, ..SENDING_HEAD };

    for (protocol, activity, seconds) in
        [(Http1, SENDING_HEAD, 10), (Http2, SENDING_HEAD, 240), (Http1, still_receiving, 240)]
    {
        assert_eq!(seconds_until(Close, protocol, activity, CALM), Some(seconds));
    }
}

#[test]
fn slow_body_is_cut_only_if_others_need_the_room() {
    for (pressure, expected) in
        [(CALM, None), (MANY_CONNECTIONS, Some(10)), (MANY_REQUESTS, Some(10))]
    {
        assert_eq!(seconds_until(Close, Http1, SLOW_BODY, pressure), expected);
    }
}

#[test]
fn client_that_keeps_up_or_waits_for_its_task_is_never_cut() {
    // 1024 is `BODY_BYTES_MIN`, the least that a client must move between two checks.
    let keeping_up = ClientActivity { body_bytes: 1024, ..SLOW_BODY };

    let waiting_for_task = BUSY;
    for activity in [keeping_up, waiting_for_task] {
        assert_eq!(seconds_until(Close, Http1, activity, MANY_CONNECTIONS), None);
    }
}

/// A busy connection of HTTP/1 ends by the `Connection: close` of its next response instead, which
/// loses no request.
#[test]
fn retiring_proxy_finishes_all_but_busy_connections_of_http_1() {
    for (protocol, activity, expected) in
        [(Http1, IDLE, Some(2)), (Http2, BUSY, Some(2)), (Http1, BUSY, None)]
    {
        assert_eq!(seconds_until(Finish, protocol, activity, RETIRING), expected);
    }
}

#[test]
fn connection_is_asked_to_finish_only_once() {
    let mut timers = ConnectionTimers::new(Http2);

    assert_eq!(timers.check(BUSY, RETIRING), Finish);
    assert_eq!(timers.check(BUSY, RETIRING), Keep);
}

#[test]
fn each_request_restarts_the_timers_for_head_and_idle_time() {
    let mut timers = ConnectionTimers::new(Http1);

    for _ in 0..CHECKS {
        assert_eq!(timers.check(SENDING_HEAD, CALM), Keep);
        assert_eq!(timers.check(BUSY, CALM), Keep);
    }
}
