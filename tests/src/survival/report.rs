//! The text that tells a user the worst trial for each service.
//!
//! A trial is one simulated fault or update. An outage is a time in which a service has no running
//! task, and an obstacle is the reason why a missing task was not replaced.

use std::{cmp::Reverse, env, fmt};

use compose::Stack;
use protocol::swarm::Sticky;

use super::{
    Survival,
    impact::{Impact, Impacts},
    trial::{FAULT_TIME, Trial, TrialKind},
};
use crate::application::NodeProfile;

const PACKAGED_NAME: &str = "swarm-sim";

const NOT_MODELLED: &str = "\
    Not modelled: your programs, their start times and health checks, image pulls, \
    traffic and its dependencies, and\n\
    the data in volumes. A task starts within a second, and counts as running even with an empty \
    volume. Jobs only complete.\n";

/// What one trial has done to all services.
pub(super) struct TrialResult {
    pub(super) trial: Trial,
    pub(super) impacts: Impacts,
}

/// What one trial has done to one service.
struct Finding<'r> {
    trial: &'r Trial,
    impact: &'r Impact,
}

/// The results of at least one trial, with all that is needed to replay them.
pub(super) struct SurvivalReport<'r> {
    pub(super) flags: &'r Survival,
    pub(super) stack: &'r Stack,
    pub(super) nodes: &'r [NodeProfile],
    pub(super) seed: u64,
    pub(super) results: Vec<TrialResult>,
}

impl fmt::Display for SurvivalReport<'_> {
    /// Writes the whole report: the size of the cluster, the worst trial for each service, and what the simulation
    /// does not model.
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let managers = self.nodes.iter().filter(|node| node.is_manager).count();
        write!(out, "Nodes: {}, of which managers: {managers}. ", self.nodes.len())?;
        writeln!(out, "Trials: {}. A fault lasts {} s.", self.results.len(), FAULT_TIME.as_secs())?;

        // All trials have the same services.
        for service in self.results[0].impacts.keys() {
            self.write_service(out, service)?;
        }

        write!(out, "\n{NOT_MODELLED}")
    }
}

impl SurvivalReport<'_> {
    /// Describes the worst trial for a service. A trial that `--trial` has selected also gets its
    /// timeline.
    fn write_service(&self, out: &mut fmt::Formatter<'_>, service: &str) -> fmt::Result {
        let findings = self.findings_worst_first(service);
        let worst = &findings[0];
        let impact = worst.impact;

        writeln!(out, "\n{service}")?;
        writeln!(out, "  fewest running: {} of {}", impact.fewest_running, impact.running_before)?;
        writeln!(out, "  longest outage: {}", describe_outage(impact))?;

        let has_lost_tasks = impact.fewest_running < impact.running_before;
        if has_lost_tasks || impact.obstacle.is_some() {
            write_cause(out, worst)?;
            self.write_replay_command(out, worst.trial)?;
        }
        write_planned_outages(out, &findings, worst.trial.kind)?;
        self.write_data_left_behind(out, service)?;

        if self.flags.trial.is_some() {
            for change in &impact.timeline {
                writeln!(out, "  {:7.1} s  {} running", change.at.as_secs_f64(), change.running)?;
            }
        }
        Ok(())
    }

    /// Says so if the short outages of a service come at the price of its data.
    fn write_data_left_behind(&self, out: &mut fmt::Formatter<'_>, service: &str) -> fmt::Result {
        let Some(spec) = self.stack.service(service).map(|service| &service.spec) else {
            return Ok(());
        };
        let Some(task) = &spec.task else { return Ok(()) };
        let Some(mount) = task.binding_mounts().next() else { return Ok(()) };

        let is_global = spec.replicas().is_none() && !spec.is_job();
        let is_held_on_its_node = self.results.iter().any(|result| {
            result.trial.kind == TrialKind::Lose && result.impacts[service].obstacle.is_some()
        });
        let has_own_data =
            spec.replicas_max().is_none_or(|replicas| replicas <= 1) || mount.is_per_slot();
        let stays_with_data = match task.sticky() {
            Sticky::Require => true,
            Sticky::Prefer => false,
            Sticky::Default => has_own_data,
        };
        if is_global || stays_with_data || is_held_on_its_node {
            return Ok(());
        }

        writeln!(
            out,
            "  data: volume {} stays behind if a task moves; with `sticky: require`, the task \
             waits for its node",
            mount.source.escape_debug()
        )
    }

    /// Orders the trials by their harm to a service. Among equally harmful trials, those with a
    /// known obstacle come first, because they tell the user more.
    fn findings_worst_first(&self, service: &str) -> Vec<Finding<'_>> {
        let mut findings: Vec<_> = self
            .results
            .iter()
            .map(|result| Finding { trial: &result.trial, impact: &result.impacts[service] })
            .collect();

        findings.sort_by_key(|Finding { impact, .. }| {
            (
                Reverse(impact.is_down_at_end),
                // All outages that last as long as the fault count as equally harmful.
                Reverse(impact.longest_outage.min(FAULT_TIME)),
                impact.fewest_running,
                Reverse(impact.obstacle.is_some()),
            )
        });
        findings
    }

    /// Writes the command that repeats one trial and shows it in detail.
    fn write_replay_command(&self, out: &mut fmt::Formatter<'_>, trial: &Trial) -> fmt::Result {
        write!(out, "  replay: {} {}", program(), self.seed)?;
        if self.flags.compose {
            write!(out, " --compose")?;
        }
        for file in &self.flags.compose_file {
            write!(out, " -c {}", quoted(&file.to_string_lossy()))?;
        }
        writeln!(out, " --nodes {} --trial {}", quoted(&self.flags.nodes), quoted(&trial.text))
    }
}

