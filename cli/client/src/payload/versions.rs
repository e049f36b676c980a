//! Versions of secrets and configs, which `rollout::payload::versions` describes.

use protocol::wire::Secret;
pub use rollout::payload::versions::{
    SHARED_NAME, filters, name, name_next, newest, newest_of, shared_name,
};

use super::PayloadKind;
use crate::error::Error;

/// Checks that a new object would not be taken for the first version of others. Their newest one
/// would remain the one that services get.
pub fn check_first(kind: PayloadKind, new: &str, objects: &[Secret]) -> Result<(), Error> {
    let Some(later) = newest(new, objects).map(name).filter(|name| *name != new) else {
        return Ok(());
    };
    let kind = kind.noun();
    Err(Error::usage(format!("{kind} {new} has a later version, {later}: add --replace")))
}
