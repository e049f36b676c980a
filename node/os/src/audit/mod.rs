//! The audit log: one line of JSON for each call that changes something or reveals keys.

mod denials;
mod writer;

use std::{
    fs,
    path::PathBuf,
    sync::{
        Arc, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
};

use actors_runtime::{
    environment::Clock,
    supervision::{Address, Tree},
};
use serde::Serialize;
use tokio::net::UnixStream;

use self::{
    denials::Denials,
    writer::{AuditWriter, FlushAudit, WriteEntry},
};
use crate::clock::SystemClock;

/// The longest text of a client in a line.
const TEXT_CHARS_MAX: usize = 256;

/// The outcome of a call whose client has gone before the answer. It may have had its effect.
const ABANDONED: &str = "Cancelled";

/// The caller, and where it calls from. Fields that do not apply are left out.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct AuditClient {
    /// The name of an operator.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub operator: Option<String>,
    /// The ID of a node.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
    /// The ID of the task that has the socket.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub task: Option<String>,
    /// The process at a local socket.
    #[serde(flatten)]
    pub process: Option<LocalProcess>,
    /// An IP address with its port, or the name of a socket.
    pub from: String,
    /// The manager that has forwarded the call.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub via: Option<String>,
}

/// The process at the other end of a Unix socket.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct LocalProcess {
    uid: u32,
    /// The user who has logged in, which `sudo` does not change.
    #[serde(skip_serializing_if = "Option::is_none")]
    login_uid: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pid: Option<i32>,
}

impl LocalProcess {
    /// Asks the kernel who has connected.
    pub fn of(stream: &UnixStream) -> Option<Self> {
        let peer = stream.peer_cred().ok()?;
        let login =
            peer.pid().and_then(|pid| fs::read_to_string(format!("/proc/{pid}/loginuid")).ok());
        let login_uid = login.and_then(|text| text.parse().ok()).filter(|uid| *uid != u32::MAX);
        Some(Self { uid: peer.uid(), login_uid, pid: peer.pid() })
    }
}

/// What a call is about. It has no place for arguments, values or data, which may be secret.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct AuditTarget {
    /// The ID of the object.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub id: String,
    /// Its name.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub name: String,
    /// The program of an exec.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub program: String,
    /// Fixed words for what else matters about the call, such as the role of a new operator.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub detail: String,
}

#[derive(Debug, Default, Serialize)]
struct AuditEntry {
    time: String,
    #[serde(flatten)]
    client: AuditClient,
    /// The name of `uid`.
    #[serde(skip_serializing_if = "Option::is_none")]
    user: Option<String>,
    call: String,
    #[serde(flatten)]
    target: AuditTarget,
    outcome: String,
    /// How many lines before this one were not written.
    #[serde(skip_serializing_if = "Option::is_none")]
    lost: Option<u64>,
}

/// The handle on the log. Clones share it, and the default one writes nothing.
#[derive(Clone, Default)]
pub struct AuditLog {
    writer: Option<Address<AuditWriter>>,
    lost: Arc<AtomicU64>,
    #[expect(
        clippy::disallowed_types,
        reason = "refused calls are counted before they fill the mailbox"
    )]
    denials: Arc<std::sync::Mutex<Denials>>,
}

impl AuditLog {
    /// Starts the writer in `tree`, whose thread it blocks. The file is created with its first line.
    pub fn start(tree: &Tree, path: PathBuf) -> Self {
        let lost = Arc::<AtomicU64>::default();
        let counter = lost.clone();
        let writer = tree.child("writer", move |_| AuditWriter::new(path.clone(), counter.clone()));
        Self { writer: Some(writer), lost, denials: Arc::default() }
    }

    /// Begins the line of a call.
    pub fn begin(&self, client: AuditClient, call: &str) -> AuditedCall {
        let (call, outcome) = (call.to_owned(), ABANDONED.to_owned());
        AuditedCall {
            log: self.clone(),
            is_denied: false,
            entry: AuditEntry { client, call, outcome, ..Default::default() },
        }
    }

    /// Returns how many lines were not written since the start of the process.
    pub fn lost_lines(&self) -> u64 {
        self.lost.load(Ordering::Relaxed)
    }

    /// Resolves when the lines of all calls that have ended are written.
    pub async fn flush(&self) {
        if let Some(writer) = &self.writer {
            writer.send(FlushAudit).await.ok();
        }
    }
}

/// A call in progress. Its line is written when this is dropped, so also if its client goes away.
pub struct AuditedCall {
    log: AuditLog,
    entry: AuditEntry,
    is_denied: bool,
}

impl AuditedCall {
    /// Records what the call is about.
    pub fn set_target(&mut self, target: AuditTarget) {
        self.entry.target = target;
    }

    /// Records that the client may not make the call. Only some of these get a line.
    pub fn set_denied(&mut self) {
        self.is_denied = true;
    }

    /// Records the code of the answer. Its text is left out, because errors quote requests.
    pub fn set_outcome(&mut self, outcome: String) {
        self.entry.outcome = outcome;
    }
}

impl Drop for AuditedCall {
    fn drop(&mut self) {
        let Some(writer) = &self.log.writer else { return };
        let mut entry = std::mem::take(&mut self.entry);
        let AuditEntry { call, target: AuditTarget { id, name, program, .. }, .. } = &mut entry;
        for text in [call, id, name, program] {
            if let Some((end, _)) = text.char_indices().nth(TEXT_CHARS_MAX) {
                *text = format!("{}…", &text[..end]);
            }
        }
        let now = SystemClock.now();
        entry.time = now.to_string();
        let denials = || self.log.denials.lock().unwrap_or_else(PoisonError::into_inner);
        let is_left_out = self.is_denied && !denials().count(&entry.client, now.seconds);
        // A slow disk must not stop the cluster.
        if is_left_out || writer.try_send(WriteEntry(entry)).is_err() {
            self.log.lost.fetch_add(1, Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn process_at_a_socket_is_identified() {
        let found = LocalProcess::of(&UnixStream::pair().unwrap().0).unwrap();
        assert_eq!(
            (found.uid, found.pid),
            (nix::unistd::geteuid().as_raw(), Some(std::process::id().cast_signed()))
        );
        assert_ne!(found.login_uid, Some(u32::MAX), "that value means none");
    }
}
