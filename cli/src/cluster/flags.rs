//! The flags of `cluster update`, and what they change in a spec.

use clap::{Args, value_parser};
use prost_types::Duration;
use protocol::{
    backup_due,
    swarm::PlacementStrategy,
    wire::{ClusterSpec, Driver, KeyRotation, UpdateClusterRequest, Version},
};
use swarm_client::{Error, time};

use super::{http_flags::HttpFlags, notifications::NotificationFlags};
use crate::value::{self, Authority, List};

/// `cluster update`.
#[derive(Args, Clone, Debug, Default, PartialEq)]
pub(crate) struct UpdateCluster {
    /// Cluster ID or name
    #[arg(default_value = "default")]
    pub(super) cluster: String,
    /// Require an unlock key when a manager starts
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub(super) autolock: Option<bool>,
    /// Report the backup as overdue after this time from now, such as 26h; 0 to expect none
    #[arg(long, value_name = "DURATION", value_parser = value::duration)]
    backup_due: Option<Duration>,
    /// Validity period of node certificates
    #[arg(long, visible_alias = "cert-expiry")]
    #[arg(allow_hyphen_values = true, value_parser = value::duration)]
    certexpiry: Option<Duration>,
    /// Allow `task exec`; --exec=false also ends open sessions [default: true]
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    exec: Option<bool>,
    /// External certificate authorities (protocol=cfssl,url=...[,cacert=FILE])
    #[arg(long, allow_hyphen_values = true)]
    external_ca: Option<Vec<Authority>>,
    /// Remove all external certificate authorities
    #[arg(long, conflicts_with = "external_ca")]
    no_external_ca: bool,
    /// Interval between the heartbeats of a node, at least 100ms
    #[arg(long, visible_alias = "dispatcher-heartbeat")]
    #[arg(allow_hyphen_values = true, value_parser = value::heartbeat_period)]
    heartbeatperiod: Option<Duration>,
    /// Default log driver of tasks
    #[arg(long, allow_hyphen_values = true)]
    log_driver: Option<String>,
    /// Options of the default log driver (key=value)
    #[arg(long, allow_hyphen_values = true, value_parser = value::driver_options)]
    log_opt: Option<Vec<List>>,
    /// Maximum number of tasks moved to emptier nodes per minute, 0 to disable
    #[arg(long)]
    rebalance_per_minute: Option<u32>,
    /// End a suspected partition: mark unresponsive nodes as down and replace their tasks
    #[arg(long)]
    pub(super) replace_silent: bool,
    /// Have each manager encrypt its log with a new key
    #[arg(long)]
    pub(super) rotate_data_key: bool,
    /// Rotate the worker or manager join token
    #[arg(long, allow_hyphen_values = true)]
    rotate_join_token: Option<String>,
    /// Rotate the unlock key
    #[arg(long)]
    pub(super) rotate_unlock_key: bool,
    /// Number of earlier specs kept per service, 0 to 100 [default: 10]
    #[arg(long, value_parser = value_parser!(u32).range(0..=100))]
    service_history: Option<u32>,
    /// Default placement strategy: spread (fewest tasks) or binpack (most tasks)
    #[arg(long, value_parser = strategy)]
    strategy: Option<PlacementStrategy>,
    /// Encrypt all overlay networks with WireGuard, ingress included; =false also admits nodes with public addresses
    /// [default: true if the first manager had a public address]
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub(super) encrypt_networks: Option<bool>,
    /// Publish the ingress ports of containers on IPv6 too [default: false]
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    publish_ipv6: Option<bool>,
    /// Default of --sticky for services with one replica, jobs, and services with a volume per replica
    /// [default: require; prefer while Docker is a manager]
    #[arg(long, value_parser = ["prefer", "require"])]
    sticky: Option<String>,
    /// Give new tasks that mount docker.sock the Docker API of swarmd instead of the engine's socket [default: true]
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    task_docker_api: Option<bool>,
    /// Task history limit per slot
    #[arg(long, visible_alias = "task-history-limit", allow_hyphen_values = true)]
    taskhistory: Option<i64>,
    #[command(flatten)]
    http: Box<HttpFlags>,
    #[command(flatten)]
    pub(super) notifications: NotificationFlags,
}

impl UpdateCluster {
    /// Rejects the invalid values that the parser lets through.
    pub(super) fn check(&self) -> Result<(), Error> {
        let names_role = self.rotates_token_of("worker") || self.rotates_token_of("manager");
        if self.rotate_join_token.is_some() && !names_role {
            return Err(Error::usage(
                "--rotate-join-token flag must be followed by 'worker' or 'manager'",
            ));
        }

        self.http.check()?;
        self.notifications.request().map(drop)
    }

    fn rotates_token_of(&self, role: &str) -> bool {
        self.rotate_join_token.as_ref().is_some_and(|given| given.to_lowercase() == role)
    }

