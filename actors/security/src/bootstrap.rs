//! The initial objects of a cluster, which its first leader writes once.

use std::time::Duration;

use actors_state::store::{self, Transaction};
use bytes::Bytes;
use protocol::defaults;
use protocol::{
    id::{ClusterId, NetworkId, NodeId},
    objects::{Cluster, Kind, Network, Node},
    release::Release,
    token::{JoinToken, RootDigest},
    wire::{
        self, Annotations, CaConfig, Certificate, ClusterSpec, DispatcherConfig, Driver,
        IpamOptions, IssuanceStatus, JoinTokens, NetworkSpec, NodeRole, NodeSpec,
        OrchestrationConfig, RaftConfig, RootCa, issuance_status, node_spec,
    },
};

use rand::Rng;

use crate::ca::logic::NODE_EXPIRY_DEFAULT;

/// The name of the only cluster object.
pub const CLUSTER_NAME: &str = "default";

/// The name of the network for published ports.
const INGRESS_NAME: &str = "ingress";

/// The networks that every node has locally. Each one has the name of its driver.
const PREDEFINED: [&str; 2] = ["bridge", "host"];

/// Marks networks that no user has created and no user can remove.
pub const PREDEFINED_LABEL: &str = "com.docker.swarm.predefined";

/// The raft settings of SwarmKit. Its ticks last a second and are shorter here, but the numbers are
/// the same, so that the object has the same meaning for SwarmKit's managers.
const RAFT: RaftConfig = RaftConfig {
    snapshot_interval: 10_000,
    keep_old_snapshots: 0,
    log_entries_for_slow_followers: 500,
    heartbeat_tick: 1,
    election_tick: 10,
};

/// The node's own copy of what a new cluster needs.
pub trait BootstrapSource: Send + 'static {
    /// Returns the secrets of the cluster, until the cluster object contains them.
    fn bootstrap_config(&self) -> Option<BootstrapConfig>;

    /// The cluster object is durable. Every leader calls this; a repetition does nothing.
    fn bootstrap_finished(&mut self);
}

/// The secrets and IDs of a new cluster.
#[derive(Clone, Debug)]
pub struct BootstrapConfig {
    /// The organization of every certificate of the cluster.
    pub cluster_id: ClusterId,
    /// The root certificate, in the bytes from which digests are computed.
    pub root_pem: Bytes,
    /// The private key of the root certificate, as PEM. The cluster object stores it from then on.
    pub root_key_pem: Bytes,
    /// The certificate of the first manager, in PEM.
    pub node_certificate: Bytes,
    /// The digest of `root_pem`.
    pub root_digest: RootDigest,
    /// The join token for workers.
    pub worker_token: JoinToken,
    /// The join token for managers.
    pub manager_token: JoinToken,
    /// The ID of the ingress network.
    pub ingress_id: NetworkId,
    /// What the operator has chosen.
    pub settings: InitialSettings,
}

/// The settings with which a cluster is created. Empty values are the defaults.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct InitialSettings {
    /// The ranges from which networks get their subnets.
    pub address_pools: Vec<String>,
    /// The prefix length of these subnets.
    pub subnet_size: u32,
    /// The subnet of the ingress network, which is allocated before any node has reported its
    /// routes.
    pub ingress_subnet: Option<String>,
    /// The UDP port of overlay networks.
    pub data_path_port: u32,
    /// The availability of the first manager.
    pub availability: node_spec::Availability,
    /// Whether the data path address of the first manager is public. The cluster then encrypts its networks.
    pub has_public_data_path: bool,
}

/// Why the default objects cannot be written.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The store is empty, and this node does not create a cluster.
    #[error(
        "the raft log has no cluster object, but this node belongs to a cluster: was the raft \
         directory deleted?"
    )]
    NoCluster,
    /// The store rejects an object.
    #[error("cannot write the initial cluster objects")]
    Store(#[from] store::Error),
}

