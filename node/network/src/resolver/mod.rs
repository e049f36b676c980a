//! The resolver: one process for each machine, which answers on port 53 of every router. It outlives the
//! daemon, and reads the state that the daemon has applied. It also relays the IPv6 clients of
//! published ports, whose connections must outlive the daemon too.

pub(crate) mod control;
mod ipv6_relay;
mod loaded;
mod lookup;
mod message;
mod server;
mod shared_port;
mod shares;
mod upstream;

use std::{
    collections::BTreeMap,
    fs::File,
    io,
    os::{
        fd::AsRawFd,
        unix::{fs::MetadataExt, net},
    },
    path::Path,
    process,
    rc::Rc,
    time::Duration,
};

use ipnet::Ipv4Net;
use node_os::companion::{self, OWN_PROGRAM, program_identity};
use prost::Message;
use tokio::{
    io::AsyncWriteExt,
    net::{UnixListener, UnixStream},
    runtime::Builder,
    task::{JoinSet, LocalSet},
    time::{sleep, timeout},
};

use self::{
    control::{RESOLVER, ResolverStatus},
    ipv6_relay::Ipv6Relay,
    server::NameServer,
};
pub use self::{
    lookup::text_records,
    upstream::{read_frame, write_frame},
};
use crate::{kernel::namespace, logic::router::gateways, machine::Machine};

/// How often the resolver looks whether another one has replaced it.
const WATCH_INTERVAL: Duration = Duration::from_secs(1);

/// How long a replaced resolver waits for a moment without open questions and connections.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(10);
const HANDOVER_POLL_INTERVAL: Duration = Duration::from_millis(1);

/// Returns whether this process has been started as the resolver.
pub fn requested() -> bool {
    companion::process::is_requested(RESOLVER)
}

/// Runs the resolver to its end. It may be called only if [`requested`] returned true.
pub fn main() -> ! {
    companion::process::run(RESOLVER, |socket| {
        let runtime = Builder::new_current_thread().enable_all().build()?;
        LocalSet::new().block_on(&runtime, run(socket))
    })
}

/// A router in which the resolver listens. The open file lets the next daemon find its namespace.
struct ServedRouter {
    namespace: File,
    gateways: Vec<Ipv4Net>,
    /// They end only by a panic. Then the router gets new ones.
    listeners: JoinSet<()>,
}

/// Applies the state of the machine whenever a daemon connects, and replies with the status. Ends
/// when the resolver is replaced, or the machine has no state any more.
async fn run(socket: net::UnixListener) -> io::Result<()> {
    socket.set_nonblocking(true)?;
    let socket = UnixListener::from_std(socket)?;

    let machine = Machine::current();
    let server = Rc::new(NameServer::new(machine.clone()));
    let mut routers = BTreeMap::new();
    let mut relay = Ipv6Relay::default();

    while companion::process::is_current()? {
        let Ok(Ok((mut daemon, _))) = timeout(WATCH_INTERVAL, socket.accept()).await else {
            continue;
        };

        let mut status = listen(&server, &machine, &daemon, &mut routers);
        status.port_problems = relay.listen(&server.ipv6_ports());
        timeout(WATCH_INTERVAL, daemon.write_all(&status.encode_to_vec())).await.ok();

        if !machine.state_file().exists() {
            return Ok(());
        }
    }

    timeout(HANDOVER_TIMEOUT, hand_over(&server, &mut relay)).await.ok();
    Ok(())
}

/// Frees the IPv6 ports for the next resolver, and waits until an exit would interrupt no client.
async fn hand_over(server: &NameServer, relay: &mut Ipv6Relay) {
    relay.listen(&[]);

    while server.is_busy() || relay.is_busy() {
        sleep(HANDOVER_POLL_INTERVAL).await;
    }
}

/// Listens in exactly the routers of the machine.
fn listen(
    server: &Rc<NameServer>,
    machine: &Machine,
    daemon: &UnixStream,
    routers: &mut BTreeMap<u32, ServedRouter>,
) -> ResolverStatus {
    let program = program_identity(OWN_PROGRAM);
    let mut status = ResolverStatus { program, ..ResolverStatus::default() };
    // The daemon may have a mount namespace of its own.
    let pid = daemon.peer_cred().ok().and_then(|peer| peer.pid()).filter(|pid| *pid != 0);
    let root = pid.map(|pid| format!("/proc/{pid}/root")).unwrap_or_default();
    let inode = |file: &File| file.metadata().map(|it| it.ino()).ok();
    let mut before = std::mem::take(routers);
    for settings in server.settings() {
        let id = settings.vxlan_id;
        let gateways = if settings.ingress { Vec::new() } else { gateways(&settings) };
        let found =
            namespace::open(Path::new(&format!("{root}{}", machine.namespace(id).display())));
        let known = before.remove(&id).take_if(|known| {
            known.gateways == gateways
                && known.listeners.try_join_next().is_none()
                && found.as_ref().is_none_or(|it| inode(it) == inode(&known.namespace))
        });
        let router = known.map_or_else(
            || {
                let namespace = found.ok_or(io::ErrorKind::NotFound)?;
                let listeners = server.listen(&namespace, id, &gateways)?;
                io::Result::Ok(ServedRouter { namespace, gateways, listeners })
            },
            Ok,
        );
        match router {
            Ok(router) => {
                let path = format!("/proc/{}/fd/{}", process::id(), router.namespace.as_raw_fd());
                status.namespaces.insert(id, path);
                routers.insert(id, router);
            }
            Err(error) => {
                drop(status.errors.insert(id, format!("the resolver cannot listen: {error}")))
            }
        }
    }
    status
}
