//! `swarmctl up` on three hosts, and the devices of containers.
//!
//! The project `shop` in `project.yml` has three services. `web` and `db.main` serve their own file
//! systems over HTTP. The build of their image writes the argument `WORD`, at first `one`, to the
//! file `/word`. The hosts are the machines `0..CLIENT`, and `CLIENT` is outside the cluster.

use std::{fs, net::UdpSocket, path::Path, process::Command, time::Duration};

use super::{CLIENT, Hosts, clients::get};
use crate::{
    daemon::{Daemon, Place, binary, eventually},
    docker_engine::{Engine, IMAGE},
    network::within,
    operators::Context,
    volume_data::assert_has,
    volumes::await_output,
};

const FILE: &str = include_str!("project.yml");

/// Writes a file below `folder`, and creates the folders in its name.
fn write(folder: &Path, name: &str, text: &str) {
    let path = folder.join(name);
    fs::create_dir_all(path.parent().expect("a folder")).expect("it can be created");
    fs::write(path, text).expect("a file");
}

impl Hosts {
    /// Runs `swarmctl` in `folder` on the client machine, with the first engine for builds. Returns
    /// both outputs of the command.
    pub(super) fn run_in(&self, folder: &Path, line: &str) -> Result<String, String> {
        let mut command = Command::new(binary("swarmctl"));
        command
            .args(line.split(' '))
            .current_dir(folder)
            .env("DOCKER_HOST", self.engines[0].host())
            .env("SWARM_SOCKET", self.manager().socket());
        let output = within(&self.network.file(CLIENT), || command.output()).expect("it starts");

        let text = String::from_utf8_lossy(&[output.stderr, output.stdout].concat()).into_owned();
        if output.status.success() { Ok(text) } else { Err(text) }
    }

    /// Deploys the project as a remote operator, so that the project's folders are sent to the
    /// cluster instead of being mounted from the host. Returns the output of `up`.
    #[track_caller]
    fn up_as_deployer(&self, folder: &Path) -> String {
        self.run_in(folder, "--context ./deployer up --resolve-image never")
            .expect("it is deployed")
    }

