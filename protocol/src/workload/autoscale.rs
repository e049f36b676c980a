//! The settings for autoscaling, and the replicas of a spec, which stay within the configured
//! range.

use std::{ops::RangeInclusive, time::Duration};

use super::options::{OptionGroup, SettingOption, parse_period, read};
use crate::{
    swarm::ServiceSummary,
    wire::{ServiceSpec, service_spec::Mode},
};

const REPLICAS_MAX: u64 = 100_000;
const MEMORY_BYTES_MIN: f64 = 1024.0 * 1024.0;
const DEFAULT_COOLDOWN: Duration = Duration::from_secs(300);
const COOLDOWN_MAX: Duration = Duration::from_secs(7 * 24 * 3600);

/// The options of autoscaling.
pub const AUTOSCALE: OptionGroup = OptionGroup {
    heading: "Autoscaling",
    options: &[
        SettingOption {
            key: "replicas",
            flag: "autoscale",
            help: "Range in which the replicas follow the load (MIN-MAX), or none",
            is_valid: |text| parse_range(text).is_some(),
            error: "needs replicas as MIN-MAX, such as 2-10, with a maximum from 1 to 100000",
        },
        SettingOption {
            key: "cpu",
            flag: "autoscale-cpu",
            help: "Target number of CPUs per task, such as 0.5",
            is_valid: |text| parse_amount(text).is_some(),
            error: "needs cpu as a number of processors per task, such as 0.5",
        },
        SettingOption {
            key: "memory",
            flag: "autoscale-memory",
            help: "Target memory use per task, such as 512M",
            is_valid: |text| parse_memory(text).is_some(),
            error: "needs memory per task of at least 1M, such as 512M",
        },
        SettingOption {
            key: "requests",
            flag: "autoscale-requests",
            help: "Target number of concurrent HTTP requests per task",
            is_valid: |text| parse_amount(text).is_some(),
            error: "needs requests as a number above 0",
        },
        SettingOption {
            key: "cooldown",
            flag: "autoscale-cooldown",
            help: "How long the load must be lower before tasks stop [default: 5m]",
            is_valid: |text| parse_period(text).is_some_and(|cooldown| cooldown <= COOLDOWN_MAX),
            error: "needs a cooldown in whole seconds, from 1s to 168h",
        },
    ],
    unknown_key: "has an unknown key: use replicas, cpu, memory, requests or cooldown",
    values: |spec| &spec.autoscale,
    values_mut: |spec| &mut spec.autoscale,
};

/// The range of replicas, and the targets for one task.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Autoscale {
    /// The fewest replicas. With 0, the service sleeps without requests.
    pub min: u64,
    /// The most replicas: at least `min` and 1.
    pub max: u64,
    /// The target of processors per task.
    pub cpu: Option<f64>,
    /// The target of memory per task, in bytes.
    pub memory: Option<f64>,
    /// The target of concurrent requests per task.
    pub requests: Option<f64>,
    /// How long a higher load prevents shrinking.
    pub cooldown: Duration,
}

impl ServiceSummary {
    /// Whether the replicas of the service follow its load.
    pub fn is_autoscaled(&self) -> bool {
        !self.autoscale.is_empty()
    }
}

impl ServiceSpec {
    /// Whether the replicas of the service follow its load.
    pub fn is_autoscaled(&self) -> bool {
        !self.autoscale.is_empty()
    }

    /// Decodes the settings for autoscaling; `None` if the service is not autoscaled, or is stopped.
    pub fn autoscale_rules(&self) -> Option<Autoscale> {
        if self.is_stopped() {
            return None;
        }

        let replicas = read(&self.autoscale, "replicas", parse_range)?;
        Some(Autoscale {
            min: *replicas.start(),
            max: *replicas.end(),
            cpu: read(&self.autoscale, "cpu", parse_amount),
            memory: read(&self.autoscale, "memory", parse_memory),
            requests: read(&self.autoscale, "requests", parse_amount),
            cooldown: read(&self.autoscale, "cooldown", parse_period).unwrap_or(DEFAULT_COOLDOWN),
        })
    }

    /// The range of replicas as the user wrote it, such as `2-10`, for display.
    pub fn autoscale_range_text(&self) -> Option<&str> {
        self.autoscale.get("replicas").map(String::as_str)
    }

    /// The number of replicas; `None` if the service is global or a job.
    pub fn replicas(&self) -> Option<u64> {
        if let Some(Mode::Replicated(mode)) = self.mode { Some(mode.replicas) } else { None }
    }

    /// Sets the replicas to the nearest number in their range. Does nothing without autoscaling.
    pub fn autoscale_to(&mut self, replicas: u64) {
        let Some(rules) = self.autoscale_rules() else { return };
        if let Some(Mode::Replicated(mode)) = &mut self.mode {
            mode.replicas = replicas.clamp(rules.min, rules.max);
        }
    }

    /// Whether the service is autoscaled to zero, and gets a task when a request arrives.
    pub fn is_asleep(&self) -> bool {
        self.is_autoscaled() && self.replicas() == Some(0) && !self.is_stopped()
    }
}

/// Parses `MIN-MAX`. The range must allow at least one replica.
fn parse_range(text: &str) -> Option<RangeInclusive<u64>> {
    let (min, max) = text.split_once('-')?;
    let min: u64 = min.parse().ok()?;
    let max: u64 = max.parse().ok()?;

    let is_valid = min <= max && (1..=REPLICAS_MAX).contains(&max);
    is_valid.then_some(min..=max)
}

/// Parses a target. Loads are divided by it, so it must be finite and above zero.
fn parse_amount(text: &str) -> Option<f64> {
    let amount: f64 = text.parse().ok()?;
    (amount.is_normal() && amount > 0.0).then_some(amount)
}

/// Parses a target of memory, such as `512M` or `1.5GiB`, to bytes.
fn parse_memory(text: &str) -> Option<f64> {
    let unit_start = text.find(char::is_alphabetic).unwrap_or(text.len());
    let (number, unit) = text.split_at(unit_start);

    let bytes = parse_amount(number)? * bytes_per_unit(unit)?;
    (bytes >= MEMORY_BYTES_MIN).then_some(bytes)
}

/// Returns the size of a unit of memory. `M`, `MB`, `Mi` and `MiB` all mean the same power of 1024.
fn bytes_per_unit(unit: &str) -> Option<f64> {
    let unit = unit.to_ascii_lowercase();
    let prefix = unit.strip_suffix('b').unwrap_or(&unit);
    let prefix = prefix.strip_suffix('i').unwrap_or(prefix);

    let power = ["", "k", "m", "g", "t"].iter().position(|known| *known == prefix)?;
    Some(1024_f64.powi(power as i32))
}
