//! The certificate of a wildcard from Pebble, which asks the nodes through Unbound, a recursive resolver. The nodes are the
//! machines 0 and 1. The resolver and the authority are on the machine `CLIENT`.

use std::{
    fs,
    net::UdpSocket,
    path::Path,
    process::{Child, Command, Stdio},
    thread,
};

use hickory_proto::rr::RecordType;
use nix::sched::{CloneFlags, unshare};
use tempfile::TempDir;

use super::{CLIENT, clients::look_up, https::Pebble};
use crate::{
    checks::require,
    daemon::{Daemon, Place, eventually},
    http_routes::https_get_with_headers,
    network::{Network, within},
    swarm::Swarm,
    volume_data::assert_has,
    volumes::await_output,
};

const CHALLENGE_NAME: &str = "_acme-challenge.example.com.";

/// A manager and a worker, which order their certificates from Pebble.
struct Site {
    worker: Daemon,
    swarm: Swarm,
    folder: TempDir,
    network: Network,
}

impl Site {
    fn start() -> Self {
        let network = Network::of(CLIENT + 1);
        let folder = TempDir::new().unwrap();
        let place = |machine| Place {
            address: format!("{}:0", network.host(machine)),
            network: Some(network.file(machine)),
            metrics: true,
            ..Place::here(&format!("h{machine}"))
        };

        let swarm =
            with_resolver(&network.host(CLIENT), folder.path(), || Swarm::on(vec![place(0)]));
        let worker = swarm.worker(place(1));
        Pebble::write_config(&network, folder.path());
        swarm.managers[0].swarmctl(&format!(
            "cluster update default --acme https://{}:14000/dir --acme-ca {}/own.crt",
            network.host(CLIENT),
            folder.path().display()
        ));

        Self { worker, swarm, folder, network }
    }

    fn manager(&self) -> &Daemon {
        &self.swarm.managers[0]
    }

    /// A redirect needs no task.
    fn add_route(&self, service: &str, host: &str) {
        self.manager().swarmctl(&format!("service create --name {service} --replicas 0 --http host={host},redirect=example.org image"));
    }

    /// Waits until the first node's sockets on UDP port 53 are these.
    #[track_caller]
    fn await_sockets(&self, expected: &[&str]) {
        eventually("the sockets", || {
            let listing = self.network.run(0, "ss -Hlun sport = :53");
            let addresses =
                Vec::from_iter(listing.lines().filter_map(|line| line.split_whitespace().nth(3)));
            require(addresses == expected, &listing)
        });
    }

    /// Returns the certificate that the first node serves for a host, once the root is its authority.
    #[track_caller]
    fn trusted_certificate(&self, host: &str, root: &str) -> Vec<u8> {
        let get = || https_get_with_headers(&self.network.host(0), 443, host, root, "");

        eventually("a trusted certificate", || within(&self.network.file(CLIENT), get)).certificate
    }
}

/// Runs a closure whose child processes find this name server in `/etc/resolv.conf`.
fn with_resolver<T: Send>(address: &str, folder: &Path, start: impl FnOnce() -> T + Send) -> T {
    let file = folder.join("resolv.conf");
    fs::write(&file, format!("nameserver {address}\n")).unwrap();
    let mount = |arguments: &[&str]| {
        assert!(Command::new("mount").args(arguments).status().unwrap().success())
    };

    let in_own_namespace = || {
        unshare(CloneFlags::CLONE_NEWNS).expect("the test runs as root");
        mount(&["--make-rslave", "/"]);
        mount(&["--bind", file.to_str().unwrap(), "/etc/resolv.conf"]);
        start()
    };
    thread::scope(|scope| scope.spawn(in_own_namespace).join().unwrap())
}

/// A resolver that has the zone `example.com` in place of the internet, and follows its delegations.
struct Unbound(Child);

impl Unbound {
    fn start(site: &Site, records: &str) -> Self {
        let folder = site.folder.path();
        let zone = format!(
            "$TTL 60\n@ SOA ns mail 1 60 60 60 60\n@ NS ns\nns A 10.77.0.99\n* A 10.77.0.1\n{records}"
        );
        fs::write(folder.join("zone"), format!("$ORIGIN example.com.\n{zone}")).unwrap();
        let config = "server:\n interface: 0.0.0.0\n access-control: 0.0.0.0/0 allow\n username: ''\n chroot: ''\n directory: .\n \
                      pidfile: ''\n use-syslog: no\n module-config: iterator\n use-caps-for-id: yes\n do-ip6: no\n\
                      auth-zone:\n name: example.com\n zonefile: zone\n for-downstream: no\n";
        fs::write(folder.join("unbound.conf"), config).unwrap();

        let mut command = Command::new("/usr/sbin/unbound");
        command.args(["-d", "-c", "unbound.conf"]).current_dir(folder).stderr(Stdio::null());
        let resolver = Self(
            within(&site.network.file(CLIENT), || command.spawn()).expect("unbound is installed"),
        );
        eventually("a resolver", || {
            require(!site.network.run(CLIENT, "ss -Hltn sport = :53").is_empty(), "no socket")
        });
        resolver
    }
}

