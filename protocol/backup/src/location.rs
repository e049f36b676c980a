//! Where a cluster stores its backups, in the notations of restic.

use std::{fmt, net::Ipv6Addr, path::PathBuf, str::FromStr};

use percent_encoding::{AsciiSet, CONTROLS, percent_decode_str, utf8_percent_encode};

/// The characters that would end or change a path in a URL.
const RESERVED_IN_PATH: &AsciiSet = &CONTROLS.add(b' ').add(b'%').add(b'?').add(b'#');
const RESERVED_IN_USER: &AsciiSet = &RESERVED_IN_PATH.add(b'@').add(b':').add(b'/').add(b'\\');

/// The destination of backups. It prints in a notation that restic and [`FromStr`] read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Location {
    /// An absolute path.
    Folder(PathBuf),
    Sftp(SftpLocation),
    S3(S3Location),
}

/// A folder on an SSH server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SftpLocation {
    pub user: Option<String>,
    /// A name or an address, without brackets.
    pub host: String,
    pub port: Option<u16>,
    /// Absolute, or relative to the folder of the login, which itself is `.`.
    pub path: String,
}

/// A bucket, or a folder in it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct S3Location {
    /// With its scheme, such as `https://s3.amazonaws.com` or `http://192.0.2.1:8333`.
    pub endpoint: String,
    pub bucket: String,
    /// Without a slash at either end; empty for the top of the bucket.
    pub prefix: String,
}

/// Why a text is no destination. The message does not quote the text, which may contain a password.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LocationError {
    #[error(
        "the destination must be sftp:USER@HOST:FOLDER, s3:HOST/BUCKET, or the absolute path of a folder that all managers share"
    )]
    UnknownKind,
    #[error("write an SFTP destination as sftp:USER@HOST:FOLDER or sftp://USER@HOST:PORT/FOLDER")]
    Sftp,
    #[error("write an S3 destination as s3:HOST/BUCKET or s3:https://HOST:PORT/BUCKET/FOLDER")]
    S3,
    #[error(
        "SFTP does not expand ~: leave it out, because a relative path begins in the home folder"
    )]
    Tilde,
    #[error(
        "the destination must not contain a password: SFTP uses a key, and S3 uses AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY"
    )]
    Password,
    #[error("the destination must not contain control characters")]
    ControlCharacter,
}

impl Location {
    /// Returns the location of a folder in this one, such as that of a repository.
    #[must_use]
    pub fn join(&self, folder: &str) -> Self {
        match self {
            Self::Folder(path) => Self::Folder(path.join(folder)),
            Self::Sftp(sftp) => Self::Sftp(SftpLocation {
                path: cleaned(&format!("{}/{folder}", sftp.path)),
                ..sftp.clone()
            }),
            Self::S3(s3) => Self::S3(S3Location {
                prefix: cleaned_prefix(&format!("{}/{folder}", s3.prefix)),
                ..s3.clone()
            }),
        }
    }
}

impl FromStr for Location {
    type Err = LocationError;

    fn from_str(text: &str) -> Result<Self, LocationError> {
        refuse_control_characters(text)?;

        if let Some(url) = text.strip_prefix("sftp://") {
            SftpLocation::from_url(url)?.checked().map(Self::Sftp)
        } else if let Some(short_form) = text.strip_prefix("sftp:") {
            SftpLocation::from_short_form(short_form)?.checked().map(Self::Sftp)
        } else if let Some(address) = text.strip_prefix("s3:") {
            S3Location::parse(address).map(Self::S3)
        } else {
            let path = text.strip_prefix("local:").unwrap_or(text);
            if !path.starts_with('/') {
                return Err(LocationError::UnknownKind);
            }
            Ok(Self::Folder(cleaned(path).into()))
        }
    }
}

impl SftpLocation {
    /// Parses `[USER@]HOST[:PORT]/PATH`, where an absolute path begins with a second slash.
    fn from_url(url: &str) -> Result<Self, LocationError> {
        let (authority, path) = url.split_once('/').ok_or(LocationError::Sftp)?;
        let (user, address) = split_user(authority);
        if user.is_some_and(|user| user.contains(':')) {
            return Err(LocationError::Password);
        }

        let (host, port) = split_port(address).ok_or(LocationError::Sftp)?;
        let user = user.map(decoded).transpose()?;
        Ok(Self { user, host: host.to_owned(), port, path: cleaned(&decoded(path)?) })
    }

    /// Parses `[USER@]HOST:PATH`.
    fn from_short_form(text: &str) -> Result<Self, LocationError> {
        let (login, path) = text.split_once(':').ok_or(LocationError::Sftp)?;
        let (user, host) = split_user(login);

        // This is `USER:PASSWORD@HOST:PATH`.
        if user.is_none() && path.split_once('@').is_some_and(|(_, rest)| rest.contains(':')) {
            return Err(LocationError::Password);
        }
        let user = user.map(str::to_owned);
        Ok(Self { user, host: host.to_owned(), port: None, path: cleaned(path) })
    }

