//! `service logs` and `task logs`: what tasks have written on any node, each stream in its order. Also prints the
//! output of `service run`.

mod merge;
mod names;
mod printer;
mod summary;
#[cfg(test)]
mod tests;

use std::{collections::BTreeSet, num::ParseIntError, time::Duration};

use clap::Args;
use prost_types::Timestamp;
use protocol::{
    finding::FindingCode,
    swarm::KeptLogSelector,
    wire::{GetTaskRequest, LogMessage, LogSelector, LogSubscriptionOptions},
};
use swarm_client::{
    Client, Error,
    logs::{LogReader, subject},
    object::service::name,
};
use tokio::time::sleep;

pub(crate) use self::summary::LogSummary;
use self::{merge::HeldLines, names::OriginNames, printer::LinePrinter};
use crate::{
    text,
    value::{self, Invalid},
};

/// How long no line must arrive before following stops. The last subscription does not ask again for the
/// old lines of `--tail`, which may still be on their way.
const QUIET_DELAY: Duration = Duration::from_millis(250);

/// The flags of both commands.
#[derive(Args, Clone, Debug, Default)]
pub(crate) struct LogFlags {
    /// Follow log output
    #[arg(short, long)]
    pub(crate) follow: bool,
    /// Do not show task IDs, even with --no-trunc
    #[arg(long)]
    no_task_ids: bool,
    /// Show the ID of each task after its name
    #[arg(long)]
    no_trunc: bool,
    /// Print log lines without task names
    #[arg(long, visible_alias = "no-log-prefix")]
    raw: bool,
    /// Show lines since a time (2026-11-23T01:35:14Z) or an age (10m), also those of removed containers
    #[arg(long, value_parser = since)]
    since: Option<Timestamp>,
    /// Show lines before a time or an age
    #[arg(long, value_parser = since, conflicts_with = "follow")]
    until: Option<Timestamp>,
    /// Number of lines to show from the end of the log of each task
    #[arg(long, default_value = "all", value_parser = tail)]
    tail: i64,
    /// Show the timestamp of each line
    #[arg(short, long)]
    timestamps: bool,
}

impl LogFlags {
    /// Sets `--tail` if a word is a value of that flag, and returns whether it is.
    pub(crate) fn set_tail(&mut self, word: &str) -> bool {
        tail(word).map(|count| self.tail = count).is_ok()
    }

    /// Whether the user names a time, and so also means the tasks that have been removed since.
    pub(crate) fn has_time(&self) -> bool {
        self.since.is_some() || self.until.is_some()
    }

    fn shows(&self, line: &LogMessage) -> bool {
        let Some((until, written)) = self.until.zip(line.timestamp) else { return true };
        (written.seconds, written.nanos) < (until.seconds, until.nanos)
    }

    fn options(&self) -> LogSubscriptionOptions {
        LogSubscriptionOptions {
            streams: Vec::new(),
            follow: self.follow,
            tail: self.tail,
            since: self.since,
        }
    }
}

/// Reads a time, or an age that counts back from now.
pub(crate) fn since(given: &str) -> Result<Timestamp, Invalid> {
    if let Ok(time) = given.parse() {
        return Ok(time);
    }
    match value::duration(given) {
        Ok(age) if age.seconds >= 0 && age.nanos >= 0 => {
            let now = text::now();
            Ok(Timestamp { seconds: now.seconds - age.seconds, ..now })
        }
        Ok(_) | Err(_) => Err(Invalid::new("use a time (2026-11-23T01:35:14Z), or an age (10m)")),
    }
}

/// Reads the value of `--tail`. The protocol has 0 for all lines.
fn tail(given: &str) -> Result<i64, ParseIntError> {
    if given == "all" {
        return Ok(0);
    }
    given.parse().map(encoded_tail)
}

/// Converts a number of last lines to that of the protocol: -1 is none, -2 the last one.
fn encoded_tail(count: u32) -> i64 {
    -i64::from(count) - 1
}

/// Shows the logs of services, given their IDs or names.
pub(crate) async fn of_services(
    client: &mut Client,
    services: &[String],
    flags: &LogFlags,
) -> Result<(), Error> {
    let mut selector = LogSelector::default();
    let mut service_names = Vec::new();
    let mut projects = BTreeSet::new();
    let mut absence = None;

    for given in services {
        match client.service(given).await {
            Ok(service) => {
                service_names.push(name(&service).to_owned());
                projects.insert(
                    service
                        .spec
                        .as_ref()
                        .and_then(|spec| spec.owning_project())
                        .unwrap_or_default()
                        .to_owned(),
                );
                selector.service_ids.push(service.id);
            }
            // The nodes may still have the logs of a removed service.
            Err(unknown @ Error::Usage(_)) if flags.has_time() => {
                service_names.push(given.clone());
                absence = Some(unknown);
                if services.len() > 1 {
                    text::report_line(format!(
                        "service {given} does not exist: only its kept logs are shown"
                    ));
                }
            }
            Err(error) => return Err(error),
        }
    }
    if flags.has_time() {
        // A removed service of another project can have had the same name.
        let is_one_project = projects.len() == 1 && absence.is_none();
        let project = projects.pop_first().filter(|_| is_one_project).unwrap_or_default();
        selector.kept = Some(KeptLogSelector { project, service_names, ..Default::default() });
    }

    of_selection_or(absence, client, selector, flags).await
}

