//! Mounts the volume that stands for a path of a project. A deployment and a move must give the same spec.

use protocol::{
    container_option::Instruction,
    project_path::{FILE_NAME, volume_of},
    swarm::{MountPlace, Sticky},
    wire::{
        Mount, ServiceSpec,
        mount::{Type, VolumeOptions},
        service_spec::Mode,
    },
};
use rollout::NAMESPACE_LABEL;

/// Where the content of a source is.
pub(crate) struct VolumePlace<'p> {
    pub(crate) project: &'p str,
    /// The key for which the whole volume stands.
    pub(crate) key: &'p str,
    /// Empty for the whole volume.
    pub(crate) subpath: &'p str,
}

impl<'p> VolumePlace<'p> {
    /// Describes the source with a key, whose place is a volume or a part of one.
    pub(crate) fn of(project: &'p str, own_key: &'p str, place: &'p MountPlace) -> Self {
        let key = if place.part_of.is_empty() { own_key } else { &place.part_of };
        let inner = own_key.strip_prefix(key).unwrap_or_default().trim_start_matches('/');

        Self { project, key, subpath: if place.is_file { FILE_NAME } else { inner } }
    }

    /// Adds the mount that replaces `bind`. All replicas then share the volume, as they would share the folder.
    pub(crate) fn mount(&self, bind: Mount, spec: &mut ServiceSpec) -> Result<(), String> {
        let has_policy = spec.task.as_ref().is_some_and(|task| task.sticky() != Sticky::Default);
        let is_global = matches!(spec.mode, Some(Mode::Global(_) | Mode::GlobalJob(_)));
        let needs_policy = !is_global && !has_policy;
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