/// Creates the missing objects among those that every leader requires: the cluster with its ingress
/// network, the predefined networks, and the node object of this manager. A repetition changes nothing.
///
/// `founding` is `None` once the node has deleted its copy of the root's private key, which it does
/// only after the cluster object is durable.
pub fn create_default_objects(
    transaction: &mut Transaction,
    node_id: &NodeId,
    founding: Option<&BootstrapConfig>,
    random: &mut impl Rng,
) -> Result<(), Error> {
    if transaction.default_cluster().is_none() {
        let founding = founding.ok_or(Error::NoCluster)?;
        transaction.create(Cluster::from(cluster(founding)))?;
        transaction.create(Network::from(ingress(founding)))?;
    }
    for name in PREDEFINED {
        if transaction.named(Kind::Network, name).is_none() {
            let id = NetworkId::random(random);
            transaction.create(Network::from(predefined(&id, name)))?;
        }
    }
    let removed = transaction.default_cluster().map(|found| &found.rest.blacklisted_certificates);
    let is_removed = removed.is_some_and(|ids| ids.contains_key(node_id.as_str()));
    // A removed manager may lead until raft has removed it too.
    if transaction.node(node_id).is_none() && !is_removed {
        transaction.create(Node::from(first_manager(node_id, founding)))?;
    }
    Ok(())
}

/// Writes into the node object of this manager in which term it leads. `swarmctl events` shows the
/// change. A repetition changes nothing, and a removed manager has no node object.
pub fn record_term(
    transaction: &mut Transaction,
    node_id: &NodeId,
    term: u64,
) -> Result<(), Error> {
    let node = transaction.node(node_id).filter(|node| node.rest.last_led_term != term);
    let Some(node) = node.cloned() else { return Ok(()) };
    let rest = wire::Node { last_led_term: term, ..(*node.rest).clone() };
    Ok(transaction.update(Node { rest: rest.into(), ..(*node).clone() })?)
}

fn cluster(founding: &BootstrapConfig) -> wire::Cluster {
    wire::Cluster {
        id: founding.cluster_id.to_string(),
        default_address_pool: founding.settings.address_pools.clone(),
        subnet_size: founding.settings.subnet_size,
        vxlanudp_port: founding.settings.data_path_port,
        upgraded_to: Release::own().to_string(),
        spec: Some(ClusterSpec {
            annotations: Some(named(CLUSTER_NAME)),
            orchestration: Some(OrchestrationConfig {
                task_history_retention_limit: defaults::TASK_HISTORY_LIMIT,
                ..Default::default()
            }),
            raft: Some(RAFT),
            dispatcher: Some(DispatcherConfig {
                heartbeat_period: Some(proto(defaults::HEARTBEAT_PERIOD)),
            }),
            ca_config: Some(CaConfig {
                node_cert_expiry: Some(proto(NODE_EXPIRY_DEFAULT)),
                ..Default::default()
            }),
            // Only an admin sets it to false, which admits public nodes without encryption.
            encrypt_networks: founding.settings.has_public_data_path.then_some(true),
            ..Default::default()
        }),
        root_ca: Some(RootCa {
            ca_key: founding.root_key_pem.clone(),
            ca_cert: founding.root_pem.clone(),
            ca_cert_hash: founding.root_digest.labelled(),
            join_tokens: Some(JoinTokens {
                worker: founding.worker_token.to_string(),
                manager: founding.manager_token.to_string(),
            }),
            ..Default::default()
        }),
        ..Default::default()
    }
}

/// Returns the ingress network of a new cluster. Without a subnet in the settings, the allocator
/// chooses one.
fn ingress(founding: &BootstrapConfig) -> wire::Network {
    let mut configs = Vec::new();
    if let Some(subnet) = founding.settings.ingress_subnet.clone() {
        let family = wire::ipam_config::AddressFamily::Ipv4.into();
        configs.push(wire::IpamConfig { family, subnet, ..Default::default() });
    }

    wire::Network {
        id: founding.ingress_id.to_string(),
        spec: Some(NetworkSpec {
            annotations: Some(named(INGRESS_NAME)),
            driver_config: Some(Driver::default()),
            ipam: Some(IpamOptions { driver: Some(Driver::default()), configs }),
            ingress: true,
            ..Default::default()
        }),
        ..Default::default()
    }
}

