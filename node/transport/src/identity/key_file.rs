//! The file with the node's private key, as PKCS#8 in PEM. Its headers contain the data key of the raft log.
//! With autolock, both are encrypted.

use std::{collections::BTreeMap, fmt};

use base64::{Engine, engine::general_purpose::STANDARD};
use pem::{EncodeConfig, LineEnding, Pem};
use prost::Message;
use protocol::random::os_random;
use protocol::{unlock_key::UnlockKey, wire::MaybeEncryptedRecord};
use rand::Rng;
use rustls::pki_types::PrivatePkcs8KeyDer;

use super::key_encryption::{open_private_key, open_record, seal_private_key, seal_record};

const PLAIN: &str = "PRIVATE KEY";
const ENCRYPTED: &str = "ENCRYPTED PRIVATE KEY";
const DATA_KEY: &str = "raft-dek";
const PENDING_KEY: &str = "raft-dek-pending";
const LOCK_VERSION: &str = "kek-version";

/// The key that encrypts this node's raft log.
#[derive(Clone, PartialEq, Eq)]
pub struct DataKey([u8; 32]);

impl DataKey {
    /// Generates a new key.
    pub fn generate() -> Self {
        let mut bytes = [0; 32];
        os_random().fill_bytes(&mut bytes);
        Self(bytes)
    }

    /// Returns the bytes of the key.
    pub fn bytes(&self) -> &[u8; 32] {
        &self.0
    }
}

impl fmt::Debug for DataKey {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("DataKey(..)")
    }
}

/// The contents of a key file.
pub struct KeyFile {
    /// The private key.
    pub key: PrivatePkcs8KeyDer<'static>,
    /// The key of the raft log; `None` on a node that is not a manager.
    pub data_key: Option<DataKey>,
    /// The next data key, until the whole log is encrypted with it.
    pub pending_key: Option<DataKey>,
    /// The key that encrypts the others in the file.
    pub unlock_key: Option<UnlockKey>,
    /// The version of the cluster object from which the file has its unlock key, or the lack of one.
    pub lock_version: u64,
    /// All other headers. Those that this version does not know are written back unchanged.
    pub other: BTreeMap<String, String>,
}

/// Why a key file cannot be used.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeyFileError {
    /// It is encrypted with an unlock key.
    #[error("node is locked, and needs a valid unlock key")]
    Locked,
    /// It has no PEM block, or one that is damaged.
    #[error("it is not valid PEM")]
    Pem,
    /// It has a PEM block of another kind.
    #[error("it holds no PKCS#8 private key")]
    Kind,
    /// The data key's header cannot be read.
    #[error("its raft-dek header is damaged")]
    DataKey,
    /// The header with the lock version is not a number.
    #[error("its kek-version header is damaged")]
    LockVersion,
}

impl KeyFile {
    /// A file that is not locked.
    pub(super) fn new(key: PrivatePkcs8KeyDer<'static>, data_key: Option<DataKey>) -> Self {
        Self {
            key,
            data_key,
            pending_key: None,
            unlock_key: None,
            lock_version: 0,
            other: BTreeMap::new(),
        }
    }

    /// Reads the bytes of a key file that is not locked.
    pub fn parse(bytes: &[u8]) -> Result<Self, KeyFileError> {
        Self::open(bytes, &[])
    }

    /// Reads the bytes of a key file, which may be locked with one of these keys.
    pub(super) fn open(bytes: &[u8], unlock_keys: &[UnlockKey]) -> Result<Self, KeyFileError> {
        let block = pem::parse(bytes).map_err(|_| KeyFileError::Pem)?;
        let (key, unlock_key) = match block.tag() {
            PLAIN => (block.contents().to_vec(), None),
            ENCRYPTED => {
                let mut tries = unlock_keys
                    .iter()
                    .map(|it| Ok((open_private_key(block.contents(), it)?, Some(it))));
                let found = tries.find(|tried| !matches!(tried, Err(KeyFileError::Locked)));
                found.unwrap_or(Err(KeyFileError::Locked))?
            }
            _ => return Err(KeyFileError::Kind),
        };
        let mut other: BTreeMap<_, _> = block
            .headers()
            .iter()
            .map(|(name, value)| (name.to_owned(), value.to_owned()))
            .collect();
        let mut take =
            |name| other.remove(name).map(|text| data_key(&text, unlock_key)).transpose();
        let (data_key, pending_key) = (take(DATA_KEY)?, take(PENDING_KEY)?);
        let lock_version = match other.remove(LOCK_VERSION) {
            Some(text) => text.parse().map_err(|_| KeyFileError::LockVersion)?,
            None => 0,
        };
        Ok(Self {
            key: key.into(),
            data_key,
            pending_key,
            unlock_key: unlock_key.cloned(),
            lock_version,
            other,
        })
    }

