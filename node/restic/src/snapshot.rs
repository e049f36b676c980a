//! Makes and restores one snapshot, whichever way restic has to its repository.

use std::{
    fs::{self, DirBuilder},
    os::unix::fs::DirBuilderExt,
    path::{Component, Path, PathBuf},
};

use serde::{Deserialize, de::DeserializeOwned};
use time::{OffsetDateTime, format_description::well_known::Rfc3339};

use crate::{
    error::Error,
    process::{Finished, Launch},
    programs::Programs,
};

/// The exit code of `restic backup` for a snapshot that lacks files.
const EXIT_INCOMPLETE: i32 = 3;

/// A snapshot that restic has stored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Snapshot {
    /// Its full ID.
    pub id: String,
    pub file_count: u64,
    /// The sum of the lengths of its files.
    pub bytes: u64,
    /// Why it lacks files; `None` if it is complete.
    pub defect: Option<String>,
}

/// The last line of `restic backup --json`.
#[derive(Deserialize)]
struct Summary {
    snapshot_id: String,
    total_files_processed: u64,
    total_bytes_processed: u64,
}

/// An element of `restic snapshots --json`.
#[derive(Deserialize)]
pub(crate) struct ListedSnapshot {
    pub(crate) id: String,
    time: String,
    #[serde(default)]
    pub(crate) paths: Vec<String>,
    #[serde(default)]
    pub(crate) tags: Vec<String>,
}

impl ListedSnapshot {
    /// Returns its time in milliseconds since 1970.
    pub(crate) fn taken_at(&self) -> i64 {
        milliseconds(&self.time)
    }
}

/// Returns a time of restic or rclone in milliseconds since 1970; 0 if it cannot be read.
pub(crate) fn milliseconds(text: &str) -> i64 {
    let time = OffsetDateTime::parse(text, &Rfc3339);
    time.map_or(0, |time| time.unix_timestamp() * 1000 + i64::from(time.millisecond()))
}

/// A line of `restic ls --json`.
#[derive(Deserialize)]
pub(crate) struct ListedEntry {
    pub(crate) path: String,
    #[serde(rename = "type")]
    pub(crate) kind: String,
    #[serde(default)]
    pub(crate) size: u64,
}

/// Returns the lines of an output that have this form.
pub(crate) fn json_lines<T: DeserializeOwned>(output: &[u8]) -> impl Iterator<Item = T> {
    output.split(|byte| *byte == b'\n').filter_map(|line| serde_json::from_slice(line).ok())
}

/// Whether a text is the full ID of a snapshot, or of another file in a repository.
pub(crate) fn is_id(text: &str) -> bool {
    text.len() == 64 && text.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'))
}

/// IDs come from other nodes, and become arguments.
pub(crate) fn check_id(id: &str) -> Result<(), Error> {
    if is_id(id) { Ok(()) } else { Err(Error::Other(format!("{id:?} is no ID of a snapshot"))) }
}

/// Adds the command `backup`. Without a parent, restic reads all files, and trusts no snapshot that it happens to find.
pub(crate) fn add_backup(launch: &mut Launch, parent_id: Option<&str>) -> Result<(), Error> {
    launch.command.args(["backup", "--json"]);

    match parent_id {
        Some(id) => {
            check_id(id)?;
            launch.command.args(["--parent", id])
        }
        None => launch.command.arg("--force"),
    };
    Ok(())
}

impl Snapshot {
    /// Reads the result of `restic backup --json`.
    pub(crate) fn of(finished: &Finished, programs: &Programs) -> Result<Self, Error> {
        let is_incomplete = finished.status.code() == Some(EXIT_INCOMPLETE);
        if !finished.status.success() && !is_incomplete {
            return Err(finished.failure());
        }

        let summary = json_lines::<Summary>(&finished.output).last();
        let summary = summary.ok_or_else(Error::unreadable_output)?;
        let id = full_id(&summary.snapshot_id, &programs.cache());

        let transcript = &finished.transcript;
        let named_file = transcript.failed_file.clone().or_else(|| transcript.vanished.clone());
        let defect = named_file.or_else(|| is_incomplete.then(|| finished.failure().to_string()));
        // This is all that restic says about a missing argument.
        let skipped = transcript.complaint.clone().filter(|text| text.ends_with(", skipping"));

        Ok(Self {
            id: id.ok_or_else(Error::unreadable_output)?,
            file_count: summary.total_files_processed,
            bytes: summary.total_bytes_processed,
            defect: defect.or(skipped),
        })
    }
}

/// restic 0.14 prints only the start of an ID. Its cache has each snapshot that it has written, under the full ID.
fn full_id(printed: &str, cache: &Path) -> Option<String> {
    if is_id(printed) {
        return Some(printed.to_owned());
    }

    let subfolder = Path::new("snapshots").join(printed.get(..2)?);
    let repositories = fs::read_dir(cache).ok()?.flatten();
    let folders = repositories.filter_map(|entry| fs::read_dir(entry.path().join(&subfolder)).ok());
    let mut names =
        folders.flatten().flatten().filter_map(|file| file.file_name().into_string().ok());

    names.find(|name| name.starts_with(printed) && is_id(name))
}

/// Restores one folder of a snapshot below `target`, which must not exist. Returns where that folder is.
///
/// restic restores it with its whole path, which keeps the owner and the mode of the folder itself.
pub(crate) async fn restore_folder(
    programs: &Programs,
    mut launch: Launch,
    snapshot_id: &str,
    path: &str,
    target: &Path,
) -> Result<PathBuf, Error> {
    check_id(snapshot_id)?;
    let lacks_folder = || Error::Other(format!("the snapshot has no folder {path:?}"));
    let inner = Path::new(path).strip_prefix("/").map_err(|_| lacks_folder())?;
    if !inner.components().all(|part| matches!(part, Component::Normal(_))) {
        return Err(lacks_folder());
    }

    // A folder on the path may be one that everybody can write to.
    let created = DirBuilder::new().mode(0o700).create(target);
    let target = created
        .and_then(|()| target.canonicalize())
        .map_err(|error| Error::of_file(target, &error))?;

    launch.command.args(["restore", "--no-lock", snapshot_id, "--target"]).arg(&target);
    launch.command.arg(format!("--include={}", literal_pattern(path)));
    let keeps_holes = !programs.restic_version().await?.starts_with("restic 0.14.");
    if keeps_holes {
        launch.command.arg("--sparse");
    }
    launch.run().await?.flawless()?;

    // A link on the path could lead to any folder of this machine.
    let folder = target.join(inner);
    let is_real = folder.canonicalize().is_ok_and(|real| real == folder) && folder.is_dir();
    if is_real { Ok(folder) } else { Err(lacks_folder()) }
}

/// Returns the pattern of restic that matches only this path.
fn literal_pattern(path: &str) -> String {
    let mut pattern = String::new();

    for character in path.chars() {
        if matches!(character, '*' | '?' | '[' | ']' | '\\') {
            pattern.push('\\');
        }
        pattern.push(character);
    }
    pattern
}
