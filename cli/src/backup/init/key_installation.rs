//! Adds a line to the `authorized_keys` of an account, in one session of `sftp`, because the account may have no shell.
//!
//! `ssh-copy-id -s` would do that too, but it replaces the file even after it has failed to read it, and older releases lack it.

use std::{fs, io, path::Path, process::Stdio};

use swarm_client::{error::reason, ssh::describe_failure};
use tokio::{
    io::{AsyncBufReadExt, AsyncWriteExt, BufReader},
    process::{Child, Command},
};

const REMOTE_FILE: &str = ".ssh/authorized_keys";
const LOCAL_COPY: &str = "authorized_keys";

/// `sftp` repeats each command before it runs that, so this one marks the end of the earlier ones.
const LAST_QUERY: &str = "lpwd";

/// Runs a call of `sftp` that reads commands from standard input in `folder`. An error is the cause, for people.
pub(super) async fn append(mut sftp: Command, folder: &Path, line: &str) -> Result<(), String> {
    sftp.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
    let mut child = sftp.spawn().map_err(|error| format!("cannot run sftp: {}", reason(&error)))?;

    let sent = send_commands(&mut child, &folder.join(LOCAL_COPY), line).await;
    let output = child.wait_with_output().await.map_err(|error| reason(&error))?;

    if !output.status.success() {
        return Err(describe_failure(&output.stderr));
    }
    sent.map_err(|error| format!("cannot change {REMOTE_FILE}: {}", reason(&error)))
}

async fn send_commands(child: &mut Child, local_copy: &Path, line: &str) -> io::Result<()> {
    let mut commands = child.stdin.take().expect("it is a pipe");
    let mut answers = BufReader::new(child.stdout.as_mut().expect("it is a pipe")).lines();

    // A failure ends the session, unless its command begins with a dash.
    let queries =
        format!("-mkdir .ssh\nls -1a .ssh\n-get {REMOTE_FILE} {LOCAL_COPY}\n{LAST_QUERY}\n");
    commands.write_all(queries.as_bytes()).await?;

    let mut exists = false;
    loop {
        let answer = answers.next_line().await?.ok_or(io::ErrorKind::UnexpectedEof)?;
        if answer == format!("sftp> {LAST_QUERY}") {
            break;
        }
        exists |= answer == REMOTE_FILE;
    }

    let present = if exists || local_copy.exists() { Some(fs::read(local_copy)?) } else { None };
    let Some(content) = with_line(present.as_deref().unwrap_or_default(), line) else {
        return Ok(());
    };
    fs::write(local_copy, content)?;

    // `reput` sends only what the remote file lacks, so no fault can cost the user a key.
    let upload = match present {
        Some(_) => format!("reput {LOCAL_COPY} {REMOTE_FILE}\n"),
        None => {
            format!("put {LOCAL_COPY} {REMOTE_FILE}\n-chmod 700 .ssh\n-chmod 600 {REMOTE_FILE}\n")
        }
    };
    commands.write_all(upload.as_bytes()).await
}

/// Returns the content with a further line, or `None` if it has that line.
fn with_line(content: &[u8], line: &str) -> Option<Vec<u8>> {
    if String::from_utf8_lossy(content).lines().any(|present| present == line) {
        return None;
    }

    let separator = if content.is_empty() || content.ends_with(b"\n") { "" } else { "\n" };
    Some([content, format!("{separator}{line}\n").as_bytes()].concat())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_gets_a_line_of_its_own_once() {
        assert_eq!(with_line(b"", "new").unwrap(), b"new\n");
        assert_eq!(with_line(b"old", "new").unwrap(), b"old\nnew\n");
        assert_eq!(with_line(b"old\nnew\n", "new"), None);
    }
}
