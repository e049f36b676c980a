//! Limits the lines of denied calls, so that a client without rights cannot push others out of the log.

use std::collections::BTreeMap;

use super::AuditClient;

const DENIALS_PER_MINUTE_MAX: u32 = 20;

/// The denied calls of each operator, node and task in the current minute.
#[derive(Default)]
pub(super) struct Denials {
    minute: i64,
    counts: BTreeMap<[Option<String>; 3], u32>,
}

impl Denials {
    /// Counts a call, and returns whether it gets a line.
    pub(super) fn count(&mut self, client: &AuditClient, seconds: i64) -> bool {
        if self.minute != seconds / 60 {
            *self = Self { minute: seconds / 60, counts: BTreeMap::new() };
        }
        let key = [&client.operator, &client.node, &client.task].map(Clone::clone);
        let count = self.counts.entry(key).or_default();
        *count = count.saturating_add(1);
        *count <= DENIALS_PER_MINUTE_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_client_has_its_own_limit_in_each_minute() {
        let mut denials = Denials::default();
        for (task, seconds, expected) in [("a", 0, 20), ("b", 1, 20), ("a", 59, 0), ("a", 60, 20)] {
            let client = AuditClient { task: Some(task.into()), ..AuditClient::default() };
            assert_eq!((0..100).filter(|_| denials.count(&client, seconds)).count(), expected);
        }
    }
}
