//! The privileges of containers.

use compose::notation;
use protocol::wire::{Privileges, privileges::credential_spec::Source};

use super::Invalid;
use crate::input::FileCache;

/// Parses where the account of a Windows container is described.
pub(crate) fn credential_spec(text: &str) -> Result<Source, Invalid> {
    match text.split_once("://") {
        Some(("file", name)) => Ok(Source::File(name.to_owned())),
        Some(("registry", name)) => Ok(Source::Registry(name.to_owned())),
        Some(("config", name)) => Ok(Source::Config(name.to_owned())),
        Some(_) | None => Err(Invalid::new(format!(
            "invalid credential spec {text}: use file://NAME, registry://NAME or config://NAME"
        ))),
    }
}

/// Adds an option that restricts a container, or lifts a restriction.
pub(crate) fn add_security_option(
    privileges: &mut Privileges,
    text: &str,
    files: &FileCache,
) -> Result<(), Invalid> {
    notation::add_security_option(privileges, text, |path| files.read(path))
}