    /// Refuses what ssh would take for an option, and what the server would not expand.
    fn checked(self) -> Result<Self, LocationError> {
        let is_unusable = |user: &String| user.is_empty() || user.starts_with('-');

        if !is_host(&self.host) || self.user.as_ref().is_some_and(is_unusable) {
            return Err(LocationError::Sftp);
        }
        if self.path.starts_with('~') {
            return Err(LocationError::Tilde);
        }
        Ok(self)
    }
}

impl S3Location {
    fn parse(text: &str) -> Result<Self, LocationError> {
        let (scheme, address) = match text.split_once("://") {
            Some((scheme @ ("http" | "https"), address)) => (scheme, address),
            Some(_) => return Err(LocationError::S3),
            None => ("https", text.strip_prefix("//").unwrap_or(text)),
        };
        let (authority, path) = address.split_once('/').ok_or(LocationError::S3)?;
        if authority.contains('@') {
            return Err(LocationError::Password);
        }

        // restic decodes the path only behind a scheme.
        let path = if text.contains("://") { decoded(path)? } else { path.to_owned() };
        let (bucket, prefix) = path.split_once('/').unwrap_or((&path, ""));
        let has_host = split_port(authority).is_some_and(|(host, _)| is_host(host));
        if !has_host || bucket.is_empty() {
            return Err(LocationError::S3);
        }

        Ok(Self {
            endpoint: format!("{scheme}://{authority}"),
            bucket: bucket.to_owned(),
            prefix: cleaned_prefix(prefix),
        })
    }
}

impl fmt::Display for Location {
    fn fmt(&self, output: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Folder(path) => path.display().fmt(output),
            Self::Sftp(sftp) => sftp.fmt(output),
            Self::S3(S3Location { endpoint, bucket, prefix }) => {
                let path = format!("{bucket}/{prefix}");
                let path = utf8_percent_encode(path.trim_end_matches('/'), RESERVED_IN_PATH);
                write!(output, "s3:{endpoint}/{path}")
            }
        }
    }
}

impl fmt::Display for SftpLocation {
    fn fmt(&self, output: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { user, host, port, path } = self;
        let is_ipv6 = host.contains(':');
        let has_plain_user = !user.as_ref().is_some_and(|user| user.contains([':', '/']));

        if port.is_none() && !is_ipv6 && has_plain_user && !path.contains('@') {
            let user = user.as_ref().map(|user| format!("{user}@")).unwrap_or_default();
            return write!(output, "sftp:{user}{host}:{path}");
        }

        output.write_str("sftp://")?;
        if let Some(user) = user {
            write!(output, "{}@", utf8_percent_encode(user, RESERVED_IN_USER))?;
        }
        if is_ipv6 { write!(output, "[{host}]") } else { output.write_str(host) }?;
        if let Some(port) = port {
            write!(output, ":{port}")?;
        }
        write!(output, "/{}", utf8_percent_encode(path, RESERVED_IN_PATH))
    }
}

/// Splits `[USER@]REST`. The name of a user may contain `@`.
fn split_user(login: &str) -> (Option<&str>, &str) {
    login.rsplit_once('@').map_or((None, login), |(user, rest)| (Some(user), rest))
}

/// Splits `HOST[:PORT]`, where an IPv6 address is in brackets. Returns `None` if the text has another form.
fn split_port(address: &str) -> Option<(&str, Option<u16>)> {
    let (host, rest) = match address.strip_prefix('[') {
        Some(bracketed) => bracketed.split_once(']')?,
        None => address.split_at(address.find(':').unwrap_or(address.len())),
    };
    if rest.is_empty() {
        return Some((host, None));
    }

    let port = rest.strip_prefix(':')?.parse().ok().filter(|port| *port != 0)?;
    Some((host, Some(port)))
}

fn is_host(text: &str) -> bool {
    let is_of_name = |one: char| one.is_alphanumeric() || matches!(one, '-' | '.' | '_');
    let is_name = !text.is_empty() && !text.starts_with('-') && text.chars().all(is_of_name);

    is_name || text.parse::<Ipv6Addr>().is_ok()
}

fn decoded(text: &str) -> Result<String, LocationError> {
    let text = percent_decode_str(text).decode_utf8_lossy();

    refuse_control_characters(&text)?;
    Ok(text.into_owned())
}

fn refuse_control_characters(text: &str) -> Result<(), LocationError> {
    if text.contains(char::is_control) { Err(LocationError::ControlCharacter) } else { Ok(()) }
}

