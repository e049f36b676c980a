//! Reads a manifest from a registry, for nodes without an engine.

use std::{collections::BTreeMap, fs, path::Path, time::Duration};

use base64::{
    Engine as _,
    engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD},
};
use http::StatusCode;
use ipnet::IpNet;
use logins::{DOCKER_HUB, registry_of};
use node_os::error_chain::error_chain;
use protocol::image::ImageReference;
use reqwest::{Client, Response, Url};
use ring::digest::{SHA256, digest};
use serde_json::{Value, json};
use tokio::{net::lookup_host, time::timeout};

use super::trust::client_config;
use crate::{
    error::{Error, Result},
    json::{items, text},
};

/// The size of a manifest or of the configuration of an image. Registries accept no larger manifest.
const ANSWER_BYTES_MAX: usize = 4 << 20;

const MANIFESTS: &str = "application/vnd.oci.image.index.v1+json, \
    application/vnd.docker.distribution.manifest.list.v2+json, \
    application/vnd.oci.image.manifest.v1+json, \
    application/vnd.docker.distribution.manifest.v2+json, application/json";

const REDIRECTIONS_MAX: usize = 10;

const HUB_HOST: &str = "registry-1.docker.io";

/// How long a mirror may take, so that time is left for Docker Hub.
const MIRROR_TIMEOUT: Duration = Duration::from_secs(5);

/// The parts of the name of an image.
#[derive(Debug, PartialEq, Eq)]
struct ImageName<'a> {
    host: &'a str,
    repository: String,
    /// The digest, or else the tag.
    reference: &'a str,
}

impl<'a> ImageName<'a> {
    fn parse(image: &'a str) -> Result<Self> {
        let is_allowed = |one: char| one.is_ascii_alphanumeric() || "-_.:/@[]".contains(one);
        if !image.chars().all(is_allowed)
            || image.split('/').any(|it| ["", ".", ".."].contains(&it))
        {
            return Err(Error::invalid(format!("invalid reference format: {image:?}")));
        }
        let ImageReference { name, tag, digest, .. } = ImageReference::of(image);
        let tag = tag.unwrap_or("latest");
        let (host, repository) = match registry_of(name) {
            DOCKER_HUB => {
                let path =
                    name.trim_start_matches("index.").strip_prefix("docker.io/").unwrap_or(name);
                let library = if path.contains('/') { "" } else { "library/" };
                (HUB_HOST, format!("{library}{path}"))
            }
            host => (host, name[host.len() + 1..].to_owned()),
        };
        Ok(Self { host, repository, reference: digest.unwrap_or(tag) })
    }
}

/// Returns the parameters of the challenge `Bearer` in a response.
fn bearer_challenge(response: &Response) -> Option<BTreeMap<String, String>> {
    let headers = response
        .headers()
        .get_all("www-authenticate")
        .into_iter()
        .filter_map(|it| it.to_str().ok());
    headers.into_iter().find_map(|header| {
        // Some registries leave out the quotes that a URL needs.
        let quoted = Vec::from_iter(header.split(',').map(|part| match part.split_once('=') {
            Some((name, value)) if !part.contains('"') => format!("{name}=\"{}\"", value.trim()),
            Some(_) | None => part.to_owned(),
        }))
        .join(",");
        let challenges = http_auth::parse_challenges(header)
            .or_else(|_| http_auth::parse_challenges(&quoted))
            .ok()?;
        let bearer = challenges.into_iter().find(|it| it.scheme.eq_ignore_ascii_case("bearer"))?;
        Some(
            bearer
                .params
                .iter()
                .map(|(name, value)| (name.to_lowercase(), value.to_unescaped()))
                .collect(),
        )
    })
}

fn unanswered(error: reqwest::Error) -> Error {
    // The URL of a redirection can contain a signature.
    failed(error_chain(&error.without_url()))
}

fn failed(error: impl std::fmt::Display) -> Error {
    Error::new(StatusCode::INTERNAL_SERVER_ERROR, format!("cannot ask the registry: {error}"))
}

/// One repository.
struct Registry {
    client: Client,
    /// Whether it may do without TLS or a valid certificate. As for Docker, one on this machine may.
    is_insecure: bool,
    url: String,
    scope: String,
    /// The credentials of the client.
    login: Value,
    /// The header that has been asked for, and by which URL.
    authorization: Option<(String, Url)>,
}

