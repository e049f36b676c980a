//! Reads the digest and the platforms of an image from a registry or a mirror, for nodes without an engine. It logs
//! in with the client's password or token if the registry asks for that.

use std::{net::IpAddr, path::Path, time::Duration};

use base64::{
    Engine as _,
    engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD},
};
use http::StatusCode;
use logins::{DOCKER_HUB, registry_of};
use node_os::error_chain::error_chain;
use protocol::{cluster_image, image::ImageReference};
use reqwest::{Client, Response, Url};
use ring::digest::{SHA256, digest};
use serde_json::{Value, json};
use tokio::time::timeout;

use super::{
    challenge::{ChallengeParameters, bearer_challenge},
    docker_settings::DockerSettings,
    trust::client_config,
};
use crate::error::{Error, Result};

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

/// Returns a header of a response, if it is text.
fn header<'a>(response: &'a Response, name: &str) -> Option<&'a str> {
    response.headers().get(name)?.to_str().ok()
}

/// Converts the error of a request. It leaves out the URL, which can contain a signature after a
/// redirection.
fn unanswered(error: reqwest::Error) -> Error {
    failed(error_chain(&error.without_url()))
}

fn failed(error: impl std::fmt::Display) -> Error {
    Error::new(StatusCode::INTERNAL_SERVER_ERROR, format!("cannot ask the registry: {error}"))
}

/// An `Authorization` header. It is sent only to the origin that has asked for it.
struct Authorization {
    header: String,
    asked_by: Url,
}

/// A manifest or a blob, as the registry has sent it.
struct Document {
    bytes: Vec<u8>,
    media_type: String,
}

/// One repository.
struct Registry {
    client: Client,
    /// Whether the registry may do without TLS or a valid certificate. As in Docker, a registry on
    /// loopback may.
    is_insecure: bool,
    url: String,
    scope: String,
    /// The credentials of the client.
    login: Value,
    /// The answer to the last challenge.
    authorization: Option<Authorization>,
}

/// Looks up the digest and the platforms of an image, as the answer of `/distribution`. For Docker
/// Hub, its mirrors are tried first. `folder` has Docker's `daemon.json` and `certs.d`, and `auth`
/// is the client's login as JSON in Base64.
pub(super) async fn inspect(folder: &Path, image: &str, auth: &str) -> Result<Value> {
    let ImageName { host, repository, reference } = ImageName::parse(image)?;
    let settings = DockerSettings::read(folder);
    let login = URL_SAFE_NO_PAD.decode(auth.trim_end_matches('=')).unwrap_or_default();
    let login: Value = serde_json::from_slice(&login).unwrap_or_default();
    let ask = async |base_url: String| {
        let registry = Registry::new(&settings, &base_url, &repository, login.clone()).await?;
        registry.describe(reference).await
    };

    if host == HUB_HOST {
        for mirror in settings.mirrors() {
            if let Ok(Ok(found)) = timeout(MIRROR_TIMEOUT, ask(mirror.to_owned())).await {
                return Ok(found);
            }
        }
    }

    ask(format!("https://{host}")).await
}

