//! What a companion calls in its own process.
//!
//! Its standard input is the listening Unix socket, its standard output refers to the file of that
//! socket, and its standard error is the file for its last words: the text that the daemon logs
//! when the companion has ended.

use std::{
    env, fs, io,
    os::{fd::AsFd, unix::net::UnixListener},
    panic,
};

use nix::{
    sys::{
        resource::{Resource, setrlimit},
        stat::fstat,
    },
    unistd::setsid,
};

use super::{CompanionNames, last_words};

/// The kernel's limit for the standard error, which also holds for writes that bypass this module.
/// A companion writes no other file.
pub(super) const FILE_BYTES_MAX: u64 = 1 << 20;

/// Returns whether this process has been started as the companion with these names.
pub fn is_requested(names: CompanionNames) -> bool {
    env::args_os().next().is_some_and(|name| name == names.process)
}

/// Turns this process into a companion, lets `serve` answer daemons on its socket, and exits. An
/// error or a panic becomes its last words.
pub fn run(names: CompanionNames, serve: impl FnOnce(UnixListener) -> io::Result<()>) -> ! {
    // Signals for the daemon's terminal must not reach the companion.
    setsid().ok();
    // Lists of processes would show the name `exe`, because the daemon starts `/proc/self/exe`.
    fs::write("/proc/self/comm", names.process).ok();

    setrlimit(Resource::RLIMIT_FSIZE, FILE_BYTES_MAX, FILE_BYTES_MAX).ok();
    panic::set_hook(Box::new(|panic| last_words::write_line(&panic.to_string())));

    let socket = io::stdin().as_fd().try_clone_to_owned().map(UnixListener::from);
    match socket.and_then(serve) {
        Ok(()) => std::process::exit(0),
        Err(error) => fail(&error),
    }
}

/// Ends the companion from any thread, with `error` as its last words.
pub fn fail(error: &io::Error) -> ! {
    last_words::write_line(&error.to_string());
    std::process::exit(1)
}

/// Returns whether the socket of this companion still has a path, which means that the companion is
/// in service. The socket loses the path when a daemon replaces or stops the companion, or deletes
/// the folder.
pub fn is_current() -> io::Result<bool> {
    Ok(fstat(io::stdout())?.st_nlink > 0)
}