/// Returns the answer of `/distribution`. `folder` has Docker's `daemon.json` and `certs.d`.
pub(super) async fn inspect(folder: &Path, image: &str, auth: &str) -> Result<Value> {
    let ImageName { host, repository, reference } = ImageName::parse(image)?;
    let settings = fs::read_to_string(folder.join("daemon.json")).unwrap_or_default();
    let settings: Value =
        serde_json::from_str(settings.trim_start_matches('\u{feff}')).unwrap_or_default();
    let login = URL_SAFE_NO_PAD.decode(auth.trim_end_matches('=')).unwrap_or_default();
    let login: Value = serde_json::from_slice(&login).unwrap_or_default();
    let ask = async |base: String| {
        Registry::new(folder, &settings, &base, &repository, login.clone())
            .await?
            .describe(reference)
            .await
    };
    for mirror in items(&settings["registry-mirrors"]) {
        if host == HUB_HOST
            && let Ok(Ok(found)) = timeout(MIRROR_TIMEOUT, ask(text(mirror).to_owned())).await
        {
            return Ok(found);
        }
    }
    ask(format!("https://{host}")).await
}

async fn read(mut response: Response) -> Result<Vec<u8>> {
    let (status, mut body) = (response.status(), Vec::new());
    while let Some(part) = response.chunk().await.map_err(unanswered)? {
        body.extend_from_slice(&part);
        if body.len() > ANSWER_BYTES_MAX {
            return Err(failed("its answer is too large"));
        }
    }
    if status.is_success() {
        return Ok(body);
    }
    let answer: Value = serde_json::from_slice(&body).unwrap_or_default();
    let reason = answer["errors"][0]["message"].as_str().unwrap_or_default();
    let text = format!("the registry answers {status}: {reason:.200}");
    let is_known = [401, 403, 404].contains(&status.as_u16());
    Err(Error::new(if is_known { status } else { StatusCode::INTERNAL_SERVER_ERROR }, text))
}

impl Registry {
    async fn new(
        folder: &Path,
        settings: &Value,
        base: &str,
        repository: &str,
        login: Value,
    ) -> Result<Self> {
        let parsed = Url::parse(base).map_err(failed)?;
        let (host, authority) = (
            parsed.host_str().unwrap_or_default().trim_matches(['[', ']']),
            base.split('/').nth(2).unwrap_or_default(),
        );
        let listed = Vec::from_iter(
            items(&settings["insecure-registries"]).filter_map(|it| text(it).rsplit("://").next()),
        );
        let ranges = Vec::from_iter(listed.iter().flat_map(|it| it.parse::<IpNet>()));
        let found = if ranges.is_empty() { None } else { lookup_host((host, 0)).await.ok() };
        let addresses = Vec::from_iter(found.into_iter().flatten().map(|address| address.ip()));
        let is_loopback =
            host == "localhost" || host.parse().is_ok_and(|ip: std::net::IpAddr| ip.is_loopback());
        let is_in_range = !addresses.is_empty()
            && addresses.iter().all(|ip| ranges.iter().any(|range| range.contains(ip)));
        let is_insecure =
            is_loopback || is_in_range || listed.contains(&authority) || parsed.scheme() == "http";
        let tls = client_config(
            &folder.join("certs.d").join(authority),
            is_insecure.then(|| host.to_owned()),
        )
        .map_err(failed)?;
        let client = Client::builder()
            .use_preconfigured_tls(tls)
            .redirect(reqwest::redirect::Policy::none())
            .user_agent(concat!("swarmd/", env!("CARGO_PKG_VERSION")));
        Ok(Self {
            client: if is_loopback { client.no_proxy() } else { client }
                .build()
                .map_err(unanswered)?,
            is_insecure,
            url: format!("{}/v2/{repository}", base.trim_end_matches('/')),
            scope: format!("repository:{repository}:pull"),
            login,
            authorization: None,
        })
    }

    async fn describe(mut self, reference: &str) -> Result<Value> {
        let (text, media_type) = self.get(&format!("manifests/{reference}")).await?;
        let manifest: Value = serde_json::from_slice(&text).map_err(failed)?;
        let platforms =
            match (manifest["manifests"].as_array(), manifest["config"]["digest"].as_str()) {
                (Some(manifests), _) => {
                    manifests.iter().filter_map(|it| it.get("platform")).cloned().collect()
                }
                (None, Some(config)) => {
                    let (config, _) = self.get(&format!("blobs/{config}")).await?;
                    let config: Value = serde_json::from_slice(&config).map_err(failed)?;
                    vec![json!({ "architecture": config["architecture"], "os": config["os"] })]
                }
                (None, None) => return Err(failed("its manifest has an unknown format")),
            };
        let sum = digest(&SHA256, &text);
        let sum = String::from_iter(sum.as_ref().iter().map(|byte| format!("{byte:02x}")));
        let descriptor = json!({ "mediaType": media_type, "digest": format!("sha256:{sum}"), "size": text.len() });
        Ok(json!({ "Descriptor": descriptor, "Platforms": platforms }))
    }

