//! Processor and memory of the last minutes.

use maud::{Markup, html};
use protocol::{
    swarm::GetUsageResponse,
    usage::{SAMPLE_INTERVAL, SAMPLES_MAX},
};
use swarm_client::{Error, human};

use super::{card, empty, short};

pub(crate) fn usage_charts(usage: Option<&Result<GetUsageResponse, Error>>) -> Markup {
    let body = html! {
        @match usage {
            None => (empty("Waiting for the nodes.")),
            Some(Err(error)) => (empty(short(&error.to_string()))),
            Some(Ok(GetUsageResponse { history, warnings, .. })) => {
                @if history.is_empty() {
                    (empty("No measurements. They begin when a task has run for ten seconds."))
                } @else {
                    div.columns {
                        (chart("CPU", history.iter().map(|it| it.nano_cpus).collect(), human::cpu_percent))
                        (chart("Memory", history.iter().map(|it| it.memory_bytes).collect(), |it| human::bytes(it as i64)))
                    }
                }
                @for warning in warnings { p.muted { (short(warning)) } }
            }
        }
    };
    card("Usage", body)
}

/// Draws values, of which the first one is the newest.
fn chart(name: &str, values: Vec<u64>, unit: fn(u64) -> String) -> Markup {
    let (peak, right) = (values.iter().copied().max().unwrap_or(0), SAMPLES_MAX - 1);
    let point = |(x, value): (usize, &u64)| {
        format!("{x},{:.1} ", 98.0 - 88.0 * *value as f64 / peak.max(1) as f64)
    };
    let line = String::from_iter((0..=right).rev().zip(&values).map(point));
    let minutes = SAMPLE_INTERVAL.as_secs() * SAMPLES_MAX as u64 / 60;
    html! {
        figure.chart {
            figcaption { span { (name) " " strong { (unit(values[0])) } } span.muted { "peak " (unit(peak)) } }
            svg viewBox={ "0 0 " (right) " 100" } preserveAspectRatio="none" aria-hidden="true" {
                polygon points={ (right) ",100 " (line) (SAMPLES_MAX.saturating_sub(values.len())) ",100" } {}
                polyline points=(line) {}
            }
            div.muted { span { (minutes) " minutes ago" } span { "now" } }
        }
    }
}
