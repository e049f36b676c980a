//! A cipher for tests, which detects a wrong key or position.

use super::super::Cipher;

/// A cipher without secrecy, which decrypts only with the same key and for the same position.
#[derive(Debug, Clone, Copy)]
pub struct TestCipher {
    /// The key.
    pub key: u64,
}

impl TestCipher {
    fn tag(self, sequence: u64, plain: &[u8]) -> [u8; 4] {
        let seed = crc32c::crc32c(&(self.key ^ sequence.rotate_left(17)).to_le_bytes());
        crc32c::crc32c_append(seed, plain).to_le_bytes()
    }
}

impl Cipher for TestCipher {
    fn seal(&self, sequence: u64, plain: &[u8], out: &mut Vec<u8>) {
        out.extend_from_slice(&self.tag(sequence, plain));
        out.extend(plain.iter().map(|byte| byte ^ 0xa5));
    }

    fn open(&self, sequence: u64, sealed: &[u8]) -> Option<Vec<u8>> {
        let (tag, rest) = sealed.split_first_chunk()?;
        let plain: Vec<_> = rest.iter().map(|byte| byte ^ 0xa5).collect();
        (self.tag(sequence, &plain) == *tag).then_some(plain)
    }
}