fn predefined(id: &NetworkId, name: &str) -> wire::Network {
    let labels = [(PREDEFINED_LABEL.to_owned(), "true".to_owned())].into();
    wire::Network {
        id: id.to_string(),
        spec: Some(NetworkSpec {
            annotations: Some(Annotations { labels, ..named(name) }),
            driver_config: Some(Driver { name: name.to_owned(), ..Default::default() }),
            ..Default::default()
        }),
        ..Default::default()
    }
}

/// Returns the node object of the first manager, which did not join through another one.
fn first_manager(node_id: &NodeId, founding: Option<&BootstrapConfig>) -> wire::Node {
    let availability = founding.map(|it| it.settings.availability).unwrap_or_default();
    wire::Node {
        id: node_id.to_string(),
        spec: Some(NodeSpec {
            desired_role: NodeRole::Manager.into(),
            membership: node_spec::Membership::Accepted.into(),
            availability: availability.into(),
            ..Default::default()
        }),
        certificate: Some(Certificate {
            role: NodeRole::Manager.into(),
            status: Some(IssuanceStatus {
                state: issuance_status::State::Issued.into(),
                ..Default::default()
            }),
            cn: node_id.to_string(),
            certificate: founding.map(|it| it.node_certificate.clone()).unwrap_or_default(),
            ..Default::default()
        }),
        role: NodeRole::Manager.into(),
        ..Default::default()
    }
}

fn named(name: &str) -> Annotations {
    Annotations { name: name.to_owned(), ..Default::default() }
}

fn proto(duration: Duration) -> prost_types::Duration {
    let seconds = i64::try_from(duration.as_secs()).expect("a constant of this file");
    prost_types::Duration { seconds, nanos: 0 }
}

/// A new cluster for tests.
#[cfg(any(test, feature = "testing"))]
pub mod testing {
    use rand::{SeedableRng, rngs::StdRng};

    use super::{BootstrapConfig, Bytes, JoinToken, RootDigest};

    /// Returns the same secrets in every call.
    pub fn founding() -> BootstrapConfig {
        let digest = RootDigest([7; 32]);
        let mut random = StdRng::seed_from_u64(1);
        BootstrapConfig {
            cluster_id: "cluster1".into(),
            root_pem: Bytes::from_static(b"certificate"),
            root_key_pem: Bytes::from_static(b"key"),
            node_certificate: Bytes::new(),
            root_digest: digest,
            worker_token: JoinToken::generate(digest, &mut random),
            manager_token: JoinToken::generate(digest, &mut random),
            ingress_id: "network1".into(),
            settings: Default::default(),
        }
    }
}

#[cfg(test)]
mod tests {
    use prost_types::Timestamp;
    use rand::{SeedableRng, rngs::StdRng};

    use super::{testing::founding, *};
    use actors_state::store::View;

    fn random() -> StdRng {
        StdRng::seed_from_u64(2)
    }

    /// Returns the store after another leader has written the default objects.
    fn seeded(view: &View, node: &str, founding: Option<&BootstrapConfig>) -> View {
        let mut transaction = Transaction::begin(view);
        create_default_objects(&mut transaction, &node.into(), founding, &mut random())
            .expect("seeded");
        transaction.seal(view.index() + 1, Timestamp::default()).view
    }