/// Returns the body of a successful response, or else an error with the registry's own reason.
async fn read(mut response: Response) -> Result<Vec<u8>> {
    let status = response.status();
    let mut body = Vec::new();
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
    /// Prepares a client for a repository of the registry or mirror at `base_url`.
    async fn new(
        settings: &DockerSettings<'_>,
        base_url: &str,
        repository: &str,
        login: Value,
    ) -> Result<Self> {
        let url = Url::parse(base_url).map_err(failed)?;
        let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']);
        // This is the `HOST[:PORT]` of `https://HOST[:PORT]/`. It is cut from the text, because
        // Docker's settings name a registry as it is written, and `Url` would drop `:443`.
        let authority = base_url.split('/').nth(2).unwrap_or_default();

        let is_listed = settings.is_listed_as_insecure(host, authority).await;
        let is_loopback =
            host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback());
        let is_insecure = is_loopback || is_listed || url.scheme() == "http";

        let insecure_host = is_insecure.then(|| host.to_owned());
        let tls = client_config(&settings.certificate_folder(authority), insecure_host)
            .map_err(failed)?;
        let mut client = Client::builder()
            .tls_backend_preconfigured(tls)
            // `send_as` follows redirections itself, to keep the login from other hosts.
            .redirect(reqwest::redirect::Policy::none())
            .user_agent(concat!("swarmd/", env!("CARGO_PKG_VERSION")));
        // An HTTP proxy from the environment would reach its own loopback, and not this machine's.
        if is_loopback {
            client = client.no_proxy();
        }

        Ok(Self {
            client: client.build().map_err(unanswered)?,
            is_insecure,
            url: format!("{}/v2/{repository}", base_url.trim_end_matches('/')),
            scope: format!("repository:{repository}:pull"),
            login,
            authorization: None,
        })
    }

    /// Returns the answer of `/distribution` for a tag or a digest of the repository: the digest of the image,
    /// which is the SHA-256 of its manifest, and its platforms.
    async fn describe(mut self, reference: &str) -> Result<Value> {
        let manifest = self.get(&format!("manifests/{reference}")).await?;
        let platforms = self.platforms(&manifest).await?;

        let sum = digest(&SHA256, &manifest.bytes);
        let descriptor = json!({
            "mediaType": manifest.media_type,
            "digest": cluster_image::digest(sum.as_ref()),
            "size": manifest.bytes.len(),
        });
        Ok(json!({ "Descriptor": descriptor, "Platforms": platforms }))
    }

    /// Returns the platforms of an image. An index lists them, while a single image has its
    /// platform in its configuration, which takes another request.
    async fn platforms(&mut self, manifest: &Document) -> Result<Vec<Value>> {
        let manifest: Value = serde_json::from_slice(&manifest.bytes).map_err(failed)?;
        if let Some(index) = manifest["manifests"].as_array() {
            return Ok(index.iter().filter_map(|entry| entry.get("platform")).cloned().collect());
        }

        let Some(config_digest) = manifest["config"]["digest"].as_str() else {
            return Err(failed("its manifest has an unknown format"));
        };
        let config = self.get(&format!("blobs/{config_digest}")).await?;
        let config: Value = serde_json::from_slice(&config.bytes).map_err(failed)?;
        Ok(vec![json!({ "architecture": config["architecture"], "os": config["os"] })])
    }

    /// Fetches a path of the repository, and logs in if the registry asks for that.
    async fn get(&mut self, path: &str) -> Result<Document> {
        let mut response = self.send_with_fallback(path).await?;
        if response.status() == StatusCode::UNAUTHORIZED {
            self.log_in(&response).await?;
            response = self.send(response.url().as_str()).await?;
        }

        let media_type = header(&response, "content-type").unwrap_or_default().to_owned();
        Ok(Document { bytes: read(response).await?, media_type })
    }

    /// Requests a path of the repository. If HTTPS fails for an insecure registry, this request
    /// and all later ones use HTTP. If both fail, the error is that of HTTPS.
    async fn send_with_fallback(&mut self, path: &str) -> Result<Response> {
        match self.send(&format!("{}/{path}", self.url)).await {
            Err(error) if self.is_insecure && self.url.starts_with("https") => {
                self.url = self.url.replacen("https", "http", 1);
                self.send(&format!("{}/{path}", self.url)).await.or(Err(error))
            }
            response => response,
        }
    }

    /// Answers the challenge in a refusal, and keeps the authorization for the next requests.
    async fn log_in(&mut self, refusal: &Response) -> Result<()> {
        let asked_by = refusal.url().clone();
        // The client's login is meant for the registry alone. If a redirection has led to another
        // host, the login is dropped and the token is anonymous.
        if Url::parse(&self.url).map_err(failed)?.origin() != asked_by.origin() {
            self.login = Value::Null;
        }

        let challenge = bearer_challenge(refusal.headers()).unwrap_or_default();
        let header = self.authorize(challenge).await?;
        self.authorization = header.map(|header| Authorization { header, asked_by });
        Ok(())
    }

    /// Requests a URL with the authorization of the last login.
    async fn send(&self, url: &str) -> Result<Response> {
        self.send_as(Url::parse(url).map_err(failed)?, self.authorization.as_ref()).await
    }

    /// Requests a URL and follows its redirections. reqwest must not follow them, because it would
    /// give the authorization to another host after the second redirection.
    async fn send_as(
        &self,
        mut url: Url,
        authorization: Option<&Authorization>,
    ) -> Result<Response> {
        for _ in 0..REDIRECTIONS_MAX {
            let mut request = self.client.get(url.clone()).header("accept", MANIFESTS);
            if let Some(authorization) = authorization
                && authorization.asked_by.origin() == url.origin()
            {
                request = request.header("authorization", &authorization.header);
            }

            let response = request.send().await.map_err(unanswered)?;
            match header(&response, "location") {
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

    /// Returns the `Authorization` header that answers a challenge: a token if the challenge names
    /// a token service as its `realm`, and otherwise the password.
    async fn authorize(&self, challenge: ChallengeParameters) -> Result<Option<String>> {
        let password = self.login("username").zip(self.login("password"));
        let basic = password
            .map(|(user, word)| format!("Basic {}", STANDARD.encode(format!("{user}:{word}"))));
        let Some(realm) = challenge.get("realm") else {
            return Ok(basic);
        };
        // The client has brought a token of its own, so the token service is not needed.
        if let Some(token) = self.login("registrytoken") {
            return Ok(Some(format!("Bearer {token}")));
        }
        if !realm.starts_with("https://") && !self.is_insecure {
            return Err(failed(format!("its token service {realm:.200} has no TLS")));
        }

        let token = self.fetch_token(realm, &challenge, basic).await?;
        Ok(token.map(|token| format!("Bearer {token}")))
    }

    /// Asks the token service at `realm` for a token. The request authenticates with the client's
    /// `identitytoken`, an OAuth refresh token, or else with `basic`, the header with the user and
    /// the password.
    async fn fetch_token(
        &self,
        realm: &str,
        challenge: &ChallengeParameters,
        basic: Option<String>,
    ) -> Result<Option<String>> {
        let service = challenge.get("service").map_or("", String::as_str);
        let scope = challenge.get("scope").unwrap_or(&self.scope);
        let mut query = vec![("service", service), ("scope", scope)];

        let response = if let Some(token) = self.login("identitytoken") {
            query.extend([
                ("grant_type", "refresh_token"),
                ("refresh_token", token),
                ("client_id", "swarmd"),
            ]);
            self.client.post(realm).form(&query).send().await.map_err(unanswered)?
        } else {
            let url = Url::parse_with_params(realm, query).map_err(failed)?;
            let authorization = basic.map(|header| Authorization { header, asked_by: url.clone() });
            self.send_as(url, authorization.as_ref()).await?
        };

        let answer: Value = serde_json::from_slice(&read(response).await?).map_err(failed)?;
        let token = answer["token"].as_str().or(answer["access_token"].as_str());
        Ok(token.map(str::to_owned))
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
