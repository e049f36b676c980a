//! The actor that appends to the audit log and limits its size. Lines that cannot be written are
//! counted, and the next written line has that count.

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
/// The delay until the number of lost lines is written after a failure, if no call brings a line
/// sooner.
const RETRY_DELAY: Duration = Duration::from_secs(2);

/// The most lines in one write.
const LINES_MAX: usize = 1024;

pub(super) struct AuditWriter {
    path: PathBuf,
    bytes_max: u64,
    /// How many lines were lost since the start of the process.
    lost: Arc<AtomicU64>,
    /// How many of the lost lines the file mentions.
    reported: u64,
    /// The timer for the next attempt after a failed write.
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

    /// Writes the waiting entries. The first entry says how many lines were lost before it, so that
    /// a reader of the file sees the gap.
    fn write(&mut self) {
        let mut entries = std::mem::take(&mut self.waiting);
        let call_count = entries.len() as u64;
        // A retry without new calls needs an entry of its own to carry the number of lost lines.
        if entries.is_empty() && self.has_failed {
            entries.push(resume_entry());
        }

        let Some(first) = entries.first_mut() else { return };
        let unreported = self.lost.load(Ordering::Relaxed) - self.reported;
        first.lost = (unreported > 0).then_some(unreported);

        let lines: String = entries.into_iter().map(|entry| self.format_line(entry)).collect();
        match self.append(&lines) {
            Ok(()) => {
                self.reported += unreported;
                self.has_failed = false;
            }
            Err(error) => self.record_failure(&error, unreported, call_count),
        }
    }

    /// Returns an entry as a line of JSON, with the name of its local user.
    fn format_line(&mut self, mut entry: AuditEntry) -> String {
        entry.user = entry.client.process.and_then(|process| self.user_name(process.uid));
        serde_json::to_string(&entry).expect("it has only texts and numbers") + "\n"
    }

    /// Counts the lines of a failed write as lost. It logs the first failure, and then only when
    /// the loss has doubled, so that a full disk does not flood the daemon's log.
    fn record_failure(&mut self, error: &io::Error, lost_before: u64, newly_lost: u64) {
        self.lost.fetch_add(newly_lost, Ordering::Relaxed);

        let lost = lost_before + newly_lost;
        let has_doubled = lost.checked_ilog2() != lost_before.checked_ilog2();
        if !self.has_failed || has_doubled {
            tracing::error!(path = %self.path.display(), %error, lost, "audit log not written");
        }
        self.has_failed = true;
    }

    /// Appends all of the lines or none, to a new file if the present one is full.
    fn append(&self, lines: &str) -> io::Result<()> {
        let mut file = self.open()?;
        let length = file.metadata()?.len();
        if length + lines.len() as u64 > self.bytes_max {
            fs::rename(&self.path, self.path.with_added_extension("1"))?;
            file = self.open()?;
        } else {
            end_last_line(&mut file, length)?;
        }

        let length_before = file.metadata()?.len();
        let written = file.write_all(lines.as_bytes());
        if written.is_err() {
            // A full disk may have taken a part of the lines.
            file.set_len(length_before).ok();
        }
        written
    }

    /// Opens the file for appending. Each write opens it again, so that other programs can move it
    /// away.
    fn open(&self) -> io::Result<fs::File> {
        OpenOptions::new().read(true).append(true).create(true).mode(MODE_PRIVATE).open(&self.path)
    }

    /// Keeps one retry scheduled while writes fail, so that the number of lost lines reaches the
    /// file even if no further API call is audited.
    fn schedule_retry(&mut self, ctx: &mut Context<Self>) {
        if let Some(earlier) = self.retry.take() {
            ctx.cancel_future(earlier);
        }
        if self.has_failed {
            self.retry = Some(ctx.run_later(RETRY_DELAY, |_, ctx| ctx.notify(FlushAudit)));
        }
    }
}

/// Returns the entry that carries the number of lost lines when no call brings an entry.
fn resume_entry() -> AuditEntry {
    AuditEntry {
        time: SystemClock.now().to_string(),
        client: AuditClient { from: "swarmd".to_owned(), ..Default::default() },
        call: "Audit/Resume".to_owned(),
        outcome: "OK".to_owned(),
        ..Default::default()
    }
}

/// Adds a newline to a file of `length` bytes if a power failure has cut its last line.
fn end_last_line(file: &mut fs::File, length: u64) -> io::Result<()> {
    if length == 0 {
        return Ok(());
    }

    let mut last_byte = [0];
    file.read_exact_at(&mut last_byte, length - 1)?;
    if last_byte != *b"\n" {
        file.write_all(b"\n")?;
    }
    Ok(())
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

    /// Writes the waiting entries, or the number of lost lines after a failure, and then pauses, so
    /// that the next lines share one write.
    fn handle(&mut self, _: FlushAudit, ctx: &mut Self::Context) {
        if !self.waiting.is_empty() || self.has_failed {
            self.write();
            self.schedule_retry(ctx);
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
