//! The latency histograms of this process.

use std::sync::LazyLock;

use prometheus::{
    Histogram, HistogramOpts, HistogramTimer, HistogramVec,
    core::{Collector, Metric},
    proto::MetricFamily,
};
use protocol::rpc::Rpc;

const BUCKETS: [f64; 12] =
    [0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 1.0, 2.5, 10.0];

static CALLS: LazyLock<HistogramVec> = LazyLock::new(|| {
    let options =
        options("swarm_api_call_duration_seconds", "Time until the response of a gRPC call");
    HistogramVec::new(options, &["method"]).expect("the options are valid")
});

pub(crate) static RAFT_COMMITS: LazyLock<Histogram> = LazyLock::new(|| {
    histogram(
        "swarm_raft_commit_duration_seconds",
        "Time until a write of the API is committed and applied",
    )
});

/// The syncs of the files of the raft log.
pub static RAFT_SYNCS: LazyLock<Histogram> = LazyLock::new(|| {
    histogram("swarm_raft_sync_duration_seconds", "Time of a sync of the raft log")
});

fn options(name: &str, help: &str) -> HistogramOpts {
    HistogramOpts::new(name, help).buckets(BUCKETS.into())
}

fn histogram(name: &str, help: &str) -> Histogram {
    Histogram::with_opts(options(name, help)).expect("the options are valid")
}

/// Times a call until the result is dropped, unless it is a stream. The table of methods bounds the series.
pub(crate) fn time_call(rpc: &Rpc) -> Option<HistogramTimer> {
    let method =
        rpc.path.rsplit('.').next().filter(|_| !rpc.client_streaming && !rpc.server_streaming)?;
    Some(CALLS.with_label_values(&[method]).start_timer())
}

/// Returns how many syncs of the raft log have taken more than a quarter of a second.
pub(super) fn slow_raft_syncs() -> u64 {
    const SLOW_SECONDS: f64 = 0.25;

    let metric = RAFT_SYNCS.metric();
    let histogram = metric.get_histogram();
    let quick = histogram.get_bucket().iter().rfind(|bucket| bucket.upper_bound() <= SLOW_SECONDS);

    histogram.get_sample_count() - quick.map_or(0, |bucket| bucket.cumulative_count())
}

pub(super) fn families() -> impl Iterator<Item = MetricFamily> {
    let families = [CALLS.collect(), RAFT_COMMITS.collect(), RAFT_SYNCS.collect()];
    families.into_iter().flatten().filter(|family| !family.get_metric().is_empty())
}
