//! The memory and open files of this process.

use std::fs;

use procfs::process::Process;

/// The resources of this process. A value that the system does not report is `None`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct ProcessMetrics {
    /// The memory that is not swapped out.
    pub(super) resident_bytes: Option<u64>,
    /// The number of open files and sockets.
    pub(super) open_files: Option<u64>,
}

impl ProcessMetrics {
    /// Reads the current values.
    pub(super) fn read() -> Self {
        let memory = Process::myself().and_then(|process| process.statm()).ok();
        // The folder itself is open while it is read.
        let open = fs::read_dir("/proc/self/fd").ok().map(|files| files.count().saturating_sub(1));
        Self {
            resident_bytes: memory.map(|memory| memory.resident * procfs::page_size()),
            open_files: open.map(|open| open as u64),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn this_process_has_memory_and_files() {
        let before = ProcessMetrics::read();
        assert!(before.resident_bytes > Some(1 << 20), "{before:?}");
        assert!(before.open_files >= Some(3), "{before:?}");
    }
}