    /// Runs a script in the first container of a service, on whichever host that is.
    #[track_caller]
    fn shell(&self, service: &str, script: &str) -> String {
        let (host, name) = self.containers(service).remove(0);
        self.engines[host].shell(&name, script)
    }
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn project_is_built_and_keeps_its_names_files_and_data() {
    let hosts = Hosts::start();
    let folder = tempfile::tempdir().unwrap();
    let folder = folder.path();
    write_project(folder);
    Context::create(hosts.manager(), folder, "deployer", "");

    // The first host builds the image and gets no tasks, so the image has to reach the others.
    hosts.manager().swarmctl("node pause h0");
    assert_has(&hosts.up_as_deployer(folder), "./data is volume shop_data-");
    hosts.manager().swarmctl("node activate h0");

    names_files_and_settings_are_those_of_compose(&hosts);
    only_ports_on_loopback_are_private(&hosts);
    task_gets_the_reply_to_a_datagram_from_its_published_port(&hosts);
    // A second `up` runs `once` again, and changes neither of the other services.
    let second = hosts.up_as_deployer(folder);
    assert_has(&second, "Updating service shop_once");
    assert_eq!(second.matches("Keeping service").count(), 2);

    new_image_keeps_the_data_and_can_be_rolled_back(&hosts, folder);

    // The last steps use a smaller file, which mounts `./data` and a folder that does not exist
    // yet.
    let web = format!("{{image: '{IMAGE}', volumes: [./new/a:/a, ./data:/b]}}");
    write(folder, "compose.yml", &format!("name: shop\nservices: {{web: {web}}}"));
    stack_deploy_does_not_take_over_the_project(&hosts, folder);
    sent_folder_stays_a_volume_until_mounts_are_reset(&hosts, folder);
}

/// Writes the compose file, its Dockerfile, and the folders that it mounts.
fn write_project(folder: &Path) {
    let dockerfile = format!("FROM {IMAGE}\nARG WORD\nRUN echo $WORD >/word\nVOLUME /state");
    write(folder, "compose.yml", FILE);
    write(folder, "Dockerfile", &dockerfile);
    write(folder, "conf/a", "a");
    write(folder, "conf/b/empty", "");
    write(folder, "data/seed", "s");
}

fn names_files_and_settings_are_those_of_compose(hosts: &Hosts) {
    // `web` fetches the mounted files of `db.main` by its link, name, fixed IP and container name.
    let script = "wget -qO- database/a db.main/conf/a 10.90.0.2/conf/b/empty \
                  shop-db.main-1/data/seed; echo $FORMAT; cat /proc/mounts";
    let output = hosts.shell("shop_web", script);

    // `write_project` has filled the four files with `a`, `a`, nothing and `s`. `project.yml` sets
    // `FORMAT` to `{{.Name}}` and `shm_size` to 8m.
    let files_and_unexpanded_template = "aas{{.Name}}";
    assert!(output.starts_with(files_and_unexpanded_template), "{output}");
    let shm_size = "size=8192k";
    assert_has(&output, shm_size);

    assert_has(&hosts.shell("shop_web", "busybox nslookup -type=a database"), "Address: 10.90.0.2");
}

/// `web` publishes port 8080 on all addresses, and `db.main` publishes 8081 only on 127.0.0.1.
fn only_ports_on_loopback_are_private(hosts: &Hosts) {
    let network = &hosts.network;
    let (host_of_db, _) = hosts.containers("shop_db-main")[0];
    let request = |from, address: &str| within(&network.file(from), || get(address, "/word"));

    assert_has(&request(CLIENT, &format!("{}:8080", network.host(0))).expect("it is open"), "one");

    assert_has(&hosts.manager().swarmctl("stack ps shop"), "127.0.0.1:8081->80");
    request(host_of_db, "127.0.0.1:8081").expect("it is open");
    for host in 0..CLIENT {
        request(CLIENT, &format!("{}:8081", network.host(host))).expect_err("it is private");
    }
}

/// Sends a datagram out of the container of `web`, from its published UDP port 5000. The reply must
/// reach that task, although it looks like a client's datagram for the published port.
fn task_gets_the_reply_to_a_datagram_from_its_published_port(hosts: &Hosts) {
    let bind = |namespace: &Path| {
        let socket = within(namespace, || UdpSocket::bind("0.0.0.0:5000")).expect("a socket");
        socket.set_read_timeout(Some(Duration::from_secs(10))).expect("a timeout");
        socket
    };
    let task = bind(&hosts.namespace(&hosts.containers("shop_web")[0]));
    let peer = bind(&hosts.network.file(CLIENT));

    task.send_to(b"?", (hosts.network.host(CLIENT), 5000)).expect("a route");
    let (_, sender) = peer.recv_from(&mut [0]).expect("a datagram");

    peer.send_to(b"!", sender).expect("a route");
    task.recv_from(&mut [0]).expect("the reply");
}

fn new_image_keeps_the_data_and_can_be_rolled_back(hosts: &Hosts, folder: &Path) {
    // `/state` is a volume of the image, `/cache` an anonymous volume, and `/data` a sent folder.
    hosts.shell("shop_web", "echo kept >/state/a");
    hosts.shell("shop_db-main", "echo kept >/cache/a; rm /data/seed");

    write(folder, "compose.yml", &FILE.replace("WORD: one", "WORD: two"));
    hosts.up_as_deployer(folder);
    assert_eq!(hosts.shell("shop_web", "cat /word /state/a"), "two\nkept");
    // The pattern `/data/*` matches nothing, because the deleted file has not been sent again.
    assert_eq!(
        hosts.shell("shop_db-main", "cat /word /cache/a; echo /data/*"),
        "two\nkept\n/data/*"
    );

    hosts.manager().swarmctl("stack rollback shop --wait");
    assert_eq!(hosts.shell("shop_web", "cat /word"), "one");
}

/// `stack deploy` interprets a compose file differently than `up`. For a project that `up` has
/// deployed, it therefore only shows what would change, and asks for `--change-reading`.
fn stack_deploy_does_not_take_over_the_project(hosts: &Hosts, folder: &Path) {
    let refusal = hosts.run_in(folder, "stack deploy -c compose.yml").expect_err("it is refused");
    assert_has(&refusal, "--change-reading");
    assert_has(&refusal, "update service shop_web");
}

/// The remote operator has sent `./data` into a volume. An `up` on the manager could mount the
/// folder itself, but keeps the volume and its data unless it gets `--reset-mounts`.
fn sent_folder_stays_a_volume_until_mounts_are_reset(hosts: &Hosts, folder: &Path) {
    let run_on_manager = |line| hosts.run_in(folder, line).expect(line);

    run_on_manager("down");

    // `down` has kept the data of `/state`, which the image of the smaller file does not declare.
    let refusal = hosts.run_in(folder, "up").expect_err("it is refused");
    assert_has(&refusal, "/state no longer has its data");
    assert_has(
        &run_on_manager("up --dry-run --leave-data shop_web"),
        "./data is volume shop_data-",
    );

    // Now the task mounts the project's own folders: `./new/a`, which is created, and `./data` at
    // `/b`. An earlier step deleted `seed` only from the volume, so the folder still has that file.
    assert_has(&run_on_manager("up --reset-mounts --leave-data shop_web"), "runs on h0");
    assert!(folder.join("new/a").is_dir());
    assert_eq!(hosts.shell("shop_web", "cat /b/seed"), "s");
}

/// Starts a manager whose Container Device Interface (CDI) file declares three GPUs, `/dev/gpu0` to
/// `/dev/gpu2`. Each GPU is `/dev/zero` under another name.
fn start_with_three_gpus(engine: &Engine) -> Daemon {
    let mut spec = "cdiVersion: 0.5.0\nkind: example.com/gpu\ndevices:\n".to_owned();
    for number in 0..3 {
        let device = format!("{{path: /dev/gpu{number}, hostPath: /dev/zero}}");
        spec += &format!("- {{name: '{number}', containerEdits: {{deviceNodes: [{device}]}}}}\n");
    }
    write(engine.folder(), "cdi/a.yaml", &spec);

    let mut manager = Daemon::at(Place { engine: engine.host(), ..Place::here("m1") });
    let mut command = manager.command();
    command.env("SWARM_CDI_DIRS", engine.folder().join("cdi"));
    manager.spawn_command(command);
    await_output(&manager, "node ls", "READY");
    manager
}

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs a Docker Engine: --features tests/engine")]
fn tasks_get_only_their_own_gpus_and_wait_for_a_node_with_their_devices() {
    let engine = Engine::isolated();
    let manager = start_with_three_gpus(&engine);
    let start_container = |name: &str, flags: &str| {
        manager.swarmctl(&format!("service create --name {name} {flags} {IMAGE}"));
        eventually("a container", || engine.running(name)?.pop().ok_or_else(String::new))
    };
    let has_host_pids_and_cpu_shares = |container: &str| {
        let config = &engine.inspect(container)["HostConfig"];
        config["PidMode"] == "host" && config["CpuShares"] == 7
    };

    let first = start_container("a", "--gpus 1 --device /dev/null:/dev/gpux");
    assert_eq!(engine.shell(&first, "cd /dev; echo gpu*"), "gpu0 gpux");
    assert!(!has_host_pids_and_cpu_shares(&first));

    // `all` takes the GPUs that the first task has left.
    let second = start_container("b", "--gpus all --pid host --cpu-shares 7");
    assert_eq!(engine.shell(&second, "cd /dev; echo gpu*"), "gpu1 gpu2");
    assert!(has_host_pids_and_cpu_shares(&second));

    manager.swarmctl(&format!("service create --name c --device /dev/absent {IMAGE}"));
    await_output(&manager, "service explain c", "it has no device absent");
}
