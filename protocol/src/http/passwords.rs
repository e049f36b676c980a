//! The htpasswd file of a route: a line `USER:HASH` for each user.

use std::{collections::BTreeMap, ops::RangeInclusive};

use super::route::is_alphanumeric_or;
use crate::text_file;

/// The size limit of a file. All files travel to every proxy.
pub const FILE_BYTES_MAX: usize = 64 << 10;

/// The costs of bcrypt that are accepted. One check takes about a second at the highest.
const BCRYPT_COSTS: RangeInclusive<u32> = 4..=14;

/// The rounds of SHA-crypt that are accepted, for the same reason.
const SHA2_ROUNDS: RangeInclusive<u32> = 1000..=1_000_000;

const BCRYPT_BYTES: usize = 60;

/// What can be wrong with a line. The text follows the word "has".
type LineFault = &'static str;

const NO_HASH: LineFault = "no USER:HASH with bcrypt, SHA-2, MD5 or SHA-1";
const DOUBLED_DOLLARS: LineFault = "a hash with doubled dollar signs";
const COSTLY_HASH: LineFault = "a cost outside of 4 to 14, or rounds outside of 1,000 to 1,000,000";
const DAMAGED_HASH: LineFault = "a truncated or damaged hash";

/// The hash of a password.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PasswordHash {
    /// From `htpasswd -B`, as it is written.
    Bcrypt(String),
    /// From `htpasswd -m`, which is its default.
    Apache { salt: String, hash: String },
    /// From `htpasswd -s`, in base64.
    Sha1(String),
    /// From `htpasswd -2` or `-5`, as it is written.
    Sha2(String),
}

impl PasswordHash {
    fn read(text: &str) -> Result<Self, LineFault> {
        if let Some(hash) = text.strip_prefix("{SHA}") {
            return Ok(Self::Sha1(hash.to_owned()));
        }

        match Vec::from_iter(text.split('$'))[..] {
            ["", "apr1", salt, hash] if salt.len() <= 8 => {
                Ok(Self::Apache { salt: salt.to_owned(), hash: hash.to_owned() })
            }
            ["", "2a" | "2b" | "2y", cost, _] if text.len() == BCRYPT_BYTES => {
                check_work(cost, &BCRYPT_COSTS)?;
                Ok(Self::Bcrypt(text.to_owned()))
            }
            ["", "5" | "6", salt, _] if !salt.contains('=') => Ok(Self::Sha2(text.to_owned())),
            ["", "5" | "6", rounds, _, _] => {
                check_work(rounds.strip_prefix("rounds=").ok_or(DAMAGED_HASH)?, &SHA2_ROUNDS)?;
                Ok(Self::Sha2(text.to_owned()))
            }
            ["", "apr1" | "2a" | "2b" | "2y" | "5" | "6", ..] => Err(DAMAGED_HASH),
            ["", "", ..] => Err(DOUBLED_DOLLARS),
            _ => Err(NO_HASH),
        }
    }

    /// Whether the last field has the length and the digits of its kind, so that some password can match it.
    fn is_whole(&self) -> bool {
        let (text, length, punctuation) = match self {
            Self::Bcrypt(text) => (text, 53, "./"),
            Self::Apache { hash, .. } => (hash, 22, "./"),
            Self::Sha1(hash) => (hash, 28, "+/="),
            Self::Sha2(text) if text.starts_with("$5$") => (text, 43, "./"),
            Self::Sha2(text) => (text, 86, "./"),
        };

        let digits = text.rsplit('$').next().unwrap_or_default();
        digits.len() == length && is_alphanumeric_or(digits, punctuation.as_bytes())
    }
}

fn check_work(number: &str, accepted: &RangeInclusive<u32>) -> Result<(), LineFault> {
    let work = number.parse().or(Err(DAMAGED_HASH))?;
    if accepted.contains(&work) { Ok(()) } else { Err(COSTLY_HASH) }
}

