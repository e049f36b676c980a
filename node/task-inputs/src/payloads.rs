//! Finds the files that a task gets from secrets and configs.

use std::path::PathBuf;

use protocol::wire::{self, FileTarget, config_reference, secret_reference};

/// The permission bits. Go keeps the other ones elsewhere, and a secret has no use for them.
const PERMISSIONS: u32 = 0o777;

/// A secret or config that a task gets as a file.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct PayloadFile {
    pub reference: PayloadReference,
    /// The path of the file in the folder of its task.
    pub path: PathBuf,
    /// The absolute path at which the task finds the file.
    pub target: String,
    pub uid: u32,
    pub gid: u32,
    /// The permission bits.
    pub mode: u32,
}

/// The object that a file contains.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum PayloadReference {
    Secret { id: String, name: String },
    Config { id: String, name: String },
}

/// The spec names the owner of a file instead of its number.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
#[error("the owner of file {file} must be a number, not {owner:?}")]
pub struct InvalidOwner {
    file: String,
    owner: String,
}

/// Returns the files of the secrets, then those of the configs. A target that is not absolute
/// follows the folder of its kind, which ends with a slash.
pub fn find_payload_files(
    container: &wire::ContainerSpec,
    secret_folder: &str,
    config_folder: &str,
) -> Result<Vec<PayloadFile>, InvalidOwner> {
    let secrets = container.secrets.iter().filter_map(|secret| {
        let secret_reference::Target::File(file) = secret.target.as_ref()?;
        let (id, name) = (secret.secret_id.clone(), secret.secret_name.clone());
        Some((PayloadReference::Secret { id, name }, secret_folder, file))
    });
    let configs = container.configs.iter().filter_map(|config| match config.target.as_ref()? {
        config_reference::Target::File(file) => {
            let (id, name) = (config.config_id.clone(), config.config_name.clone());
            Some((PayloadReference::Config { id, name }, config_folder, file))
        }
        // It belongs to a credential spec, and is no file.
        config_reference::Target::Runtime(_) => None,
    });
    let files = secrets.chain(configs).enumerate();
    let files = files.map(|(index, (reference, folder, file))| {
        let folder = if file.name.starts_with('/') { "" } else { folder };
        Ok(PayloadFile {
            reference,
            path: index.to_string().into(),
            target: format!("{folder}{}", file.name),
            uid: owner(&file.uid, file)?,
            gid: owner(&file.gid, file)?,
            mode: file.mode & PERMISSIONS,
        })
    });
    files.collect()
}

/// Parses the ID of a user or a group; the default is root.
fn owner(text: &str, file: &FileTarget) -> Result<u32, InvalidOwner> {
    if text.is_empty() {
        return Ok(0);
    }
    text.parse().map_err(|_| InvalidOwner { file: file.name.clone(), owner: text.to_owned() })
}