    pub(super) fn rotation(&self) -> KeyRotation {
        KeyRotation {
            worker_join_token: self.rotates_token_of("worker"),
            manager_join_token: self.rotates_token_of("manager"),
            manager_unlock_key: self.rotate_unlock_key,
        }
    }

    /// Returns the update request. There is none if all flags are of those that change no spec.
    pub(super) fn request(
        &self,
        id: &str,
        version: Option<Version>,
        mut spec: ClusterSpec,
    ) -> Option<UpdateClusterRequest> {
        if self.is_only_outside_spec() {
            return None;
        }

        self.apply(&mut spec);
        if self.rotate_data_key {
            spec.data_key_request = version.map_or(0, |version| version.index);
        }
        Some(UpdateClusterRequest {
            cluster_id: id.to_owned(),
            cluster_version: version,
            spec: Some(spec),
            rotation: Some(self.rotation()),
        })
    }

    /// Whether there are flags, and none of them changes the spec.
    fn is_only_outside_spec(&self) -> bool {
        let no_flags = Self { cluster: self.cluster.clone(), ..Self::default() };
        let others = Self {
            replace_silent: false,
            notifications: NotificationFlags::default(),
            ..self.clone()
        };

        *self != no_flags && others == no_flags
    }

    /// Returns a warning for each list of a spec from which the changes drop items.
    pub(super) fn dropped_warnings(&self, before: &ClusterSpec) -> Vec<String> {
        let mut after = before.clone();
        self.apply(&mut after);
        let options = |spec: &ClusterSpec| {
            let driver = spec.task_defaults.clone().and_then(|defaults| defaults.log_driver);
            driver.unwrap_or_default().options.into_keys()
        };
        let urls = |spec: &ClusterSpec| {
            spec.ca_config.clone().unwrap_or_default().external_cas.into_iter().map(|one| one.url)
        };
        let flag = if self.log_opt.is_some() { "log-opt" } else { "log-driver" };
        let warnings = [
            value::dropped_warning(flag, None, options(before), options(&after)),
            value::dropped_warning("external-ca", None, urls(before), urls(&after))
                .filter(|_| self.external_ca.is_some()),
        ];
        warnings.into_iter().flatten().collect()
    }

    /// Applies the changes to a spec. Settings without a flag keep their value.
    pub(super) fn apply(&self, spec: &mut ClusterSpec) {
        if let Some(Duration { seconds, .. }) = self.backup_due {
            let due_at = (seconds != 0).then(|| time::now().seconds.saturating_add(seconds));
            backup_due::set(spec, due_at);
        }
        if let Some(limit) = self.taskhistory {
            spec.orchestration.get_or_insert_default().task_history_retention_limit = limit;
        }
        if let Some(count) = self.rebalance_per_minute {
            spec.orchestration.get_or_insert_default().rebalance_per_minute = count;
        }
        if let Some(count) = self.service_history {
            spec.orchestration.get_or_insert_default().service_history = Some(count);
        }
        if let Some(strategy) = self.strategy {
            spec.orchestration.get_or_insert_default().set_strategy(strategy);
        }
        if let Some(expiry) = self.certexpiry {
            spec.ca_config.get_or_insert_default().node_cert_expiry = Some(expiry);
        }
        if self.external_ca.is_some() || self.no_external_ca {
            let external = self.external_ca.iter().flatten().map(|one| one.0.clone());
            spec.ca_config.get_or_insert_default().external_cas = external.collect();
        }
        if let Some(period) = self.heartbeatperiod {
            spec.dispatcher.get_or_insert_default().heartbeat_period = Some(period);
        }
        if let Some(name) = self.log_driver.clone() {
            let driver = Driver { name, ..Driver::default() };
            spec.task_defaults.get_or_insert_default().log_driver = Some(driver);
        }
        if let Some(items) = List::join(self.log_opt.as_deref()) {
            let defaults = spec.task_defaults.get_or_insert_default();
            defaults.log_driver.get_or_insert_default().options = value::options(&items);
        }
        spec.encrypt_networks = self.encrypt_networks.or(spec.encrypt_networks);
        spec.publish_ipv6 = self.publish_ipv6.or(spec.publish_ipv6);
        if let Some(policy) = &self.sticky {
            spec.require_volumes = Some(policy == "require");
        }
        self.http.apply(spec).expect("the values were checked");
        spec.exec = self.exec.or(spec.exec);
        spec.task_docker_api = self.task_docker_api.or(spec.task_docker_api);
        if let Some(lock) = self.autolock {
            spec.encryption_config.get_or_insert_default().auto_lock_managers = lock;
        }
    }
}

/// Parses the value of `--strategy`, with the same words and errors as the flag of services.
fn strategy(text: &str) -> Result<PlacementStrategy, String> {
    protocol::settings::strategy(text).map_err(|why| format!("--strategy value {why}"))
}
