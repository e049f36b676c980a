//! Finds out whether tasks listen on their own ports or on fixed ones, without connecting to them.

use std::{
    cell::{LazyCell, RefCell},
    collections::BTreeMap,
    fs,
    net::{Ipv4Addr, Ipv6Addr, SocketAddr},
    rc::Rc,
    time::Duration,
};

use actors_agent::published_ports::task_ports::{TaskListener, TaskPort};
use nix::unistd::{Pid, getsid};
use node_os::listening_sockets;
use procfs::process::{FDTarget, Process};
use tokio::{
    sync::OnceCell,
    time::{Instant, sleep_until},
};

/// The ports of one task whose listeners are unknown.
#[derive(Clone, Debug)]
pub(super) struct ListenerQuery {
    /// The task's main process, which leads a session.
    pub(super) main: i32,
    pub(super) ports: Vec<TaskPort>,
}

/// The keys of the ports for which a task listens, each with its listener.
pub(super) type FoundListeners = Vec<(u32, TaskListener)>;

/// The queries that one probe answers.
#[derive(Debug, Default)]
struct QueryBatch {
    queries: RefCell<Vec<ListenerQuery>>,
    answers: OnceCell<Vec<FoundListeners>>,
}

/// Lets all tasks share their probes. Each one makes the kernel walk its whole table of connections.
#[derive(Debug)]
pub(super) struct ListenerProbes {
    epoch: Instant,
    batches: RefCell<BTreeMap<Instant, Rc<QueryBatch>>>,
}

impl ListenerProbes {
    pub(super) fn new() -> Self {
        Self { epoch: Instant::now(), batches: RefCell::default() }
    }

    /// Answers a query at the next multiple of `interval`. One of the callers that wait for that moment
    /// runs its `probe` for all of them.
    pub(super) async fn ask(
        &self,
        query: ListenerQuery,
        interval: Duration,
        probe: impl AsyncFnOnce(Vec<ListenerQuery>) -> Vec<FoundListeners>,
    ) -> FoundListeners {
        let now = Instant::now();
        let elapsed =
            Duration::from_nanos_u128((now - self.epoch).as_nanos() % interval.as_nanos());
        let due = now + (interval - elapsed);
        self.batches.borrow_mut().retain(|due, _| *due > now);
        let batch = self.batches.borrow_mut().entry(due).or_default().clone();
        let position = batch.queries.borrow().len();
        batch.queries.borrow_mut().push(query);
        sleep_until(due).await;
        let answers = batch.answers.get_or_init(|| probe(batch.queries.borrow().clone())).await;
        answers.get(position).cloned().unwrap_or_default()
    }
}

/// Answers each query. Blocks.
pub(super) fn find_listeners(queries: &[ListenerQuery]) -> Vec<FoundListeners> {
    let mut sockets = BTreeMap::<_, Vec<_>>::new();
    for socket in listening_sockets::of_this_process().unwrap_or_default() {
        sockets.entry(socket.local_address.port()).or_default().push(socket);
    }
    let sessions = LazyCell::new(processes_by_session);
    let listener = |main: i32, port: &TaskPort| {
        if port.own.is_some_and(|own| sockets.contains_key(&own)) {
            return Some((port.key(), TaskListener::OwnPort));
        }
        // Any program of the machine may have these ports, and must not become reachable.
        let open = LazyCell::new(|| open_sockets(sessions.get(&main).map_or(&[], Vec::as_slice)));
        let fixed = [port.target, port.published].map(|number| sockets.get(&number));
        let socket = fixed.into_iter().flatten().flatten().find(|it| open.contains(&it.inode))?;
        Some((port.key(), TaskListener::Fixed(reachable(socket.local_address))))
    };
    let answer = |ListenerQuery { main, ports }: &ListenerQuery| {
        ports.iter().filter_map(|port| listener(*main, port)).collect()
    };
    queries.iter().map(answer).collect()
}

fn processes_by_session() -> BTreeMap<i32, Vec<i32>> {
    let mut sessions = BTreeMap::<_, Vec<_>>::new();
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    for pid in entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok()) {
        if let Ok(session) = getsid(Some(Pid::from_raw(pid))) {
            sessions.entry(session.as_raw()).or_default().push(pid);
        }
    }
    sessions
}

/// Returns the inodes of the sockets that these processes have open.
fn open_sockets(processes: &[i32]) -> Vec<u64> {
    let files = processes.iter().filter_map(|pid| Process::new(*pid).ok()?.fd().ok());
    let inode = |target| if let FDTarget::Socket(inode) = target { Some(inode) } else { None };
    files.flatten().flatten().filter_map(|file| inode(file.target)).collect()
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
    use std::{cell::Cell, net::TcpListener};

    use futures_util::future::join_all;
    use tokio::time::sleep;

    use super::*;

    #[test]
    fn target_port_counts_only_if_the_task_has_the_socket() {
        let socket = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = socket.local_addr().unwrap();
        let session = getsid(None).unwrap().as_raw();
        let query = |main, published, target, own| {
            let (variable, listener) = (String::new(), TaskListener::Unknown);
            ListenerQuery {
                main,
                ports: vec![TaskPort { published, target, variable, own, listener }],
            }
        };
        let found = find_listeners(&[
            query(session, 80, address.port(), None),
            query(i32::MAX, 80, address.port(), None),
            query(session, address.port(), 0, None),
            query(session, 80, 0, Some(address.port())),
        ]);
        let fixed = TaskListener::Fixed(address);
        let own = TaskListener::OwnPort;
        assert_eq!(
            found,
            [vec![(80, fixed)], vec![], vec![(address.port().into(), fixed)], vec![(80, own)]]
        );
    }

    #[tokio::test(start_paused = true)]
    async fn tasks_that_never_listen_share_one_probe_in_each_interval() {
        let (probes, count) = (ListenerProbes::new(), Cell::new(0));
        let answer = |main: i32| vec![(u32::try_from(main).unwrap(), TaskListener::Unknown)];
        let task = async |main: i32| {
            sleep(Duration::from_millis(17) * main.unsigned_abs()).await;
            for _ in 0..10 {
                let probe = async |queries: Vec<ListenerQuery>| {
                    count.set(count.get() + 1);
                    sleep(Duration::from_millis(15)).await;
                    queries.iter().map(|query| answer(query.main)).collect()
                };
                let query = ListenerQuery { main, ports: Vec::new() };
                assert_eq!(probes.ask(query, Duration::from_secs(2), probe).await, answer(main));
            }
        };
        join_all((0..100).map(task)).await;
        assert_eq!(count.get(), 10);
    }
}