    /// Returns the body at a path of the repository, and its type.
    async fn get(&mut self, path: &str) -> Result<(Vec<u8>, String)> {
        let mut response = match self.send(&format!("{}/{path}", self.url)).await {
            Err(error) if self.is_insecure && self.url.starts_with("https") => {
                self.url = self.url.replacen("https", "http", 1);
                self.send(&format!("{}/{path}", self.url)).await.or(Err(error))?
            }
            response => response?,
        };
        if response.status() == StatusCode::UNAUTHORIZED {
            // Another host to which the registry has redirected gets only an anonymous token.
            if Url::parse(&self.url).map_err(failed)?.origin() != response.url().origin() {
                self.login = Value::Null;
            }
            self.authorization = self
                .authorize(bearer_challenge(&response).unwrap_or_default())
                .await?
                .zip(Some(response.url().clone()));
            response = self.send(response.url().as_str()).await?;
        }
        let media_type = response
            .headers()
            .get("content-type")
            .and_then(|it| it.to_str().ok())
            .unwrap_or("")
            .to_owned();
        Ok((read(response).await?, media_type))
    }

    async fn send(&self, url: &str) -> Result<Response> {
        self.send_as(Url::parse(url).map_err(failed)?, self.authorization.as_ref()).await
    }

    /// Follows redirections itself, because the library would give the header to another host after the second one.
    async fn send_as(
        &self,
        mut url: Url,
        authorization: Option<&(String, Url)>,
    ) -> Result<Response> {
        for _ in 0..REDIRECTIONS_MAX {
            let mut request = self.client.get(url.clone()).header("accept", MANIFESTS);
            if let Some((header, _)) =
                authorization.filter(|(_, asker)| asker.origin() == url.origin())
            {
                request = request.header("authorization", header);
            }
            let response = request.send().await.map_err(unanswered)?;
            match response.headers().get("location").and_then(|it| it.to_str().ok()) {
                Some(next) if response.status().is_redirection() => {
                    url = url.join(next).map_err(failed)?
                }
                Some(_) | None => return Ok(response),
            }
        }
        Err(failed("it redirects too often"))
    }

    fn login(&self, key: &str) -> Option<&str> {
        let found = self.login.as_object()?.iter().find(|(name, _)| name.eq_ignore_ascii_case(key));
        found?.1.as_str().filter(|value| !value.is_empty())
    }

    /// Answers a challenge.
    async fn authorize(&self, parameters: BTreeMap<String, String>) -> Result<Option<String>> {
        let password = self.login("username").zip(self.login("password"));
        let basic = password
            .map(|(user, word)| format!("Basic {}", STANDARD.encode(format!("{user}:{word}"))));
        let Some(realm) = parameters.get("realm") else {
            return Ok(basic);
        };
        if let Some(token) = self.login("registrytoken") {
            return Ok(Some(format!("Bearer {token}")));
        }
        if !realm.starts_with("https://") && !self.is_insecure {
            return Err(failed(format!("its token service {realm:.200} has no TLS")));
        }
        let service = parameters.get("service").map_or("", String::as_str);
        let mut query =
            vec![("service", service), ("scope", parameters.get("scope").unwrap_or(&self.scope))];
        let response = if let Some(token) = self.login("identitytoken") {
            query.extend([
                ("grant_type", "refresh_token"),
                ("refresh_token", token),
                ("client_id", "swarmd"),
            ]);
            self.client.post(realm).form(&query).send().await.map_err(unanswered)?
        } else {
            let url = Url::parse_with_params(realm, query).map_err(failed)?;
            self.send_as(url.clone(), basic.zip(Some(url)).as_ref()).await?
        };
        let answer: Value = serde_json::from_slice(&read(response).await?).map_err(failed)?;
        let token = answer["token"].as_str().or(answer["access_token"].as_str());
        Ok(token.map(|token| format!("Bearer {token}")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn name_of_an_image_is_split_as_by_docker() {
        let hub = "registry-1.docker.io";
        for (image, host, repository, reference) in [
            ("redis", hub, "library/redis", "latest"),
            ("docker.io/me/app:1", hub, "me/app", "1"),
            ("localhost:5000/a/b", "localhost:5000", "a/b", "latest"),
            ("r.example/a:1@sha256:00", "r.example", "a", "sha256:00"),
        ] {
            let expected = ImageName { host, repository: repository.into(), reference };
            assert_eq!(ImageName::parse(image), Ok(expected));
        }
        for wrong in ["", "a b", "r.example/../b", "a?b", "r.example/"] {
            ImageName::parse(wrong).expect_err(wrong);
        }
    }
}
