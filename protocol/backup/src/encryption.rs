//! Encrypts and decrypts a stream with a passphrase, in the format of age.

use std::{
    io::{self, BufReader, Read, Write},
    iter,
};

use age::{DecryptError, Decryptor, Encryptor, scrypt, stream::StreamWriter};

use crate::{
    error::{Error, damaged},
    passphrase::Passphrase,
};

/// The cost of the key derivation, as a power of two: 256 MiB and about a second. It is fixed, so that a slow
/// machine can read what a fast one has written. A file may ask for four times as much.
const WORK_FACTOR: u8 = if cfg!(test) { 2 } else { 18 };
const WORK_FACTOR_MAX: u8 = WORK_FACTOR + 2;

/// The cost for a file that exists only on its way into a repository of restic: 16 MiB and a twentieth of a second.
const LIGHT_WORK_FACTOR: u8 = if cfg!(test) { 1 } else { 14 };

pub(crate) fn encrypt<W: Write>(file: W, passphrase: &Passphrase) -> io::Result<StreamWriter<W>> {
    encrypt_with(file, passphrase, WORK_FACTOR)
}

pub(crate) fn encrypt_lightly<W: Write>(
    file: W,
    passphrase: &Passphrase,
) -> io::Result<StreamWriter<W>> {
    encrypt_with(file, passphrase, LIGHT_WORK_FACTOR)
}

fn encrypt_with<W: Write>(
    file: W,
    passphrase: &Passphrase,
    work_factor: u8,
) -> io::Result<StreamWriter<W>> {
    let mut recipient = scrypt::Recipient::new(passphrase.0.clone());
    recipient.set_work_factor(work_factor);

    let encryptor =
        Encryptor::with_recipients(iter::once(&recipient as _)).map_err(io::Error::other)?;
    encryptor.wrap_output(file)
}

pub(crate) fn decrypt(file: impl Read, passphrase: &Passphrase) -> Result<impl Read, Error> {
    let mut identity = scrypt::Identity::new(passphrase.0.clone());
    identity.set_max_work_factor(WORK_FACTOR_MAX);

    let decryptor = Decryptor::new_buffered(BufReader::new(file));
    let decrypted = decryptor.and_then(|decryptor| decryptor.decrypt(iter::once(&identity as _)));
    decrypted.map_err(|error| match error {
        DecryptError::DecryptionFailed | DecryptError::KeyDecryptionFailed => Error::Passphrase,
        DecryptError::InvalidMac => damaged("its header has changed"),
        DecryptError::Io(error) => damaged(error),
        DecryptError::ExcessiveWork { .. }
        | DecryptError::InvalidHeader
        | DecryptError::NoMatchingKeys
        | DecryptError::UnknownFormat => Error::NoBackup,
        // Later releases of the library may add errors.
        other => damaged(other),
    })
}
