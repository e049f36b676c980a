//! What a viewer gets of a response: only the fields that `fields.tsv` allows.
//!
//! The filter works on encoded messages, so the API layer can apply it to the response of any service. A field
//! that the table does not name is dropped, and a test fails until the table has a rule for it.
//! `table.rs` explains the rules.

mod changes;
mod filter;
mod table;
#[cfg(test)]
mod tests;

use std::sync::LazyLock;

use prost::{DecodeError, Message};
use protocol::{operator::OperatorRole, rpc::Rpc, wire};

pub use self::changes::{select_for_operator, select_for_task};
use self::filter::FieldFilter;
use super::{schema::Schema, viewer};

/// The reads of a deployer whose responses contain the join tokens.
const WITH_TOKENS: [&str; 2] =
    ["/docker.swarmkit.v1.Control/GetCluster", "/docker.swarmkit.v1.Control/ListClusters"];

static FILTER: LazyLock<FieldFilter> =
    LazyLock::new(|| FieldFilter::new(&Schema::of_protocol(), &table::decisions()));

static CREDENTIAL_FILTER: LazyLock<FieldFilter> =
    LazyLock::new(|| FieldFilter::of_credentials(&Schema::of_protocol()));

/// What the responses to a call lose.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ResponseFilter {
    /// All fields that the table does not allow.
    ForViewer,
    /// The credentials of registries.
    ForDeployer,
}

impl ResponseFilter {
    /// Returns the filter that the responses to a call must pass. `role` is `None` if the caller is no operator.
    pub fn of(rpc: &Rpc, role: Option<OperatorRole>) -> Option<Self> {
        match role {
            _ if rpc.path.starts_with(viewer::SERVICE) => Some(Self::ForViewer),
            Some(OperatorRole::Viewer) => Some(Self::ForViewer),
            Some(OperatorRole::Deployer) if WITH_TOKENS.contains(&rpc.path) => {
                Some(Self::ForViewer)
            }
            Some(OperatorRole::Deployer) => {
                CREDENTIAL_FILTER.concerns(rpc.path).then_some(Self::ForDeployer)
            }
            Some(OperatorRole::Admin) | None => None,
        }
    }

    /// Appends to `out` what remains of one encoded response.
    pub fn apply(self, rpc: &Rpc, response: &[u8], out: &mut Vec<u8>) -> Result<(), DecodeError> {
        match self {
            Self::ForViewer => FILTER.response(rpc.path, response, out),
            Self::ForDeployer => CREDENTIAL_FILTER.response(rpc.path, response, out),
        }
    }
}

/// Returns what a viewer may read of the status of a task.
pub fn of_task_status(status: &wire::TaskStatus) -> wire::TaskStatus {
    visible_part("docker.swarmkit.v1.TaskStatus", status)
}

/// Returns what a viewer may read of a cluster volume.
pub fn of_volume(volume: &wire::Volume) -> wire::Volume {
    visible_part("docker.swarmkit.v1.Volume", volume)
}

fn of_cluster(cluster: &wire::Cluster) -> wire::Cluster {
    visible_part("docker.swarmkit.v1.Cluster", cluster)
}

/// Filters a message whose type has the full name `name`.
fn visible_part<M: Message + Default>(name: &str, message: &M) -> M {
    let mut visible = Vec::new();
    FILTER.message(name, &message.encode_to_vec(), &mut visible).expect("prost has encoded it");

    M::decode(visible.as_slice()).expect("any selection of fields is a message")
}