/// Removes repeated and trailing slashes and the parts `.`, so that two spellings of a folder are equal.
fn cleaned(path: &str) -> String {
    let parts = cleaned_prefix(path);

    if path.starts_with('/') {
        format!("/{parts}")
    } else if parts.is_empty() {
        ".".to_owned()
    } else {
        parts
    }
}

fn cleaned_prefix(path: &str) -> String {
    Vec::from_iter(path.split('/').filter(|part| !matches!(*part, "" | "."))).join("/")
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn sftp(user: Option<&str>, host: &str, port: Option<u16>, path: &str) -> Location {
        let user = user.map(str::to_owned);
        Location::Sftp(SftpLocation { user, host: host.into(), port, path: path.into() })
    }

    fn s3(endpoint: &str, bucket: &str, prefix: &str) -> Location {
        Location::S3(S3Location {
            endpoint: endpoint.into(),
            bucket: bucket.into(),
            prefix: prefix.into(),
        })
    }

    #[test]
    fn notations_of_restic_are_read() {
        for (text, expected) in [
            ("/srv//backups/", Location::Folder("/srv/backups".into())),
            ("local:/srv/a b", Location::Folder("/srv/a b".into())),
            ("sftp:box:swarm", sftp(None, "box", None, "swarm")),
            ("sftp:box:", sftp(None, "box", None, ".")),
            ("sftp:me@corp@box:/srv/a:b/", sftp(Some("me@corp"), "box", None, "/srv/a:b")),
            ("sftp://me@box/a%20b", sftp(Some("me"), "box", None, "a b")),
            ("sftp://me@box:23/./swarm", sftp(Some("me"), "box", Some(23), "swarm")),
            ("sftp://me@[::1]:2222//srv", sftp(Some("me"), "::1", Some(2222), "/srv")),
            ("s3:s3.amazonaws.com/bucket", s3("https://s3.amazonaws.com", "bucket", "")),
            ("s3://example.com/bucket/a/b/", s3("https://example.com", "bucket", "a/b")),
            ("s3:http://192.0.2.1:8333/bucket/a%20b", s3("http://192.0.2.1:8333", "bucket", "a b")),
            ("s3:https://[::1]:9000/bucket/", s3("https://[::1]:9000", "bucket", "")),
        ] {
            assert_eq!(text.parse(), Ok(expected), "{text}");
        }
    }

    #[test]
    fn wrong_destination_is_refused_with_its_cause() {
        for (text, expected) in [
            ("", LocationError::UnknownKind),
            ("backups", LocationError::UnknownKind),
            ("me@box:swarm", LocationError::UnknownKind),
            ("b2:bucket:swarm", LocationError::UnknownKind),
            ("sftp:box", LocationError::Sftp),
            ("sftp://box:swarm", LocationError::Sftp),
            ("sftp://box:99999/swarm", LocationError::Sftp),
            ("sftp:-oOption=x:swarm", LocationError::Sftp),
            ("sftp:-l@box:swarm", LocationError::Sftp),
            ("sftp:box:~/swarm", LocationError::Tilde),
            ("sftp://me:secret@box/swarm", LocationError::Password),
            ("sftp:me:secret@box:swarm", LocationError::Password),
            ("s3:https://key:secret@example.com/bucket", LocationError::Password),
            ("s3://bucket", LocationError::S3),
            ("s3:example.com/", LocationError::S3),
            ("s3:ftp://example.com/bucket", LocationError::S3),
            ("sftp://box/a%0Ab", LocationError::ControlCharacter),
            ("/srv\n", LocationError::ControlCharacter),
        ] {
            assert_eq!(text.parse::<Location>(), Err(expected), "{text}");
        }
    }

    #[test]
    fn repository_is_a_folder_of_the_destination() {
        for (destination, expected) in [
            ("/srv/", "/srv/cluster"),
            ("sftp:me@box:", "sftp:me@box:cluster"),
            ("sftp://me@box:23//", "sftp://me@box:23//cluster"),
            ("s3:example.com/bucket", "s3:https://example.com/bucket/cluster"),
        ] {
            let location: Location = destination.parse().unwrap();
            assert_eq!(location.join("cluster").to_string(), expected);
        }
    }

    proptest! {
        #[test]
        fn accepted_destination_is_unchanged_by_printing_and_parsing(
            text in "(sftp:|sftp://|s3:|s3:http://|/)(a|b|ü|@|:|/|/|\\.|23|%20|%2F|%3A|%| |\\[::1\\]){0,10}"
        ) {
            if let Ok(location) = text.parse::<Location>() {
                prop_assert_eq!(location.to_string().parse(), Ok(location));
            }
        }
    }
}
