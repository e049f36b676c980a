//! A machine of the cluster.

use std::sync::Arc;

use super::{Meta, name_of};
use crate::{id::NodeId, wire};

/// A machine of the cluster.
#[derive(Clone, Debug, PartialEq)]
pub struct Node {
    /// The id; the common name in its certificate.
    pub id: NodeId,
    /// The store's metadata.
    pub meta: Meta,
    /// The spec that users set.
    pub spec: Arc<wire::NodeSpec>,
    /// The machine as the node's agent describes it.
    pub description: Option<Arc<wire::NodeDescription>>,
    /// The state that the dispatcher observes, and the address.
    pub status: wire::NodeStatus,
    /// Its certificate.
    pub certificate: Arc<wire::Certificate>,
    /// The current [`wire::NodeRole`] as a number; the spec has the desired one.
    pub role: i32,
    /// All other fields. Those listed above are empty here.
    pub rest: Arc<wire::Node>,
}

impl Node {
    /// The name that users set; usually empty.
    pub fn name(&self) -> &str {
        name_of(self.spec.annotations.as_ref())
    }

    /// The hostname; empty until the node has sent its description.
    pub fn hostname(&self) -> &str {
        self.description.as_ref().map_or("", |description| &description.hostname)
    }

    /// Why the node cannot write to its disk, and therefore starts no tasks.
    pub fn disk_error(&self) -> Option<&str> {
        self.description.as_ref()?.disk_error()
    }
}

impl From<wire::Node> for Node {
    fn from(mut rest: wire::Node) -> Self {
        Self {
            id: std::mem::take(&mut rest.id).into(),
            meta: rest.meta.take().into(),
            spec: Arc::new(rest.spec.take().unwrap_or_default()),
            description: rest.description.take().map(Arc::new),
            status: rest.status.take().unwrap_or_default(),
            certificate: Arc::new(rest.certificate.take().unwrap_or_default()),
            role: std::mem::take(&mut rest.role),
            rest: Arc::new(rest),
        }
    }
}

impl From<&Node> for wire::Node {
    fn from(node: &Node) -> Self {
        Self {
            id: node.id.as_str().to_owned(),
            meta: Some(node.meta.into()),
            spec: Some((*node.spec).clone()),
            description: node.description.as_deref().cloned(),
            status: Some(node.status.clone()),
            certificate: Some((*node.certificate).clone()),
            role: node.role,
            ..(*node.rest).clone()
        }
    }
}
