//! Reads a manifest from a registry, for nodes without an engine. Every function blocks.

use std::{collections::BTreeMap, net::IpAddr, path::Path, sync::Arc};

use base64::{
    Engine as _,
    engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD},
};
use http::{StatusCode, Uri};
use logins::{DOCKER_HUB, registry_of};
use protocol::image::ImageReference;
use ring::digest::{SHA256, digest};
use serde_json::{Value, json};
use ureq::{
    Agent, Body, Proxy,
    tls::{Certificate, RootCerts, TlsConfig},
};

use super::LOOKUP_TIMEOUT;
use crate::error::{Error, Result};

/// The size of a manifest or of the configuration of an image. Registries accept no larger manifest.
const ANSWER_BYTES_MAX: u64 = 4 << 20;

const MANIFESTS: &str = "application/vnd.oci.image.index.v1+json, \
    application/vnd.docker.distribution.manifest.list.v2+json, \
    application/vnd.oci.image.manifest.v1+json, \
    application/vnd.docker.distribution.manifest.v2+json";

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
                ("registry-1.docker.io", format!("{library}{path}"))
            }
            host => (host, name[host.len() + 1..].to_owned()),
        };
        Ok(Self { host, repository, reference: digest.unwrap_or(tag) })
    }
}

/// Whether a URL is on this machine. As for Docker, only such a registry may do without TLS.
fn is_loopback(url: &str) -> bool {
    let uri = url.parse::<Uri>().unwrap_or_default();
    let host = uri.host().unwrap_or_default().trim_matches(['[', ']']);
    host == "localhost" || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
}

/// Returns the scheme and the parameters of the header `WWW-Authenticate`.
fn challenge(header: &str) -> (String, BTreeMap<&str, &str>) {
    let (scheme, rest) = header.split_once(' ').unwrap_or((header, ""));
    let parts = Vec::from_iter(rest.split('"'));
    let pairs = parts.chunks_exact(2).map(|pair| (pair[0].trim_matches([',', ' ', '=']), pair[1]));
    (scheme.to_lowercase(), pairs.collect())
}

fn failed(error: impl std::fmt::Display) -> Error {
    Error::new(StatusCode::INTERNAL_SERVER_ERROR, format!("cannot ask the registry: {error}"))
}

/// One repository.
struct Registry {
    agent: Agent,
    url: String,
    scope: String,
    /// The credentials of the client.
    login: Value,
    /// The header that the registry has asked for.
    authorization: Option<String>,
}

/// Returns the answer of `/distribution`.
pub(super) fn inspect(image: &str, auth: &str) -> Result<Value> {
    let ImageName { host, repository, reference } = ImageName::parse(image)?;
    let login = URL_SAFE_NO_PAD.decode(auth.trim_end_matches('=')).unwrap_or_default();
    let url = format!("https://{host}/v2/{repository}");
    let mut registry = Registry {
        agent: agent(host, is_loopback(&url)),
        url,
        scope: format!("repository:{repository}:pull"),
        login: serde_json::from_slice(&login).unwrap_or_default(),
        authorization: None,
    };
    let (text, media_type) = registry.get(&format!("manifests/{reference}"))?;
    let manifest: Value = serde_json::from_slice(&text).map_err(failed)?;
    let platforms = match (manifest["manifests"].as_array(), manifest["config"]["digest"].as_str())
    {
        (Some(manifests), _) => {
            manifests.iter().filter_map(|it| it.get("platform")).cloned().collect()
        }
        (None, Some(config)) => {
            let (config, _) = registry.get(&format!("blobs/{config}"))?;
            let config: Value = serde_json::from_slice(&config).map_err(failed)?;
            vec![json!({ "architecture": config["architecture"], "os": config["os"] })]
        }
        (None, None) => return Err(failed("its manifest has an unknown format")),
    };
    let sum = digest(&SHA256, &text);
    let sum = String::from_iter(sum.as_ref().iter().map(|byte| format!("{byte:02x}")));
    let descriptor =
        json!({ "mediaType": media_type, "digest": format!("sha256:{sum}"), "size": text.len() });
    Ok(json!({ "Descriptor": descriptor, "Platforms": platforms }))
}

/// Trusts the roots of the machine, and those that Docker would trust for a host.
fn agent(host: &str, is_loopback: bool) -> Agent {
    let own = Path::new("/etc/docker/certs.d").join(host);
    let mut roots = rustls_native_certs::load_native_certs().certs;
    roots.extend(rustls_native_certs::load_certs_from_paths(None, Some(&own)).certs);
    let roots = Vec::from_iter(roots.iter().map(|root| Certificate::from_der(root).to_owned()));
    let tls = TlsConfig::builder()
        .root_certs(RootCerts::new_with_certs(&roots))
        .unversioned_rustls_crypto_provider(Arc::new(rustls::crypto::ring::default_provider()));
    let config = Agent::config_builder()
        .tls_config(tls.build())
        .proxy(Proxy::try_from_env().filter(|_| !is_loopback))
        .http_status_as_error(false)
        .timeout_global(Some(LOOKUP_TIMEOUT));
    config.build().new_agent()
}

