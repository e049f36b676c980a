//! The TCP sockets that listen in the network namespace of a process.

use std::{
    fs::File,
    io::{self, BufRead, BufReader},
};

use procfs::{
    FromBufReadSI, current_system_info,
    net::{TcpNetEntries, TcpNetEntry},
};

/// The state of a listening socket in `/proc/net/tcp`.
const LISTEN: &str = "0A";

/// Returns the listeners in the namespace of this process. Blocks.
pub fn of_this_process() -> io::Result<Vec<TcpNetEntry>> {
    read_tables("/proc/net")
}

/// Returns the listeners in the namespace of another process. Blocks.
pub fn of_process(pid: i32) -> io::Result<Vec<TcpNetEntry>> {
    read_tables(&format!("/proc/{pid}/net"))
}

fn read_tables(folder: &str) -> io::Result<Vec<TcpNetEntry>> {
    let mut sockets = read_table(&format!("{folder}/tcp"))?;
    // A kernel without IPv6 lacks the second table.
    sockets.extend(read_table(&format!("{folder}/tcp6")).unwrap_or_default());
    Ok(sockets)
}

/// Reads the listeners of a table. They come first, so the connections of a busy machine are not read.
fn read_table(path: &str) -> io::Result<Vec<TcpNetEntry>> {
    let mut lines = BufReader::new(File::open(path)?).lines().map_while(Result::ok);
    let header = lines.next();
    let listeners = lines.take_while(|line| line.split_whitespace().nth(3) == Some(LISTEN));
    let table = Vec::from_iter(header.into_iter().chain(listeners)).join("\n");

    let entries = TcpNetEntries::from_buf_read(table.as_bytes(), current_system_info());
    Ok(entries.map_err(io::Error::other)?.0)
}

#[cfg(test)]
mod tests {
    use std::{net::TcpListener, process};

    use super::*;

    #[test]
    fn socket_of_a_process_is_found() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();

        let sockets = of_process(process::id().try_into().unwrap()).unwrap();

        assert!(sockets.iter().any(|socket| socket.local_address == address));
    }
}