    #[test]
    fn node_object_of_a_removed_manager_is_not_created_again() {
        let founding = founding();
        let view = seeded(&View::default(), "node1", Some(&founding));
        let mut transaction = Transaction::begin(&view);
        let cluster = view.default_cluster().expect("founded").as_ref().clone();
        let mut rest = (*cluster.rest).clone();
        rest.blacklisted_certificates.insert("gone".to_owned(), Default::default());
        transaction.update(Cluster { rest: rest.into(), ..cluster }).expect("updated");
        let view = transaction.seal(view.index() + 1, Timestamp::default()).view;
        for (node, exists) in [("gone", false), ("node2", true)] {
            let view = seeded(&view, node, None);
            assert_eq!(view.node(&node.into()).is_some(), exists, "{node}");
        }
    }

    #[test]
    fn new_cluster_has_the_default_settings() {
        let founding = founding();
        let view = seeded(&View::default(), "node1", Some(&founding));
        let cluster = view.default_cluster().expect("it is named default");
        assert_eq!(cluster.id, founding.cluster_id);
        let hours = |hours: i64| Some(prost_types::Duration { seconds: hours * 3600, nanos: 0 });
        let spec = &cluster.spec;
        assert_eq!(spec.orchestration.map(|found| found.task_history_retention_limit), Some(5));
        let seconds = Some(prost_types::Duration { seconds: 5, nanos: 0 });
        assert_eq!(spec.dispatcher.and_then(|found| found.heartbeat_period), seconds);
        assert_eq!(spec.raft, Some(RAFT));
        let expiry = spec.ca_config.as_ref().and_then(|found| found.node_cert_expiry);
        assert_eq!(expiry, hours(2160));
        let root = &cluster.root_ca;
        assert_eq!((&*root.ca_cert, &*root.ca_key), (&b"certificate"[..], &b"key"[..]));
        assert_eq!(root.ca_cert_hash, format!("sha256:{}", "07".repeat(32)));
        let tokens = root.join_tokens.as_ref().expect("two tokens");
        assert_eq!(tokens.worker.parse(), Ok(founding.worker_token));
        assert_eq!(tokens.manager.parse(), Ok(founding.manager_token));
        assert_ne!(tokens.worker, tokens.manager);
        assert!(cluster.rest.unlock_keys.is_empty(), "managers are not locked");
    }

    #[test]
    fn the_first_node_is_an_accepted_manager() {
        let view = seeded(&View::default(), "node1", Some(&founding()));
        let node = view.node(&"node1".into()).expect("its own object");
        assert_eq!(node.role, i32::from(NodeRole::Manager));
        assert_eq!(node.spec.desired_role(), NodeRole::Manager);
        assert_eq!(node.spec.membership(), node_spec::Membership::Accepted);
        assert_eq!(node.spec.availability(), node_spec::Availability::Active);
        let certificate = &node.certificate;
        assert_eq!((certificate.role(), &*certificate.cn), (NodeRole::Manager, "node1"));
        let state = certificate.status.as_ref().map(IssuanceStatus::state);
        assert_eq!(state, Some(issuance_status::State::Issued));
    }

    #[test]
    fn new_cluster_is_upgraded_before_its_manager_has_reported() {
        assert!(seeded(&View::default(), "node1", Some(&founding())).is_upgraded());
    }

    #[test]
    fn new_cluster_has_an_ingress_network() {
        let view = seeded(&View::default(), "node1", Some(&founding()));
        let network = view.network(&"network1".into()).expect("the ingress network");
        assert_eq!(network.name(), "ingress");
        assert!(network.body.spec.as_ref().is_some_and(|spec| spec.ingress));
    }

    #[test]
    fn new_cluster_has_the_predefined_networks() {
        let view = seeded(&View::default(), "node1", Some(&founding()));
        for name in ["bridge", "host"] {
            let id = view.named(Kind::Network, name).expect("it exists").clone();
            let network = view.network(&id.into()).expect("it exists");
            let spec = network.body.spec.as_ref().expect("a spec");
            let labels = &spec.annotations.as_ref().expect("it has a name").labels;
            assert_eq!(labels.get("com.docker.swarm.predefined").map(String::as_str), Some("true"));
            assert_eq!(spec.driver_config.as_ref().map(|driver| &*driver.name), Some(name));
        }
        assert_eq!(view.networks().count(), 3);
    }

