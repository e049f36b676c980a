//! Looks up objects by ID, name or filters, and the names to show for IDs. Also fetches the leader's warnings and
//! hints about a service.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use protocol::{
    remedy,
    swarm::{ListNetworkWarningsRequest, ListVolumeWarningsRequest, ListVolumeWarningsResponse},
    wire::{
        Cluster, GetClusterRequest, GetNetworkRequest, GetNodeRequest, GetServiceRequest,
        ListClustersRequest, ListNetworksRequest, ListNodesRequest, ListServiceStatusesRequest,
        ListServicesRequest, ListTasksRequest, Network, Node, Service, Task, TaskState,
        list_clusters_request, list_networks_request, list_nodes_request,
        list_service_statuses_response::ServiceStatus, list_services_request, list_tasks_request,
        node_status,
    },
};
use tokio::time::timeout;
use tonic::{Code, Response, Status};

use crate::{
    connect::Client,
    error::Error,
    object::{mode::is_global, node},
};

/// How long a command waits for warnings, which it can do without.
const WARNINGS_TIMEOUT: Duration = Duration::from_secs(4);

/// The maximum number of IDs in one request for nodes or services. It limits the size of the request
/// and of the response.
const IDS_MAX: usize = 2_000;

/// Returns the only object with a name. No match and several matches are errors.
pub fn only<T>(kind: &str, name: &str, mut found: Vec<T>) -> Result<T, Error> {
    match (found.pop(), found.len()) {
        (None, _) => Err(Error::usage(format!("{kind} {name} not found"))),
        (Some(object), 0) => Ok(object),
        (Some(_), others) => {
            let matches = others + 1;
            Err(Error::usage(format!(
                "{kind} {name} is ambiguous ({matches} matches found): use the ID that {} shows",
                remedy::list_objects(kind)
            )))
        }
    }
}

/// Returns the object with an ID; none if the manager does not know the ID. Any other error is returned,
/// because it does not mean that the object is missing.
pub fn by_id<T>(answer: Result<Response<T>, Status>) -> Result<Option<T>, Error> {
    match answer {
        Ok(answer) => Ok(Some(answer.into_inner())),
        Err(status) if [Code::NotFound, Code::InvalidArgument].contains(&status.code()) => Ok(None),
        Err(status) => Err(status.into()),
    }
}

impl Client {
    pub async fn all_nodes(&mut self) -> Result<Vec<Node>, Error> {
        Ok(self.control.list_nodes(ListNodesRequest::default()).await?.into_inner().nodes)
    }

    /// Finds a node by its ID, else by its name. As in Docker, `self` is the node behind the socket,
    /// unless another one has this name.
    pub async fn node(&mut self, name: &str) -> Result<Node, Error> {
        if let Some(node) = self.node_with_id(name.to_owned()).await? {
            return Ok(node);
        }
        let names = vec![name.to_owned()];
        let filters = Some(list_nodes_request::Filters { names, ..Default::default() });
        let found = self.control.list_nodes(ListNodesRequest { filters }).await?.into_inner().nodes;
        if name == "self"
            && found.is_empty()
            && let Some(node) = self.node_with_id(self.node_id.clone()).await?
        {
            return Ok(node);
        }
        only("node", name, found)
    }

    async fn node_with_id(&mut self, node_id: String) -> Result<Option<Node>, Error> {
        let answer = self.control.get_node(GetNodeRequest { node_id }).await;
        Ok(by_id(answer)?.and_then(|answer| answer.node))
    }

    /// Returns those of the given nodes that exist. No ID may be empty: it would match every node.
    pub async fn nodes(&mut self, ids: &[String]) -> Result<Vec<Node>, Error> {
        let mut nodes = Vec::new();
        for ids in ids.chunks(IDS_MAX) {
            let id_prefixes = ids.to_vec();
            let filters = Some(list_nodes_request::Filters { id_prefixes, ..Default::default() });
            let found = self.control.list_nodes(ListNodesRequest { filters }).await?;
            nodes.extend(found.into_inner().nodes);
        }
        Ok(nodes)
    }

