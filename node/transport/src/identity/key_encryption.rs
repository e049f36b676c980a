//! Encrypts the parts of a key file with the unlock key, by the algorithms of SwarmKit.

use crypto_secretbox::{KeyInit, XSalsa20Poly1305, aead::Aead};
use pkcs8::{
    EncryptedPrivateKeyInfoRef,
    der::{Encode, asn1::OctetStringRef},
    pkcs5::{
        EncryptionScheme,
        pbes2::{self, Pbkdf2Params, Pbkdf2Prf, Salt},
    },
};
use protocol::{
    random::os_random,
    unlock_key::UnlockKey,
    wire::{MaybeEncryptedRecord, maybe_encrypted_record::Algorithm},
};
use rand::RngExt;

use super::KeyFileError;

/// The unlock key is random, so more iterations would add nothing.
const ITERATIONS: u32 = 2048;

/// Encrypts a PKCS#8 key with PBES2.
pub(super) fn seal_private_key(key: &[u8], unlock_key: &UnlockKey) -> Vec<u8> {
    let salt: [u8; 8] = os_random().random();
    let salt = Salt::new(salt).expect("the salt is short");
    let iv: [u8; 16] = os_random().random();

    let prf = Pbkdf2Prf::HmacWithSha1;
    let kdf = Pbkdf2Params { salt, iteration_count: ITERATIONS, key_length: None, prf };
    let encryption = pbes2::EncryptionScheme::Aes256Cbc { iv };
    let scheme = EncryptionScheme::from(pbes2::Parameters { kdf: kdf.into(), encryption });
    let sealed = scheme.encrypt(unlock_key.0, key).expect("the parameters are valid");

    let encrypted_data = OctetStringRef::new(&sealed).expect("a key is short");
    let info = EncryptedPrivateKeyInfoRef { encryption_algorithm: scheme, encrypted_data };
    info.to_der().expect("a key is short")
}

pub(super) fn open_private_key(
    sealed: &[u8],
    unlock_key: &UnlockKey,
) -> Result<Vec<u8>, KeyFileError> {
    let info = EncryptedPrivateKeyInfoRef::try_from(sealed).map_err(|_| KeyFileError::Kind)?;
    let key = info.decrypt(unlock_key.0).map_err(|_| KeyFileError::Locked)?;
    Ok(key.as_bytes().to_vec())
}

/// Encrypts a data key if there is an unlock key.
pub(super) fn seal_record(data: &[u8], unlock_key: Option<&UnlockKey>) -> MaybeEncryptedRecord {
    let Some(UnlockKey(key)) = unlock_key else {
        return MaybeEncryptedRecord { data: data.to_vec().into(), ..Default::default() };
    };
    let nonce: [u8; 24] = os_random().random();
    let data =
        XSalsa20Poly1305::new(key.into()).encrypt(&nonce.into(), data).expect("a key is short");
    let algorithm = Algorithm::SecretboxSalsa20Poly1305.into();
    MaybeEncryptedRecord { algorithm, data: data.into(), nonce: nonce.to_vec().into() }
}

pub(super) fn open_record(
    record: &MaybeEncryptedRecord,
    unlock_key: Option<&UnlockKey>,
) -> Result<Vec<u8>, KeyFileError> {
    match (Algorithm::try_from(record.algorithm), unlock_key) {
        (Ok(Algorithm::None), _) => Ok(record.data.to_vec()),
        (Ok(_), None) => Err(KeyFileError::Locked),
        (Ok(Algorithm::SecretboxSalsa20Poly1305), Some(UnlockKey(key))) => {
            let nonce = <[u8; 24]>::try_from(&*record.nonce).map_err(|_| KeyFileError::DataKey)?;
            let opened = XSalsa20Poly1305::new(key.into()).decrypt(&nonce.into(), &*record.data);
            opened.map_err(|_| KeyFileError::DataKey)
        }
        (Ok(Algorithm::FernetAes128Cbc) | Err(_), _) => Err(KeyFileError::DataKey),
    }
}
