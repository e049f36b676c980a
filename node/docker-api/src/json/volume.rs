//! Cluster volumes.

use protocol::wire::{self, volume_access_mode::AccessType};

use super::{
    fields::{EnumNames, Fields, JsonObject, take_variant},
    node::AVAILABILITY,
};

const SCOPE: EnumNames = EnumNames { kind: "Scope", names: &["single", "multi"] };
const SHARING: EnumNames =
    EnumNames { kind: "Sharing", names: &["none", "readonly", "onewriter", "all"] };
const PUBLISH_STATE: EnumNames = EnumNames {
    kind: "State",
    names: &[
        "pending-publish",
        "published",
        "pending-node-unpublish",
        "pending-controller-unpublish",
    ],
};

/// The request to create a volume, in the cluster or on the engine.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct VolumeRequest {
    pub(crate) spec: wire::VolumeSpec,
    pub(crate) is_of_cluster: bool,
}

impl JsonObject for VolumeRequest {
    fn fields(&mut self, f: &mut Fields<'_>) {
        f.embed(&mut self.spec.annotations);
        let driver = self.spec.driver.get_or_insert_default();
        f.always("Driver", &mut driver.name);
        f.field("DriverOpts", &mut driver.options);
        f.always("ClusterVolumeSpec", &mut self.spec);
        self.is_of_cluster = f.has("ClusterVolumeSpec");
    }
}

/// The request to update a volume. Clients send its whole spec, and only the availability can change.
#[derive(Default)]
pub(crate) struct VolumeUpdate(pub(crate) wire::VolumeSpec);

impl JsonObject for VolumeUpdate {
    fn fields(&mut self, f: &mut Fields<'_>) {
        f.field("Spec", &mut self.0);
    }
}

impl JsonObject for wire::Volume {
    fn fields(&mut self, f: &mut Fields<'_>) {
        let spec = self.spec.get_or_insert_default();
        f.embed(&mut spec.annotations);
        let driver = spec.driver.get_or_insert_default();
        f.always("Driver", &mut driver.name);
        f.always("Options", &mut driver.options);
        f.shown("Mountpoint", "");
        f.shown("Scope", "global");
        f.field("CreatedAt", &mut self.meta.get_or_insert_default().created_at);
        f.nested("ClusterVolume", |f| {
            f.always("ID", &mut self.id);
            f.embed(&mut self.meta);
            f.always("Spec", spec);
            f.field("PublishStatus", &mut self.publish_status);
            f.optional("Info", &mut self.volume_info, |info, f| {
                f.field("CapacityBytes", &mut info.capacity_bytes);
                f.field("VolumeContext", &mut info.volume_context);
                f.field("VolumeID", &mut info.volume_id);
                f.field("AccessibleTopology", &mut info.accessible_topology);
            });
        });
    }
}

/// The name, the labels and the driver are in the object around it.
impl JsonObject for wire::VolumeSpec {
    fn fields(&mut self, f: &mut Fields<'_>) {
        f.field("Group", &mut self.group);
        f.field("AccessMode", &mut self.access_mode);
        f.optional("AccessibilityRequirements", &mut self.accessibility_requirements, |it, f| {
            f.field("Requisite", &mut it.requisite);
            f.field("Preferred", &mut it.preferred);
        });
        f.optional("CapacityRange", &mut self.capacity_range, |range, f| {
            f.always("RequiredBytes", &mut range.required_bytes);
            f.always("LimitBytes", &mut range.limit_bytes);
        });
        f.field("Secrets", &mut self.secrets);
        f.named("Availability", &mut self.availability, &AVAILABILITY);
    }
}

impl JsonObject for wire::VolumeAccessMode {
    fn fields(&mut self, f: &mut Fields<'_>) {
        f.named("Scope", &mut self.scope, &SCOPE);
        f.named("Sharing", &mut self.sharing, &SHARING);
        let mut mount = take_variant!(self.access_type, AccessType::Mount);
        let mut block = take_variant!(self.access_type, AccessType::Block);
        f.optional("MountVolume", &mut mount, |mount, f| {
            f.field("FsType", &mut mount.fs_type);
            f.field("MountFlags", &mut mount.mount_flags);
        });
        f.optional("BlockVolume", &mut block, |_, _| {});
        if mount.is_some() && block.is_some() {
            f.fail("a volume cannot have both MountVolume and BlockVolume");
        }
        self.access_type = mount.map(AccessType::Mount).or(block.map(AccessType::Block));
    }
}

impl JsonObject for wire::VolumeSecret {
    fn fields(&mut self, f: &mut Fields<'_>) {
        f.always("Key", &mut self.key);
        f.always("Secret", &mut self.secret);
    }
}

impl JsonObject for wire::VolumePublishStatus {
    fn fields(&mut self, f: &mut Fields<'_>) {
        f.field("NodeID", &mut self.node_id);
        f.named("State", &mut self.state, &PUBLISH_STATE);
        f.field("PublishContext", &mut self.publish_context);
    }
}
