//! The credentials for registries in Docker's `config.json`, found as Docker's tools find them.
//!
//! This is not part of `protocol`, because `serde_json` adds comparisons to the primitive types, which would
//! break type inference in programs that use `protocol`.

use std::{ffi::OsString, path::PathBuf};

use base64::{Engine, engine::general_purpose::STANDARD_PAD_INDIFFERENT};
use protocol::text_file::{self, NotText};
use serde_json::{Deserializer, Value};

/// The name of Docker Hub among the credentials.
pub const DOCKER_HUB: &str = "https://index.docker.io/v1/";

/// The hosts by which other tools name Docker Hub.
const DOCKER_HUB_HOSTS: [&str; 3] = ["index.docker.io", "docker.io", "registry-1.docker.io"];

/// The largest file that is accepted. Readers need not read more than one further byte.
pub const CONFIG_BYTES_MAX: u64 = 4 << 20;

/// Returns the registry of an image. The first part of an image is a host only if it looks like one.
pub fn registry_of(image: &str) -> &str {
    let is_host_char = |one: char| matches!(one, '.' | ':' | 'A'..='Z');
    match image.split_once('/') {
        Some(("docker.io" | "index.docker.io", _)) => DOCKER_HUB,
        Some((host, _)) if host.contains(is_host_char) || host == "localhost" => host,
        Some(_) | None => DOCKER_HUB,
    }
}

/// Returns the path of the file, from the variable `DOCKER_CONFIG` and the home directory.
pub fn config_path(variable: Option<OsString>, home: Option<PathBuf>) -> Option<PathBuf> {
    let folder = variable.filter(|folder| !folder.is_empty()).map(PathBuf::from);
    Some(folder.or_else(|| Some(home?.join(".docker")))?.join("config.json"))
}

/// The credentials for one registry. Unused fields are empty.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct RegistryLogin {
    /// The name of the user.
    pub username: String,
    /// The password of the user.
    pub password: String,
    /// A token with which an engine obtains access tokens.
    pub identity_token: String,
    /// An access token for the registry.
    pub registry_token: String,
}

impl RegistryLogin {
    /// Reads the output of `docker-credential-NAME get`.
    pub fn from_helper(output: &[u8]) -> Option<Self> {
        let answer: Value = serde_json::from_slice(output).ok()?;
        let text = |name| field(&answer, name).as_str().map(str::to_owned);
        let (username, secret) = (text("Username").unwrap_or_default(), text("Secret")?);
        let login = match username.as_str() {
            "<token>" => Self { identity_token: secret, ..Self::default() },
            _ => Self { username, password: secret, ..Self::default() },
        };
        Some(login).filter(Self::has_secret)
    }

    fn has_secret(&self) -> bool {
        [&self.password, &self.identity_token, &self.registry_token].iter().any(|it| !it.is_empty())
    }
}

/// What the file contains for one registry.
#[derive(Default)]
pub struct StoredLogin {
    /// The program that has the credentials. It is asked first.
    pub helper: Option<String>,
    /// The credentials in the file itself.
    pub login: Option<RegistryLogin>,
    /// Whether the file names the registry.
    pub is_listed: bool,
}

/// The file cannot be used. No text contains a secret.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidDockerConfig {
    /// It exceeds [`CONFIG_BYTES_MAX`].
    #[error("the file is larger than {} MiB", CONFIG_BYTES_MAX >> 20)]
    TooLarge,
    /// It has another encoding.
    #[error("the file {0}")]
    Encoding(NotText),
    /// It is not JSON, for this reason.
    #[error("the file is not JSON in UTF-8: {0}")]
    Syntax(String),
    /// A part has another type.
    #[error("{0} must be a JSON object")]
    NoObject(String),
    /// A field of the registry's entry has another type.
    #[error("the {0} for {1} must be a string")]
    NoString(&'static str, String),
    /// The field `auth` of this registry cannot be decoded.
    #[error("the auth for {0} is not USER:PASSWORD in base64: run `docker login` again")]
    Auth(String),
}

impl StoredLogin {
    /// Finds a registry, named as by [`registry_of`], in the content of the file.
    pub fn find(file: &[u8], registry: &str) -> Result<Self, InvalidDockerConfig> {
        if file.len() as u64 > CONFIG_BYTES_MAX {
            return Err(InvalidDockerConfig::TooLarge);
        }
        let text = text_file::decode(file).map_err(InvalidDockerConfig::Encoding)?;
        // Docker reads only the first value, and accepts a file without one.
        let config = Deserializer::from_str(&text).into_iter::<Value>().next().transpose();
        let config = config.map_err(|error| InvalidDockerConfig::Syntax(error.to_string()))?;
        let config = config.unwrap_or_default();
        let auths = field(object(&config, "the file")?, "auths");
        let entry = entry_of(object(auths, "auths")?, registry);
        let own_helper = field(&config, "credHelpers")[registry].as_str();
        // An empty helper of the registry overrides the general one.
        let helper = own_helper.or_else(|| field(&config, "credsStore").as_str());
        let helper = helper.filter(|name| !name.is_empty());
        let login = entry.map(|entry| login(entry, registry)).transpose()?;
        Ok(Self {
            helper: helper.map(|name| format!("docker-credential-{name}")),
            login: login.filter(RegistryLogin::has_secret),
            is_listed: entry.is_some() || own_helper.is_some_and(|name| !name.is_empty()),
        })
    }
}

