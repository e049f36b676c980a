//! Mounts the volume that stands for a path of a project. A deployment and a move must give the same spec.

use protocol::{
    container_option::Instruction,
    project_path::volume_of,
    swarm::Sticky,
    wire::{
        Mount, ServiceSpec,
        mount::{Type, VolumeOptions},
    },
};

use super::home::is_global;
use rollout::NAMESPACE_LABEL;

/// Where the content of a source is.
pub(super) struct VolumePlace<'p> {
    pub(super) project: &'p str,
    /// The key for which the whole volume stands.
    pub(super) key: &'p str,
    /// Empty for the whole volume.
    pub(super) subpath: &'p str,
}

impl VolumePlace<'_> {
    /// Adds the mount that replaces `bind`. All replicas then share the volume, as they would share the folder.
    pub(super) fn mount(&self, bind: Mount, spec: &mut ServiceSpec) -> Result<(), String> {
        let has_policy = spec.task.as_ref().is_some_and(|task| task.sticky() != Sticky::Default);
        let needs_policy = !is_global(spec) && !has_policy;
        if needs_policy {
            let placement = spec.task.get_or_insert_default().placement.get_or_insert_default();
            placement.set_sticky(Sticky::Require);
        }

        let Some(container) = spec.container_mut() else { return Ok(()) };
        let options = VolumeOptions {
            nocopy: true,
            labels: [(NAMESPACE_LABEL.to_owned(), self.project.to_owned())].into(),
            subpath: self.subpath.to_owned(),
            driver_config: None,
        };
        container.mounts.push(Mount {
            r#type: Type::Volume.into(),
            source: volume_of(self.project, self.key),
            bind_options: None,
            volume_options: Some(options),
            ..bind
        });

        if needs_policy {
            container.add_instruction(Instruction::ShareVolumes { stack: self.project })?;
        }
        Ok(())
    }
}