/// Returns the command that has started this program: its name in the packages, or the recipe of a checkout.
fn program() -> &'static str {
    let is_packaged = env::current_exe().is_ok_and(|path| path.ends_with(PACKAGED_NAME));
    if is_packaged { PACKAGED_NAME } else { "just sim" }
}

/// Writes which trial has harmed a service and, if known, why the lost tasks were not replaced.
fn write_cause(out: &mut fmt::Formatter<'_>, finding: &Finding<'_>) -> fmt::Result {
    match &finding.impact.obstacle {
        Some(obstacle) => writeln!(out, "  cause: {}; {obstacle}", finding.trial),
        None => writeln!(out, "  cause: {}", finding.trial),
    }
}

/// Writes one line for the worst drain and one for the update, if they cause an outage of the
/// service. The report otherwise shows only the worst trial, which would hide that routine work
/// causes outages too. `reported` is the kind of that worst trial, and is not repeated.
fn write_planned_outages(
    out: &mut fmt::Formatter<'_>,
    findings: &[Finding<'_>],
    reported: TrialKind,
) -> fmt::Result {
    for kind in [TrialKind::Drain, TrialKind::Update] {
        if kind == reported {
            continue;
        }

        let mut outages =
            findings.iter().filter(|finding| !finding.impact.longest_outage.is_zero());
        if let Some(Finding { trial, impact }) = outages.find(|finding| finding.trial.kind == kind)
        {
            writeln!(out, "  outage in {trial}: {}", describe_outage(impact))?;
        }
    }
    Ok(())
}

/// Says how long a service had no task. An outage that lasts until the fault ends gets no figure,
/// because a real fault may last longer.
fn describe_outage(impact: &Impact) -> String {
    if impact.is_down_at_end {
        "at least as long as the fault".to_owned()
    } else if impact.longest_outage.is_zero() {
        "none".to_owned()
    } else {
        format!("{:.1} s", impact.longest_outage.as_secs_f64())
    }
}

/// Quotes a word where a shell needs that. Control characters are replaced, because the word is
/// printed on a terminal.
fn quoted(word: &str) -> String {
    let is_plain =
        |character: char| character.is_ascii_alphanumeric() || "-_./:,".contains(character);
    if word.chars().all(is_plain) {
        return word.to_owned();
    }

    let escaped = word.replace('\'', r"'\''").replace(char::is_control, "?");
    format!("'{escaped}'")
}
