//! Decides when the connection of a client ends: because it has been idle or slow for too long, or
//! because the proxy is retiring.
//!
//! A retiring proxy has been replaced or stopped, and exits after its last connection.

use std::time::Duration;

/// How long a client may take for the TLS handshake, and for the headers of a request.
pub(crate) const HEAD_TIMEOUT: Duration = Duration::from_secs(10);

/// After which time without a request a connection is asked to end, and after which it is closed.
const IDLE_TIMEOUT: Duration = Duration::from_secs(120);
const IDLE_CLOSE_TIMEOUT: Duration = Duration::from_secs(240);

/// How often a connection is checked. A timer for each request would cost more.
pub(crate) const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// A client that moves less between two checks is slow.
const BODY_BYTES_MIN: usize = 1024;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ClientProtocol {
    Http1,
    Http2,
}

/// What has happened on a connection since the last check.
#[derive(Clone, Copy)]
pub(crate) struct ClientActivity {
    /// Whether no request was open.
    pub(crate) is_idle: bool,
    /// Whether bytes have arrived since the end of the last request.
    pub(crate) has_read: bool,
    pub(crate) has_written: bool,
    /// Whether a body waits for the client to send or to read.
    pub(crate) has_waiting_body: bool,
    pub(crate) body_bytes: usize,
}

/// The reasons that the proxy has to end connections early.
#[derive(Clone, Copy)]
pub(crate) struct ProxyPressure {
    pub(crate) has_many_connections: bool,
    pub(crate) has_many_requests: bool,
    pub(crate) is_retiring: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ConnectionVerdict {
    Keep,
    /// The connection ends after its open requests. It gets this verdict at most once.
    Finish,
    /// The connection ends at once.
    Close,
}

/// For how long each condition of a connection has held without a break.
pub(crate) struct ConnectionTimers {
    protocol: ClientProtocol,
    idle: Duration,
    /// The client has begun a request without completing its headers, and no response is leaving.
    incomplete_head: Duration,
    slow_body: Duration,
    is_finishing: bool,
}

impl ConnectionTimers {
    pub(crate) fn new(protocol: ClientProtocol) -> Self {
        Self {
            protocol,
            idle: Duration::ZERO,
            incomplete_head: Duration::ZERO,
            slow_body: Duration::ZERO,
            is_finishing: false,
        }
    }

    /// Records one [`CHECK_INTERVAL`] of activity, and decides whether the connection goes on.
    pub(crate) fn check(
        &mut self,
        activity: ClientActivity,
        pressure: ProxyPressure,
    ) -> ConnectionVerdict {
        self.advance(activity);

        if self.needs_close(pressure) {
            return ConnectionVerdict::Close;
        }
        if !self.is_finishing && self.needs_finish(pressure) {
            self.is_finishing = true;
            return ConnectionVerdict::Finish;
        }
        ConnectionVerdict::Keep
    }

    /// Adds an interval to each timer whose condition holds, and resets the others.
    fn advance(&mut self, activity: ClientActivity) {
        // Over HTTP/2, bytes between requests may be pings.
        let has_begun_request = self.protocol == ClientProtocol::Http1 && activity.has_read;
        let is_head_incomplete = activity.is_idle && has_begun_request && !activity.has_written;
        let is_body_slow = activity.has_waiting_body && activity.body_bytes < BODY_BYTES_MIN;

        let advanced = |time, holds| if holds { time + CHECK_INTERVAL } else { Duration::ZERO };
        self.idle = advanced(self.idle, activity.is_idle);
        self.incomplete_head = advanced(self.incomplete_head, is_head_incomplete);
        self.slow_body = advanced(self.slow_body, is_body_slow);
    }

    /// Returns whether the client has exceeded a timeout. Streams may be silent for hours, so a
    /// slow body counts only if other clients need the room.
    fn needs_close(&self, pressure: ProxyPressure) -> bool {
        let needs_room = pressure.has_many_connections || pressure.has_many_requests;
        let is_body_late = needs_room && self.slow_body >= HEAD_TIMEOUT;
        let is_head_late = self.incomplete_head >= HEAD_TIMEOUT;
        // Among many connections, an idle one gets only the short time that headers get.
        let idle_max =
            if pressure.has_many_connections { HEAD_TIMEOUT } else { IDLE_CLOSE_TIMEOUT };

        is_body_late || is_head_late || self.idle >= idle_max
    }

    /// Returns whether the connection should take no further requests.
    fn needs_finish(&self, pressure: ProxyPressure) -> bool {
        let is_busy = self.idle.is_zero();
        if is_busy {
            // A busy connection of HTTP/1 is left alone: its next response has `Connection: close`.
            // An unannounced end could lose a request that the client is just sending.
            return pressure.is_retiring && self.protocol == ClientProtocol::Http2;
        }
        pressure.is_retiring || pressure.has_many_connections || self.idle >= IDLE_TIMEOUT
    }
}