    #[test]
    fn predefined_network_is_not_created_if_its_name_is_in_use() {
        let mut transaction = Transaction::begin(&View::default());
        let spec = NetworkSpec { annotations: Some(named("Bridge")), ..Default::default() };
        let body = wire::Network { id: "b".to_owned(), spec: Some(spec), ..Default::default() };
        transaction.create(Network::from(body)).expect("created");
        let view = transaction.seal(1, Timestamp::default()).view;
        let after = seeded(&view, "node1", Some(&founding()));
        assert_eq!(after.named(Kind::Network, "bridge").map(|id| id.as_str()), Some("b"));
    }

    #[test]
    fn repeated_bootstrap_changes_nothing() {
        let view = seeded(&View::default(), "node1", Some(&founding()));
        for again in [Some(founding()), None] {
            let mut transaction = Transaction::begin(&view);
            create_default_objects(
                &mut transaction,
                &"node1".into(),
                again.as_ref(),
                &mut random(),
            )
            .expect("nothing to do");
            assert!(transaction.is_empty());
        }
    }

    #[test]
    fn repeated_bootstrap_keeps_changes_of_an_operator() {
        let view = seeded(&View::default(), "node1", Some(&founding()));
        let mut transaction = Transaction::begin(&view);
        let network = view.network(&"network1".into()).expect("the ingress network").id.clone();
        transaction.remove(Kind::Network, network.as_id()).expect("removed");
        let mut changed = (**view.default_cluster().expect("there")).clone();
        changed.spec = ClusterSpec { orchestration: None, ..(*changed.spec).clone() }.into();
        transaction.update(changed).expect("updated");
        let view = transaction.seal(2, Timestamp::default()).view;
        let after = seeded(&view, "node1", Some(&founding()));
        assert_eq!(after.network(&network), None);
        assert_eq!(after.default_cluster(), view.default_cluster());
    }

    #[test]
    fn public_data_path_encrypts_only_a_new_cluster() {
        let encryption = |view: &View| view.default_cluster().expect("there").spec.encrypt_networks;
        let mut public = founding();
        public.settings.has_public_data_path = true;

        assert_eq!(encryption(&seeded(&View::default(), "node1", Some(&public))), Some(true));

        let stored = seeded(&View::default(), "node1", Some(&founding()));
        assert_eq!(encryption(&seeded(&stored, "node1", Some(&public))), None);
    }

    #[test]
    fn later_leader_creates_only_its_own_node() {
        let view = seeded(&View::default(), "node1", Some(&founding()));
        let after = seeded(&view, "node2", None);
        assert_eq!((after.nodes().count(), after.clusters().count()), (2, 1));
    }

    #[test]
    fn each_leader_records_its_term_once() {
        let view = seeded(&View::default(), "node1", Some(&founding()));
        let mut view = seeded(&view, "node2", None);
        for (node, term, expected) in [
            ("node1", 2, [2, 0]),
            ("node2", 3, [2, 3]),
            ("node1", 4, [4, 3]),
            ("removed", 5, [4, 3]),
        ] {
            for is_new in [node != "removed", false] {
                let mut transaction = Transaction::begin(&view);
                record_term(&mut transaction, &node.into(), term).expect("recorded");
                assert_eq!(!transaction.is_empty(), is_new, "{node} in term {term}");
                view = transaction.seal(view.index() + 1, Timestamp::default()).view;
            }
            let recorded = |id: &str| view.node(&id.into()).expect("exists").rest.last_led_term;
            assert_eq!([recorded("node1"), recorded("node2")], expected);
        }
    }

    #[test]
    fn empty_log_without_bootstrap_config_is_an_error() {
        let mut transaction = Transaction::begin(&View::default());
        let outcome =
            create_default_objects(&mut transaction, &"node1".into(), None, &mut random());
        assert!(matches!(outcome, Err(Error::NoCluster)), "{outcome:?}");
        assert!(transaction.is_empty());
    }
}
