//! Expands the templates in a container spec.

use std::borrow::Cow;

use super::{
    Context, EXPANDED_BYTES_MAX, Error, Expansion,
    budget::Budget,
    error::{Reason, TEXT_CHARACTERS_MAX, clip},
    is_template,
};
use crate::wire::{ContainerSpec, Mount};

/// A text of a container spec that cannot be expanded.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
pub enum InvalidSpec {
    /// The value of an environment variable.
    #[error("expanding env failed: expanding env {0:?}: {1}")]
    Env(String, Error),
    /// The source of a mount.
    #[error("expanding mounts failed: expanding mount source {0:?}: {1}")]
    MountSource(String, Error),
    /// The target of a mount.
    #[error("expanding mounts failed: expanding mount target {0:?}: {1}")]
    MountTarget(String, Error),
    /// A label of a volume.
    #[error(
        "expanding mounts failed: expanding volume labels: expanding map entry {0:?}={1:?}: {2}"
    )]
    VolumeLabel(String, String, Error),
    /// An option of a volume's driver.
    #[error(
        "expanding mounts failed: expanding volume driver config: \
         expanding map entry {0:?}={1:?}: {2}"
    )]
    DriverOption(String, String, Error),
    /// The host name.
    #[error("expanding hostname failed: {0}")]
    Hostname(Error),
}

/// Returns a spec with its templates expanded: values of environment variables, mounts and the
/// hostname. Other texts are not templates. The length of all expanded texts together is limited.
pub fn expand_container<'a>(
    container: &'a ContainerSpec,
    context: &Context,
) -> Result<Cow<'a, ContainerSpec>, InvalidSpec> {
    if !texts(container).any(is_template) {
        return Ok(Cow::Borrowed(container));
    }
    Expansion::new(context).container(container)
}

/// Returns the host name of a spec with its placeholders replaced, as [`expand_container`] does.
pub fn expand_hostname(hostname: &str, context: &Context) -> Result<String, Error> {
    Expansion { budget: Budget::HOSTNAME, ..Expansion::new(context) }.text(hostname, None)
}

impl Expansion {
    /// Does what [`expand_container`] does, within the budget of this task.
    pub fn container<'a>(
        &mut self,
        container: &'a ContainerSpec,
    ) -> Result<Cow<'a, ContainerSpec>, InvalidSpec> {
        if !texts(container).any(is_template) {
            return Ok(Cow::Borrowed(container));
        }
        let mut expanded = container.clone();
        let mut left = EXPANDED_BYTES_MAX;
        let mut expand = |text: &str| self.field(text, &mut left);
        for entry in &mut expanded.env {
            // Only values are templates: not the names of variables, nor entries without a value.
            if let Some((name, value)) = entry.split_once('=') {
                let value = expand(value).map_err(|error| InvalidSpec::Env(shown(entry), error))?;
                *entry = format!("{name}={value}");
            }
        }
        for mount in &mut expanded.mounts {
            expand_mount(mount, &mut expand)?;
        }
        let mut alone =
            Self { root: self.root.clone(), budget: Budget::HOSTNAME, payload_bytes: 0 };
        alone.text(&container.hostname, None).map_err(InvalidSpec::Hostname)?;
        expanded.hostname =
            self.field(&container.hostname, &mut left).map_err(InvalidSpec::Hostname)?;
        Ok(Cow::Owned(expanded))
    }

    /// `left` is how many bytes the templates of the spec may still return.
    fn field(&mut self, text: &str, left: &mut usize) -> Result<String, Error> {
        let expanded = self.text(text, None)?;
        if is_template(text) {
            let too_long = || Error::parsing(text, 0, Reason::TooLong(EXPANDED_BYTES_MAX));
            *left = left.checked_sub(expanded.len()).ok_or_else(too_long)?;
        }
        Ok(expanded)
    }
}

fn shown(text: &str) -> String {
    clip(text, TEXT_CHARACTERS_MAX)
}

fn expand_mount(
    mount: &mut Mount,
    mut expand: impl FnMut(&str) -> Result<String, Error>,
) -> Result<(), InvalidSpec> {
    mount.source = expand(&mount.source)
        .map_err(|error| InvalidSpec::MountSource(shown(&mount.source), error))?;
    mount.target = expand(&mount.target)
        .map_err(|error| InvalidSpec::MountTarget(shown(&mount.target), error))?;
    let Some(volume) = &mut mount.volume_options else { return Ok(()) };
    for (key, value) in &mut volume.labels {
        *value = expand(value)
            .map_err(|error| InvalidSpec::VolumeLabel(shown(key), shown(value), error))?;
    }
    let options = volume.driver_config.as_mut().map(|driver| &mut driver.options);
    for (key, value) in options.into_iter().flatten() {
        *value = expand(value)
            .map_err(|error| InvalidSpec::DriverOption(shown(key), shown(value), error))?;
    }
    Ok(())
}

/// Returns every text that is expanded.
fn texts(container: &ContainerSpec) -> impl Iterator<Item = &str> {
    let values = container.env.iter().filter_map(|entry| Some(entry.split_once('=')?.1));
    let mounts = container.mounts.iter().flat_map(|mount| {
        let volume = mount.volume_options.as_ref();
        let labels = volume.into_iter().flat_map(|volume| volume.labels.values());
        let driver = volume.and_then(|volume| volume.driver_config.as_ref());
        let options = driver.into_iter().flat_map(|driver| driver.options.values());
        [&mount.source, &mount.target].into_iter().chain(labels).chain(options)
    });
    values.chain(mounts.map(String::as_str)).chain([container.hostname.as_str()])
}
