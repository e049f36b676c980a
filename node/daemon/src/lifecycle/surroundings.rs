//! Notices when the addresses or the state disk of the machine arrive late, or change under a running node.

use std::{
    future::pending,
    io::ErrorKind,
    net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener},
    sync::Arc,
    time::Duration,
};

use anyhow::anyhow;
use node_os::blocking::spawn_blocking;
use tokio::time::{sleep, timeout};

use super::{interfaces::Interfaces, settings::ClusterSettings};
use crate::{configuration::Configuration, state_directory::StateDirectory};

const POLL_INTERVAL: Duration = Duration::from_secs(3);

/// How long a manager waits for its listen address. After that, the address is more likely a mistake than late.
const ADDRESS_TIMEOUT: Duration = Duration::from_secs(60);

/// The parts of a configuration that follow the interfaces of the machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct UsedAddresses {
    listen: SocketAddr,
    advertised: Option<String>,
    data_path: Option<Ipv4Addr>,
}

impl UsedAddresses {
    pub(super) fn of(configuration: &Configuration) -> Self {
        Self {
            listen: configuration.listen_remote_api,
            advertised: configuration.advertise_remote_api.clone(),
            data_path: configuration.data_path_addr,
        }
    }

    /// Whether one of these addresses is new, and the machine has it.
    fn has_arrived_since(&self, used: &Self) -> bool {
        let interfaces = Interfaces::read();
        let is_present = |ip: IpAddr| interfaces.with_ip(ip).is_some();
        let is_advertised_present = self
            .advertised
            .as_ref()
            .is_some_and(|address| interfaces.with_advertised(address).is_some());

        let listens_anew = self.listen != used.listen && is_present(self.listen.ip());
        let advertises_anew = self.advertised != used.advertised && is_advertised_present;
        let has_new_data_path = self.data_path != used.data_path
            && self.data_path.map(IpAddr::from).is_some_and(is_present);
        listens_anew || advertises_anew || has_new_data_path
    }
}

/// Resolves when a new start would give the node other addresses. An interface that merely loses its address is no reason.
pub(super) async fn address_change(
    used: UsedAddresses,
    settings: ClusterSettings,
    flags: Configuration,
) {
    if settings == ClusterSettings::default() {
        return pending().await;
    }

    let mut previous = used.clone();
    loop {
        sleep(POLL_INTERVAL).await;

        let current = UsedAddresses::of(&settings.apply(&flags));
        let is_stable = current == previous;
        if is_stable && current != used && current.has_arrived_since(&used) {
            tracing::warn!(?used, ?current, "node restarts with new addresses, tasks keep running");
            return;
        }
        previous = current;
    }
}

/// Waits a while until the machine has the address on which a manager listens.
pub(super) async fn await_listen_address(settings: &ClusterSettings, flags: &Configuration) {
    let address = || settings.apply(flags).listen_remote_api;
    if !is_absent(address().ip()) {
        return;
    }

    tracing::warn!(addr = %address(), "waiting for the listen address to appear");
    let arrival = async {
        while is_absent(address().ip()) {
            sleep(POLL_INTERVAL).await;
        }
    };
    timeout(ADDRESS_TIMEOUT, arrival).await.ok();
}

fn is_absent(ip: IpAddr) -> bool {
    TcpListener::bind((ip, 0)).is_err_and(|error| error.kind() == ErrorKind::AddrNotAvailable)
}

/// Resolves when a disk with the state of a node is mounted over the state directory. The process has to end then,
/// because it would mix its open files with those of the disk.
pub(super) async fn late_state_disk(state: Arc<StateDirectory>) -> anyhow::Error {
    loop {
        sleep(POLL_INTERVAL).await;

        let directory = state.clone();
        if spawn_blocking(move || directory.is_covered()).await.unwrap_or(false) {
            let path = state.path().display();
            return anyhow!(
                "another disk was mounted at the state directory {path}: start swarmd again"
            );
        }
    }
}