/// Shows logs whose services may be gone. If the nodes know nothing of them either, it fails with the error of their `absence`.
pub(crate) async fn of_selection_or(
    absence: Option<Error>,
    client: &mut Client,
    selector: LogSelector,
    flags: &LogFlags,
) -> Result<(), Error> {
    let summary = print(client, selector, flags).await?;

    absence.filter(|_| summary.bytes == 0 && !summary.has_gaps).map_or(Ok(()), Err)
}

/// Shows the logs that a selector names.
pub(crate) async fn of_selection(
    client: &mut Client,
    selector: LogSelector,
    flags: &LogFlags,
) -> Result<(), Error> {
    print(client, selector, flags).await.map(drop)
}

/// Shows the logs of tasks, given their IDs.
pub(crate) async fn of_tasks(
    client: &mut Client,
    task_ids: Vec<String>,
    flags: &LogFlags,
) -> Result<(), Error> {
    // A manager ignores unknown tasks in a subscription.
    for task_id in &task_ids {
        client.control.get_task(GetTaskRequest { task_id: task_id.clone() }).await?;
    }
    print(client, LogSelector { task_ids, ..LogSelector::default() }, flags).await.map(drop)
}

/// Returns the last lines that a task has written.
pub(crate) async fn last_lines(
    client: &mut Client,
    task_id: &str,
    count: u32,
) -> Result<Vec<String>, Error> {
    let selector = LogSelector { task_ids: vec![task_id.to_owned()], ..LogSelector::default() };
    let flags = LogFlags { tail: encoded_tail(count), ..LogFlags::default() };
    let mut reader = LogReader::new(selector, flags.options());

    let mut lines = Vec::new();
    while let Some(messages) = reader.next(client).await? {
        for message in messages {
            lines.push(String::from_utf8_lossy(&message.data).trim_end().to_owned());
        }
    }
    Ok(lines)
}

/// Copies all output of tasks until they end. Lines have no prefix, as if the tasks ran in this terminal.
pub(crate) async fn follow_tasks(
    client: &mut Client,
    task_ids: Vec<String>,
) -> Result<LogSummary, Error> {
    let selector = LogSelector { task_ids, ..LogSelector::default() };
    let flags = LogFlags { follow: true, raw: true, ..LogFlags::default() };
    print(client, selector, &flags).await
}

/// What becomes of the lines that tasks have written before a command attaches to them.
#[derive(Clone, Copy)]
pub(crate) enum EarlierLines {
    Shown,
    Hidden,
}

/// Copies the output of tasks until they end, with their names.
pub(crate) async fn attach(
    mut client: Client,
    task_ids: Vec<String>,
    earlier: EarlierLines,
) -> Result<(), Error> {
    let mut flags = LogFlags { follow: true, ..LogFlags::default() };
    if let EarlierLines::Hidden = earlier {
        flags.tail = encoded_tail(0);
    }
    print(&mut client, LogSelector { task_ids, ..LogSelector::default() }, &flags).await.map(drop)
}

/// Copies logs to standard output and standard error until they end. With `--follow`, they end with
/// the selected services or tasks.
async fn print(
    client: &mut Client,
    selector: LogSelector,
    flags: &LogFlags,
) -> Result<LogSummary, Error> {
    let mut follow = flags.follow && !subject::has_ended(client, &selector).await;
    let mut ended = Box::pin(subject::wait_for_end(client.clone(), selector.clone()));
    let mut reader = LogReader::new(selector, LogSubscriptionOptions { follow, ..flags.options() });
    let mut names = OriginNames::new(flags.no_trunc && !flags.no_task_ids);
    let mut printer = LinePrinter::new(flags.raw, flags.timestamps);
    let mut summary = LogSummary::default();
    let mut has_ended = false;
    // Lines that are followed must appear at once.
    let mut held = (!follow).then(HeldLines::default);
    loop {
        let quiet_end = async {
            if !has_ended {
                ended.as_mut().await;
                has_ended = true;
            }
            sleep(QUIET_DELAY).await;
        };
        let mut received = tokio::select! {
            biased;
            lines = reader.next(client) => lines,
            () = quiet_end, if follow => {
                follow = false;
                reader.stop_following();
                continue;
            }
        };
        let warnings = reader.take_warnings();
        summary.has_gaps |= !warnings.is_empty();
        text::findings::print_all(&FindingCode::OutputIncomplete.for_each_of(&warnings));

        let is_last = !matches!(received, Ok(Some(_)));
        let arrived = received.as_mut().ok().and_then(Option::take).unwrap_or_default();
        let lines = match &mut held {
            // The held lines are printed before an error too.
            Some(held) if is_last => held.take(),
            Some(held) => held.add(arrived),
            None => arrived,
        };
        for line in lines.iter().filter(|line| flags.shows(line)) {
            summary.add(line);
            let origin = if flags.raw { "" } else { names.origin(client, line).await };
            printer.add(line, origin);
        }
        if !printer::write(printer.take())? {
            return Ok(LogSummary { has_gaps: true, ..summary });
        }

        if is_last {
            received?;
            return printer::write(printer.finish()).map(|_| summary);
        }
    }
}
