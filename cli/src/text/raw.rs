//! Output that is not escaped: JSON, the bytes of tasks and payloads, and the frames of progress bars. A
//! tidy test lists the files that may use it.

use std::io::{self, BufWriter, StdoutLock, Write};
use swarm_client::Error;

/// Writes results to standard output while they are produced. Returns false if the reader has closed the
/// pipe, which is no error.
pub(crate) fn stream(
    results: impl FnOnce(&mut BufWriter<StdoutLock<'_>>) -> io::Result<()>,
) -> Result<bool, Error> {
    let mut output = BufWriter::new(io::stdout().lock());
    has_reader(results(&mut output).and_then(|()| output.flush()))
}

/// Writes bytes to standard output. Returns false if the reader has closed the pipe.
pub(crate) fn to_stdout(bytes: &[u8]) -> Result<bool, Error> {
    let mut output = io::stdout().lock();
    has_reader(output.write_all(bytes).and_then(|()| output.flush()))
}

/// Returns standard output for data that must arrive completely, such as an archive. A write to a closed pipe
/// fails, whereas `to_stdout` tolerates a closed pipe.
pub(crate) fn strict_output() -> impl Write + Send {
    io::stdout()
}

/// Returns swarmctl's standard error for use as the standard output of a child process, so that the child's
/// progress does not mix with the results that swarmctl prints.
pub(crate) fn stderr_for_child() -> std::process::Stdio {
    io::stderr().into()
}

/// Writes bytes to standard error. Returns false if the reader has closed the pipe.
pub(crate) fn to_stderr(bytes: &[u8]) -> Result<bool, Error> {
    has_reader(io::stderr().write_all(bytes))
}

fn has_reader(written: io::Result<()>) -> Result<bool, Error> {
    match written {
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(false),
        written => Ok(written.map(|()| true)?),
    }
}