    /// Finds a service by its ID, else by its name.
    pub async fn service(&mut self, name: &str) -> Result<Service, Error> {
        let service_id = name.to_owned();
        let request = GetServiceRequest { service_id, insert_defaults: false };
        let answer = self.control.get_service(request).await;
        if let Some(service) = by_id(answer)?.and_then(|answer| answer.service) {
            return Ok(service);
        }
        let names = vec![name.to_owned()];
        let filters = Some(list_services_request::Filters { names, ..Default::default() });
        let found = self.control.list_services(ListServicesRequest { filters }).await?;
        only("service", name, found.into_inner().services)
    }

    /// Returns the IDs of those services of the given tasks that run one task per node.
    pub async fn global_services(&mut self, tasks: &[Task]) -> Result<BTreeSet<String>, Error> {
        // The tasks of global services have slot 0, and so has the first one of a replicated job.
        let candidates = tasks.iter().filter(|task| task.slot == 0 && !task.service_id.is_empty());
        let ids: BTreeSet<_> = candidates.map(|task| task.service_id.clone()).collect();
        let mut global = BTreeSet::new();
        for ids in ids.into_iter().collect::<Vec<_>>().chunks(IDS_MAX) {
            let id_prefixes = ids.to_vec();
            let filters =
                Some(list_services_request::Filters { id_prefixes, ..Default::default() });
            let found = self.control.list_services(ListServicesRequest { filters }).await?;
            let found = found.into_inner().services.into_iter().filter(is_global);
            global.extend(found.map(|service| service.id));
        }
        Ok(global)
    }

    /// Returns how many tasks of a service run, and how many should.
    pub async fn service_status(&mut self, id: &str) -> Result<ServiceStatus, Error> {
        let request = ListServiceStatusesRequest { services: vec![id.to_owned()] };
        let answer = self.control.list_service_statuses(request).await?.into_inner();
        Ok(answer.statuses.into_iter().next().unwrap_or_default().without_lost())
    }

    /// Returns warnings about the nodes on which the volumes, networks or published ports of a service do not work.
    /// Failed calls add no warnings, because Docker lacks these calls.
    pub async fn service_warnings(&mut self, service_id: &str) -> Vec<String> {
        let mut warnings = self.volume_warnings(service_id).await.warnings;

        let request = ListNetworkWarningsRequest { service_id: service_id.to_owned() };
        let call = self.networks.list_network_warnings(request);
        if let Ok(Ok(answer)) = timeout(WARNINGS_TIMEOUT, call).await {
            warnings.extend(answer.into_inner().warnings);
        }
        warnings
    }

    /// Asks the leader about the volumes of a service. An error or a timeout gives an empty answer, because
    /// a command can do without warnings.
    async fn volume_warnings(&self, service_id: &str) -> ListVolumeWarningsResponse {
        let request = ListVolumeWarningsRequest { service_id: service_id.to_owned() };
        let mut volumes = self.volume_data();

        match timeout(WARNINGS_TIMEOUT, volumes.list_volume_warnings(request)).await {
            Ok(Ok(answer)) => answer.into_inner(),
            Ok(Err(_)) | Err(_) => ListVolumeWarningsResponse::default(),
        }
    }

    /// Returns the tasks that match all filters.
    pub async fn tasks(
        &mut self,
        filters: list_tasks_request::Filters,
    ) -> Result<Vec<Task>, Error> {
        let request = ListTasksRequest { filters: Some(filters) };
        Ok(self.control.list_tasks(request).await?.into_inner().tasks)
    }

    /// Finds a cluster by its ID, else by its name.
    pub async fn cluster(&mut self, name: &str) -> Result<Cluster, Error> {
        let request = GetClusterRequest { cluster_id: name.to_owned() };
        let answer = self.control.get_cluster(request).await;
        if let Some(cluster) = by_id(answer)?.and_then(|answer| answer.cluster) {
            return Ok(cluster);
        }
        let names = vec![name.to_owned()];
        let filters = Some(list_clusters_request::Filters { names, ..Default::default() });
        let found = self.control.list_clusters(ListClustersRequest { filters }).await?;
        only("cluster", name, found.into_inner().clusters)
    }

