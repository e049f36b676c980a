//! Which pieces the folder of kept logs has, and which of them give way. All of its calls block.

use std::{
    collections::BTreeMap,
    fs::{self, DirBuilder},
    io,
    os::unix::fs::DirBuilderExt,
    path::{Path, PathBuf},
};

use actors_agent::agent::traits::LogLine;
use node_os::{
    atomic_file::{MODE_PRIVATE, write_atomic},
    free_space::check_beside_log,
};
use prost::Message;
use prost_types::Timestamp;
use protocol::{
    objects::unix_nanos,
    swarm::{DiscardLogsRequest, KeptLogSelector, LogOrigin},
};

use super::files::{self, LogGap, LogNotes, PieceHead};

const NOTES_FILE: &str = "notes";

const DAY_SECONDS: i64 = 24 * 60 * 60;

/// How long the output of a removed task is kept.
const KEPT_SECONDS: i64 = 7 * DAY_SECONDS;

/// How many gaps are remembered. Those that are the longest ago go first.
const GAPS_MAX: usize = 2000;

/// The least space that a piece counts for, which limits the number of files.
pub(super) const PIECE_BYTES_MIN: u64 = 64 << 10;

/// The time of its last line, the ID of its task, and its number. The first piece of a project goes first.
type PieceKey = (i64, String, u32);

struct Piece {
    head: PieceHead,
    counted_bytes: u64,
}

#[derive(Default)]
struct ProjectLogs {
    pieces: BTreeMap<PieceKey, Piece>,
    counted_bytes: u64,
}

/// The folder, and what is in it. Times are seconds since 1970.
pub(super) struct LogStore {
    folder: PathBuf,
    bytes_max: u64,
    /// The services outside projects share the empty name.
    projects: BTreeMap<String, ProjectLogs>,
    notes: LogNotes,
    /// The notes as their file has them.
    saved_notes: LogNotes,
}

impl LogStore {
    /// Reads the heads of all pieces, and deletes the files that a crash has left without one.
    pub(super) fn open(folder: PathBuf, bytes_max: u64) -> Self {
        let notes = files::read_notes(&folder.join(NOTES_FILE));
        let entries = fs::read_dir(&folder).into_iter().flatten().flatten();
        let mut store = Self {
            folder,
            bytes_max,
            projects: BTreeMap::new(),
            saved_notes: notes.clone(),
            notes,
        };

        for entry in entries.filter(|entry| entry.file_name() != NOTES_FILE) {
            match (files::read_head(&entry.path()), entry.metadata()) {
                (Ok(head), Ok(file)) if entry.file_name() == *head.file_name() => {
                    store.list(head, file.len());
                }
                _ => drop(fs::remove_file(entry.path())),
            }
        }
        store
    }

    fn list(&mut self, head: PieceHead, bytes: u64) {
        let project = self.projects.entry(head.origin.project.clone()).or_default();
        let key = (head.last_line_at.seconds, head.origin.task_id.clone(), head.number);
        let counted_bytes = bytes.max(PIECE_BYTES_MIN);

        project.counted_bytes += counted_bytes;
        project.pieces.insert(key, Piece { head, counted_bytes });
    }

    /// Stores a piece, or notes a gap in its place. The first piece of a task replaces those of an interrupted attempt.
    pub(super) fn add(&mut self, head: PieceHead, lines: Vec<LogLine>) {
        let origin = &head.origin;
        if self.notes.discarded_services.contains_key(&origin.service_id) {
            return;
        }
        if head.number == 0 {
            self.delete_where(&origin.project, |other| other.origin.task_id == origin.task_id);
        }

        let content = head.encode_with(lines);
        match self.write_piece(&head, &content) {
            Ok(()) => self.list(head, content.len() as u64),
            Err(error) => {
                tracing::warn!(task_id = origin.task_id, %error, "log of a removed task not kept");
                self.add_gap(origin, head.last_line_at);
            }
        }

        self.make_room();
        self.save_notes();
    }

    fn write_piece(&self, head: &PieceHead, content: &[u8]) -> io::Result<()> {
        if check_beside_log(&self.folder, content.len() as u64).is_err() {
            return Err(io::ErrorKind::StorageFull.into());
        }
        write_file(&self.folder, &head.file_name(), content)
    }

    /// Deletes the oldest pieces of the project that has the most, so that no project displaces the logs of a smaller one.
    fn make_room(&mut self) {
        while self.projects.values().map(|logs| logs.counted_bytes).sum::<u64>() > self.bytes_max {
            let largest = self.projects.values_mut().max_by_key(|logs| logs.counted_bytes);
            let Some(logs) = largest else { return };
            let Some((_, oldest)) = logs.pieces.pop_first() else { return };

            logs.counted_bytes -= oldest.counted_bytes;
            fs::remove_file(self.path_of(&oldest.head)).ok();
            self.add_gap(&oldest.head.origin, oldest.head.last_line_at);
        }
    }