struct UserLine {
    number: usize,
    user: String,
    hash: PasswordHash,
}

/// Returns the hash of each user. The error completes a sentence about the file, and quotes nothing of it.
///
/// Files of release 0.4 can have a damaged hash, which must lock out only its own user. [`check_file`] reports it.
pub fn read_file(data: &[u8]) -> Result<BTreeMap<String, PasswordHash>, String> {
    let mut users = BTreeMap::new();
    for line in read_lines(data)? {
        users.entry(line.user).or_insert(line.hash);
    }
    Ok(users)
}

/// Fails unless each user of a file could log in. The error is like that of [`read_file`].
pub fn check_file(data: &[u8]) -> Result<(), String> {
    match read_lines(data)?.iter().find(|line| !line.hash.is_whole()) {
        Some(line) => Err(describe_fault(DAMAGED_HASH, line.number)),
        None => Ok(()),
    }
}

fn read_lines(data: &[u8]) -> Result<Vec<UserLine>, String> {
    if data.len() > FILE_BYTES_MAX {
        return Err("is larger than 64 KiB".to_owned());
    }
    let text = text_file::decode(data).map_err(|error| error.to_string())?;

    let mut lines = Vec::new();
    for (number, line) in (1..).zip(text.lines().map(str::trim)) {
        if line.is_empty() || line.starts_with('#') {
            continue;
        }

        // A third field is a comment.
        let mut fields = line.split(':');
        let user = fields.next().unwrap_or_default().to_owned();
        let hash = PasswordHash::read(fields.next().unwrap_or_default())
            .map_err(|fault| describe_fault(fault, number))?;
        lines.push(UserLine { number, user, hash });
    }

    if lines.is_empty() {
        return Err("has no user: add one with `htpasswd -nB USER`".to_owned());
    }
    Ok(lines)
}

fn describe_fault(fault: LineFault, line: usize) -> String {
    let remedy = if fault == DOUBLED_DOLLARS {
        "write $ for each $$, because only a compose file needs them doubled"
    } else {
        "write it as `htpasswd -nB USER` prints it"
    };

    format!("has {fault} in line {line}: {remedy}")
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn hash_from_a_compose_label_gets_a_remedy_that_needs_no_password() {
        let error = read_file(b"ann:$$apr1$$salt$$hash").unwrap_err();

        assert!(error.contains("write $ for each $$"), "{error}");
    }

    #[test]
    fn file_of_an_editor_on_windows_is_read() {
        let users =
            read_file(b"\xef\xbb\xbf# staff\r\nann:{SHA}x\r\n\r\nbob:$apr1$s$h:Bob\r\n").unwrap();

        assert_eq!(Vec::from_iter(users.keys()), ["ann", "bob"]);
    }

    #[test]
    fn plain_password_and_costly_hash_are_refused_without_quoting_them() {
        let costly = format!("$2y$20${}", "a".repeat(53));
        for hash in ["hunter2", &costly, "$6$rounds=1000001$salt$x"] {
            let error = read_file(format!("ann:{{SHA}}x\nbob:{hash}").as_bytes()).unwrap_err();

            assert!(error.contains("line 2") && !error.contains(hash), "{error}");
        }
    }

    #[test]
    fn truncated_hash_is_reported_and_leaves_the_file_readable() {
        for line in ["ann:$apr1$Zx9/k.Qa$ZXOgsMAPEA./RYBzpqZqW", "ann:{SHA}x", "ann:$6$salt$x"] {
            assert!(check_file(line.as_bytes()).unwrap_err().contains("truncated"), "{line}");
            assert!(read_file(line.as_bytes()).is_ok(), "{line}");
        }
    }

    proptest! {
        #[test]
        fn no_password_file_panics(text in "([a:$#\n]|apr1|2y|05|\\{SHA\\}|é){0,30}") {
            read_file(text.as_bytes()).ok();
        }
    }
}
