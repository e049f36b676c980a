//! Processor and memory of the last minutes.

use maud::{Html, Output, ToHtml, html};
use protocol::{
    swarm::{GetUsageResponse, UsageSample},
    usage::{SAMPLE_INTERVAL, SAMPLES_MAX},
};
use swarm_client::{Error, human};

use super::{card, empty, short};

/// The tops of charts without a limit, so that a small usage looks small: one processor, and 256
/// MiB.
const DEFAULT_TOP_NANO_CPUS: u64 = 1_000_000_000;
const DEFAULT_TOP_BYTES: u64 = 256 << 20;

/// Where zero and the top of a chart are drawn, in a box whose y runs from 0 down to 100.
const ZERO_Y: f64 = 98.0;
const TOP_Y: f64 = 10.0;

/// Where the newest sample is drawn. Each older sample is one unit further left.
const NEWEST_X: usize = SAMPLES_MAX - 1;

/// The most that a service or a node can use.
#[derive(Clone, Copy, Default)]
pub(crate) struct UsageLimits {
    nano_cpus: Option<u64>,
    memory_bytes: Option<u64>,
}

impl UsageLimits {
    /// Converts the limits of a task or the capacity of a node from the API, where 0 stands for no limit.
    pub(crate) fn new(nano_cpus: i64, memory_bytes: i64) -> Self {
        let limit = |amount: i64| if amount == 0 { None } else { Some(amount.unsigned_abs()) };
        Self { nano_cpus: limit(nano_cpus), memory_bytes: limit(memory_bytes) }
    }

    /// Multiplies the limits of one task by a number of tasks.
    pub(crate) fn times(self, tasks: u64) -> Self {
        let total = |limit: u64| limit.saturating_mul(tasks);
        Self { nano_cpus: self.nano_cpus.map(total), memory_bytes: self.memory_bytes.map(total) }
    }
}

/// Renders the charts of processor and memory, or why there are none.
pub(crate) fn usage_charts(
    usage: Option<&Result<GetUsageResponse, Error>>,
    limits: UsageLimits,
) -> Html {
    let body = html! {
        @match usage {
            None => (empty("Waiting for the nodes.")),
            Some(Err(error)) => (empty(short(&error.to_string()))),
            Some(Ok(GetUsageResponse { history, warnings, .. })) => {
                @if history.is_empty() {
                    (empty("No measurements. They begin when a task has run for ten seconds."))
                } @else {
                    div.columns {
                        (Chart::of_cpu(history, limits.nano_cpus))
                        (Chart::of_memory(history, limits.memory_bytes))
                    }
                }
                @for warning in warnings { p.muted { (short(warning)) } }
            }
        }
    };
    card("Usage", body)
}

/// The recent usage of one resource.
struct Chart {
    name: &'static str,
    /// At least one value, the newest first.
    values: Vec<u64>,
    limit: Option<u64>,
    default_top: u64,
    with_unit: fn(u64) -> String,
}

impl Chart {
    fn of_cpu(history: &[UsageSample], limit: Option<u64>) -> Self {
        Self {
            name: "CPU",
            values: history.iter().map(|sample| sample.nano_cpus).collect(),
            limit,
            default_top: DEFAULT_TOP_NANO_CPUS,
            with_unit: human::cpu_percent,
        }
    }

    fn of_memory(history: &[UsageSample], limit: Option<u64>) -> Self {
        Self {
            name: "Memory",
            values: history.iter().map(|sample| sample.memory_bytes).collect(),
            limit,
            default_top: DEFAULT_TOP_BYTES,
            with_unit: |bytes| human::bytes(bytes as i64),
        }
    }

    fn peak(&self) -> u64 {
        self.values.iter().copied().max().unwrap_or(0)
    }

    /// Returns the value at the top of the chart: the limit, or else a default that keeps tiny usage from looking
    /// large. A higher peak raises the top, so that the line always fits.
    fn top(&self) -> u64 {
        self.limit.unwrap_or(self.default_top).max(self.peak())
    }

    /// Returns the values as the points of an SVG line. The values begin with the newest, which is drawn at the
    /// right edge. In SVG, y grows downwards, so a larger value has a smaller y.
    fn points(&self) -> String {
        let top = self.top() as f64;
        let point = |(x, value): (usize, &u64)| {
            let y = ZERO_Y - (ZERO_Y - TOP_Y) * *value as f64 / top;
            format!("{x},{y:.1} ")
        };
        (0..=NEWEST_X).rev().zip(&self.values).map(point).collect()
    }

    /// Renders the newest value, the peak and the scale, because the chart has no axis.
    fn caption(&self) -> Html {
        let with_unit = self.with_unit;
        html! {
            figcaption {
                span { (self.name) " " strong { (with_unit(self.values[0])) } }
                span.muted {
                    "peak " (with_unit(self.peak()))
                    @match self.limit {
                        Some(limit) => { " of " (with_unit(limit)) }
                        None => { ", scale " (with_unit(self.top())) }
                    }
                }
            }
        }
    }
}

impl ToHtml for Chart {
    /// Draws the values as a line, and fills the area between the line and the bottom.
    fn append_html_to(&self, output: &mut Output) {
        let points = self.points();
        let oldest_x = SAMPLES_MAX.saturating_sub(self.values.len());
        let minutes = SAMPLE_INTERVAL.as_secs() * SAMPLES_MAX as u64 / 60;

        output.push(html! {
            figure.chart {
                (self.caption())
                svg viewBox={ "0 0 " (NEWEST_X) " 100" } preserveAspectRatio="none"
                    aria-hidden="true"
                {
                    polygon points={ (NEWEST_X) ",100 " (points) (oldest_x) ",100" } {}
                    polyline points=(points) {}
                }
                div.muted { span { (minutes) " minutes ago" } span { "now" } }
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DEFAULT_TOP: u64 = 1_000;

    /// Checks at which y a chart with one value draws that value.
    #[track_caller]
    fn assert_drawn_at(value: u64, limit: Option<u64>, y: f64) {
        let chart = Chart {
            name: "Test",
            values: vec![value],
            limit,
            default_top: DEFAULT_TOP,
            with_unit: |value| value.to_string(),
        };

        let drawn = chart.to_html().into_string();
        assert!(drawn.contains(&format!(",{y:.1} ")), "{drawn}");
    }

    #[test]
    fn small_usage_without_a_limit_is_drawn_near_zero() {
        // 4 of `DEFAULT_TOP` (1000) is 0.4% of the 88 units from `ZERO_Y` up to `TOP_Y`, which rounds to 0.4 units.
        assert_drawn_at(4, None, ZERO_Y - 0.4);
    }

    #[test]
    fn half_of_the_limit_is_drawn_in_the_middle() {
        assert_drawn_at(4, Some(8), ZERO_Y.midpoint(TOP_Y));
    }

    #[test]
    fn peak_above_the_default_top_becomes_the_top() {
        assert_drawn_at(2 * DEFAULT_TOP, None, TOP_Y);
    }
}
