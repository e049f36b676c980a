//! The actor that appends to the audit log and limits its size.

use std::{
    fs::{self, OpenOptions},
    io::{self, Write},
    os::unix::fs::{FileExt, OpenOptionsExt},
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use actix::{Actor, AsyncContext, Context, Handler, Message, SpawnHandle, fut::wrap_future};
use actors_runtime::{environment::Clock, supervised};
use nix::unistd::{Uid, User};
use tokio::time::sleep;

use super::{AuditClient, AuditEntry};
use crate::{atomic_file::MODE_PRIVATE, clock::SystemClock};

/// The size at which the file replaces its predecessor, `.1`: about 150,000 lines.
const FILE_BYTES_MAX: u64 = 32 << 20;
/// The pause after a write. The lines that arrive meanwhile are written together, and do not wake the thread.
const PAUSE: Duration = Duration::from_millis(10);
/// The delay until the number of lost lines is written after a failure, if no call brings a line sooner.
const RETRY_DELAY: Duration = Duration::from_secs(2);

/// The most lines in one write.
const LINES_MAX: usize = 1024;

pub(super) struct AuditWriter {
    path: PathBuf,
    bytes_max: u64,
    /// All lost lines, and how many of them the file mentions.
    lost: Arc<AtomicU64>,
    reported: u64,
    retry: Option<SpawnHandle>,
    /// The user of the last line, with its name.
    last_user: Option<(u32, Option<String>)>,
    has_failed: bool,
    waiting: Vec<AuditEntry>,
}

supervised!(AuditWriter, mailbox = 8192);

#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct WriteEntry(pub(super) AuditEntry);

/// Its reply follows all earlier lines.
#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct FlushAudit;

impl AuditWriter {
    pub(super) fn new(path: PathBuf, lost: Arc<AtomicU64>) -> Self {
        Self {
            path,
            bytes_max: FILE_BYTES_MAX,
            lost,
            reported: 0,
            retry: None,
            last_user: None,
            has_failed: false,
            waiting: Vec::new(),
        }
    }

    fn user_name(&mut self, uid: u32) -> Option<String> {
        self.last_user.take_if(|(known, _)| *known != uid);
        let look_up =
            || (uid, User::from_uid(Uid::from_raw(uid)).ok().flatten().map(|user| user.name));
        self.last_user.get_or_insert_with(look_up).1.clone()
    }

    /// Writes the waiting entries.
    fn write(&mut self) {
        let mut entries = std::mem::take(&mut self.waiting);
        let (calls, lost) =
            (entries.len() as u64, self.lost.load(Ordering::Relaxed) - self.reported);
        if entries.is_empty() && self.has_failed {
            entries.push(AuditEntry {
                time: SystemClock.now().to_string(),
                client: AuditClient { from: "swarmd".to_owned(), ..Default::default() },
                call: "Audit/Resume".to_owned(),
                outcome: "OK".to_owned(),
                ..Default::default()
            });
        }
        let Some(first) = entries.first_mut() else { return };
        first.lost = (lost > 0).then_some(lost);
        let line = |entry: &mut AuditEntry| {
            entry.user = entry.client.process.and_then(|process| self.user_name(process.uid));
            serde_json::to_string(entry).expect("it has only texts and numbers") + "\n"
        };
        let lines: String = entries.iter_mut().map(line).collect();
        let written = self.append(&lines);
        if let Err(error) = &written {
            self.lost.fetch_add(calls, Ordering::Relaxed);
            // A line whenever the number has doubled.
            if !self.has_failed || (lost + calls).checked_ilog2() != lost.checked_ilog2() {
                let lost = lost + calls;
                tracing::error!(path = %self.path.display(), %error, lost, "audit log not written");
            }
        } else {
            self.reported += lost;
        }
        self.has_failed = written.is_err();
    }

    /// The file is opened for each write, so other programs can move it away.
    fn append(&self, lines: &str) -> io::Result<()> {
        let open = || {
            OpenOptions::new()
                .read(true)
                .append(true)
                .create(true)
                .mode(MODE_PRIVATE)
                .open(&self.path)
        };
        let mut file = open()?;
        let (length, mut last) = (file.metadata()?.len(), [b'\n']);
        if length + lines.len() as u64 > self.bytes_max {
            fs::rename(&self.path, self.path.with_added_extension("1"))?;
            file = open()?;
        } else if length > 0 {
            file.read_exact_at(&mut last, length - 1)?;
        }
        // A power failure may have cut the last line.
        if last != [b'\n'] {
            file.write_all(b"\n")?;
        }
        // A full disk takes a part of the lines.
        let whole = file.metadata()?.len();
        file.write_all(lines.as_bytes()).inspect_err(|_| drop(file.set_len(whole)))
    }
}

impl Actor for AuditWriter {
    type Context = Context<Self>;
}

impl Handler<WriteEntry> for AuditWriter {
    type Result = ();

    fn handle(&mut self, WriteEntry(entry): WriteEntry, ctx: &mut Self::Context) {
        self.waiting.push(entry);
        match self.waiting.len() {
            // It is handled once the mailbox is empty.
            1 => ctx.notify(FlushAudit),
            LINES_MAX => self.write(),
            _ => {}
        }
    }
}

impl Handler<FlushAudit> for AuditWriter {
    type Result = ();

    fn handle(&mut self, _: FlushAudit, ctx: &mut Self::Context) {
        if !self.waiting.is_empty() || self.has_failed {
            self.write();
            if let Some(earlier) = self.retry.take() {
                ctx.cancel_future(earlier);
            }
            self.retry = self
                .has_failed
                .then(|| ctx.run_later(RETRY_DELAY, |_, ctx| ctx.notify(FlushAudit)));
            ctx.wait(wrap_future(sleep(PAUSE)));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write(writer: &mut AuditWriter, call: &str) {
        writer.waiting.push(AuditEntry { call: call.to_owned(), ..AuditEntry::default() });
        writer.write();
    }

    #[test]
    fn two_files_of_limited_size_keep_the_last_lines() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("audit.log");
        let mut writer =
            AuditWriter { bytes_max: 1000, ..AuditWriter::new(path.clone(), Arc::default()) };
        (0..100).for_each(|number| write(&mut writer, &format!("call\n{number}")));
        let files =
            [path.with_added_extension("1"), path].map(|it| fs::read_to_string(it).unwrap());
        assert!(files.iter().all(|text| text.len() <= 1000) && files[0].len() > 900);
        assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 2);
        let lines = files.concat();
        for (line, number) in lines.lines().rev().zip((0..100).rev()) {
            let line: serde_json::Value = serde_json::from_str(line).unwrap();
            assert_eq!(line["call"], format!("call\n{number}"));
        }
    }

    #[test]
    fn next_line_counts_those_that_were_not_written_and_begins_after_a_cut_one() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("later/audit.log");
        let mut writer = AuditWriter::new(path.clone(), Arc::default());
        (0..2).for_each(|_| write(&mut writer, "lost"));
        fs::create_dir(folder.path().join("later")).unwrap();
        fs::write(&path, "{\"ti").unwrap();
        write(&mut writer, "kept");
        let line = r#"{"time":"","from":"","call":"kept","outcome":"","lost":2}"#;
        assert_eq!(fs::read_to_string(path).unwrap(), format!("{{\"ti\n{line}\n"));
    }
}
