//! Object kinds with few instances, of which the store reads little more than the name.

use std::sync::Arc;

use super::{Meta, name_of};
use crate::{
    id::{ConfigId, ExtensionId, NetworkId, ResourceId, SecretId, VolumeId},
    wire,
};

macro_rules! plain {
    ($($(#[$doc:meta])* $name:ident, $id:ident, $always:ident, $annotations:expr;)*) => {$(
        $(#[$doc])*
        #[derive(Clone, Debug, PartialEq)]
        pub struct $name {
            /// The id.
            pub id: $id,
            /// The store's metadata.
            pub meta: Meta,
            /// All other fields; `id` and `meta` are empty here.
            pub body: Arc<wire::$name>,
        }

        impl $name {
            /// The name.
            pub fn name(&self) -> &str {
                let annotations: fn(&wire::$name) -> Option<&wire::Annotations> = $annotations;
                name_of(annotations(&self.body))
            }
        }

        impl From<wire::$name> for $name {
            fn from(mut body: wire::$name) -> Self {
                let id = std::mem::take(&mut body.id).into();
                let meta = body.meta.take().into();
                body.$always.get_or_insert_default();
                Self { id, meta, body: Arc::new(body) }
            }
        }

        impl From<&$name> for wire::$name {
            fn from(object: &$name) -> Self {
                let id = object.id.as_str().to_owned();
                Self { id, meta: Some(object.meta.into()), ..(*object.body).clone() }
            }
        }
    )*};
}

plain! {
    /// Configuration data that tasks receive as a file.
    Config, ConfigId, spec, |body| body.spec.as_ref()?.annotations.as_ref();
    /// Registers a kind of resource.
    Extension, ExtensionId, annotations, |body| body.annotations.as_ref();
    /// A network that tasks are attached to.
    Network, NetworkId, spec, |body| body.spec.as_ref()?.annotations.as_ref();
    /// An object of a kind that an extension registered.
    Resource, ResourceId, annotations, |body| body.annotations.as_ref();
    /// Confidential data that tasks receive as a file; it is never shown.
    Secret, SecretId, spec, |body| body.spec.as_ref()?.annotations.as_ref();
    /// A volume that outlives tasks.
    Volume, VolumeId, spec, |body| body.spec.as_ref()?.annotations.as_ref();
}

/// Marks the ingress network of clusters that predate the field `ingress`.
const INTERNAL_LABEL: &str = "com.docker.swarm.internal";

impl wire::Network {
    /// Whether this is the ingress network, on which published ports arrive.
    pub fn is_ingress(&self) -> bool {
        let Some(spec) = &self.spec else { return false };
        let is_marked = |annotations: &wire::Annotations| {
            annotations.name == "ingress" && annotations.labels.contains_key(INTERNAL_LABEL)
        };
        spec.ingress || spec.annotations.as_ref().is_some_and(is_marked)
    }
}

impl Volume {
    /// The name of its CSI plugin.
    pub fn driver(&self) -> &str {
        let driver = self.body.spec.as_ref().and_then(|spec| spec.driver.as_ref());
        driver.map_or("", |driver| &driver.name)
    }

    /// What its plugin has returned when it created the volume; `None` before that.
    pub fn info(&self) -> Option<&wire::VolumeInfo> {
        self.body.volume_info.as_ref().filter(|info| !info.volume_id.is_empty())
    }

    /// Its publish status for a node.
    pub fn status_on(&self, node: &str) -> Option<&wire::VolumePublishStatus> {
        self.body.publish_status.iter().find(|status| status.node_id == node)
    }
}

impl wire::Mount {
    /// Whether it mounts a local volume with a name or a cluster volume, as processes can.
    pub fn is_named_volume(&self) -> bool {
        let kind = self.r#type();
        kind == wire::mount::Type::Cluster
            || kind == wire::mount::Type::Volume && !self.source.is_empty()
    }
}