    /// Finds a network by its ID, else by its name.
    pub async fn network(&mut self, name: &str) -> Result<Network, Error> {
        let request = GetNetworkRequest { network_id: name.to_owned(), ..Default::default() };
        let answer = self.control.get_network(request).await;
        if let Some(network) = by_id(answer)?.and_then(|answer| answer.network) {
            return Ok(network);
        }
        let names = vec![name.to_owned()];
        let filters = Some(list_networks_request::Filters { names, ..Default::default() });
        let request = ListNetworksRequest { filters, appdata: None };
        let found = self.control.list_networks(request).await?;
        only("network", name, found.into_inner().networks)
    }

    /// Returns what to show for an object: its name, or its ID if it has no name or IDs are requested.
    pub fn name_or_id<'a>(&self, name: &'a str, id: &'a str) -> &'a str {
        if self.resolve && !name.is_empty() { name } else { id }
    }
}

/// The names to show for the IDs of nodes. Each name is requested once.
#[derive(Default)]
pub struct NodeNames {
    /// The names by ID; empty if the manager returned none.
    known: BTreeMap<String, String>,
    /// The IDs of the nodes that were down when their names were requested.
    down: BTreeSet<String>,
}

impl NodeNames {
    /// Requests the names of those nodes that are not known yet. If that fails, their IDs are shown.
    pub async fn request<'a>(
        &mut self,
        client: &mut Client,
        ids: impl IntoIterator<Item = &'a str>,
    ) {
        // An empty prefix would match every node.
        let is_unknown = |id: &&str| !id.is_empty() && !self.known.contains_key(*id);
        let unknown: BTreeSet<_> = ids.into_iter().filter(is_unknown).collect();
        let unknown: Vec<_> = unknown.into_iter().map(str::to_owned).collect();
        let nodes = client.nodes(&unknown).await.unwrap_or_default();
        self.known.extend(unknown.into_iter().map(|id| (id, String::new())));
        nodes.into_iter().for_each(|node| self.add(node));

        // Without names, the nodes are still read, because their state says which tasks are lost.
        if !client.resolve {
            self.known.values_mut().for_each(String::clear);
        }
    }

    /// Remembers the name of a node, and whether the node is down. So is a node that has not returned since a restore,
    /// because what the store says about its tasks is as old as the backup.
    pub fn add(&mut self, node: Node) {
        let is_awaited = node.status.as_ref().is_some_and(|status| {
            status.state() != node_status::State::Ready && status.is_awaited_after_restore()
        });
        if node::is_down(&node) || is_awaited {
            self.down.insert(node.id.clone());
        }
        let name = node::name(&node).to_owned();
        self.known.insert(node.id, name);
    }

    /// Whether a node was down when it was read for its name. A node that was never read does not count as down.
    pub fn is_down(&self, id: &str) -> bool {
        self.down.contains(id)
    }

    /// Whether a task in this state has reported no end, and its node was down when it was read.
    pub fn has_lost(&self, node_id: &str, state: TaskState) -> bool {
        (TaskState::Assigned..=TaskState::Running).contains(&state) && self.is_down(node_id)
    }

    /// Returns the name of a node: its own, else its hostname, else its ID.
    pub fn name<'a>(&'a self, id: &'a str) -> &'a str {
        self.known.get(id).filter(|name| !name.is_empty()).map_or(id, String::as_str)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn task_of_a_node_that_has_not_returned_since_a_restore_is_lost() {
        let message = "expected after the restore of a backup".to_owned();
        let status = Some(protocol::wire::NodeStatus { message, ..Default::default() });

        let mut nodes = NodeNames::default();
        nodes.add(Node { id: "w1".to_owned(), status, ..Node::default() });

        assert!(nodes.has_lost("w1", TaskState::Running));
    }

    #[test]
    fn failed_lookup_does_not_mean_that_the_object_is_missing() {
        assert_eq!(by_id(Ok(Response::new(1))).expect("found"), Some(1));
        let missing = by_id::<u8>(Err(Status::not_found("node n not found")));
        assert_eq!(missing.expect("the caller searches by name"), None);
        for status in [Status::unavailable("no leader"), Status::unknown("the line was cut")] {
            let text = status.message().to_owned();
            let error = by_id::<u8>(Err(status)).expect_err("the lookup failed");
            assert_eq!(error.to_string(), text);
        }
    }
}
