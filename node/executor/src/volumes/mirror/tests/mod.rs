//! Mirrors of real folders, with real writers.

mod captures;
mod passes;
mod writers;

use std::{
    fs::{self, File},
    io::{BufRead, BufReader, Write},
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
};

use tempfile::TempDir;

use super::{
    effort::{Effort, Progress},
    fault::Fault,
    index::Index,
    pass::{DATA, Layout, PassReport, run_pass},
    room::Reserve,
    trust::{QuietInstant, Trust, has_reliable_times},
};

/// Runs a script in a folder, and returns its output.
fn shell(folder: &Path, script: &str) -> String {
    let output = Command::new("sh").args(["-ec", script]).current_dir(folder).output().unwrap();

    assert!(output.status.success(), "{script}: {output:?}");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// Returns all that an archive keeps of a folder, as tar sees it.
fn archive_of(folder: &Path) -> String {
    let tar = "tar --create --sort=name --format=posix --numeric-owner --xattrs --xattrs-include=* \
        --warning=no-file-ignored --pax-option=exthdr.name=%d/%f,delete=atime,delete=ctime .";
    shell(folder, &format!("set -f; {tar} | cksum; {tar} | tar --list -vv --full-time --xattrs"))
}

/// What restic compares to skip a file.
fn restic_stamp(file: &Path) -> [i64; 5] {
    let found = file.symlink_metadata().unwrap();
    [found.ino() as i64, found.mtime(), found.mtime_nsec(), found.ctime(), found.ctime_nsec()]
}

/// A source folder with its mirror.
struct Pair {
    top: TempDir,
    layout: Layout,
    index: Option<Index>,
}

impl Pair {
    /// Fills the source with a script.
    fn new(script: &str) -> Self {
        // `/tmp` is often a tmpfs, on which nothing is trusted.
        let top = TempDir::new_in("/var/tmp").unwrap();
        shell(top.path(), "mkdir -p source store/mirror");

        let layout = Layout { folder: Some(top.path().join("source")), ..Default::default() };
        let pair = Self { top, layout, index: None };
        pair.change(script);
        pair
    }

    fn source(&self) -> PathBuf {
        self.top.path().join("source")
    }

    fn copy(&self) -> PathBuf {
        self.top.path().join("store/mirror").join(DATA)
    }

    fn can_trust(&self) -> bool {
        has_reliable_times(&File::open(self.source()).unwrap())
    }

    /// Runs a script in the source, at a later time than all earlier changes have.
    fn change(&self, script: &str) {
        self.await_next_tick();
        shell(&self.source(), script);
    }

    fn await_next_tick(&self) {
        let clock = self.top.path().join("clock");
        let now = || {
            fs::remove_file(&clock).ok();
            File::create(&clock).unwrap().metadata().unwrap().modified().unwrap()
        };

        let began = now();
        while now() <= began {}
    }

    fn effort(&self) -> Effort {
        Effort::new(self.top.path().join("store"), Reserve::ForLog, Progress::default())
    }

    fn try_pass(
        &mut self,
        quiet: Option<QuietInstant>,
        effort: &Effort,
    ) -> Result<PassReport, Fault> {
        let mirror = effort.store.join("mirror");
        let earlier = self.index.take();
        let trust = Trust::new(quiet);

        let (index, report) = run_pass(&self.layout, &mirror, earlier.as_ref(), &trust, effort)?;
        self.index = Some(index);
        Ok(report)
    }

    /// Runs a pass for which all files are old enough to be trusted.
    fn pass(&mut self) -> PassReport {
        self.try_pass(Some(QuietInstant::after_a_tick()), &self.effort()).unwrap()
    }

    #[track_caller]
    fn assert_equal(&self) {
        assert_eq!(archive_of(&self.copy()), archive_of(&self.source()));
    }
}

impl Drop for Pair {
    fn drop(&mut self) {
        super::delete(self.top.path()).ok();
    }
}

/// A Python program that keeps its files open between the statements that it gets.
struct Program(Child);

impl Program {
    fn start(folder: &Path) -> Self {
        let script = "import mmap, os, sys\nfor line in sys.stdin: exec(line); print(flush=True)";
        let mut python = Command::new("python3");
        python.args(["-c", script]).current_dir(folder);

        Self(python.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap())
    }

    fn run(&mut self, statement: &str) {
        writeln!(self.0.stdin.as_mut().unwrap(), "{statement}").unwrap();

        let mut answer = String::new();
        BufReader::new(self.0.stdout.as_mut().unwrap()).read_line(&mut answer).unwrap();
        assert_eq!(answer, "\n", "{statement}");
    }
}

impl Drop for Program {
    fn drop(&mut self) {
        self.0.kill().ok();
        self.0.wait().ok();
    }
}