/// Returns a field whatever the case of its name, as Go does. A missing field is null.
fn field<'v>(value: &'v Value, name: &str) -> &'v Value {
    let mut fields = value.as_object().into_iter().flatten();
    let other = || fields.find(|(key, _)| key.eq_ignore_ascii_case(name)).map(|(_, value)| value);
    value.get(name).or_else(other).unwrap_or(&Value::Null)
}

fn object<'v>(value: &'v Value, name: &str) -> Result<&'v Value, InvalidDockerConfig> {
    let is_object = value.is_object() || value.is_null();
    is_object.then_some(value).ok_or_else(|| InvalidDockerConfig::NoObject(name.to_owned()))
}

/// Returns the entry with the name of the registry, or else one whose key is a URL on its host.
fn entry_of<'v>(auths: &'v Value, registry: &str) -> Option<&'v Value> {
    let hosts: &[&str] = if registry == DOCKER_HUB { &DOCKER_HUB_HOSTS } else { &[registry] };
    let is_on_host = |key: &str| {
        let address = key.split_once("://").map_or(key, |(_, address)| address);
        let host = address.split_once('/').map_or(address, |(host, _)| host);
        hosts.iter().any(|known| known.eq_ignore_ascii_case(host))
    };
    let mut entries = auths.as_object()?.iter();
    auths.get(registry).or_else(|| entries.find(|(key, _)| is_on_host(key)).map(|(_, entry)| entry))
}

fn login(entry: &Value, registry: &str) -> Result<RegistryLogin, InvalidDockerConfig> {
    object(entry, &format!("the entry for {registry}"))?;
    let text = |name| {
        let value = field(entry, name);
        let text = value.as_str().or(value.is_null().then_some("")).map(str::to_owned);
        text.ok_or_else(|| InvalidDockerConfig::NoString(name, registry.to_owned()))
    };
    let (username, password) = match text("auth")?.as_str() {
        "" => (text("username")?, text("password")?),
        auth => decode_auth(auth).ok_or_else(|| InvalidDockerConfig::Auth(registry.to_owned()))?,
    };
    let (identity_token, registry_token) = (text("identitytoken")?, text("registrytoken")?);
    Ok(RegistryLogin { username, password, identity_token, registry_token })
}

