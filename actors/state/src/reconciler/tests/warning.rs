//! The warning of a periodic resync that finds work.

use std::{
    fmt,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use tracing::{
    Dispatch, Event, Level, Metadata, Subscriber,
    field::Field,
    span::{Attributes, Id, Record},
};

use super::{RESYNC_INTERVAL, WorkQueue, counts};

/// Counts the warnings about unreported work.
#[derive(Clone, Default)]
struct WarningCounter(Arc<AtomicUsize>);

impl Subscriber for WarningCounter {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        *metadata.level() == Level::WARN
    }

    fn event(&self, event: &Event<'_>) {
        event.record(&mut |_: &Field, value: &dyn fmt::Debug| {
            if format!("{value:?}") == "resync found work that no store event had reported" {
                self.0.fetch_add(1, Ordering::Relaxed);
            }
        });
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}

    fn record_follows_from(&self, _: &Id, _: &Id) {}

    fn enter(&self, _: &Id) {}

    fn exit(&self, _: &Id) {}
}

#[test]
fn only_a_periodic_resync_warns_of_the_work_that_it_finds() {
    // With a single subscriber, a test on another thread could turn the warning off for all.
    let _second = Dispatch::new(WarningCounter::default());
    let second = Duration::from_secs(1);
    // Of five objects, those from this one on need work.
    for (first_needed, during, expected) in
        [(3, second, 0), (3, RESYNC_INTERVAL + second, 2), (5, RESYNC_INTERVAL + second, 0)]
    {
        let warnings = WarningCounter::default();
        tracing::subscriber::with_default(warnings.clone(), || {
            counts(5, first_needed, WorkQueue::enqueue_all, during)
        });
        assert_eq!(warnings.0.load(Ordering::Relaxed), expected, "{first_needed}, {during:?}");
    }
}
