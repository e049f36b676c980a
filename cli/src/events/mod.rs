//! `swarmctl events`: one line for each change of a node, service or task, and for each election of
//! a leader.

#[cfg(test)]
mod tests;

use std::fmt::Write;

use clap::Args;
use prost_types::Timestamp;
use protocol::{finding::FindingCode, wire::WatchMessage};
use serde_json::json;
use swarm_client::{
    Client, Error,
    events::{self, ChangeReader, ClusterEvent, EventDetector, EventWindow, ReadChanges},
    resolve::NodeNames,
};

use crate::{
    connection::Connection,
    logs,
    output::{self, EventFilters, Format, Output},
    text::{self, Page, human},
    value::Invalid,
};

/// `swarmctl events`.
#[derive(Args)]
pub(crate) struct Command {
    /// Keep printing new events
    #[arg(long)]
    follow: bool,
    /// Show events since a time (2026-11-23T01:35:14Z), an age (10m) or a version
    #[arg(long, value_parser = since)]
    since: Option<Since>,
    #[command(flatten)]
    output: Output,
}

/// Where the events begin.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Since {
    Version(u64),
    Time(Timestamp),
}

fn since(given: &str) -> Result<Since, Invalid> {
    if let Ok(version) = given.parse() {
        return Ok(Since::Version(version));
    }
    logs::since(given)
        .map(Since::Time)
        .map_err(|_| Invalid::new("use a time (2026-11-23T01:35:14Z), an age (10m), or a version"))
}

/// Prints the changes that the manager still has, and those that follow if asked to.
pub(crate) async fn run(command: Command, connection: &Connection) -> Result<(), Error> {
    let Command { follow, since, output } = command;
    let mut filters = output::events(&output.filter)?;
    let mut client = connection.open().await?;
    for name in filters.nodes.clone() {
        match client.node(&name).await {
            Ok(node) => filters.nodes.push(node.id),
            // The node may have been removed.
            Err(Error::Usage(_)) => {}
            Err(error) => return Err(error),
        }
    }
    let newest = events::newest(&mut client).await?;
    let (position, begin) = match since {
        Some(Since::Version(version)) if version > newest => {
            let text = format!("version {version} is in the future: the newest one is {newest}");
            return Err(Error::usage(text));
        }
        Some(Since::Version(version)) => (version, None),
        Some(Since::Time(time)) => (0, Some(time)),
        None if follow => (newest, None),
        None => (0, None),
    };
    let mut reader = ChangeReader::new(position, (!follow).then_some(newest));
    let window = EventWindow::new(begin, newest, follow || since.is_some());
    let mut printer = EventPrinter::new(filters, output.format, window);
    while let Some(changes) = reader.next(&mut client).await? {
        match changes {
            ReadChanges::Compacted(version) => printer.window.report_gap(version),
            ReadChanges::Transaction(message) => {
                if !printer.print(&mut client, &message).await? {
                    return Ok(());
                }
            }
        }
    }
    printer.finish(&mut client).await
}

/// Prints events.
struct EventPrinter {
    filters: EventFilters,
    format: Format,
    window: EventWindow,
    detector: EventDetector,
    nodes: NodeNames,
}

impl EventPrinter {
    fn new(filters: EventFilters, format: Format, window: EventWindow) -> Self {
        let (detector, nodes) = (EventDetector::default(), NodeNames::default());
        Self { filters, format, window, detector, nodes }
    }

    /// Prints the events of a transaction. Returns false if the reader has closed the pipe.
    async fn print(&mut self, client: &mut Client, message: &WatchMessage) -> Result<bool, Error> {
        let version = message.version.map_or(0, |version| version.index);
        let mut events = Vec::new();
        for change in &message.events {
            events.extend(self.detector.events(change));
        }
        events.iter_mut().for_each(|event| event.version = version);
        let events = self.window.select(version, self.detector.time.take(), events);
        self.show(client, events).await
    }

    /// Prints what no further change decides about.
    async fn finish(&mut self, client: &mut Client) -> Result<(), Error> {
        let events = self.window.rest();
        self.show(client, events).await?;
        Ok(())
    }

    async fn show(
        &mut self,
        client: &mut Client,
        mut events: Vec<ClusterEvent>,
    ) -> Result<bool, Error> {
        if let Some(version) = self.window.take_gap() {
            let text = format!("the manager no longer has the changes up to version {version}");
            text::findings::print(&[FindingCode::OutputIncomplete.general(text)]);
        }
        self.nodes.request(client, events.iter().map(|event| &*event.node_id)).await;
        for event in events.iter_mut().filter(|event| event.node.is_empty()) {
            self.nodes.name(&event.node_id).clone_into(&mut event.node);
            // The first leader is elected before its node has sent its hostname.
            if event.name.is_empty() {
                event.name.clone_from(&event.node);
            }
        }
        events.retain(|event| is_selected(&self.filters, event));
        if !client.resolve {
            events.iter_mut().for_each(|event| event.name.clone_from(&event.id));
        }
        match self.format {
            Format::Table => text::print_part(&Page::of_lines(events.iter().map(line))),
            Format::Json => {
                text::raw::to_stdout(events.iter().map(json_line).collect::<String>().as_bytes())
            }
            Format::Template(template) => template.print_part(events.iter().map(template_fields)),
        }
    }
}

/// Whether an event matches all filters.
fn is_selected(filters: &EventFilters, event: &ClusterEvent) -> bool {
    let fits = |wanted: &[String], values: &[&str]| {
        wanted.is_empty() || wanted.iter().any(|one| values.contains(&one.as_str()))
    };
    fits(&filters.types, &[event.kind])
        && fits(&filters.events, &[&event.event])
        && fits(&filters.services, &[&event.service_id, &event.service])
        && fits(&filters.nodes, &[&event.node_id, &event.node])
}

fn line(event: &ClusterEvent) -> String {
    let time = event.time.as_ref().map_or_else(|| "-".to_owned(), human::absolute);
    let mut line = format!("{time} {} {} {}", event.kind, event.name, event.event);
    if event.kind == "task" && !event.node.is_empty() {
        let _ = write!(line, " on {}", event.node);
    }
    if !event.detail.is_empty() {
        let _ = write!(line, ": {}", event.detail);
    }
    line
}

/// The fields of an event in templates. `Type`, `Action` and `Actor` are Docker's.
fn template_fields(event: &ClusterEvent) -> serde_json::Value {
    json!({
        "Time": event.time.as_ref().map_or_else(|| "-".to_owned(), human::absolute),
        "Type": event.kind,
        "Action": event.event,
        "Actor": { "ID": event.id, "Attributes": { "name": event.name } },
        "ID": event.id,
        "Name": event.name,
        "Service": event.service,
        "Node": event.node,
        "Detail": event.detail,
    })
}

fn json_line(event: &ClusterEvent) -> String {
    let mut shown = json!(event);
    shown["time"] = json!(event.time.as_ref().map(human::absolute));
    format!("{shown}\n")
}