fn read(mut response: http::Response<Body>) -> Result<Vec<u8>> {
    let body = response.body_mut().with_config().limit(ANSWER_BYTES_MAX).read_to_vec();
    let (status, body) = (response.status(), body.map_err(failed)?);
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
    /// Returns the body at a path of the repository, and its type.
    fn get(&mut self, path: &str) -> Result<(Vec<u8>, String)> {
        let mut response = match self.send(path) {
            Err(_) if is_loopback(&self.url) && self.url.starts_with("https") => {
                self.url = self.url.replacen("https", "http", 1);
                self.send(path)?
            }
            response => response?,
        };
        let header = |response: &http::Response<Body>, name: &str| {
            response.headers().get(name).and_then(|it| it.to_str().ok()).unwrap_or("").to_owned()
        };
        if response.status() == StatusCode::UNAUTHORIZED && self.authorization.is_none() {
            self.authorization = self.authorize(&header(&response, "www-authenticate"))?;
            response = self.send(path)?;
        }
        let media_type = header(&response, "content-type");
        Ok((read(response)?, media_type))
    }

    fn send(&self, path: &str) -> Result<http::Response<Body>> {
        let mut request =
            self.agent.get(format!("{}/{path}", self.url)).header("accept", MANIFESTS);
        if let Some(authorization) = &self.authorization {
            request = request.header("authorization", authorization);
        }
        request.call().map_err(failed)
    }

    fn login(&self, key: &str) -> Option<&str> {
        let found = self.login.as_object()?.iter().find(|(name, _)| name.eq_ignore_ascii_case(key));
        found?.1.as_str().filter(|value| !value.is_empty())
    }

    /// Answers a challenge.
    fn authorize(&self, header: &str) -> Result<Option<String>> {
        let password = self.login("username").zip(self.login("password"));
        let basic = password
            .map(|(user, word)| format!("Basic {}", STANDARD.encode(format!("{user}:{word}"))));
        let (scheme, parameters) = challenge(header);
        let Some(realm) = parameters.get("realm").filter(|_| scheme == "bearer") else {
            return Ok(basic);
        };
        if let Some(token) = self.login("registrytoken") {
            return Ok(Some(format!("Bearer {token}")));
        }
        if !realm.starts_with("https://") && !is_loopback(&self.url) {
            return Err(failed(format!("its token service {realm:.200} has no TLS")));
        }
        let service = parameters.get("service").copied().unwrap_or_default();
        let mut query = vec![("service", service), ("scope", &self.scope)];
        let response = if let Some(token) = self.login("identitytoken") {
            query.extend([
                ("grant_type", "refresh_token"),
                ("refresh_token", token),
                ("client_id", "swarmd"),
            ]);
            self.agent.post(*realm).send_form(query)
        } else {
            let request = self.agent.get(*realm).query_pairs(query);
            basic.into_iter().fold(request, |it, basic| it.header("authorization", basic)).call()
        };
        let answer: Value =
            serde_json::from_slice(&read(response.map_err(failed)?)?).map_err(failed)?;
        let token = answer["token"].as_str().or(answer["access_token"].as_str());
        Ok(token.map(|token| format!("Bearer {token}")))
    }
}

#[cfg(test)]
mod tests {
    use std::{
        io::{BufRead, BufReader, Write},
        net::TcpListener,
        thread,
    };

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

    /// Serves a list of manifests to clients with a token, which needs the login `me:secret`.
    fn serve(listener: &TcpListener) {
        let address = listener.local_addr().unwrap();
        for client in listener.incoming().map_while(Result::ok) {
            let mut reader = BufReader::new(&client);
            if !reader.fill_buf().is_ok_and(|bytes| bytes.starts_with(b"GET")) {
                continue;
            }
            let lines = reader.lines().map_while(Result::ok).take_while(|line| !line.is_empty());
            let request = Vec::from_iter(lines).join("\n");
            let has = |parts: [&str; 2]| parts.iter().all(|part| request.contains(part));
            let (status, body) = if has(["/token?service=s&scope=repository", "Basic bWU6c2VjcmV0"])
            {
                ("200 OK", r#"{"token":"t"}"#)
            } else if has(["/v2/app/manifests/1 ", "Bearer t"]) {
                ("200 OK", r#"{"manifests":[{"platform":{"architecture":"arm64","os":"linux"}}]}"#)
            } else {
                ("401 Unauthorized", r#"{"errors":[{"message":"log in"}]}"#)
            };
            let head = format!(
                "HTTP/1.1 {status}\r\nContent-Type: index\r\nConnection: close\r\n\
                 WWW-Authenticate: Bearer realm=\"http://{address}/token\",service=\"s\"\r\n\r\n"
            );
            (&client).write_all((head + body).as_bytes()).ok();
        }
    }

    #[test]
    fn registry_with_tokens_gives_the_digest_and_the_platforms() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let image = format!("{}/app:1", listener.local_addr().unwrap());
        thread::spawn(move || serve(&listener));
        let auth = URL_SAFE_NO_PAD.encode(r#"{"Username":"me","password":"secret"}"#);
        let found = inspect(&image, &auth).unwrap();
        assert_eq!(found["Platforms"], json!([{ "architecture": "arm64", "os": "linux" }]));
        assert_eq!(
            found["Descriptor"]["digest"],
            "sha256:e48aca6c1d081f94b7734ae8c5fcf4033e06b06fa9a770a116abc0d802902229"
        );
        let refused =
            Error::new(StatusCode::UNAUTHORIZED, "the registry answers 401 Unauthorized: log in");
        assert_eq!(inspect(&image, ""), Err(refused));
    }
}