    /// Deletes some pieces of a project. Returns their heads, each with the outcome for its file.
    fn delete_where(
        &mut self,
        project: &str,
        is_doomed: impl Fn(&PieceHead) -> bool,
    ) -> Vec<(PieceHead, io::Result<()>)> {
        let Some(logs) = self.projects.get_mut(project) else { return Vec::new() };
        let mut deleted = Vec::new();

        for (_, piece) in logs.pieces.extract_if(.., |_, piece| is_doomed(&piece.head)) {
            logs.counted_bytes -= piece.counted_bytes;
            let outcome = fs::remove_file(self.folder.join(piece.head.file_name()));
            deleted.push((piece.head, outcome));
        }
        deleted
    }

    /// Deletes what is older than seven days.
    pub(super) fn expire(&mut self, now: i64) {
        let is_old = |kept_at: i64| now - kept_at > KEPT_SECONDS;

        for project in Vec::from_iter(self.projects.keys().cloned()) {
            for (head, _) in self.delete_where(&project, |head| is_old(head.kept_at)) {
                self.add_gap(&head.origin, head.last_line_at);
            }
        }
        self.projects.retain(|_, logs| !logs.pieces.is_empty());
        self.notes.discarded_services.retain(|_, discarded_at| !is_old(*discarded_at));
        self.save_notes();
    }

    /// Deletes all of a project. The user knows of that, so it leaves no gap.
    pub(super) fn discard(&mut self, request: DiscardLogsRequest, now: i64) -> io::Result<()> {
        let DiscardLogsRequest { project, service_ids } = request;
        let deleted = self.delete_where(&project, |_| true);

        self.notes.gaps.retain(|gap| gap.project != project);
        self.notes.discarded_services.extend(service_ids.into_iter().map(|id| (id, now)));
        self.save_notes();

        let mut errors = deleted.into_iter().filter_map(|(_, outcome)| outcome.err());
        errors.find(|error| error.kind() != io::ErrorKind::NotFound).map_or(Ok(()), Err)
    }

    /// Notes that lines of a task up to some time may be gone.
    pub(super) fn note_gap(&mut self, origin: &LogOrigin, until: Timestamp) {
        if !self.notes.discarded_services.contains_key(&origin.service_id) {
            self.add_gap(origin, until);
            self.save_notes();
        }
    }

    fn add_gap(&mut self, origin: &LogOrigin, until: Timestamp) {
        let gaps = &mut self.notes.gaps;
        let is_same = |gap: &&mut LogGap| {
            gap.project == origin.project && gap.service_name == origin.service_name
        };

        match gaps.iter_mut().find(is_same) {
            Some(gap) => gap.until = std::cmp::max_by_key(gap.until, until, unix_nanos),
            None => {
                let LogOrigin { project, service_name, .. } = origin.clone();
                gaps.push(LogGap { project, service_name, until });
            }
        }

        if gaps.len() > GAPS_MAX {
            gaps.sort_by_key(|gap| unix_nanos(&gap.until));
            gaps.remove(0);
        }
    }

    /// On a full disk, the notes stay in memory until the next change.
    fn save_notes(&mut self) {
        if self.notes != self.saved_notes
            && write_file(&self.folder, NOTES_FILE, &self.notes.encode_to_vec()).is_ok()
        {
            self.saved_notes.clone_from(&self.notes);
        }
    }

    pub(super) fn gaps(&self, selector: &KeptLogSelector) -> Vec<LogGap> {
        let is_selected = |gap: &&LogGap| selector.selects_service(&gap.project, &gap.service_name);

        self.notes.gaps.iter().filter(is_selected).cloned().collect()
    }

    /// Returns the selected pieces of each task in their order. The task with the oldest line comes first.
    pub(super) fn tasks(&self, selector: &KeptLogSelector) -> Vec<Vec<PieceHead>> {
        let pieces = self.projects.values().flat_map(|logs| logs.pieces.values());
        let mut by_task = BTreeMap::<&str, Vec<PieceHead>>::new();
        for Piece { head, .. } in pieces.filter(|piece| selector.selects(&piece.head.origin)) {
            by_task.entry(&head.origin.task_id).or_default().push(head.clone());
        }

        let mut tasks = Vec::from_iter(by_task.into_values());
        for pieces in &mut tasks {
            pieces.sort_by_key(|head| head.number);
        }
        tasks.sort_by_key(|pieces| unix_nanos(&pieces[0].first_line_at));
        tasks
    }

    fn path_of(&self, head: &PieceHead) -> PathBuf {
        self.folder.join(head.file_name())
    }
}

fn write_file(folder: &Path, name: &str, content: &[u8]) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(folder)?;

    write_atomic(folder, name, content, MODE_PRIVATE)
}
