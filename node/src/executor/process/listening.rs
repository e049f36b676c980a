//! Finds out whether a task listens on its own port or on a fixed one, without connecting to it.

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};

use actors::ingress::logic::task_ports::{TaskListener, TaskPort};
use procfs::{
    net::{TcpState, tcp, tcp6},
    process::{FDTarget, Process, all_processes},
};

/// Returns the published ports for which a task listens, each with its listener. `main` is the
/// task's main process, which leads a session. Blocks.
pub(super) fn find_listeners(ports: &[TaskPort], main: i32) -> Vec<(u16, TaskListener)> {
    let sockets = [tcp(), tcp6()].into_iter().flatten().flatten();
    let sockets: Vec<_> = sockets.filter(|socket| socket.state == TcpState::Listen).collect();
    let listener = |port: &TaskPort| {
        if sockets.iter().any(|socket| Some(socket.local_address.port()) == port.own) {
            return Some((port.published, TaskListener::OwnPort));
        }
        // Any program of the machine may have these ports, and must not become reachable.
        let with_port = |number| sockets.iter().filter(move |it| it.local_address.port() == number);
        let mut fixed = with_port(port.target).chain(with_port(port.published));
        let socket = fixed.find(|socket| has_socket(main, socket.inode))?;
        Some((port.published, TaskListener::Fixed(reachable(socket.local_address))))
    };
    ports.iter().filter_map(listener).collect()
}

/// Whether a process of a session has a socket open.
fn has_socket(session: i32, inode: u64) -> bool {
    let is_member = |process: &Process| process.stat().is_ok_and(|stat| stat.session == session);
    let members = all_processes().into_iter().flatten().flatten().filter(is_member);
    let mut files = members.filter_map(|process| process.fd().ok()).flatten().flatten();
    files.any(|file| matches!(file.target, FDTarget::Socket(open) if open == inode))
}

/// Returns the address at which this machine reaches one of its listeners.
fn reachable(listener: SocketAddr) -> SocketAddr {
    match (listener.ip().is_unspecified(), listener.is_ipv4()) {
        (true, true) => (Ipv4Addr::LOCALHOST, listener.port()).into(),
        (true, false) => (Ipv6Addr::LOCALHOST, listener.port()).into(),
        (false, _) => listener,
    }
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    #[test]
    fn target_port_counts_only_if_the_task_has_the_socket() {
        let socket = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = socket.local_addr().unwrap();
        let session = Process::myself().unwrap().stat().unwrap().session;
        let port = |target, own| TaskPort {
            published: 80,
            target,
            variable: String::new(),
            own,
            listener: TaskListener::Unknown,
        };
        let ignoring = [port(address.port(), None)];
        assert_eq!(find_listeners(&ignoring, session), [(80, TaskListener::Fixed(address))]);
        assert_eq!(find_listeners(&ignoring, i32::MAX), []);
        let published = [TaskPort { published: address.port(), ..port(0, None) }];
        let expected = [(address.port(), TaskListener::Fixed(address))];
        assert_eq!(find_listeners(&published, session), expected);
        let following = [port(0, Some(address.port()))];
        assert_eq!(find_listeners(&following, session), [(80, TaskListener::OwnPort)]);
    }
}
