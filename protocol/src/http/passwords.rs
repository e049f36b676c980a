//! The htpasswd file of a route: a line `USER:HASH` for each user.

use std::{collections::BTreeMap, ops::RangeInclusive};

/// The size limit of a file. All files travel to every proxy.
pub const FILE_BYTES_MAX: usize = 64 << 10;

/// The costs of bcrypt that are accepted. One check takes about a second at the highest.
const BCRYPT_COSTS: RangeInclusive<u32> = 4..=14;

const BCRYPT_BYTES: usize = 60;

/// The hash of a password.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum PasswordHash {
    /// From `htpasswd -B`, as it is written.
    Bcrypt(String),
    /// From `htpasswd -m`, which is its default.
    Apache { salt: String, hash: String },
    /// From `htpasswd -s`, in base64.
    Sha1(String),
}

impl PasswordHash {
    fn read(text: &str) -> Option<Self> {
        if let Some(hash) = text.strip_prefix("{SHA}") {
            return Some(Self::Sha1(hash.to_owned()));
        }

        match Vec::from_iter(text.split('$'))[..] {
            ["", "apr1", salt, hash] if salt.len() <= 8 => {
                Some(Self::Apache { salt: salt.to_owned(), hash: hash.to_owned() })
            }
            ["", "2a" | "2b" | "2y", cost, _] if text.len() == BCRYPT_BYTES => {
                let is_accepted = cost.parse().is_ok_and(|cost| BCRYPT_COSTS.contains(&cost));
                is_accepted.then(|| Self::Bcrypt(text.to_owned()))
            }
            _ => None,
        }
    }
}

/// Returns the hash of each user. The error completes a sentence about the file, and quotes nothing of it.
pub fn read_file(data: &[u8]) -> Result<BTreeMap<String, PasswordHash>, String> {
    let text = str::from_utf8(data).ok().filter(|text| text.len() <= FILE_BYTES_MAX);
    let text = text.ok_or("is no text of at most 64 KiB in UTF-8")?;

    let mut users = BTreeMap::new();
    for (index, line) in text.trim_start_matches('\u{feff}').lines().map(str::trim).enumerate() {
        if line.is_empty() || line.starts_with('#') {
            continue;
        }

        // A third field is a comment.
        let mut fields = line.split(':');
        let user = fields.next().unwrap_or_default();
        let Some(hash) = fields.next().and_then(PasswordHash::read) else {
            return Err(format!(
                "has no USER:HASH in line {}: write it with `htpasswd -nB USER`, with a cost of at \
                 most 14, and do not double its dollar signs",
                index + 1
            ));
        };
        users.entry(user.to_owned()).or_insert(hash);
    }

    if users.is_empty() {
        return Err("has no user: add one with `htpasswd -nB USER`".to_owned());
    }
    Ok(users)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn file_of_an_editor_on_windows_is_read() {
        let users =
            read_file(b"\xef\xbb\xbf# staff\r\nann:{SHA}x\r\n\r\nbob:$apr1$s$h:Bob\r\n").unwrap();

        assert_eq!(Vec::from_iter(users.keys()), ["ann", "bob"]);
    }

    #[test]
    fn plain_password_and_costly_hash_are_refused_without_quoting_them() {
        let costly = format!("$2y$20${}", "a".repeat(53));
        for hash in ["hunter2", &costly] {
            let error = read_file(format!("ann:{{SHA}}x\nbob:{hash}").as_bytes()).unwrap_err();

            assert!(error.contains("line 2") && !error.contains(hash), "{error}");
        }
    }

    proptest! {
        #[test]
        fn no_password_file_panics(text in "([a:$#\n]|apr1|2y|05|\\{SHA\\}|é){0,30}") {
            read_file(text.as_bytes()).ok();
        }
    }
}
