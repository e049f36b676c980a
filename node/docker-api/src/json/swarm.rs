//! The cluster, its spec, and the requests that create or join one.

use protocol::{
    swarm::{InitClusterRequest, JoinClusterRequest, NodeAddresses},
    wire,
};

use super::{
    fields::{EnumNames, Fields, JsonObject},
    node::AVAILABILITY,
};

const CA_PROTOCOL: EnumNames = EnumNames { kind: "protocol", names: &["cfssl"] };

/// The cluster, with the issuer of the certificate of this node.
#[derive(Default)]
pub(crate) struct SwarmInfo(pub(crate) wire::Cluster, pub(crate) wire::NodeTlsInfo);

impl JsonObject for SwarmInfo {
    fn fields(&mut self, f: &mut Fields<'_>) {
        let Self(cluster, tls_info) = self;
        let root = cluster.root_ca.get_or_insert_default();
        tls_info.trust_root = root.ca_cert.clone();
        f.always("ID", &mut cluster.id);
        f.embed(&mut cluster.meta);
        f.field("Spec", &mut cluster.spec);
        f.always("TLSInfo", tls_info);
        f.always("RootRotationInProgress", &mut root.root_rotation.is_some());
        f.always("DefaultAddrPool", &mut cluster.default_address_pool);
        f.always("SubnetSize", &mut cluster.subnet_size);
        f.always("DataPathPort", &mut cluster.vxlanudp_port);
        f.optional("JoinTokens", &mut root.join_tokens, |tokens, f| {
            f.always("Worker", &mut tokens.worker);
            f.always("Manager", &mut tokens.manager);
        });
    }
}

/// A request changes the stored spec: what it leaves out stays.
impl JsonObject for wire::ClusterSpec {
    fn fields(&mut self, f: &mut Fields<'_>) {
        f.embed(&mut self.annotations);
        f.nested("Orchestration", |f| {
            let settings = self.orchestration.get_or_insert_default();
            f.always("TaskHistoryRetentionLimit", &mut settings.task_history_retention_limit);
        });
        f.nested("Raft", |f| {
            let raft = self.raft.get_or_insert_default();
            f.nonzero("SnapshotInterval", &mut raft.snapshot_interval);
            f.always("KeepOldSnapshots", &mut raft.keep_old_snapshots);
            f.nonzero("LogEntriesForSlowFollowers", &mut raft.log_entries_for_slow_followers);
            f.nonzero("ElectionTick", &mut raft.election_tick);
            f.nonzero("HeartbeatTick", &mut raft.heartbeat_tick);
        });
        f.nested("Dispatcher", |f| {
            f.duration(
                "HeartbeatPeriod",
                &mut self.dispatcher.get_or_insert_default().heartbeat_period,
            );
        });
        f.nested("CAConfig", |f| {
            let config = self.ca_config.get_or_insert_default();
            f.duration("NodeCertExpiry", &mut config.node_cert_expiry);
            f.field("ExternalCAs", &mut config.external_cas);
            f.text("SigningCACert", &mut config.signing_ca_cert);
            f.text("SigningCAKey", &mut config.signing_ca_key);
            f.field("ForceRotate", &mut config.force_rotate);
        });
        f.nested("TaskDefaults", |f| {
            let defaults = self.task_defaults.get_or_insert_default();
            if f.is_read() {
                defaults.log_driver = None;
            }
            f.field("LogDriver", &mut defaults.log_driver);
        });
        f.nested("EncryptionConfig", |f| {
            let config = self.encryption_config.get_or_insert_default();
            f.always("AutoLockManagers", &mut config.auto_lock_managers);
        });
    }
}

impl JsonObject for wire::ExternalCa {
    fn fields(&mut self, f: &mut Fields<'_>) {
        f.named("Protocol", &mut self.protocol, &CA_PROTOCOL);
        f.always("URL", &mut self.url);
        f.field("Options", &mut self.options);
        f.text("CACert", &mut self.ca_cert);
    }
}

impl JsonObject for NodeAddresses {
    fn fields(&mut self, f: &mut Fields<'_>) {
        f.field("ListenAddr", &mut self.listen);
        f.field("AdvertiseAddr", &mut self.advertise);
        f.field("DataPathAddr", &mut self.data_path);
    }
}

impl JsonObject for InitClusterRequest {
    fn fields(&mut self, f: &mut Fields<'_>) {
        f.embed(&mut self.addresses);
        f.named("Availability", &mut self.availability, &AVAILABILITY);
        f.field("DataPathPort", &mut self.data_path_port);
        f.field("DefaultAddrPool", &mut self.address_pools);
        f.field("SubnetSize", &mut self.subnet_size);
        f.field("ForceNewCluster", &mut self.force_new_cluster);
    }
}

impl JsonObject for JoinClusterRequest {
    fn fields(&mut self, f: &mut Fields<'_>) {
        f.embed(&mut self.addresses);
        f.named("Availability", &mut self.availability, &AVAILABILITY);
        f.field("RemoteAddrs", &mut self.managers);
        f.field("JoinToken", &mut self.token);
    }
}

/// The part of the request to create a cluster that becomes an update of its spec.
#[derive(Default)]
pub(crate) struct InitialSpec(pub(crate) wire::ClusterSpec);

impl JsonObject for InitialSpec {
    fn fields(&mut self, f: &mut Fields<'_>) {
        let before = self.0.clone();
        f.field("Spec", &mut self.0);
        // The docker CLI sends both without their flags, also for a cluster that keeps its data.
        let defaults = self.0.task_defaults.get_or_insert_default();
        defaults.log_driver =
            defaults.log_driver.take().or(before.task_defaults.and_then(|it| it.log_driver));
        let config = self.0.encryption_config.get_or_insert_default();
        config.auto_lock_managers |=
            before.encryption_config.is_some_and(|it| it.auto_lock_managers);
        f.nonzero("AutoLockManagers", &mut config.auto_lock_managers);
    }
}

impl JsonObject for protocol::swarm::UnlockManagerRequest {
    fn fields(&mut self, f: &mut Fields<'_>) {
        f.field("UnlockKey", &mut self.unlock_key);
    }
}
