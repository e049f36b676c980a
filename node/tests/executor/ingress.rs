//! Tasks with ports in ingress mode: their own ports, and their connections when they stop.

use std::net::Ipv4Addr;

use actors::supervision::{ActorRegistry, RestartBudget, Tree};
use node::ingress::{self, Ingress};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    task::LocalSet,
};

use super::*;

/// Replaces the daemon by one with a proxy.
fn restart(world: &World) -> Tree {
    let budget = RestartBudget { restarts: 0, window: Duration::from_secs(60) };
    let tree = Tree::root("test", budget, ActorRegistry::default(), |_| {});
    let ip = Ipv4Addr::LOCALHOST.into();
    let proxy = Ingress::start(&tree, ingress::Config { ip, relay_port: 0, open_files_max: 1024 });
    world.restart_with(|config| config.ingress = Some(proxy));
    tree
}

/// Connects to port 80 of a task as another node does. `None` if the relay refuses.
async fn connect(controller: &Rc<dyn Controller>, id: &str) -> Option<TcpStream> {
    let relay = controller.port_status().expect("a relay").relay;
    let mut stream = TcpStream::connect(relay).await.expect("it listens");
    let length = u8::try_from(id.len()).expect("it is short");
    let request = [&b"SWI1\0\x50"[..], &[length], id.as_bytes()].concat();
    stream.write_all(&request).await.expect("written");
    stream.read_u8().await.ok().map(|_| stream)
}

#[tokio::test]
async fn adopted_task_keeps_its_own_port_and_stops_after_its_connections() {
    let test = async {
        let world = World::new();
        let _first = restart(&world);
        let file = world.file("port");
        let mut task = world.task("a", &format!("echo $SWARM_PORT_WEB >{file:?}; exec sleep 300"));
        container(&mut task).stop_grace_period =
            Some(prost_types::Duration { seconds: 30, nanos: 0 });
        let port =
            wire::PortConfig { name: "web".into(), published_port: 80, ..Default::default() };
        task.endpoint = Some(wire::Endpoint { ports: vec![port], ..Default::default() });
        world.start(&task).await;
        let own = || fs::read_to_string(&file).ok()?.trim().parse::<u16>().ok();
        eventually("the task knows its port", || own().is_some()).await;
        // The test listens in place of the task.
        let address = (Ipv4Addr::LOCALHOST, own().expect("written"));
        let listener = TcpListener::bind(address).await.expect("the port is free");

        let _second = restart(&world);
        let controller = world.resolve(&task).expect("it can run here");
        assert_eq!(controller.start().await, Err(ExecutorError::AlreadyStarted));
        let client = connect(&controller, &task.id).await.expect("admitted");
        let server = listener.accept().await.expect("connected");
        assert!(timeout(Duration::from_millis(300), controller.shutdown()).await.is_err());
        assert!(connect(&controller, &task.id).await.is_none());
        assert!(lives(world.processes("a").1));
        drop((client, server));
        controller.shutdown().await.expect("stopped");
        assert_eq!(controller.port_status(), None);
        controller.remove().await.expect("removed");
    };
    LocalSet::new().run_until(test).await;
}
