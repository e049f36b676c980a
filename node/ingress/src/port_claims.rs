//! Keeps the daemons of a machine from giving the same port to two tasks.
//!
//! The kernel knows of a port only once its task listens. Until then, a daemon claims it with a lock on the byte of that
//! number in the file of the network namespace. Every user can open that file, all claims need one descriptor, and they
//! end with the daemon.

use std::fs::File;

use nix::{
    fcntl::{FcntlArg, fcntl},
    libc::{F_RDLCK, F_UNLCK, F_WRLCK, SEEK_SET, c_int, c_short, flock},
};

const NETWORK_NAMESPACE: &str = "/proc/thread-self/ns/net";

/// The claims of one daemon. Without `/proc` or such locks, every claim succeeds.
pub(super) struct PortClaims(Option<File>);

impl PortClaims {
    pub(super) fn open() -> Self {
        Self(File::open(NETWORK_NAMESPACE).ok())
    }

    /// Claims a port, and returns false if another daemon has claimed it. The file allows only shared locks, so the
    /// other claim is looked for afterwards. Of two daemons that claim a port at once, at least one gives way.
    pub(super) fn try_claim(&self, port: u16) -> bool {
        self.hold(port);

        let is_taken = self.has_other_claim(port);
        if is_taken {
            self.release(port);
        }
        !is_taken
    }

    /// Claims a port that a task already has, whatever other daemons do.
    pub(super) fn hold(&self, port: u16) {
        self.set_lock(port, F_RDLCK);
    }

    pub(super) fn release(&self, port: u16) {
        self.set_lock(port, F_UNLCK);
    }

    fn set_lock(&self, port: u16, kind: c_int) {
        if let Some(file) = &self.0 {
            fcntl(file, FcntlArg::F_OFD_SETLK(&lock_of(port, kind))).ok();
        }
    }

    fn has_other_claim(&self, port: u16) -> bool {
        let Some(file) = &self.0 else { return false };

        // The kernel overwrites the lock with the one that would prevent it, if there is any.
        let mut lock = lock_of(port, F_WRLCK);
        let is_answered = fcntl(file, FcntlArg::F_OFD_GETLK(&mut lock)).is_ok();
        is_answered && c_int::from(lock.l_type) != F_UNLCK
    }
}

fn lock_of(port: u16, kind: c_int) -> flock {
    flock {
        l_type: kind as c_short,
        l_whence: SEEK_SET as c_short,
        l_start: port.into(),
        l_len: 1,
        l_pid: 0,
    }
}
