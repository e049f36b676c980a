//! Three managers on loopback, which can be signalled, killed and restarted.

use std::{
    fs,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    time::Duration,
};

use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use protocol::wire::{
    JoinTokens, ListClustersRequest, ListNodesRequest, control_client::ControlClient,
    raft_member_status::Reachability,
};
use tempfile::TempDir;
use tokio::time::sleep;
use tonic::transport::Channel;

use crate::common::{binary, client};

/// The number of managers.
pub(crate) const MANAGERS: usize = 3;

/// One manager. Its state is beside the build, its socket in a folder with a short path.
pub(crate) struct Manager {
    program: PathBuf,
    folder: TempDir,
    sockets: TempDir,
    child: Option<Child>,
}

impl Manager {
    fn new(program: &Path) -> Self {
        let beside = binary().parent().expect("it lies in a folder");
        let folder = tempfile::Builder::new().prefix("sw").tempdir_in(beside);
        let folder = folder.expect("a folder can be made");
        let sockets = tempfile::tempdir().expect("a folder can be made");
        Self { program: program.to_owned(), folder, sockets, child: None }
    }

    pub(crate) fn start(&mut self, join: &[String]) {
        // After a restart, other nodes look for it at the same port.
        let address = self.address().unwrap_or_else(|| "127.0.0.1:0".to_owned());
        let child = Command::new(&self.program)
            .args(["--hostname", "bench", "--log-level", "error", "-d"])
            .arg(self.folder.path().join("state"))
            .arg("--listen-control-api")
            .arg(self.socket())
            .args(["--listen-remote-api", &address])
            .args(join)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .spawn();
        self.child = Some(child.expect("swarmd starts"));
    }

    pub(crate) fn pid(&self) -> u32 {
        self.child.as_ref().expect("it runs").id()
    }

    pub(crate) fn signal(&self, signal: Signal) {
        let pid = i32::try_from(self.pid()).expect("a process id");
        kill(Pid::from_raw(pid), signal).expect("it can be signalled");
    }

    pub(crate) fn kill(&mut self) {
        if let Some(mut child) = self.child.take() {
            child.kill().expect("it can be killed");
            child.wait().expect("it can be waited for");
        }
    }

    fn address(&self) -> Option<String> {
        let text = fs::read_to_string(self.folder.path().join("state/addresses.json")).ok()?;
        let value: serde_json::Value = serde_json::from_str(&text).ok()?;
        Some(value.get("remote_api")?.as_str()?.to_owned())
    }

    /// Opens a new connection, as soon as the manager listens.
    pub(crate) async fn client(&self) -> ControlClient<Channel> {
        client(&self.socket()).await
    }

    pub(crate) fn socket(&self) -> PathBuf {
        self.sockets.path().join("swarm.sock")
    }

    /// Starts the manager of a new cluster, and waits until it has the join tokens.
    pub(crate) async fn first(program: &Path) -> (Self, JoinTokens) {
        let mut first = Self::new(program);
        first.start(&[]);
        let tokens = tokens(&mut first.client().await).await;
        (first, tokens)
    }

    /// Starts a node that joins through this manager.
    pub(crate) fn add_node(&self, token: &str) -> Self {
        let (mut node, address) = (Self::new(&self.program), self.address().expect("it listens"));
        node.start(&["--join-addr", &address, "--join-token", token].map(str::to_owned));
        node
    }

    /// A line about memory of `/proc/PID/status`, in MiB.
    pub(crate) fn memory(&self, name: &str) -> f64 {
        let status = fs::read_to_string(format!("/proc/{}/status", self.pid())).expect("it runs");
        let line = status.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
        let amount = line.and_then(|line| line.split_whitespace().next()?.parse::<f64>().ok());
        amount.expect("this is Linux") / 1024.0
    }
}

impl Drop for Manager {
    fn drop(&mut self) {
        self.kill();
    }
}

/// Three managers of one cluster.
pub(crate) struct Group(pub(crate) Vec<Manager>);

impl Group {
    /// Starts the managers, and waits until all of them are reachable.
    pub(crate) async fn start() -> Self {
        let (first, tokens) = Manager::first(binary()).await;
        let mut group = Self(vec![first]);
        for _ in 1..MANAGERS {
            group.0.push(group.0[0].add_node(&tokens.manager));
        }
        group.whole().await;
        group
    }

    /// Waits until every manager is reachable, and returns the position of the leader.
    pub(crate) async fn whole(&self) -> usize {
        loop {
            for (position, manager) in self.0.iter().enumerate() {
                let mut client = manager.client().await;
                let listed = client.list_nodes(ListNodesRequest { filters: None }).await;
                let Ok(listed) = listed else { continue };
                let nodes = listed.into_inner().nodes;
                let managers = nodes.iter().filter_map(|node| node.manager_status.as_ref());
                let reachable =
                    managers.filter(|status| status.reachability() == Reachability::Reachable);
                if reachable.count() == MANAGERS
                    && let Some(leader) = nodes.iter().find(|node| {
                        node.manager_status.as_ref().is_some_and(|status| status.leader)
                    })
                    && manager.is(&leader.id)
                {
                    return position;
                }
            }
            sleep(Duration::from_millis(20)).await;
        }
    }
}

impl Manager {
    /// Whether its certificate names this node.
    fn is(&self, node_id: &str) -> bool {
        let path = self.folder.path().join("state/certificates/swarm-node.crt");
        let pem = fs::read(path).unwrap_or_default();
        let chain = node::identity::CertificateChain::parse(&pem);
        chain.is_ok_and(|chain| chain.subject.node_id.as_str() == node_id)
    }
}

async fn tokens(client: &mut ControlClient<Channel>) -> JoinTokens {
    loop {
        if let Ok(listed) = client.list_clusters(ListClustersRequest { filters: None }).await
            && let Some(cluster) = listed.into_inner().clusters.into_iter().next()
        {
            let tokens = cluster.root_ca.and_then(|root| root.join_tokens);
            return tokens.expect("a cluster has tokens");
        }
        sleep(Duration::from_millis(5)).await;
    }
}
