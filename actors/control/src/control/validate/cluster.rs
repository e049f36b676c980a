//! Checks of a cluster spec that do not need the store.

use actors_security::{
    bootstrap::CLUSTER_NAME,
    ca::{RootChange, logic::NODE_EXPIRY_MIN, traits::RootMaker},
};
use prost::Message;
use prost_types::Timestamp;
use protocol::{
    objects::Cluster,
    wire::{CaConfig, ClusterSpec, RootCa},
};

use super::duration::nanoseconds;
use crate::control::Error;

/// The maximum encoded size of the task defaults. A task without its own log driver contains the cluster's,
/// which must fit into the space that `SPEC_BYTES_MAX` leaves beside two specs.
pub const TASK_DEFAULTS_BYTES_MAX: usize = 16 * 1024;

/// The maximum number of earlier specs of a service that a cluster can keep.
pub const SERVICE_HISTORY_MAX: u32 = 100;

const HASHING_ALGORITHM: &str = "bcrypt";

/// A cluster spec that passed all checks that do not need the store.
#[derive(Clone, Debug)]
pub struct ValidCluster(ClusterSpec, Option<RootChange>);

impl ValidCluster {
    /// The spec.
    pub fn into_spec(self) -> ClusterSpec {
        self.0
    }

    /// Adds what the spec does to the root of a cluster. Without this, an update keeps the root.
    pub async fn with_root_of(
        self,
        cluster: &Cluster,
        maker: &dyn RootMaker,
        now: &Timestamp,
    ) -> Result<Self, Error> {
        let change = RootChange::prepare(cluster, &self.0, maker, now).await?;
        Ok(Self(self.0, Some(change)))
    }

    /// The spec as it is stored, and the root that replaces `stored`.
    pub(in crate::control) fn into_parts(
        self,
        stored: &RootCa,
    ) -> Result<(ClusterSpec, RootCa), Error> {
        let Self(mut spec, change) = self;
        let root = change.map_or_else(|| Ok(stored.clone()), |it| it.apply(stored, &mut spec))?;
        Ok((spec, root))
    }
}

impl TryFrom<Option<ClusterSpec>> for ValidCluster {
    type Error = Error;

    fn try_from(spec: Option<ClusterSpec>) -> Result<Self, Error> {
        let spec = spec.ok_or_else(Error::incomplete)?;
        let authority = spec.ca_config.as_ref();
        check_expiry(authority)?;
        check_hashes(&spec)?;
        let period = spec.dispatcher.as_ref().and_then(|config| config.heartbeat_period.as_ref());
        if nanoseconds(period, "heartbeat time period")? < 0 {
            return Err(Error::invalid("heartbeat time period cannot be a negative duration"));
        }
        let name = spec.annotations.as_ref().map_or("", |annotations| &annotations.name);
        if name != CLUSTER_NAME {
            return Err(Error::invalid("modification of cluster name is not allowed"));
        }
        let is_key_alone = |config: &CaConfig| {
            config.signing_ca_cert.trim_ascii().is_empty() && !config.signing_ca_key.is_empty()
        };
        if authority.is_some_and(is_key_alone) {
            return Err(Error::invalid(
                "if a signing CA key is provided, the signing CA cert must also be provided",
            ));
        }
        let bytes = spec.task_defaults.as_ref().map_or(0, Message::encoded_len);
        if bytes > TASK_DEFAULTS_BYTES_MAX {
            return Err(Error::invalid(format!(
                "the defaults of tasks are too large: {bytes} bytes, and at most \
                 {TASK_DEFAULTS_BYTES_MAX} are possible"
            )));
        }
        let history = spec.orchestration.as_ref().and_then(|settings| settings.service_history);
        if history.is_some_and(|count| count > SERVICE_HISTORY_MAX) {
            return Err(Error::invalid(format!(
                "at most {SERVICE_HISTORY_MAX} earlier versions of a service can be kept"
            )));
        }
        Ok(Self(spec, None))
    }
}

fn check_expiry(authority: Option<&CaConfig>) -> Result<(), Error> {
    let Some(expiry) = authority.and_then(|config| config.node_cert_expiry.as_ref()) else {
        return Ok(());
    };
    let expiry = nanoseconds(Some(expiry), "expiry").map_err(|_| Error::incomplete())?;
    if i128::from(expiry) < NODE_EXPIRY_MIN.as_nanos().cast_signed() {
        return Err(Error::invalid("minimum certificate expiry time is: 30m0s"));
    }
    Ok(())
}

/// The acceptance policy may contain only bcrypt hashes.
#[expect(deprecated, reason = "old clients set it, and are told what is wrong with it")]
fn check_hashes(spec: &ClusterSpec) -> Result<(), Error> {
    let policies = spec.acceptance_policy.iter().flat_map(|policy| &policy.policies);
    let mut algorithms = policies.filter_map(|policy| Some(&policy.secret.as_ref()?.alg));
    match algorithms.find(|algorithm| !algorithm.eq_ignore_ascii_case(HASHING_ALGORITHM)) {
        Some(other) => Err(Error::invalid(format!("hashing algorithm is not supported: {other}"))),
        None => Ok(()),
    }
}
