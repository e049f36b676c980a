//! The backup file, which `swarmctl` writes and `swarmd` restores.
//!
//! It is an [age](https://age-encryption.org/v1) file with a passphrase. Its content is the line `swarm backup 1`,
//! then each `swarm.v1.BackupPart` of the stream after its length, as four bytes with the highest first.
//!
//! A backup with volumes begins with `swarm backup 2`, so that a release which would ignore their data refuses it.
//! Its last part is the catalog, because only then is it known which volumes the nodes have delivered.
//!
//! A backup with *plain data* encrypts everything but volumes and images. The module `plain` describes its format.
//!
//! [`Location`] and [`recovery_file`] say where the backups are that a cluster makes by itself, and how to open them.

mod encryption;
mod error;
mod frames;
mod inventory;
mod location;
mod passphrase;
mod plain;
pub mod recovery_file;
#[cfg(test)]
mod tests;

use std::io::{self, Read, Write};

use age::stream::StreamWriter;
use prost::Message;
use protocol::{
    swarm::{BackupHeader, BackupPart},
    wire::StoreSnapshot,
};

pub use self::{
    error::Error,
    frames::PART_BYTES_MAX,
    inventory::{Contents, Inventory},
    location::{Location, LocationError, S3Location, SftpLocation},
    passphrase::{Passphrase, PassphraseError},
};
use self::{error::damaged, frames::read_up_to, plain::PlainWriter};

const MAGIC: &[u8] = b"swarm backup 1\n";
const MAGIC_WITH_VOLUMES: &[u8] = b"swarm backup 2\n";

/// Encrypts the parts of a backup.
pub struct BackupWriter<W: Write>(Encoding<W>);

enum Encoding<W> {
    Encrypted(StreamWriter<W>),
    PlainData(PlainWriter<W>),
}

impl<W: Write> BackupWriter<W> {
    /// Begins a file. It takes about a second.
    pub fn new(file: W, passphrase: &Passphrase) -> io::Result<Self> {
        Self::begin(encryption::encrypt(file, passphrase)?, MAGIC)
    }

    /// Begins a file that restic encrypts again. Its key takes less time and memory to derive.
    pub fn for_repository(file: W, passphrase: &Passphrase) -> io::Result<Self> {
        Self::begin(encryption::encrypt_lightly(file, passphrase)?, MAGIC)
    }

    /// Begins a file that also gets volumes, and must end with their catalog.
    pub fn with_volumes(file: W, passphrase: &Passphrase) -> io::Result<Self> {
        Self::begin(encryption::encrypt(file, passphrase)?, MAGIC_WITH_VOLUMES)
    }

    /// Begins a file whose volumes and images are not encrypted, so that a backup program can tell what has changed.
    /// It must end with the catalog.
    pub fn with_plain_data(file: W, passphrase: &Passphrase) -> io::Result<Self> {
        Ok(Self(Encoding::PlainData(PlainWriter::new(file, passphrase)?)))
    }

    fn begin(mut stream: StreamWriter<W>, magic: &[u8]) -> io::Result<Self> {
        stream.write_all(magic)?;
        Ok(Self(Encoding::Encrypted(stream)))
    }

    /// Adds the next part.
    pub fn write(&mut self, part: &BackupPart) -> io::Result<()> {
        match &mut self.0 {
            Encoding::Encrypted(stream) => frames::write(stream, &part.encode_to_vec()),
            Encoding::PlainData(writer) => writer.write(part),
        }
    }

    /// Ends the file, which is incomplete before.
    pub fn finish(self) -> io::Result<W> {
        match self.0 {
            Encoding::Encrypted(stream) => stream.finish(),
            Encoding::PlainData(writer) => writer.finish(),
        }
    }
}

/// Reads a whole backup and passes its objects to `add`, a few at a time. They are complete and unchanged only
/// if this succeeds.
pub fn read(
    file: impl Read,
    passphrase: &Passphrase,
    add: impl FnMut(StoreSnapshot),
) -> Result<BackupHeader, Error> {
    Ok(read_parts(file, passphrase, add, drop)?.header)
}

/// Reads a whole backup. Passes its decoded objects to `add`, and every part to `add_part`.
/// Both are complete and unchanged only if this succeeds.
pub fn read_parts(
    mut file: impl Read,
    passphrase: &Passphrase,
    mut add: impl FnMut(StoreSnapshot),
    mut add_part: impl FnMut(BackupPart),
) -> Result<Contents, Error> {
    let beginning = read_up_to(&mut file, plain::MAGIC.len())?;
    if beginning != plain::MAGIC {
        let content = encryption::decrypt(beginning.chain(file), passphrase)?;
        return read_content(content, add, add_part);
    }

    let mut inventory = Inventory::default();
    plain::read(file, passphrase, |part| {
        add(inventory.add(&part)?);
        add_part(part);
        Ok(())
    })?;
    with_catalog(inventory.finish()?)
}

/// Reads the decrypted parts of a backup, and checks that none is missing.
fn read_content(
    mut content: impl Read,
    mut add: impl FnMut(StoreSnapshot),
    mut add_part: impl FnMut(BackupPart),
) -> Result<Contents, Error> {
    let magic = read_up_to(&mut content, MAGIC.len())?;
    if magic != MAGIC && magic != MAGIC_WITH_VOLUMES {
        return Err(Error::NoBackup);
    }

    let mut inventory = Inventory::default();
    while let Some(part) = frames::read_message(&mut content)? {
        add(inventory.add(&part)?);
        add_part(part);
    }

    let contents = inventory.finish()?;
    if magic == MAGIC_WITH_VOLUMES { with_catalog(contents) } else { Ok(contents) }
}

fn with_catalog(contents: Contents) -> Result<Contents, Error> {
    if contents.catalog.is_none() {
        return Err(damaged("the list of its volumes is missing"));
    }
    Ok(contents)
}
