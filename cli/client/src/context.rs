//! The credential file of an operator: its key, the managers, and the root that identifies them.

use std::{
    fs::File,
    io::{self, Read, Write},
    os::unix::fs::{MetadataExt, fchown},
    path::Path,
};

use protocol::{
    operator::{Operator, OperatorRole, UNIT},
    text_file,
};
use rcgen::{CertificateParams, DistinguishedName, DnType, KeyPair, PublicKeyData};
use serde::{Deserialize, Serialize};
use tempfile::NamedTempFile;

use crate::error::{Error, reason};

const FILE_BYTES_MAX: u64 = 1 << 20;

/// The content of the file, which is JSON. Certificates and the key are PEM.
#[derive(Clone, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct OperatorContext {
    /// The name of the operator.
    pub operator: String,
    /// The addresses of the managers, in the order in which they are tried.
    pub managers: Vec<String>,
    /// The root certificates of the cluster.
    pub root: String,
    /// A self-signed certificate, which only carries the name and the public key.
    pub certificate: String,
    /// The private key.
    pub key: String,
}

impl OperatorContext {
    /// Creates a key. Also returns what the cluster stores of it.
    pub fn generate(
        name: &str,
        role: OperatorRole,
        managers: Vec<String>,
        root: String,
    ) -> Result<(Self, Operator), Error> {
        let failed = |error| Error::Failed(format!("cannot create a key: {error}"));
        let (key, mut params) = (
            KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).map_err(failed)?,
            CertificateParams::default(),
        );
        params.distinguished_name = DistinguishedName::new();
        params.distinguished_name.push(DnType::OrganizationalUnitName, UNIT);
        params.distinguished_name.push(DnType::CommonName, name);
        let certificate = params.self_signed(&key).map_err(failed)?.pem();
        let operator = Operator {
            name: name.to_owned(),
            role,
            public_key: key.subject_public_key_info().into(),
            grants: None,
        };
        Ok((
            Self {
                operator: name.to_owned(),
                managers,
                root,
                certificate,
                key: key.serialize_pem(),
            },
            operator,
        ))
    }

    /// Reads a file.
    pub fn read(path: &Path) -> Result<Self, Error> {
        let mut bytes = Vec::new();
        let read =
            File::open(path).and_then(|file| file.take(FILE_BYTES_MAX).read_to_end(&mut bytes));
        read.map_err(|error| unusable(path, reason(&error)))?;
        let text =
            text_file::decode(&bytes).map_err(|error| unusable(path, format!("it {error}")))?;

        // The error of the parser could quote the key.
        serde_json::from_str(&text).map_err(|error| {
            let line = error.line();
            unusable(path, format!("line {line} is not as `cluster operator create` writes it"))
        })
    }

    /// Writes a new file that only its owner can read.
    pub fn create(&self, path: &Path) -> io::Result<()> {
        Ok(self.write_beside(path)?.persist_noclobber(path).map(drop)?)
    }

    /// Replaces the file that a path leads to, with the same owner and mode.
    pub(crate) fn replace(&self, path: &Path) -> io::Result<()> {
        let path = path.canonicalize()?;
        if !path.is_file() {
            return Err(io::ErrorKind::Unsupported.into());
        }
        let (old, new) = (path.metadata()?, self.write_beside(&path)?);
        fchown(&new, Some(old.uid()), Some(old.gid()))?;
        new.as_file().set_permissions(old.permissions())?;
        Ok(new.persist(path).map(drop)?)
    }

    fn write_beside(&self, path: &Path) -> io::Result<NamedTempFile> {
        let mut file = file_beside(path)?;
        writeln!(file, "{}", serde_json::to_string_pretty(self)?)?;
        file.as_file().sync_all()?;
        Ok(file)
    }
}

/// Creates a private, temporary file that can be renamed to `path`.
pub fn file_beside(path: &Path) -> io::Result<NamedTempFile> {
    let folder =
        path.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."));
    // Its own error names the temporary file.
    NamedTempFile::new_in(folder).map_err(|error| error.kind().into())
}

pub(crate) fn unusable(path: &Path, reason: impl std::fmt::Display) -> Error {
    Error::Failed(format!("cannot use context {}: {reason}", path.display()))
}

#[cfg(test)]
mod tests {
    use std::{fs, os::unix::fs::PermissionsExt};

    use super::*;

    #[test]
    fn file_is_private_replaces_nothing_and_keeps_its_key_out_of_errors() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("a.json");
        let (context, _) =
            OperatorContext::generate("a", OperatorRole::Admin, vec![], "root".into()).unwrap();
        context.create(&path).unwrap();
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        assert_eq!(context.create(&path).unwrap_err().kind(), io::ErrorKind::AlreadyExists);
        let text = fs::read_to_string(&path).unwrap();
        fs::write(&path, format!("\u{feff}{}", text.replace('\n', "\r\n"))).unwrap();
        assert_eq!(OperatorContext::read(&path).unwrap().key, context.key);
        fs::write(&path, r#"{"managers": "PRIVATE"}"#).unwrap();
        let error = OperatorContext::read(&path).err().unwrap().to_string();
        assert!(error.contains("line 1 is not") && !error.contains("PRIVATE"), "{error}");
    }
}
