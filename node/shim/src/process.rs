//! Processes in `/proc`, and their identity, which distinguishes a process from a later one with the same
//! PID.

use std::{fs, io, os::fd::OwnedFd, process};

use procfs::FromRead;
use prost::Message;
use rustix::{
    io::Errno,
    process::{Pid, PidfdFlags, pidfd_open},
};

/// The identity of a process, which is unique even if its PID is reused.
#[derive(Clone, Eq, PartialEq, Message)]
pub struct ProcessIdentity {
    /// The PID.
    #[prost(int32, tag = "1")]
    pub pid: i32,
    /// When the process started, in clock ticks since the boot.
    #[prost(uint64, tag = "2")]
    pub start_ticks: u64,
    /// The boot ID of the machine at that time.
    #[prost(string, tag = "3")]
    pub boot_id: String,
}

impl ProcessIdentity {
    /// Returns the identity of this process.
    pub fn current() -> io::Result<Self> {
        let pid = i32::try_from(process::id()).map_err(io::Error::other)?;
        Self::of(pid)
    }

    /// Returns the identity of the process that has a PID now. It is only reliable while the caller keeps
    /// that process from being reaped.
    pub fn of(pid: i32) -> io::Result<Self> {
        let stat = Stat::of(pid)?;
        Ok(Self { pid, start_ticks: stat.start_ticks, boot_id: boot_id()? })
    }

    /// Returns whether the process is running, without a descriptor for it. If that cannot be read, the
    /// process counts as running.
    pub fn is_running(&self) -> bool {
        match Stat::of(self.pid) {
            Ok(stat) => stat.start_ticks == self.start_ticks && !stat.has_ended(),
            Err(error) => !is_gone(&error),
        }
    }

    /// Opens the process; none if it no longer exists. A process that has ended and was not reaped still
    /// exists, with the state `Z`.
    pub fn open(&self) -> io::Result<Option<(OwnedFd, Stat)>> {
        if self.boot_id != boot_id()? {
            return Ok(None);
        }
        let Some(fd) = open(self.pid)? else { return Ok(None) };
        // Read after opening: if the PID still belongs to the recorded process, the descriptor does, too.
        match Stat::of(self.pid) {
            Ok(stat) if stat.start_ticks == self.start_ticks => Ok(Some((fd, stat))),
            Ok(_) => Ok(None),
            Err(error) if is_gone(&error) => Ok(None),
            Err(error) => Err(error),
        }
    }
}

/// The state of a process in `/proc`.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Stat {
    /// The PID.
    pub pid: i32,
    /// One letter; `Z` and `X` are those of processes that have ended.
    pub state: char,
    /// The PID of the parent.
    pub parent: i32,
    /// The ID of the session, which is the PID of the process that created it.
    pub session: i32,
    /// When the process started, in clock ticks since the boot.
    pub start_ticks: u64,
}

impl Stat {
    /// Reads the state of one process.
    pub fn of(pid: i32) -> io::Result<Self> {
        // `procfs` would hide the error of the system, which tells whether the process has ended.
        Self::parse(&fs::read(format!("/proc/{pid}/stat"))?)
    }

    /// Returns whether the process has ended.
    pub fn has_ended(&self) -> bool {
        matches!(self.state, 'Z' | 'X')
    }

    /// Parses the line of `/proc/PID/stat`.
    fn parse(text: &[u8]) -> io::Result<Self> {
        let procfs::process::Stat { pid, state, ppid, session, starttime, .. } =
            FromRead::from_read(text).map_err(io::Error::other)?;
        Ok(Self { pid, state, parent: ppid, session, start_ticks: starttime })
    }
}

/// Opens the process that has a PID now; none if there is no such process.
pub fn open(pid: i32) -> io::Result<Option<OwnedFd>> {
    // `from_raw` must not be called with a negative number.
    let Some(pid) = Some(pid).filter(|pid| *pid > 0).and_then(Pid::from_raw) else {
        return Ok(None);
    };
    match pidfd_open(pid, PidfdFlags::empty()) {
        Ok(fd) => Ok(Some(fd)),
        Err(Errno::SRCH) => Ok(None),
        Err(error) => Err(error.into()),
    }
}

/// Returns all visible processes. Those that start or end meanwhile may be missing.
pub fn processes() -> io::Result<Vec<Stat>> {
    let mut found = Vec::new();
    for entry in fs::read_dir("/proc")? {
        if let Some(pid) = entry?.file_name().to_str().and_then(|name| name.parse().ok()) {
            found.extend(Stat::of(pid).ok());
        }
    }
    Ok(found)
}

/// Returns whether a process was started with this variable in its environment.
pub fn carries(pid: i32, variable: &str, value: &str) -> bool {
    let expected = format!("{variable}={value}");
    let environment = fs::read(format!("/proc/{pid}/environ")).unwrap_or_default();
    environment.split(|byte| *byte == 0).any(|entry| entry == expected.as_bytes())
}

/// Returns the boot ID, which changes with every boot.
pub fn boot_id() -> io::Result<String> {
    Ok(fs::read_to_string("/proc/sys/kernel/random/boot_id")?.trim().to_owned())
}

/// Whether the error means that the process has ended: both errors occur if it ends while its files are read.
fn is_gone(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::NotFound
        || error.raw_os_error() == Some(Errno::SRCH.raw_os_error())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_may_contain_anything() {
        let tail = "S 7 42 41 34816 42 4194304 1 2 3 4 5 6 7 8 20 0 1 0 987654".to_owned()
            + &" 0".repeat(30);
        for name in ["sleep", "a b", "x) R 1 1 1", "((", "\u{1F600}"] {
            let stat = Stat::parse(format!("42 ({name}) {tail}").as_bytes());
            let expected =
                Stat { pid: 42, state: 'S', parent: 7, session: 41, start_ticks: 987_654 };
            assert_eq!(stat.unwrap(), expected, "{name}");
        }
    }

    #[test]
    fn a_process_finds_itself_and_not_its_successor() {
        let myself = ProcessIdentity::current().unwrap();
        let (_, stat) = myself.open().unwrap().expect("this process exists");
        assert_eq!(stat.pid, myself.pid);
        let older = ProcessIdentity { start_ticks: myself.start_ticks - 1, ..myself.clone() };
        assert!(older.open().unwrap().is_none(), "another process had the number");
        let elsewhere = ProcessIdentity { boot_id: "another".into(), ..myself };
        assert!(elsewhere.open().unwrap().is_none(), "the machine was started again");
    }

    #[test]
    fn pids_without_a_process_are_not_opened() {
        for pid in [0, -1, i32::MIN, i32::MAX] {
            assert!(open(pid).unwrap().is_none(), "{pid}");
        }
    }
}
