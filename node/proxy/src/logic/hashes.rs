//! Reads the credentials of basic authentication, and compares a password with a hash of htpasswd.

use base64::{Engine, engine::general_purpose::STANDARD};
use http::{HeaderMap, header::AUTHORIZATION};
use md5::{Digest, Md5};
use protocol::http::passwords::PasswordHash;
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use sha_crypt::{PasswordVerifier, ShaCrypt};
use subtle::ConstantTimeEq;

/// The longest password that `htpasswd` takes. The work for Apache's hash grows with the length.
const PASSWORD_BYTES_MAX: usize = 256;

const APACHE_ROUNDS: usize = 1000;
const APACHE_DIGITS: &[u8; 64] =
    b"./0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";

/// The groups in which Apache's format writes the bytes of a digest.
const APACHE_BYTE_GROUPS: [&[usize]; 6] =
    [&[0, 6, 12], &[1, 7, 13], &[2, 8, 14], &[3, 9, 15], &[4, 10, 5], &[11]];

pub(crate) struct Credentials {
    pub(crate) user: String,
    pub(crate) password: Vec<u8>,
}

impl Credentials {
    /// Reads `Authorization: Basic`.
    pub(crate) fn read(headers: &HeaderMap) -> Option<Self> {
        let (scheme, encoded) = headers.get(AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
        if !scheme.eq_ignore_ascii_case("basic") {
            return None;
        }

        let pair = STANDARD.decode(encoded.trim()).ok()?;
        let colon = pair.iter().position(|byte| *byte == b':')?;
        let user = str::from_utf8(&pair[..colon]).ok()?.to_owned();
        let password = pair[colon + 1..].to_vec();
        (password.len() <= PASSWORD_BYTES_MAX).then_some(Self { user, password })
    }
}

/// Returns whether a password has a hash. With bcrypt, this can take a second.
pub(crate) fn verify(password: &[u8], hash: &PasswordHash) -> bool {
    let is_equal =
        |computed: String, stored: &str| computed.as_bytes().ct_eq(stored.as_bytes()).into();

    match hash {
        PasswordHash::Bcrypt(hash) => bcrypt::verify(password, hash).unwrap_or(false),
        PasswordHash::Apache { salt, hash } => {
            is_equal(apache_hash(password, salt.as_bytes()), hash)
        }
        PasswordHash::Sha1(hash) => {
            is_equal(STANDARD.encode(digest(&SHA1_FOR_LEGACY_USE_ONLY, password)), hash)
        }
        PasswordHash::Sha2(hash) => {
            ShaCrypt::default().verify_password(password, hash.as_str()).is_ok()
        }
        // A kind of hash that this program does not know lets no one in.
        _ => false,
    }
}

/// Computes `$apr1$`, the variant of MD5-crypt that `htpasswd` writes by default. The format fixes every step.
fn apache_hash(password: &[u8], salt: &[u8]) -> String {
    let mut digest = first_apache_digest(password, salt);

    for round in 0..APACHE_ROUNDS {
        let (first, last) =
            if round % 2 == 1 { (password, &digest[..]) } else { (&digest[..], password) };
        let mut md5 = Md5::new_with_prefix(first);
        if round % 3 != 0 {
            md5.update(salt);
        }
        if round % 7 != 0 {
            md5.update(password);
        }
        digest = md5.chain_update(last).finalize().into();
    }

    let mut text = String::new();
    for group in APACHE_BYTE_GROUPS {
        let bits = group.iter().fold(0, |bits, index| bits << 8 | usize::from(digest[*index]));
        for digit in 0..=group.len() {
            text.push(APACHE_DIGITS[(bits >> (6 * digit)) % APACHE_DIGITS.len()].into());
        }
    }
    text
}

fn first_apache_digest(password: &[u8], salt: &[u8]) -> [u8; 16] {
    let mut md5 = Md5::new_with_prefix([password, b"$apr1$", salt].concat());

    let filler = Md5::digest([password, salt, password].concat());
    for chunk in password.chunks(filler.len()) {
        md5.update(&filler[..chunk.len()]);
    }

    let mut length_bits = password.len();
    while length_bits > 0 {
        md5.update([if length_bits % 2 == 1 { 0 } else { password[0] }]);
        length_bits /= 2;
    }
    md5.finalize().into()
}