/// Returns the user and the password. The program `base64` breaks long lines.
fn decode_auth(auth: &str) -> Option<(String, String)> {
    let decoded = STANDARD_PAD_INDIFFERENT.decode(auth.replace(['\r', '\n'], "")).ok()?;
    let decoded = String::from_utf8(decoded).ok()?;
    let (username, password) = decoded.split_once(':')?;
    Some((username.to_owned(), password.trim_matches('\0').to_owned()))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const REGISTRY: &str = "registry.test:5000";

    /// `me:a:b` in base64.
    const AUTH: &str = r#"{"auth": "bWU6YTpi"}"#;

    fn file(key: &str, entry: &str) -> String {
        format!(r#"{{"auths": {{"{key}": {entry}}}}}"#)
    }

    /// Returns the fields of the login, separated by slashes.
    fn find(file: &str, registry: &str) -> Result<Option<String>, String> {
        let stored = StoredLogin::find(file.as_bytes(), registry).map_err(|it| it.to_string())?;
        Ok(stored.login.map(fields))
    }

    fn fields(it: RegistryLogin) -> String {
        [it.username, it.password, it.identity_token, it.registry_token].join("/")
    }

    proptest! {
        #[test]
        fn no_text_panics(text: String, key: String, auth in "[a-zA-Z0-9+/=]{0,12}") {
            registry_of(&text);
            RegistryLogin::from_helper(text.as_bytes());
            find(&text, &key).ok();
            find(&file(&key, &format!(r#"{{"auth": "{auth}"}}"#)), &key).ok();
        }
    }

    #[test]
    fn first_part_of_an_image_is_a_registry_if_it_looks_like_a_host() {
        for (image, expected) in [
            ("redis:7.2", DOCKER_HUB),
            ("library/redis:7", DOCKER_HUB),
            ("docker.io/library/redis", DOCKER_HUB),
            ("index.docker.io/library/redis", DOCKER_HUB),
            ("a.example/a/b:1", "a.example"),
            ("registry:5000/b", "registry:5000"),
            ("Registry/b", "Registry"),
            ("localhost/b", "localhost"),
        ] {
            assert_eq!(registry_of(image), expected, "{image}");
        }
    }

    #[test]
    fn key_is_the_registry_or_a_url_on_its_host() {
        for (key, registry, is_found) in [
            (REGISTRY, REGISTRY, true),
            ("https://registry.test:5000/v2/", REGISTRY, true),
            ("http://registry.test:5000", REGISTRY, true),
            ("registry.test:5000/", REGISTRY, true),
            ("registry.test", REGISTRY, false),
            ("https://registry.test:50001/v2/", REGISTRY, false),
            ("https://other.test/registry.test:5000", REGISTRY, false),
            (DOCKER_HUB, DOCKER_HUB, true),
            ("docker.io", DOCKER_HUB, true),
            (DOCKER_HUB, REGISTRY, false),
        ] {
            let expected = is_found.then(|| "me/a:b//".to_owned());
            assert_eq!(find(&file(key, AUTH), registry), Ok(expected), "{key}");
        }
        let both =
            r#"{"auths": {"http://r.test": {"password": "1"}, "r.test": {"password": "2"}}}"#;
        assert_eq!(find(both, "r.test"), Ok(Some("/2//".to_owned())));
    }

    #[test]
    fn credentials_are_found_in_every_form_that_docker_reads() {
        let entry = |entry| file(REGISTRY, entry);
        for (text, expected) in [
            (format!("\u{feff}{}\r\n", entry(AUTH)), Some("me/a:b//")),
            (entry(AUTH).replace("auth", "Auth"), Some("me/a:b//")),
            (entry(r#"{"auth": "bWU6\nYTpi\n"}"#), Some("me/a:b//")),
            (entry(r#"{"auth": "bWU6YTpi", "username": "x", "password": "y"}"#), Some("me/a:b//")),
            (entry(r#"{"auth": "", "username": "me", "password": "p"}"#), Some("me/p//")),
            (entry(r#"{"auth": "bWU6", "identitytoken": "i"}"#), Some("me//i/")),
            (entry(r#"{"auth": null, "registrytoken": "r"}"#), Some("///r")),
            (entry("{}"), None),
            (r#"{"auths": null}"#.to_owned(), None),
            (" \n".to_owned(), None),
        ] {
            assert_eq!(find(&text, REGISTRY), Ok(expected.map(str::to_owned)), "{text}");
        }
    }

    #[test]
    fn damaged_file_is_an_error_without_its_secrets() {
        let entry = |entry| file("r.test", entry);
        for (text, expected) in [
            (
                "{".to_owned(),
                "the file is not JSON in UTF-8: EOF while parsing an object at line 1",
            ),
            ("{\0}\0".to_owned(), "the file is not text in UTF-8: save the file as UTF-8"),
            ("[]".to_owned(), "the file must be a JSON object"),
            (r#"{"auths": "secret"}"#.to_owned(), "auths must be a JSON object"),
            (entry(r#""secret""#), "the entry for r.test must be a JSON object"),
            (entry(r#"{"password": 1234}"#), "the password for r.test must be a string"),
            (entry(r#"{"auth": "me:secret"}"#), "the auth for r.test is not USER:PASSWORD in"),
            (" ".repeat((4 << 20) + 1), "the file is larger than 4 MiB"),
        ] {
            let error = find(&text, "r.test").unwrap_err();
            assert!(error.starts_with(expected) && !error.contains("secret"), "{error}");
        }
    }

    #[test]
    fn helper_of_a_registry_overrides_the_general_one() {
        let file = br#"{"credsStore": "all", "credHelpers": {"a.test": "own", "b.test": ""}}"#;
        let helper = |registry| StoredLogin::find(file, registry).unwrap().helper;
        assert_eq!(helper("a.test").as_deref(), Some("docker-credential-own"));
        assert_eq!(helper("b.test"), None);
        assert_eq!(helper("c.test").as_deref(), Some("docker-credential-all"));
        let answer = |text: &str| RegistryLogin::from_helper(text.as_bytes()).map(fields);
        assert_eq!(answer(r#"{"Username": "me", "Secret": "s"}"#).as_deref(), Some("me/s//"));
        assert_eq!(answer(r#"{"Username": "<token>", "Secret": "s"}"#).as_deref(), Some("//s/"));
        assert_eq!(answer(r#"{"Username": "", "Secret": ""}"#), None);
    }

    #[test]
    fn empty_variable_means_the_home_directory() {
        let path = |variable: &str| config_path(Some(variable.into()), Some("/home/me".into()));
        assert_eq!(path("/etc/d"), Some("/etc/d/config.json".into()));
        assert_eq!(path(""), Some("/home/me/.docker/config.json".into()));
    }
}
