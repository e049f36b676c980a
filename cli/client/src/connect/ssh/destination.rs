//! The name of a server for `ssh`.

use std::{fmt, str::FromStr};

use serde::{Deserialize, Serialize};

/// A server as `ssh` takes it: `[USER@]HOST`, or `ssh://[USER@]HOST:PORT`.
#[derive(Clone, Debug, Deserialize, PartialEq, Eq, Serialize)]
#[serde(try_from = "String")]
pub struct SshDestination(String);

impl FromStr for SshDestination {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        // `[USER@]HOST` is no URL, and may be any alias that `ssh` knows.
        let is_allowed = |letter: char| letter.is_alphanumeric() || "-_.@:[]%".contains(letter);
        let login = text.strip_prefix("ssh://").unwrap_or(text);
        if login.is_empty() || login.starts_with('-') || !login.chars().all(is_allowed) {
            return Err("use [USER@]HOST[:PORT]");
        }

        // Both forms of one server must compare as equal. `ssh` takes a port only in a URL.
        let had_scheme = login != text;
        let is_url = has_port(login) || (had_scheme && login.contains(':'));
        Ok(Self(if is_url { format!("ssh://{login}") } else { login.to_owned() }))
    }
}

impl TryFrom<String> for SshDestination {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        text.parse()
    }
}

impl fmt::Display for SshDestination {
    fn fmt(&self, output: &mut fmt::Formatter<'_>) -> fmt::Result {
        output.write_str(&self.0)
    }
}

impl SshDestination {
    /// Returns the host, with its port if it has one.
    pub fn host(&self) -> &str {
        let login = self.0.trim_start_matches("ssh://");

        login.rsplit_once('@').map_or(login, |(_user, host)| host)
    }
}

/// Whether a login ends with a port. An IPv6 address has one only behind its brackets.
fn has_port(login: &str) -> bool {
    login.rsplit_once(':').is_some_and(|(rest, _port)| rest.ends_with(']') || !rest.contains(':'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn destination_is_no_option_of_ssh_and_has_one_form() {
        for text in ["", "ssh://", "-oProxyCommand=x", "ssh://-F", "a b", "a;b", "ssh://a/path"] {
            assert!(text.parse::<SshDestination>().is_err(), "{text}");
        }

        assert_eq!("ssh://root@a".parse::<SshDestination>(), "root@a".parse());
        let with_port: SshDestination = "ssh://root@a:22".parse().unwrap();
        assert_eq!((with_port.host(), &*with_port.0), ("a:22", "ssh://root@a:22"));
    }

    #[test]
    fn port_needs_no_url() {
        for (text, for_ssh) in [
            ("root@a:22", "ssh://root@a:22"),
            ("[2001:db8::1]:22", "ssh://[2001:db8::1]:22"),
            ("root@2001:db8::22", "root@2001:db8::22"),
        ] {
            assert_eq!(text.parse::<SshDestination>().unwrap().0, for_ssh);
        }
    }
}
