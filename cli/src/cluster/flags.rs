//! The flags of `cluster update`, and what they change in a spec.

use std::collections::BTreeMap;

use clap::{Args, value_parser};
use prost_types::Duration;
use protocol::{
    backup_due,
    swarm::{PlacementStrategy, SetNotificationsRequest},
    wire::{ClusterSpec, Driver, ExternalCa, KeyRotation, UpdateClusterRequest, Version},
};
use swarm_client::{Error, time};

use super::{http_flags::HttpFlags, notifications::NotificationFlags};
use crate::value::{self, Authority, List};

/// `cluster update`.
#[derive(Args)]
pub(crate) struct UpdateCluster {
    /// Cluster ID or name
    #[arg(default_value = "default")]
    cluster: String,
    /// Require an unlock key when a manager starts
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    autolock: Option<bool>,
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
    replace_silent: bool,
    /// Have each manager encrypt its log with a new key
    #[arg(long)]
    rotate_data_key: bool,
    /// Rotate the worker or manager join token
    #[arg(long, allow_hyphen_values = true)]
    rotate_join_token: Option<String>,
    /// Rotate the unlock key
    #[arg(long)]
    rotate_unlock_key: bool,
    /// Number of earlier specs kept per service, 0 to 100 [default: 10]
    #[arg(long, value_parser = value_parser!(u32).range(0..=100))]
    service_history: Option<u32>,
    /// Default placement strategy: spread (fewest tasks) or binpack (most tasks)
    #[arg(long, value_parser = strategy)]
    strategy: Option<PlacementStrategy>,
    /// Encrypt all overlay networks with WireGuard, ingress included; =false also admits nodes with public addresses
    /// [default: true if the first manager had a public address]
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    encrypt_networks: Option<bool>,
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
    notifications: NotificationFlags,
}

/// The changes of an update.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct ClusterChanges {
    pub(super) rotation: KeyRotation,
    pub(super) rotate_data_key: bool,
    pub(super) autolock: Option<bool>,
    backup_due: Option<Duration>,
    certificate_expiry: Option<Duration>,
    exec: Option<bool>,
    external: Option<Vec<ExternalCa>>,
    heartbeat_period: Option<Duration>,
    log_driver: Option<String>,
    log_options: Option<BTreeMap<String, String>>,
    rebalance_per_minute: Option<u32>,
    service_history: Option<u32>,
    strategy: Option<PlacementStrategy>,
    task_docker_api: Option<bool>,
    pub(super) encrypt_networks: Option<bool>,
    publish_ipv6: Option<bool>,
    require_volumes: Option<bool>,
    task_history: Option<i64>,
    http: Box<HttpFlags>,
    pub(super) replace_silent: bool,
    pub(super) notifications: Option<SetNotificationsRequest>,
}

impl UpdateCluster {
    /// Returns the name or ID of the cluster, and the changes.
    pub(super) fn changes(self) -> Result<(String, ClusterChanges), Error> {
        let role = self.rotate_join_token.as_deref().map(str::to_lowercase);
        let is = |wanted: &str| role.as_deref() == Some(wanted);
        if role.is_some() && !is("worker") && !is("manager") {
            return Err(Error::usage(
                "--rotate-join-token flag must be followed by 'worker' or 'manager'",
            ));
        }
        let rotation = KeyRotation {
            worker_join_token: is("worker"),
            manager_join_token: is("manager"),
            manager_unlock_key: self.rotate_unlock_key,
        };
        let external = self.external_ca.map(|all| all.into_iter().map(|one| one.0).collect());
        let external = external.or(self.no_external_ca.then(Vec::new));
        self.http.check()?;

        let changes = ClusterChanges {
            http: self.http,
            rotation,
            rotate_data_key: self.rotate_data_key,
            autolock: self.autolock,
            backup_due: self.backup_due,
            certificate_expiry: self.certexpiry,
            exec: self.exec,
            external,
            heartbeat_period: self.heartbeatperiod,
            log_driver: self.log_driver,
            log_options: List::join(self.log_opt.as_deref()).map(|items| value::options(&items)),
            rebalance_per_minute: self.rebalance_per_minute,
            service_history: self.service_history,
            strategy: self.strategy,
            task_docker_api: self.task_docker_api,
            encrypt_networks: self.encrypt_networks,
            publish_ipv6: self.publish_ipv6,
            require_volumes: self.sticky.map(|policy| policy == "require"),
            task_history: self.taskhistory,
            replace_silent: self.replace_silent,
            notifications: self.notifications.request()?,
        };
        Ok((self.cluster, changes))
    }
}

impl ClusterChanges {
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
            rotation: Some(self.rotation),
        })
    }

    /// Whether there are flags, and none of them changes the spec.
    fn is_only_outside_spec(&self) -> bool {
        let has_outside_flag = self.replace_silent || self.notifications.is_some();
        let others = Self { replace_silent: false, notifications: None, ..self.clone() };

        has_outside_flag && others == Self::default()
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
        let flag = if self.log_options.is_some() { "log-opt" } else { "log-driver" };
        let warnings = [
            value::dropped_warning(flag, None, options(before), options(&after)),
            value::dropped_warning("external-ca", None, urls(before), urls(&after))
                .filter(|_| self.external.as_ref().is_some_and(|list| !list.is_empty())),
        ];
        warnings.into_iter().flatten().collect()
    }

    /// Applies the changes to a spec. Settings without a flag keep their value.
    pub(super) fn apply(&self, spec: &mut ClusterSpec) {
        if let Some(Duration { seconds, .. }) = self.backup_due {
            let due_at = (seconds != 0).then(|| time::now().seconds.saturating_add(seconds));
            backup_due::set(spec, due_at);
        }
        if let Some(limit) = self.task_history {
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
        if let Some(expiry) = self.certificate_expiry {
            spec.ca_config.get_or_insert_default().node_cert_expiry = Some(expiry);
        }
        if let Some(external) = &self.external {
            spec.ca_config.get_or_insert_default().external_cas.clone_from(external);
        }
        if let Some(period) = self.heartbeat_period {
            spec.dispatcher.get_or_insert_default().heartbeat_period = Some(period);
        }
        if let Some(name) = self.log_driver.clone() {
            let driver = Driver { name, ..Driver::default() };
            spec.task_defaults.get_or_insert_default().log_driver = Some(driver);
        }
        if let Some(options) = &self.log_options {
            let defaults = spec.task_defaults.get_or_insert_default();
            defaults.log_driver.get_or_insert_default().options.clone_from(options);
        }
        spec.encrypt_networks = self.encrypt_networks.or(spec.encrypt_networks);
        spec.publish_ipv6 = self.publish_ipv6.or(spec.publish_ipv6);
        spec.require_volumes = self.require_volumes.or(spec.require_volumes);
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
