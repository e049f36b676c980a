//! The credentials for a registry, as `docker login` has stored them.

use std::{env, io, path::PathBuf};

use base64::{
    Engine,
    engine::general_purpose::{STANDARD, URL_SAFE},
};
use serde_json::{Value, json};

use super::Invalid;

/// The name of Docker Hub among the credentials.
const DOCKER_HUB: &str = "https://index.docker.io/v1/";

/// The names of Docker Hub in images.
const DOCKER_HUB_HOSTS: [&str; 2] = ["docker.io", "index.docker.io"];

/// Returns the credentials for the registry of an image, as engines expect them. Without any, the
/// text is empty.
pub(crate) fn registry_auth(image: &str) -> Result<String, Invalid> {
    let Some(registry) = registry(image) else { return Ok(String::new()) };
    let folder = env::var_os("DOCKER_CONFIG").map(PathBuf::from);
    let home = || env::var_os("HOME").map(|home| PathBuf::from(home).join(".docker"));
    let Some(path) = folder.or_else(home).map(|folder| folder.join("config.json")) else {
        return Ok(String::new());
    };
    let wrong = |why: String| Invalid::new(format!("{}: {why}", path.display()));
    let text = match crate::input::read_file(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(String::new()),
        text => text.map_err(|error| wrong(error.to_string()))?,
    };
    let config: Value = serde_json::from_slice(&text).map_err(|error| wrong(error.to_string()))?;
    credentials(&config, registry)
}

/// The registry in the name of an image; none if the image is not known yet.
pub(crate) fn registry(image: &str) -> Option<&str> {
    match image.split_once('/') {
        _ if image.is_empty() => None,
        Some((host, _)) if DOCKER_HUB_HOSTS.contains(&host) => Some(DOCKER_HUB),
        Some((host, _)) if host.contains(['.', ':']) || host == "localhost" => Some(host),
        Some(_) | None => Some(DOCKER_HUB),
    }
}

/// Finds the credentials in Docker's configuration and encodes them.
pub(super) fn credentials(config: &Value, registry: &str) -> Result<String, Invalid> {
    let found = &config["auths"][registry];
    if found.is_null() && config["credHelpers"][registry].is_null() {
        return Ok(String::new());
    }
    let login = found["auth"].as_str().and_then(|login| STANDARD.decode(login).ok());
    let login = login.and_then(|login| String::from_utf8(login).ok());
    let Some((name, password)) = login.as_deref().and_then(|login| login.split_once(':')) else {
        return Err(Invalid::new(format!(
            "the credentials for {registry} are in a credential store, which swarmctl cannot read"
        )));
    };
    let encoded = json!({
        "username": name,
        "password": password,
        "identitytoken": found["identitytoken"].as_str().unwrap_or_default(),
        "serveraddress": registry,
    });
    Ok(URL_SAFE.encode(encoded.to_string()))
}
