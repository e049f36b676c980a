//! The backup file, which `swarmctl` writes and `swarmd` restores.
//!
//! It is an [age](https://age-encryption.org/v1) file with a passphrase. Its content is the line `swarm backup 1`,
//! then each `swarm.v1.BackupPart` of the stream after its length, as four bytes with the highest first.

mod passphrase;
#[cfg(test)]
mod tests;

use std::{
    io::{self, Read, Write},
    iter,
};

use age::{DecryptError, Decryptor, Encryptor, scrypt, stream::StreamWriter};
use prost::Message;
use protocol::{
    swarm::{BackupHeader, BackupPart, BlobPart},
    wire::StoreSnapshot,
};

pub use self::passphrase::{Passphrase, PassphraseError};

const MAGIC: &[u8] = b"swarm backup 1\n";

/// The largest part. Managers send far smaller ones.
pub const PART_BYTES_MAX: usize = 16 << 20;

/// The cost of the key derivation, as a power of two: 256 MiB and about a second. It is fixed, so that a slow
/// machine can read what a fast one has written. A file may ask for four times as much.
const WORK_FACTOR: u8 = if cfg!(test) { 2 } else { 18 };
const WORK_FACTOR_MAX: u8 = WORK_FACTOR + 2;

/// Why a backup cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// It is another kind of file.
    #[error("it is not a backup, or one of a later version")]
    NoBackup,
    /// The key cannot be decrypted.
    #[error("the passphrase is wrong, or the beginning of the file is damaged")]
    Passphrase,
    /// A byte has changed, or the end is missing.
    #[error("it is damaged or cut off ({0}): use another copy")]
    Damaged(String),
}

fn damaged(reason: impl ToString) -> Error {
    Error::Damaged(reason.to_string())
}

/// Encrypts the parts of a backup.
pub struct BackupWriter<W: Write>(StreamWriter<W>);

impl<W: Write> BackupWriter<W> {
    /// Begins a file. It takes about a second.
    pub fn new(file: W, passphrase: &Passphrase) -> io::Result<Self> {
        let mut recipient = scrypt::Recipient::new(passphrase.0.clone());
        recipient.set_work_factor(WORK_FACTOR);
        let encryptor =
            Encryptor::with_recipients(iter::once(&recipient as _)).map_err(io::Error::other)?;
        let mut stream = encryptor.wrap_output(file)?;
        stream.write_all(MAGIC)?;
        Ok(Self(stream))
    }

    /// Adds the next part.
    pub fn write(&mut self, part: &BackupPart) -> io::Result<()> {
        let length = u32::try_from(part.encoded_len()).map_err(io::Error::other)?;
        self.0.write_all(&length.to_be_bytes())?;
        self.0.write_all(&part.encode_to_vec())
    }

    /// Ends the file, which is incomplete before.
    pub fn finish(self) -> io::Result<W> {
        self.0.finish()
    }
}

/// Reads a whole backup and passes its objects to `add`, a few at a time. They are complete and unchanged only
/// if this succeeds.
pub fn read(
    file: impl Read,
    passphrase: &Passphrase,
    add: impl FnMut(StoreSnapshot),
) -> Result<BackupHeader, Error> {
    read_with_blobs(file, passphrase, add, drop)
}

/// Reads a whole backup. Passes its objects to `add`, and the blobs of its images to `add_blob`.
/// Both are complete and unchanged only if this succeeds.
pub fn read_with_blobs(
    file: impl Read,
    passphrase: &Passphrase,
    add: impl FnMut(StoreSnapshot),
    add_blob: impl FnMut(BlobPart),
) -> Result<BackupHeader, Error> {
    let mut identity = scrypt::Identity::new(passphrase.0.clone());
    identity.set_max_work_factor(WORK_FACTOR_MAX);
    let decryptor = Decryptor::new_buffered(io::BufReader::new(file));
    let decrypted = decryptor.and_then(|decryptor| decryptor.decrypt(iter::once(&identity as _)));

    let content = decrypted.map_err(|error| match error {
        DecryptError::DecryptionFailed | DecryptError::KeyDecryptionFailed => Error::Passphrase,
        DecryptError::InvalidMac => damaged("its header has changed"),
        DecryptError::Io(error) => damaged(error),
        DecryptError::ExcessiveWork { .. }
        | DecryptError::InvalidHeader
        | DecryptError::NoMatchingKeys
        | DecryptError::UnknownFormat => Error::NoBackup,
    })?;
    read_content(content, add, add_blob)
}

/// Reads the decrypted parts of a backup, and checks that they have as many objects and blobs as
/// the header announces.
fn read_content(
    mut content: impl Read,
    mut add: impl FnMut(StoreSnapshot),
    mut add_blob: impl FnMut(BlobPart),
) -> Result<BackupHeader, Error> {
    if read_up_to(&mut content, MAGIC.len())? != MAGIC {
        return Err(Error::NoBackup);
    }
    let header = next_part(&mut content)?.and_then(|first| first.header);
    let header = header.ok_or_else(|| damaged("it has no header"))?;

    let mut count = 0;
    let mut blob_count = 0;
    while let Some(part) = next_part(&mut content)? {
        if let Some(blob) = part.blob {
            if blob.is_last {
                blob_count += 1;
            }
            add_blob(blob);
        }
        // From a slice: objects that are decoded from `Bytes` would keep the whole part in memory.
        let objects = StoreSnapshot::decode(&*part.objects).map_err(damaged)?;
        count += object_count(&objects) as u64;
        add(objects);
    }

    if count != header.object_count {
        return Err(damaged(format!("{count} of its {} objects can be read", header.object_count)));
    }
    if blob_count != header.blob_count {
        return Err(damaged("its images are incomplete"));
    }
    Ok(header)
}

fn read_up_to(content: &mut impl Read, length: usize) -> Result<Vec<u8>, Error> {
    let mut bytes = Vec::new();
    content.take(length as u64).read_to_end(&mut bytes).map_err(damaged)?;
    Ok(bytes)
}

fn next_part(content: &mut impl Read) -> Result<Option<BackupPart>, Error> {
    let (prefix, cut) = (read_up_to(content, 4)?, || damaged("a part is incomplete"));
    if prefix.is_empty() {
        return Ok(None);
    }
    let length = u32::from_be_bytes(prefix.try_into().map_err(|_| cut())?) as usize;
    let bytes = read_up_to(content, length.min(PART_BYTES_MAX))?;
    if bytes.len() != length {
        return Err(cut());
    }
    BackupPart::decode(&*bytes).map(Some).map_err(damaged)
}

fn object_count(objects: &StoreSnapshot) -> usize {
    let StoreSnapshot {
        nodes,
        services,
        networks,
        tasks,
        clusters,
        secrets,
        resources,
        extensions,
        configs,
        volumes,
    } = objects;
    nodes.len()
        + services.len()
        + networks.len()
        + tasks.len()
        + clusters.len()
        + secrets.len()
        + resources.len()
        + extensions.len()
        + configs.len()
        + volumes.len()
}
