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

/// Returns standard output for data that is useless in part, such as an archive. Unlike with `to_stdout`, a
/// closed pipe is an error.
pub(crate) fn whole() -> impl Write + Send {
    io::stdout()
}

/// Returns standard error as the output of another program, so that its progress stays out of our results.
pub(crate) fn for_program() -> std::process::Stdio {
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
