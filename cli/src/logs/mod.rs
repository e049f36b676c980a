//! `service logs` and `task logs`: what tasks have written on any node, each stream in its order.

mod names;
mod progress;
mod reader;
#[cfg(test)]
mod tests;

use std::num::ParseIntError;

use clap::Args;
use prost_types::Timestamp;
use protocol::wire::{GetTaskRequest, LogMessage, LogSelector, LogStream, LogSubscriptionOptions};

use self::{names::OriginNames, reader::LogReader};
use crate::{
    connect::Client,
    error::Error,
    text::{self, human},
    value::{self, Invalid},
};

/// The flags of both commands.
#[derive(Args, Clone, Debug)]
pub(crate) struct LogFlags {
    /// Follow log output
    #[arg(short, long)]
    follow: bool,
    /// Do not show task IDs, even with --no-trunc
    #[arg(long)]
    no_task_ids: bool,
    /// Show the ID of each task after its name
    #[arg(long)]
    no_trunc: bool,
    /// Print log lines without task names
    #[arg(long)]
    raw: bool,
    /// Show lines since a time (2026-11-23T01:35:14Z) or an age (10m)
    #[arg(long, value_parser = since)]
    since: Option<Timestamp>,
    /// Number of lines to show from the end of the log of each task
    #[arg(long, default_value = "all", value_parser = tail)]
    tail: i64,
    /// Show the timestamp of each line
    #[arg(short, long)]
    timestamps: bool,
}

impl LogFlags {
    fn options(&self) -> LogSubscriptionOptions {
        LogSubscriptionOptions {
            streams: Vec::new(),
            follow: self.follow,
            tail: self.tail,
            since: self.since,
        }
    }
}

fn since(given: &str) -> Result<Timestamp, Invalid> {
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

/// Converts a number of lines to that of the protocol: 0 is all, -1 none, -2 the last one.
fn tail(given: &str) -> Result<i64, ParseIntError> {
    if given == "all" {
        return Ok(0);
    }
    given.parse::<u32>().map(|count| -i64::from(count) - 1)
}

/// Shows the logs of services, given their IDs or names.
pub(crate) async fn of_services(
    client: &mut Client,
    services: &[String],
    flags: &LogFlags,
) -> Result<(), Error> {
    let mut service_ids = Vec::new();
    for name in services {
        service_ids.push(client.service(name).await?.id);
    }
    print(client, LogSelector { service_ids, ..LogSelector::default() }, flags).await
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
    print(client, LogSelector { task_ids, ..LogSelector::default() }, flags).await
}

/// Copies logs to standard output and standard error until they end. With `--follow`, they do not.
async fn print(client: &mut Client, selector: LogSelector, flags: &LogFlags) -> Result<(), Error> {
    let mut reader = LogReader::new(selector, flags.options());
    let mut names = OriginNames::new(flags.no_trunc && !flags.no_task_ids);
    while let Some(lines) = reader.next(client).await? {
        for line in lines {
            let origin = match flags.raw {
                true => String::new(),
                false => names.origin(client, &line).await,
            };
            let shown = shown(&line, &origin, flags.timestamps);
            let has_reader = match line.stream() {
                LogStream::Stderr => text::write_part(std::io::stderr().lock(), &shown)?,
                LogStream::Stdout | LogStream::Unknown => {
                    text::write_part(std::io::stdout().lock(), &shown)?
                }
            };
            if !has_reader {
                return Ok(());
            }
        }
    }
    Ok(())
}

/// Returns a line behind its time and its origin. It ends as the task has written it.
fn shown(line: &LogMessage, origin: &str, has_time: bool) -> Vec<u8> {
    let time = line.timestamp.filter(|_| has_time).map_or_else(String::new, |time| {
        // With all decimals, so that sorted lines are in the order of their times.
        let second = human::absolute(&Timestamp { nanos: 0, ..time });
        format!("{}.{:09}Z ", second.trim_end_matches('Z'), time.nanos)
    });
    [time.as_bytes(), origin.as_bytes(), &line.data].concat()
}
