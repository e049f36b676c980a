//! Seals and opens the records of one file.

use std::io;

use chacha20poly1305::{
    ChaCha20Poly1305, KeyInit, Nonce,
    aead::{Aead, Payload},
};
use prost::{Message, Oneof};
use protocol::swarm::BackupPart;
use sha2::{Digest, Sha256};

use crate::error::{Error, damaged};

pub(crate) const MAGIC: &[u8] = b"swarm backup 3\n";

/// The size of a key, and of a boundary.
pub(super) const RANDOM_BYTES: usize = 32;

#[derive(Oneof)]
pub(super) enum BackupRecord {
    #[prost(message, boxed, tag = "1")]
    Part(Box<BackupPart>),
    /// The boundary of a run that has a frame for each `BlobPart`.
    #[prost(bytes = "vec", tag = "2")]
    BlobRun(Vec<u8>),
    /// The boundary of a run with the bytes of the present archive.
    #[prost(bytes = "vec", tag = "3")]
    ArchiveRun(Vec<u8>),
    #[prost(message, tag = "4")]
    End(()),
}

#[derive(Message)]
struct RecordMessage {
    #[prost(oneof = "BackupRecord", tags = "1, 2, 3, 4")]
    record: Option<BackupRecord>,
}

/// The nonce of a record is its position, and its associated data is the hash of the run before it. So a record opens
/// only in its place, and only after unchanged data.
pub(super) struct RecordCipher {
    cipher: ChaCha20Poly1305,
    position: u64,
    run_hash: Sha256,
}

impl RecordCipher {
    pub(super) fn new(key: [u8; RANDOM_BYTES]) -> Self {
        Self { cipher: ChaCha20Poly1305::new(&key.into()), position: 0, run_hash: Sha256::new() }
    }

    pub(super) fn add_plain(&mut self, data: &[u8]) {
        self.run_hash.update(data);
    }

    pub(super) fn add_frame(&mut self, content: &[u8]) {
        self.add_plain(&(content.len() as u32).to_be_bytes());
        self.add_plain(content);
    }

    pub(super) fn seal(&mut self, record: BackupRecord) -> io::Result<Vec<u8>> {
        let nonce = self.next_nonce();
        let encoded = RecordMessage { record: Some(record) }.encode_to_vec();

        let payload = Payload { msg: &encoded, aad: &self.run_hash.finalize_reset() };
        self.cipher.encrypt(&nonce, payload).map_err(|_| io::Error::other("a part is too large"))
    }

    pub(super) fn open(&mut self, sealed: &[u8]) -> Result<BackupRecord, Error> {
        let nonce = self.next_nonce();
        let payload = Payload { msg: sealed, aad: &self.run_hash.finalize_reset() };
        let encoded =
            self.cipher.decrypt(&nonce, payload).map_err(|_| damaged("a part has changed"))?;

        RecordMessage::decode(&*encoded).map_err(damaged)?.record.ok_or(Error::NoBackup)
    }

    fn next_nonce(&mut self) -> Nonce {
        self.position += 1;

        let mut nonce = Nonce::default();
        nonce[..size_of::<u64>()].copy_from_slice(&self.position.to_be_bytes());
        nonce
    }
}