    /// Adjusts the data key: a node with a raft log keeps its key or gets a new one, a node without a log has
    /// none. When a log is created or deleted, this also removes all headers about the earlier key, including
    /// those of other versions. Only a node with a log is locked.
    pub(super) fn with_data_key(mut self, has_log: bool) -> Self {
        self.data_key = self.data_key.filter(|_| has_log);
        if self.data_key.is_none() {
            self.other.retain(|name, _| !name.starts_with(DATA_KEY));
            self.data_key = has_log.then(DataKey::generate);
            (self.pending_key, self.unlock_key, self.lock_version) = (None, None, 0);
        }
        self
    }

    /// Returns the bytes of the file, headers sorted by name.
    pub fn encode(&self) -> String {
        let mut headers = self.other.clone();
        headers.insert(LOCK_VERSION.to_owned(), self.lock_version.to_string());
        for (name, key) in [(DATA_KEY, &self.data_key), (PENDING_KEY, &self.pending_key)] {
            let record = key.as_ref().map(|key| seal_record(key.bytes(), self.unlock_key.as_ref()));
            headers.extend(record.map(|it| (name.to_owned(), STANDARD.encode(it.encode_to_vec()))));
        }
        let key = self.key.secret_pkcs8_der();
        let block = match &self.unlock_key {
            Some(unlock_key) => plain_pem(ENCRYPTED, &seal_private_key(key, unlock_key)),
            None => plain_pem(PLAIN, key),
        };
        let (begin, body) = block.split_once('\n').expect("a PEM block has several lines");
        let headers: String =
            headers.iter().map(|(name, value)| format!("{name}: {value}\n")).collect();
        format!("{begin}\n{headers}\n{body}")
    }
}

/// Returns a PEM block without headers, with the line ends that Go writes.
pub(super) fn plain_pem(tag: &str, contents: &[u8]) -> String {
    let unix = EncodeConfig::new().set_line_ending(LineEnding::LF);
    pem::encode_config(&Pem::new(tag, contents), unix)
}

/// Returns a PKCS#8 private key as PEM.
pub(super) fn private_key_pem(key: &[u8]) -> String {
    plain_pem(PLAIN, key)
}

