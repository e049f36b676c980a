//! Reads the credentials of basic authentication, and compares a password with a hash of htpasswd.

use base64::{Engine, engine::general_purpose::STANDARD};
use http::{HeaderMap, header::AUTHORIZATION};
use md5::{Digest, Md5};
use protocol::http::passwords::PasswordHash;
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use sha_crypt::{Params, sha256_crypt, sha512_crypt};
use subtle::ConstantTimeEq;

/// The longest password that `htpasswd` takes. The work for Apache's hash grows with the length.
const PASSWORD_BYTES_MAX: usize = 256;

const APACHE_ROUNDS: usize = 1000;
const CRYPT_DIGITS: &[u8; 64] = b"./0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";

/// The groups in which Apache's format writes the bytes of a digest.
const APACHE_BYTE_GROUPS: [&[usize]; 6] =
    [&[0, 6, 12], &[1, 7, 13], &[2, 8, 14], &[3, 9, 15], &[4, 10, 5], &[11]];

/// The same for SHA-crypt, with SHA-256 and SHA-512.
#[rustfmt::skip]
const SHA256_BYTE_GROUPS: [&[usize]; 11] = [
    &[0, 10, 20], &[21, 1, 11], &[12, 22, 2], &[3, 13, 23], &[24, 4, 14], &[15, 25, 5], &[6, 16, 26],
    &[27, 7, 17], &[18, 28, 8], &[9, 19, 29], &[31, 30],
];
#[rustfmt::skip]
const SHA512_BYTE_GROUPS: [&[usize]; 22] = [
    &[0, 21, 42], &[22, 43, 1], &[44, 2, 23], &[3, 24, 45], &[25, 46, 4], &[47, 5, 26], &[6, 27, 48],
    &[28, 49, 7], &[50, 8, 29], &[9, 30, 51], &[31, 52, 10], &[53, 11, 32], &[12, 33, 54], &[34, 55, 13],
    &[56, 14, 35], &[15, 36, 57], &[37, 58, 16], &[59, 17, 38], &[18, 39, 60], &[40, 61, 19], &[62, 20, 41],
    &[63],
];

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
        PasswordHash::Sha2(text) => {
            let Some((setting, hash)) = text.rsplit_once('$') else { return false };
            sha2_hash(password, setting).is_some_and(|computed| is_equal(computed, hash))
        }
    }
}

/// Computes SHA-crypt for a setting such as `$6$rounds=1000$SALT`. The library's own verifier refuses salts with characters
/// such as `_`, which OpenSSL and libcrypt accept.
fn sha2_hash(password: &[u8], setting: &str) -> Option<String> {
    let (kind, rounds, salt) = match Vec::from_iter(setting.split('$'))[..] {
        ["", kind, salt] => (kind, Params::RECOMMENDED_ROUNDS, salt),
        ["", kind, rounds, salt] => (kind, rounds.strip_prefix("rounds=")?.parse().ok()?, salt),
        _ => return None,
    };
    let params = Params::new(rounds).ok()?;

    Some(if kind == "5" {
        encode(&sha256_crypt(password, salt.as_bytes(), params), &SHA256_BYTE_GROUPS)
    } else {
        encode(&sha512_crypt(password, salt.as_bytes(), params), &SHA512_BYTE_GROUPS)
    })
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

    encode(&digest, &APACHE_BYTE_GROUPS)
}

/// Writes a digest as the formats of crypt do: each group of bytes in digits of six bits, the lowest first.
fn encode(digest: &[u8], byte_groups: &[&[usize]]) -> String {
    let mut text = String::new();
    for group in byte_groups {
        let bits = group.iter().fold(0, |bits, index| bits << 8 | usize::from(digest[*index]));
        for digit in 0..=group.len() {
            text.push(CRYPT_DIGITS[(bits >> (6 * digit)) % CRYPT_DIGITS.len()].into());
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
