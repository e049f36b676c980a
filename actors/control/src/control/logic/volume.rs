//! Cluster volumes. The volume manager has their plugin create and delete them afterwards.

use std::sync::Arc;

use actors_state::store::{Transaction, View};
use protocol::{
    csi,
    id::VolumeId,
    objects::{Kind, Volume},
    wire::{self, UpdateVolumeRequest, VolumeSpec},
};

use crate::control::{
    Error,
    validate::{ValidVolume, check_volume_size},
};

/// Returns a volume by its ID.
pub fn get<'a>(view: &'a View, id: &str) -> Result<&'a Arc<Volume>, Error> {
    view.volume(&VolumeId::from(id)).ok_or_else(|| Error::not_found("volume", id))
}

/// Creates a volume under a new ID.
pub fn create(
    transaction: &mut Transaction,
    id: &VolumeId,
    valid: ValidVolume,
) -> Result<(), Error> {
    let spec = valid.into_spec();
    check_secrets(transaction, &spec)?;
    let volume = wire::Volume { id: id.to_string(), spec: Some(spec), ..Default::default() };
    Ok(transaction.create(Volume::from(volume))?)
}

fn check_secrets(view: &View, spec: &VolumeSpec) -> Result<(), Error> {
    let find = |id: &str| view.secret(&id.into());
    let ids = spec.secrets.iter().map(|reference| reference.secret.as_str());
    let missing: Vec<_> = ids.filter(|id| find(id).is_none()).collect();
    if !missing.is_empty() {
        let noun = if missing.len() == 1 { "secret" } else { "secrets" };
        return Err(Error::invalid(format!("{noun} not found: {}", missing.join(", "))));
    }
    let texts = csi::secrets(&spec.secrets, |id| find(id).map(|secret| (&**secret).into()));
    texts.map(drop).map_err(|error| Error::invalid(error.to_string()))
}

/// Replaces the labels and the availability of a volume.
pub fn update(transaction: &mut Transaction, request: UpdateVolumeRequest) -> Result<(), Error> {
    let UpdateVolumeRequest { volume_id: id, volume_version, spec } = request;
    if id.is_empty() {
        return Err(Error::invalid("VolumeID must not be empty"));
    }
    let new = spec.ok_or_else(|| Error::invalid("Spec must not be empty"))?;
    let version =
        volume_version.ok_or_else(|| Error::invalid("VolumeVersion must not be empty"))?;
    let mut volume = Volume::clone(get(transaction, &id)?);
    let spec = Arc::make_mut(&mut volume.body).spec.get_or_insert_default();
    let annotations = spec.annotations.get_or_insert_default();
    let new_annotations = new.annotations.unwrap_or_default();
    let fixed = [
        ("Name", annotations.name == new_annotations.name),
        ("Group", spec.group == new.group),
        (
            "AccessibilityRequirements",
            spec.accessibility_requirements == new.accessibility_requirements,
        ),
        ("Driver", spec.driver == new.driver),
        ("AccessMode", spec.access_mode == new.access_mode),
        ("Secrets", spec.secrets == new.secrets),
        ("CapacityRange", spec.capacity_range == new.capacity_range),
    ];
    if let Some((field, _)) = fixed.iter().find(|(_, is_same)| !is_same) {
        return Err(Error::invalid(format!("{field} cannot be updated")));
    }
    annotations.labels = new_annotations.labels;
    spec.availability = new.availability;
    check_volume_size(spec)?;
    volume.meta.version = version.index;
    Ok(transaction.update(volume)?)
}

/// Marks a volume that no node has for deletion by its plugin. With `force`, removes the object at
/// once and leaves the data to the plugin.
pub fn remove(transaction: &mut Transaction, id: &str, force: bool) -> Result<(), Error> {
    let mut volume = Volume::clone(get(transaction, id)?);
    if force {
        return Ok(transaction.remove(Kind::Volume, volume.id.as_id())?);
    }
    if !volume.body.publish_status.is_empty() {
        return Err(Error::FailedPrecondition("volume is still in use".to_owned()));
    }
    Arc::make_mut(&mut volume.body).pending_delete = true;
    Ok(transaction.update(volume)?)
}

/// Checks that no volume needs a secret: without it, its plugin could not even delete it.
pub(super) fn check_secret_unused(view: &View, id: &str, name: &str) -> Result<(), Error> {
    let uses = |volume: &&Arc<Volume>| {
        volume.body.spec.iter().flat_map(|spec| &spec.secrets).any(|one| one.secret == id)
    };
    match view.volumes().find(uses) {
        Some(user) => {
            Err(Error::invalid(format!("secret '{name}' is in use by volume {}", user.name())))
        }
        None => Ok(()),
    }
}
