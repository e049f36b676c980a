//! What agents and proxies have measured, for the updater and the autoscaler. Measurements never
//! enter the store.

use std::{collections::BTreeSet, rc::Rc};

use actors_state::store::View;
use futures_util::future::LocalBoxFuture;
use protocol::{
    id::NodeId,
    objects::Service,
    swarm::{NodeUsage, ProxyStatus, ServiceLoad},
    workload::RolloutPhase,
};

/// Asks the nodes for their measurements.
pub trait LoadMeter {
    /// Returns the usage of the tasks on `nodes`, and the state of all proxies if `with_proxies`
    /// is set. The answer comes within a few seconds, also if some nodes are silent.
    fn measure(
        &self,
        view: View,
        nodes: BTreeSet<NodeId>,
        with_proxies: bool,
    ) -> LocalBoxFuture<'static, Measurements>;
}

/// A meter that several control loops use.
pub type SharedMeter = Rc<dyn LoadMeter>;

/// The answers of the nodes in one round.
#[derive(Debug, Default)]
pub struct Measurements {
    pub usage: NodeUsage,
    /// The name of each node that listens, and its proxy. A silent node is listed without loads.
    pub proxies: Vec<(String, ProxyStatus)>,
}

/// The requests of a service through all proxies.
#[derive(Debug, Default)]
pub(crate) struct MeasuredRequests {
    pub(crate) sum: ServiceLoad,
    /// The name of a node whose requests are missing in the sum.
    pub(crate) silent_node: Option<String>,
}

impl Measurements {
    /// Adds up the requests of a service over all proxies. Also names the first node whose proxy has
    /// not reported on the service, because the sum is then incomplete.
    pub(crate) fn requests(&self, service: &Service) -> MeasuredRequests {
        let loads =
            self.proxies.iter().filter_map(|(_, proxy)| proxy.loads.get(service.id.as_str()));
        let silent = self.proxies.iter().find(|(_, proxy)| !has_measured(proxy, service));

        MeasuredRequests {
            sum: ServiceLoad::sum(loads, service.update_iteration),
            silent_node: silent.map(|(node_name, _)| format!("{node_name:.64}")),
        }
    }
}

/// Whether a proxy has reported the load of a service. During a trial, the report must be about the
/// current update, because a proxy that lags behind still counts the requests to earlier canaries.
fn has_measured(proxy: &ProxyStatus, service: &Service) -> bool {
    let Some(load) = proxy.loads.get(service.id.as_str()) else { return false };
    let RolloutPhase::Trial(_) = service.rollout_phase() else { return true };

    load.canary_iteration == service.update_iteration
}
