//! The top-level `x-swarm`: what a project declares about its data.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

use super::Declared;
use crate::{
    context::absolute,
    diagnostic::{Diagnostic, Result},
    extension::{EXTENSION_KEY, PROJECT_KEYS},
    tree::{Field, Node},
};

/// What a project declares about its data.
#[derive(Clone, Debug, Default)]
pub struct DataSettings {
    /// The entries of `files`, by their absolute paths.
    pub files: BTreeMap<PathBuf, Declared<FileRole>>,
    /// `None` leaves the project as it is.
    pub protect: Option<Declared<bool>>,
    /// The warning about something that looks like `protect: true`, but is misspelt or misplaced.
    pub unread_protection: Option<Diagnostic>,
}

/// Who owns the content of a file or folder that is sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileRole {
    /// The tasks own it.
    Data,
    /// The project folder owns it.
    Source,
}

/// Reads the settings. Only a Compose project has a `folder`.
pub(super) fn read(
    root: &Node,
    folder: Option<&Path>,
    unread_protection: Option<Diagnostic>,
) -> Result<DataSettings> {
    let mut settings = DataSettings { unread_protection, ..DataSettings::default() };

    let Some(extension) = root.get(EXTENSION_KEY) else { return Ok(settings) };
    let folder = folder.ok_or_else(|| extension.error("these settings need `swarmctl up`"))?;
    let [files, protect] = extension.fields(PROJECT_KEYS)?;

    if let Some(protect) = protect.0 {
        settings.protect = Some(Declared { place: protect.place.clone(), value: protect.flag()? });
    }

    for (path, role) in files.entries()? {
        if path.contains('*') {
            return Err(role.error("patterns are not supported: name a file or a folder"));
        }

        let value =
            Field(Some(role)).choice(&[("data", FileRole::Data), ("source", FileRole::Source)])?;
        settings
            .files
            .insert(absolute(folder, path), Declared { place: role.place.clone(), value });
    }
    Ok(settings)
}