impl Drop for Unbound {
    fn drop(&mut self) {
        if self.0.kill().is_ok() {
            self.0.wait().ok();
        }
    }
}

#[test]
#[cfg_attr(
    not(feature = "engine"),
    ignore = "needs root and Debian's packages: --features tests/engine"
)]
fn wildcard_gets_its_certificate_with_the_printed_records() {
    let mut site = Site::start();
    let renew = |site: &Site| site.manager().swarmctl("http renew *.example.com");

    // No authority runs yet, so asking it would give another error.
    let resolver = Unbound::start(&site, "");
    site.add_route("all", "*.example.com");
    await_output(
        site.manager(),
        "http ls",
        "_acme-challenge.example.com is not delegated to this cluster",
    );
    let listing = site.manager().swarmctl("http ls");
    let (_, records) = listing.split_once("addresses of the nodes:\n").expect(&listing);
    let records = records.replace("  ", "");
    assert_has(&records, "swarm-ns.example.com. A 10.77.0.2\n");
    drop(resolver);

    let resolver = Unbound::start(&site, &records);
    let firewall = |action| {
        (0..2).for_each(|node| {
            drop(
                site.network
                    .run(node, &format!("iptables {action} INPUT -p udp --dport 53 -j DROP")),
            )
        })
    };
    firewall("-I");
    renew(&site);
    await_output(site.manager(), "http ls", "open UDP and TCP port 53");
    firewall("-D");
    drop(resolver);

    let _resolver = Unbound::start(&site, &records);
    let _pebble = Pebble::with_resolver(&site.network, site.folder.path(), "127.0.0.1:53");
    let root = Pebble::root(&site.network);
    renew(&site);
    let first = site.trusted_certificate("any.example.com", &root);

    site.add_route("preview", "pr-17.example.com");
    await_output(site.manager(), "http ls preview", " acme ");
    assert_eq!(
        site.manager().swarmctl("http ls preview").lines().count(),
        3,
        "no problem, and no order"
    );
    assert_eq!(site.trusted_certificate("pr-17.example.com", &root), first);

    // Beside a process, the nodes listen only during the renewal.
    site.manager().swarmctl("service create --name any-port --replicas 0 host true");
    site.await_sockets(&[]);
    site.worker.kill();
    renew(&site);
    eventually("a renewal", || {
        require(
            site.trusted_certificate("pr-17.example.com", &root) != first,
            "the first certificate",
        )
    });
    site.await_sockets(&[]);
}

#[test]
#[cfg_attr(
    not(feature = "engine"),
    ignore = "needs root and Debian's packages: --features tests/engine"
)]
fn nodes_use_port_53_only_for_a_wildcard_and_give_it_to_others() {
    const OWN: &[&str] = &["10.77.0.1:53"];
    let site = Site::start();
    let _other_program = within(&site.network.file(1), || UdpSocket::bind("0.0.0.0:53")).unwrap();
    let ask = |name, is_tcp| {
        within(&site.network.file(CLIENT), || look_up("10.77.0.1", name, RecordType::TXT, is_tcp))
    };
    let _resolver = Unbound::start(&site, "");
    site.await_sockets(&[]);

    site.add_route("all", "*.example.com");
    site.await_sockets(OWN);
    for is_tcp in [false, true] {
        assert_has(&ask(CHALLENGE_NAME, is_tcp).concat(), "swarm-cluster=");
        assert_eq!(ask("example.org.", is_tcp), ["Refused"]);
    }
    await_output(site.manager(), "http ls", "on node h1: another program has 10.77.0.2:53");

    site.manager().swarmctl("service create --name dns --replicas 0 --publish 53:53/udp image");
    site.await_sockets(&[]);
    site.manager().swarmctl("http renew *.example.com");
    await_output(site.manager(), "http ls", "service dns publishes port 53");
    site.manager().swarmctl("service rm dns");
    site.await_sockets(OWN);

    site.manager().swarmctl("service create --name any-port --replicas 0 --network host image");
    site.await_sockets(&[]);
    site.manager().swarmctl("service rm any-port");
    site.await_sockets(OWN);

    site.manager().swarmctl("service rm all");
    site.await_sockets(&[]);
}
