//! Authorizes operators. One counts only while the store has its key, whatever has signed its certificate.

use actors_state::store::View;
use protocol::{
    id::ResourceId,
    objects::Kind,
    operator::{Operator, UNIT, resource_name},
    rpc::Rpc,
};

use super::{AccessDenied, Caller, ClusterContext, ForwardedIdentity};

/// An operator as the store had it when its connection was made.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KnownOperator {
    /// The ID of its resource, which is never used again.
    pub id: ResourceId,
    /// Its name, role and key.
    pub operator: Operator,
}

impl KnownOperator {
    /// Finds the operator with a name and a key.
    pub fn find(view: &View, name: &str, public_key: &[u8]) -> Option<Self> {
        let id = ResourceId::from(view.named(Kind::Resource, &resource_name(name))?.clone());
        let operator = stored(view, &id).filter(|operator| operator.public_key == public_key)?;
        Some(Self { id, operator })
    }

    /// Whether the store still has it, with the same role and key.
    pub fn is_current(&self, view: &View) -> bool {
        stored(view, &self.id).as_ref() == Some(&self.operator)
    }

    /// Returns what a follower tells the leader. Leaders that know no operators refuse the unit.
    pub fn forwarded(&self, cluster: ClusterContext<'_>) -> ForwardedIdentity {
        ForwardedIdentity {
            common_name: self.id.to_string(),
            organization: cluster.own.cluster_id.to_string(),
            units: vec![UNIT.to_owned()],
        }
    }
}

fn stored(view: &View, id: &ResourceId) -> Option<Operator> {
    Operator::of(&view.resource(id)?.body)
}

/// Authorizes a call on the connection of an operator; `known` is `None` if the store did not have its key.
pub fn authorize(
    rpc: &Rpc,
    known: Option<&KnownOperator>,
    view: &View,
) -> Result<Caller, AccessDenied> {
    let current = known.filter(|known| known.is_current(view));
    check_role(rpc, current.map(|known| known.operator.clone()))
}

/// Authorizes the call of an operator that a manager names.
pub(super) fn authorize_forwarded(
    rpc: &Rpc,
    forwarded: &ForwardedIdentity,
    cluster: ClusterContext<'_>,
) -> Result<Caller, AccessDenied> {
    if forwarded.organization != cluster.own.cluster_id.as_str() {
        return Err(AccessDenied::ForwardedOrganization(cluster.own.cluster_id.clone()));
    }
    check_role(rpc, stored(cluster.view, &forwarded.common_name.as_str().into()))
}

fn check_role(rpc: &Rpc, operator: Option<Operator>) -> Result<Caller, AccessDenied> {
    let Operator { name, role, .. } = operator.ok_or(AccessDenied::UnknownOperator)?;
    match rpc.operator.ok_or(AccessDenied::ForNodes)? {
        required if required > role => Err(AccessDenied::OperatorRole { name, role, required }),
        _ => Ok(Caller::Operator { name, role }),
    }
}
