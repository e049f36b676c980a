//! The ports and networks of containers.

use std::{
    io::{self, Read, Write},
    net::{TcpStream, UdpSocket},
};

use serde_json::json;

use super::{await_containers, await_end, await_task, beside, clear, create, start_worker};
use crate::{
    daemon::{Daemon, eventually},
    docker_engine::{Engine, IMAGE},
    network,
    swarm::Swarm,
};

/// A web server that shows the host name of its container.
const SERVER: [&str; 6] = ["httpd", "-f", "-p", "80", "-h", "/etc"];

/// Waits until a port in the network of an engine leads to the server with this host name.
#[track_caller]
fn await_server(engine: &Engine, port: u64, hostname: &str) {
    let ask = || -> io::Result<String> {
        let mut stream = TcpStream::connect(format!("127.0.0.1:{port}"))?;
        stream.write_all(b"GET /hostname HTTP/1.0\r\n\r\n")?;
        let mut answer = String::new();
        stream.read_to_string(&mut answer)?;
        Ok(answer)
    };
    eventually(&format!("{hostname} at port {port}"), || {
        let answer = network::within(&engine.network(), ask).map_err(|error| error.to_string())?;
        if answer.trim_end().ends_with(hostname) { Ok(()) } else { Err(answer) }
    });
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn containers_of_nodes_that_share_an_engine_get_their_ports_and_networks() {
    let engine = Engine::isolated();
    let swarm = Swarm::on(vec![beside(&engine, "node-1")]);
    let _worker = swarm.worker(beside(&engine, "node-2"));
    let manager = &swarm.managers[0];
    check_tcp_ports(manager, &engine);
    check_udp_port(manager, &engine);
    check_local_networks(manager, &engine);
    for network in ["host", "bridge"] {
        let service = format!("in-{network}");
        create(manager, &format!("--name {service} --network {network}"), &[IMAGE]);
        let found = engine.inspect(&await_containers(manager, &engine, &service, 1)[0]);
        assert_eq!(found["HostConfig"]["NetworkMode"], network);
    }
    engine.docker("network create taken");
    manager.swarmctl("network create --name taken --driver bridge");
    create(manager, "--name intruder --restart-condition none --network taken", &[IMAGE]);
    await_end(manager, "intruder", "REJECTED", "the engine has another network named taken");
    clear(manager, &engine);
    assert_eq!(engine.docker("network ls --filter type=custom --format {{.Name}}"), "taken");
}

fn check_tcp_ports(manager: &Daemon, engine: &Engine) {
    create(
        manager,
        "--name web --hostname hello --stop-signal SIGKILL \
         --publish published=8080,target=80,mode=host --publish target=80,mode=host",
        &[&[IMAGE][..], &SERVER].concat(),
    );
    await_containers(manager, engine, "web", 1);
    let status = &await_task(manager, "web", "RUNNING")["status"];
    let ports = status["port_status"]["ports"].as_array().expect("a list");
    assert!(ports.iter().all(|port| port["target_port"] == 80), "{status}");
    let published = ports.iter().filter_map(|port| port["published_port"].as_u64());
    let published: Vec<_> = published.collect();
    assert!(published.contains(&8080), "{status}");
    assert!(published.iter().any(|port| *port != 8080), "the engine chooses one: {status}");
    for port in published {
        await_server(engine, port, "hello");
    }
}

fn check_udp_port(manager: &Daemon, engine: &Engine) {
    let flags = "--name dns --publish published=5353,target=53,protocol=udp,mode=host";
    create(manager, flags, &[IMAGE]);
    let name = &await_containers(manager, engine, "dns", 1)[0];
    let status = &await_task(manager, "dns", "RUNNING")["status"];
    assert_eq!(status["port_status"]["ports"][0]["protocol"], "UDP", "{status}");
    eventually("a datagram in the container", || {
        let send = || UdpSocket::bind("127.0.0.1:0")?.send_to(b"hello", "127.0.0.1:5353");
        network::within(&engine.network(), send).map_err(|error| error.to_string())?;
        // Its second number counts the datagrams for ports at which nothing listens.
        let counters = engine.try_shell(name, "cat /proc/net/snmp")?;
        let line = counters.lines().rfind(|line| line.starts_with("Udp: "));
        let count = line.and_then(|line| line.split(' ').nth(2));
        if count.is_some_and(|count| count != "0") { Ok(()) } else { Err(counters) }
    });
}

/// Checks the settings of networks, and the names and addresses of containers in them.
fn check_local_networks(manager: &Daemon, engine: &Engine) {
    manager.swarmctl(
        "network create --name front --driver bridge --opts com.docker.network.driver.mtu=1400 \
         --subnet 10.99.0.0/24 --gateway 10.99.0.254 --ip-range 10.99.0.128/26 --label team=a",
    );
    manager.swarmctl("network create --name back --driver bridge --internal");
    // Both nodes create the network at the same time, which can cost a task.
    let flags = "--name client --replicas 2 --replicas-max-per-node 1 --restart-delay 1s";
    create(manager, &format!("{flags} --network back"), &[IMAGE]);
    let clients = await_containers(manager, engine, "client", 2);
    create(
        manager,
        "--name db --hostname hello --stop-signal SIGKILL \
         --network name=front,ip=10.99.0.7 --network name=back,alias=store",
        &[&[IMAGE][..], &SERVER].concat(),
    );
    let db = &await_containers(manager, engine, "db", 1)[0];
    for client in clients {
        for host in ["db", "store"] {
            let fetch = format!("wget -q -O - http://{host}/hostname");
            assert_eq!(eventually(&fetch, || engine.try_shell(&client, &fetch)), "hello");
        }
    }
    let joined = &engine.inspect(db)["NetworkSettings"]["Networks"];
    assert_eq!(joined["front"]["IPAddress"], "10.99.0.7", "{joined}");
    let front = engine.inspect("front");
    let addresses = json!([{ "Subnet": "10.99.0.0/24", "IPRange": "10.99.0.128/26", "Gateway": "10.99.0.254" }]);
    assert_eq!(front["IPAM"]["Config"], addresses);
    assert_eq!(front["Options"]["com.docker.network.driver.mtu"], "1400");
    assert_eq!(front["Labels"]["team"], "a");
    assert_eq!(engine.inspect("back")["Internal"], true);

    // The task history keeps a container in the earlier network of this name.
    manager.swarmctl("service update db --network back");
    await_task(manager, "db", "SHUTDOWN");
    manager.swarmctl("network remove front");
    manager.swarmctl("network create --name front --driver bridge --label team=b");
    let node = engine.inspect(db)["Config"]["Labels"]["com.docker.swarm.node.id"].take();
    let node = node.as_str().expect("a label");
    create(manager, &format!("--name next --network front --constraint node.id=={node}"), &[IMAGE]);
    await_containers(manager, engine, "next", 1);
    assert_eq!(engine.inspect("front")["Labels"]["team"], "b");
}

/// An engine leads this cluster, so that the networks and services are those that Docker creates.
#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs a Docker Engine: --features tests/engine")]
fn containers_join_the_networks_of_a_single_node() {
    let (leader, engine) = (Engine::isolated(), Engine::isolated());
    leader.found();
    let _worker = start_worker(&leader, &engine);
    let create = |flags: &str, arguments: &str| {
        leader.docker(&format!(
            "service create --detach --no-resolve-image --constraint node.hostname==w1 \
             --restart-condition none --stop-signal SIGKILL {flags} {IMAGE} {arguments}"
        ));
    };
    let container = |service: &str| {
        eventually(&format!("{service}: a container"), || {
            let names = engine.running(service)?;
            let listed = || leader.try_docker(&format!("service ps --no-trunc {service}"));
            names.first().cloned().ok_or_else(|| format!("{:?}", listed()))
        })
    };
    leader.docker("network create --scope swarm --driver bridge near");
    create("--name db --hostname hello --network name=near,alias=store", &SERVER.join(" "));
    create("--name client --network near", "");
    container("db");
    let client = container("client");
    for host in ["db", "store"] {
        let fetch = format!("wget -q -O - http://{host}/hostname");
        let answer = eventually(&fetch, || engine.try_shell(&client, &fetch));
        assert_eq!(answer, "hello");
    }
    for network in ["host", "bridge"] {
        create(&format!("--name in-{network} --network {network}"), "");
        let found = engine.inspect(&container(&format!("in-{network}")));
        assert_eq!(found["HostConfig"]["NetworkMode"], network);
    }
    let interfaces = engine.shell(&container("in-host"), "cat /proc/net/dev");
    assert!(interfaces.contains("docker0"), "{interfaces}");

    // The second task finds the network of the first one, although it has no labels.
    engine.docker("network create --config-only --subnet 10.98.0.0/24 settings");
    leader.docker("network create --config-only settings");
    leader.docker("network create --scope swarm --driver bridge --config-from settings copy");
    for service in ["first", "second"] {
        create(&format!("--name {service} --network copy"), "");
        let joined = &engine.inspect(&container(service))["NetworkSettings"]["Networks"];
        assert_eq!(joined["copy"]["Gateway"], "10.98.0.1", "{joined}");
    }

    leader.docker("network create --driver overlay far");
    create("--name spread --network far", "");
    // The node does not claim to have the driver of networks that span nodes.
    eventually("a task that finds no node", || {
        let error = leader.try_docker("service ps spread --no-trunc --format {{.Error}}")?;
        if error.contains("missing plugin on 1 node") { Ok(()) } else { Err(error) }
    });
    leader.docker("service rm db client in-host in-bridge first second spread");
    engine.await_clean();
}
