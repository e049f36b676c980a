//! Tests of the rates and the history.

use std::time::Duration;

use protocol::{
    swarm::{NodeUsage, UsageSample},
    usage::SAMPLES_MAX,
};

use super::{MeteredTask, UsageReading, logic::UsageHistory};

/// Records the processor seconds of tasks whose first letter is their service.
fn record(history: &mut UsageHistory, tasks: &[(&str, u64)]) {
    let readings = tasks.iter().map(|(id, seconds)| {
        let task =
            MeteredTask { id: (*id).into(), service_id: id[..1].into(), ..Default::default() };
        (task, UsageReading { cpu_time: Duration::from_secs(*seconds), memory_bytes: 10 })
    });
    history.record(readings.collect(), Duration::from_secs(2));
}

#[test]
fn history_has_the_rates_of_a_service_and_outlasts_its_tasks_for_a_limited_time() {
    let sample =
        |cpus: u64, memory_bytes| UsageSample { nano_cpus: cpus * 1_000_000_000, memory_bytes };
    let mut history = UsageHistory::default();
    record(&mut history, &[("a1", 100), ("a2", 0), ("b1", 9)]);
    assert_eq!(history.report(""), [NodeUsage::default()]);
    record(&mut history, &[("a1", 102), ("a2", 4), ("b1", 8)]);
    record(&mut history, &[("a1", 104)]);
    assert_eq!(history.report("a")[0].tasks, [("a1".into(), sample(1, 10))].into());
    assert_eq!(history.report("a")[1].history, [sample(1, 10), sample(3, 20)]);
    assert_eq!(history.report("")[1].history, [sample(1, 10), sample(3, 30)]);
    (0..SAMPLES_MAX).for_each(|_| record(&mut history, &[]));
    assert_eq!(history.report(""), [NodeUsage::default()]);
}

#[test]
fn average_leaves_out_the_start_of_a_task() {
    let mut history = UsageHistory::default();
    let task = MeteredTask::default();
    let mut average_after_reading = |total_cpu_seconds| {
        let reading =
            UsageReading { cpu_time: Duration::from_secs(total_cpu_seconds), memory_bytes: 1 };
        history.record(vec![(task.clone(), reading)], Duration::from_secs(1));
        let nano_cpus = *history.report("")[0].settled_nano_cpus.get(&task.id)?;
        Some(nano_cpus as f64 / 1e9)
    };

    // The first reading and the six `STARTUP_SAMPLES` give no average. Their nine seconds of
    // processor time never count.
    for total_cpu_seconds in [0, 9, 9, 9, 9, 9, 9] {
        assert_eq!(average_after_reading(total_cpu_seconds), None);
    }

    // The total jumps from 9 to 15 seconds and stays there. These 6 seconds are divided by 1, 2, …
    // up to the six `AVERAGED_SAMPLES`, and then leave the average.
    for expected_cpus in [6.0, 3.0, 2.0, 1.5, 1.2, 1.0, 0.0] {
        assert_eq!(average_after_reading(15), Some(expected_cpus));
    }
}
