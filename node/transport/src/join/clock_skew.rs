//! The clock skew between this machine and a manager, from the `date` header of the manager's responses.

use std::{
    fmt,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use actors_security::ca::logic::NODE_EXPIRY_MIN;
use prost_types::Timestamp;
use tonic::metadata::MetadataMap;

/// A smaller skew is harmless: certificates of the CA are backdated by at least as much.
const TOLERATED_SECONDS: i64 = 5 * 60;

/// A clock skew of more than five minutes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClockSkew {
    ahead_seconds: i64,
}

impl ClockSkew {
    /// Compares the `date` header of a response with `now`. `None` if the skew is harmless or the
    /// header is missing.
    pub(super) fn of(answer: &MetadataMap, now: &Timestamp) -> Option<Self> {
        let date = answer.get("date")?.to_str().ok()?;
        let theirs: SystemTime = httpdate::parse_http_date(date).ok()?;
        let theirs = theirs.duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs());
        let ahead_seconds = now.seconds.checked_sub_unsigned(theirs)?;
        (ahead_seconds.abs() > TOLERATED_SECONDS).then_some(Self { ahead_seconds })
    }

    /// Whether a node certificate may be invalid for one side because of the skew. A skew below the
    /// minimum validity is safe, since every node certificate is backdated by at least that time.
    pub(super) fn blocks_join(self) -> bool {
        self.ahead_seconds.unsigned_abs() > NODE_EXPIRY_MIN.as_secs()
    }
}

impl fmt::Display for ClockSkew {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let minutes = Duration::from_secs(self.ahead_seconds.unsigned_abs()).as_secs() / 60;
        let side = if self.ahead_seconds > 0 { "ahead of" } else { "behind" };
        write!(formatter, "{minutes} minutes {side} the manager's")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clock_that_is_off_is_named() {
        let mut answer = MetadataMap::new();
        answer.insert("date", "Thu, 26 Nov 2026 07:14:58 GMT".parse().expect("text"));
        let theirs = 1_795_677_298;
        for (ahead, expected) in [
            (0, None),
            (300, None),
            (-300, None),
            (3600, Some("60 minutes ahead of the manager's")),
            (-3661, Some("61 minutes behind the manager's")),
        ] {
            let skew = ClockSkew::of(&answer, &Timestamp { seconds: theirs + ahead, nanos: 0 });
            assert_eq!(skew.map(|skew| skew.to_string()).as_deref(), expected, "{ahead}");
        }
        for (ahead_seconds, expected) in [(301, false), (1800, false), (1801, true), (-3600, true)]
        {
            assert_eq!(ClockSkew { ahead_seconds }.blocks_join(), expected, "{ahead_seconds}");
        }
        let now = Timestamp { seconds: 0, nanos: 0 };
        assert_eq!(ClockSkew::of(&MetadataMap::new(), &now), None, "the header is missing");
        answer.insert("date", "yesterday".parse().expect("text"));
        assert_eq!(ClockSkew::of(&answer, &now), None);
    }
}
