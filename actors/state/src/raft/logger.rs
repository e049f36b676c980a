//! Passes the log messages of raft-rs to `tracing`.

use std::fmt::{self, Write};

use slog::{Drain, KV, Key, Level, Never, OwnedKVList, Record, Serializer};

struct TracingDrain;

impl Drain for TracingDrain {
    type Ok = ();
    type Err = Never;

    fn log(&self, record: &Record<'_>, values: &OwnedKVList) -> Result<(), Never> {
        let text = || FormattedRecord::of(record, values).0;
        match record.level() {
            Level::Critical | Level::Error => tracing::error!("raft: {}", text()),
            Level::Warning => tracing::warn!("raft: {}", text()),
            Level::Info | Level::Debug => tracing::debug!("raft: {}", text()),
            Level::Trace => tracing::trace!("raft: {}", text()),
        }
        Ok(())
    }
}

/// A message followed by its fields: `became follower term=3 raft_id=1`.
struct FormattedRecord(String);

impl FormattedRecord {
    fn of(record: &Record<'_>, values: &OwnedKVList) -> Self {
        let mut text = Self(record.msg().to_string());
        // Writing to a string cannot fail. Values that cannot be formatted are left out.
        let _ = record.kv().serialize(record, &mut text);
        let _ = values.serialize(record, &mut text);
        text
    }
}

impl Serializer for FormattedRecord {
    fn emit_arguments(&mut self, key: Key, value: &fmt::Arguments<'_>) -> slog::Result {
        write!(self.0, " {key}={value}").map_err(slog::Error::from)
    }
}

pub(super) fn logger() -> slog::Logger {
    slog::Logger::root(TracingDrain, slog::o!())
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, OnceLock};

    use super::*;

    struct Keep(Arc<OnceLock<String>>);

    impl Drain for Keep {
        type Ok = ();
        type Err = Never;

        fn log(&self, record: &Record<'_>, values: &OwnedKVList) -> Result<(), Never> {
            self.0.set(FormattedRecord::of(record, values).0).expect("one message");
            Ok(())
        }
    }

    #[test]
    fn record_is_formatted_with_its_fields() {
        let kept = Arc::<OnceLock<_>>::default();
        let logger = slog::Logger::root(Keep(Arc::clone(&kept)), slog::o!("raft_id" => 1));
        slog::warn!(logger, "became {}", "leader"; "term" => 3);
        let text = kept.get().map(String::as_str);
        assert_eq!(text, Some("became leader term=3 raft_id=1"));
    }
}
