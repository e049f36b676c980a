//! Turns log messages into lines that a page can show: searched, cleaned, and with the name of
//! their task.

use std::collections::BTreeMap;

use anstream::adapter::strip_str;
use prost_types::Timestamp;
use protocol::wire::{GetTaskRequest, LogStream, Task};
use swarm_client::{
    Client, Error,
    logs::LogReader,
    object::{node, task::service_name},
};
use tonic::Code;

use super::in_time;
use crate::text::{filtered, has_words};

/// How many names of tasks a reader remembers.
const NAMES_MAX: usize = 10_000;

/// How much of the name of a node the name of a task contains.
const NODE_NAME_CHARS_MAX: usize = 64;

/// One line of the output of a task.
#[derive(Clone)]
pub(crate) struct TaskLine {
    pub(crate) time: Option<Timestamp>,
    /// The name of the task, which may be deleted by now.
    pub(crate) task: String,
    pub(crate) is_stderr: bool,
    /// The text, without colour codes and tokens.
    pub(crate) text: String,
}

/// Reads the lines that match a search.
pub(crate) struct TaskLines {
    pub(crate) reader: LogReader<Client>,
    client: Client,
    search: String,
    /// The names of tasks by their IDs, which saves a call for each line.
    names: BTreeMap<String, String>,
}

impl TaskLines {
    pub(super) fn new(client: Client, reader: LogReader<Client>, search: &str) -> Self {
        Self { reader, client, search: search.to_owned(), names: BTreeMap::new() }
    }

    /// Returns the matching lines among the next messages, or `None` at the end of the logs.
    pub(crate) async fn next(&mut self) -> Result<Option<Vec<TaskLine>>, Error> {
        let Some(messages) = self.reader.next(&mut self.client).await? else {
            return Ok(None);
        };

        let mut lines = Vec::new();
        for message in messages {
            // The search sees only the cleaned text, so it cannot reveal a hidden token.
            let text = cleaned(&message.data);
            if !has_words(&self.search, &[&text]) {
                continue;
            }

            let is_stderr = message.stream() == LogStream::Stderr;
            let task = self.task_name(message.context.unwrap_or_default().task_id).await?;
            lines.push(TaskLine { time: message.timestamp, task, is_stderr, text });
        }
        Ok(Some(lines))
    }

    /// Returns the name of a task, `SERVICE.SLOT` or `SERVICE.NODE`, and caches the name. A deleted task is called
    /// by its ID. A full cache is emptied, so that a service that keeps replacing its tasks cannot fill the memory.
    async fn task_name(&mut self, id: String) -> Result<String, Error> {
        if let Some(name) = self.names.get(&id) {
            return Ok(name.clone());
        }

        let name = match self.read_task(&id).await? {
            Some(task) if task.has_slot() => format!("{}.{}", service_name(&task), task.slot),
            Some(task) => self.global_task_name(&task).await,
            None => id.clone(),
        };

        if self.names.len() >= NAMES_MAX {
            self.names.clear();
        }
        self.names.insert(id, name.clone());
        Ok(name)
    }

    /// Asks the leader for a task. Returns `None` if the task was deleted.
    async fn read_task(&mut self, id: &str) -> Result<Option<Task>, Error> {
        let request = GetTaskRequest { task_id: id.to_owned() };
        match in_time(self.client.control.get_task(request)).await {
            Ok(response) => Ok(response.into_inner().task),
            Err(Error::Status(status)) if status.code() == Code::NotFound => Ok(None),
            Err(_) => Err(Error::Connection(
                "The names of tasks are not available without a leader.".to_owned(),
            )),
        }
    }

    /// Returns `SERVICE.NODE` for a task without a slot, with the node's ID if the node cannot be read. A node
    /// chooses its own hostname, so the name is shortened and cleared of control characters and join tokens.
    async fn global_task_name(&mut self, task: &Task) -> String {
        let node = in_time(self.client.node(&task.node_id)).await;
        let node_name = node.as_ref().map_or(task.node_id.as_str(), node::name);
        filtered(&format!("{}.{node_name:.NODE_NAME_CHARS_MAX$}", service_name(task)))
    }
}

/// Returns the output of a task as text, without colour codes, join tokens, unlock keys and the final line break.
fn cleaned(output: &[u8]) -> String {
    let without_colours = strip_str(&String::from_utf8_lossy(output)).to_string();
    filtered(without_colours.trim_end())
}