fn data_key(text: &str, unlock_key: Option<&UnlockKey>) -> Result<DataKey, KeyFileError> {
    let bytes = STANDARD.decode(text).map_err(|_| KeyFileError::DataKey)?;
    let record = MaybeEncryptedRecord::decode(&*bytes).map_err(|_| KeyFileError::DataKey)?;
    open_record(&record, unlock_key)?.try_into().map(DataKey).map_err(|_| KeyFileError::DataKey)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn file() -> KeyFile {
        KeyFile::new(vec![7; 120].into(), Some(DataKey([9; 32])))
    }

    fn parse(text: &str) -> Result<KeyFile, KeyFileError> {
        KeyFile::parse(text.as_bytes())
    }

    #[test]
    fn headers_stand_between_the_first_line_and_the_key() {
        let text = file().encode();
        let lines: Vec<_> = text.lines().collect();
        assert_eq!(lines[0], "-----BEGIN PRIVATE KEY-----");
        assert_eq!(lines[1], "kek-version: 0");
        assert!(lines[2].starts_with("raft-dek: "), "{}", lines[2]);
        assert_eq!(lines[3], "");
        assert_eq!(lines.last(), Some(&"-----END PRIVATE KEY-----"));
    }

    #[test]
    fn data_key_is_stored_as_an_unencrypted_record() {
        let text = file().encode();
        let (_, rest) = text.split_once("raft-dek: ").expect("the header");
        let (value, _) = rest.split_once('\n').expect("its end");
        // Tag 2, 32 bytes. Algorithm `None` is the default and is not encoded.
        let expected = [&[0x12, 32][..], &[9; 32]].concat();
        assert_eq!(STANDARD.decode(value), Ok(expected));
    }

    #[test]
    fn unknown_headers_are_preserved() {
        let mut with = file();
        with.lock_version = 17;
        with.other.insert("raft-dek-needs-rotation".to_owned(), "true".to_owned());
        let again = parse(&with.encode()).expect("it was written by us");
        assert_eq!(again.encode(), with.encode());
        assert_eq!((again.lock_version, again.other.len()), (17, 1));
    }

    #[test]
    fn headers_about_the_data_key_are_removed_with_it() {
        let noted = ["raft-dek-needs-rotation", "raft-dek-pending"];
        let with = |data_key: Option<DataKey>| {
            let value = |name: &str| (name.to_owned(), "noted".to_owned());
            let other = noted.into_iter().chain(["made-up", "raft"]).map(value).collect();
            KeyFile { data_key, other, lock_version: 17, ..file() }
        };
        let names = |file: &KeyFile| file.other.keys().cloned().collect::<Vec<_>>();
        let own = Some(DataKey([9; 32]));
        let kept = with(own.clone()).with_data_key(true);
        assert_eq!((&kept.data_key, names(&kept).len()), (&own, 4), "the log goes on");
        let demoted = with(own.clone()).with_data_key(false);
        assert_eq!((&demoted.data_key, demoted.lock_version), (&None, 0));
        assert_eq!(names(&demoted), ["made-up", "raft"]);
        let promoted = with(None).with_data_key(true);
        assert!(promoted.data_key.is_some_and(|key| Some(key) != own), "a new log, a new key");
        assert_eq!(names(&demoted), names(&with(None).with_data_key(true)));
    }

    #[test]
    fn key_without_headers_is_accepted() {
        let read = parse(&private_key_pem(&[1; 40])).expect("plain PKCS#8");
        assert_eq!((read.data_key, read.lock_version), (None, 0));
        assert_eq!(read.key.secret_pkcs8_der(), [1; 40]);
    }

    #[test]
    fn locked_file_is_reported_as_locked() {
        let text = file().encode();
        let locked = MaybeEncryptedRecord { algorithm: 1, ..Default::default() };
        let sealed = format!("raft-dek: {}", STANDARD.encode(locked.encode_to_vec()));
        let (before, rest) = text.split_once("raft-dek").expect("the header");
        let (_, after) = rest.split_once('\n').expect("its end");
        let check = |text: &str| parse(text).err().map(|error| error.to_string());
        let expected = Some("node is locked, and needs a valid unlock key".to_owned());
        assert_eq!(check(&format!("{before}{sealed}\n{after}")), expected);
        assert_eq!(check(&text.replace(PLAIN, ENCRYPTED)), expected);
    }

    /// Docker Engine 20.10.24 has written the file.
    #[test]
    fn locked_file_has_the_format_of_docker() {
        let theirs = include_str!("tests/docker-locked.key");
        let right: UnlockKey =
            "SWMKEY-1-2OB9RoXO/nNjAZHkkwYN+PTuQsyLSYSXaoYdhVowISY".parse().unwrap();
        let (wrong, keys) = ([UnlockKey([1; 32])], [UnlockKey([1; 32]), right]);
        assert_eq!(KeyFile::open(theirs.as_bytes(), &wrong).err(), Some(KeyFileError::Locked));
        let read = KeyFile::open(theirs.as_bytes(), &keys).unwrap();
        rcgen::KeyPair::try_from(&read.key).expect("a private key");

        let ours = read.encode();
        let [their_der, our_der] =
            [theirs, &ours].map(|text| pem::parse(text).unwrap().into_contents());
        // Everything up to the salt.
        assert_eq!((ours.len(), &our_der[..35]), (theirs.len(), &their_der[..35]));
        let again = KeyFile::open(ours.as_bytes(), &keys).unwrap();
        assert!(
            again.data_key.is_some() && again.data_key == read.data_key && again.key == read.key
        );
    }

    #[test]
    fn damaged_file_returns_a_specific_error() {
        let text = file().encode();
        let check = |text: &str| parse(text).err();
        assert_eq!(check(""), Some(KeyFileError::Pem));
        assert_eq!(check(&text.replace(PLAIN, "EC PRIVATE KEY")), Some(KeyFileError::Kind));
        assert_eq!(check(&text.replace("dek: Ei", "dek: !!")), Some(KeyFileError::DataKey));
        assert_eq!(
            check(&text.replace("version: 0", "version: x")),
            Some(KeyFileError::LockVersion)
        );
        for length in 0..text.len() - 26 {
            assert!(check(&text[..length]).is_some(), "cut after {length} bytes");
        }
    }

    proptest! {
        #[test]
        fn what_is_written_is_read(
            key in prop::collection::vec(any::<u8>(), 0..300),
            data_key: Option<[u8; 32]>,
            lock_version: u64,
        ) {
            let data_key = data_key.map(DataKey);
            let file = KeyFile { lock_version, ..KeyFile::new(key.into(), data_key) };
            let again = parse(&file.encode()).expect("written by us");
            prop_assert_eq!(again.key, file.key);
            prop_assert_eq!(again.data_key, file.data_key);
            prop_assert_eq!(again.lock_version, file.lock_version);
        }

        #[test]
        fn no_bytes_panic(bytes: Vec<u8>, at in 0..300_usize, with: u8) {
            let _ = KeyFile::parse(&bytes);
            let mut damaged = file().encode().into_bytes();
            let at = at % damaged.len();
            damaged[at] = with;
            let _ = KeyFile::parse(&damaged);
        }
    }
}
