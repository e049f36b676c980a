//! The client of registries, against servers on loopback.

use std::{
    fs,
    io::{BufRead, BufReader, Read, Write},
    net::{SocketAddr, TcpListener},
    sync::Arc,
    thread,
};

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use http::StatusCode;
use rcgen::{BasicConstraints, Certificate, CertificateParams, IsCa, KeyPair};
use rustls::{
    RootCertStore, ServerConfig, ServerConnection, StreamOwned, server::WebPkiClientVerifier,
};
use serde_json::json;
use tempfile::TempDir;

use super::{registry::inspect, trust::client_config};

/// Two challenges that registries send: a regular one, and one with a second scheme, other cases
/// and no quotes. `URL` stands for the token service.
const CHALLENGES: [&str; 2] =
    [r#"Bearer realm="URL",service="s""#, r#"Basic realm="a", bearer Service=s, realm=URL"#];

const INDEX: &str = r#"{"manifests":[{"platform":{"architecture":"arm64","os":"linux"}}]}"#;
/// The SHA-256 of the text of `INDEX`.
const INDEX_DIGEST: &str =
    "sha256:e48aca6c1d081f94b7734ae8c5fcf4033e06b06fa9a770a116abc0d802902229";

/// The header for the login `me:secret`.
const BASIC_LOGIN: &str = "Basic bWU6c2VjcmV0";

/// Reads the head of a GET request. Returns `None` for other bytes, such as the TLS handshake with
/// which the client tries a plain server first.
fn read_request(client: impl Read) -> Option<String> {
    let mut reader = BufReader::new(client);
    if !reader.fill_buf().ok()?.starts_with(b"GET") {
        return None;
    }

    Some(reader.lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect())
}

/// Answers one request as a registry: the login gets a token, and the token gets [`INDEX`] after a
/// redirection.
fn answer(mut client: impl Read + Write, challenge: &str) {
    let Some(request) = read_request(&mut client) else { return };
    let asks_for_token = request.contains("/token?service=s&scope=repository");
    let has_token = request.contains("Bearer t");

    let (status, body) = if asks_for_token && request.contains(BASIC_LOGIN) {
        ("200 OK", r#"{"token":"t"}"#)
    } else if has_token && request.contains("/app/manifests/1 ") {
        ("307 Moved\r\nLocation: /moved", "")
    } else if has_token && request.contains("GET /moved ") {
        ("200 OK", INDEX)
    } else {
        ("401 Unauthorized", r#"{"errors":[{"message":"log in"}]}"#)
    };

    let length = body.len();
    let response = format!(
        "HTTP/1.1 {status}\r\nContent-Length: {length}\r\nConnection: close\r\n\
         WWW-Authenticate: {challenge}\r\n\r\n{body}"
    );
    client.write_all(response.as_bytes()).ok();
}

/// Starts a registry on loopback that is its own token service, and returns its address.
fn serve(challenge: &str, tls: Option<Arc<ServerConfig>>) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    let challenge = challenge.replace("URL", &format!("http://{address}/token"));

    thread::spawn(move || {
        for client in listener.incoming().map_while(Result::ok) {
            match tls.clone() {
                Some(tls) => answer(
                    StreamOwned::new(ServerConnection::new(tls).unwrap(), client),
                    &challenge,
                ),
                None => answer(client, &challenge),
            }
        }
    });
    address
}

#[tokio::test]
async fn registry_or_mirror_with_tokens_gives_the_digest_and_the_platforms() {
    let folder = TempDir::new().unwrap();
    // The fake registry accepts only this login, which is `BASIC_LOGIN`, and has only the image `app:1`.
    let auth = URL_SAFE_NO_PAD.encode(r#"{"Username":"me","password":"secret"}"#);

    for challenge in CHALLENGES {
        let address = serve(challenge, None);
        let settings = json!({ "registry-mirrors": [format!("http://{address}/")] });
        fs::write(folder.path().join("daemon.json"), settings.to_string()).unwrap();

        let in_registry = format!("{address}/app:1");
        let in_mirror = "app:1";
        for image in [&in_registry, in_mirror] {
            let found = inspect(folder.path(), image, &auth).await.unwrap();
            // The fake registry serves `INDEX`, which lists this one platform.
            assert_eq!(found["Platforms"], json!([{ "architecture": "arm64", "os": "linux" }]));
            assert_eq!(found["Descriptor"]["digest"], INDEX_DIGEST);
        }
    }
}

#[tokio::test]
async fn client_without_a_login_gets_the_refusal_of_the_registry() {
    let folder = TempDir::new().unwrap();

    for challenge in CHALLENGES {
        let image = format!("{}/app:1", serve(challenge, None));

        let refusal = inspect(folder.path(), &image, "").await.unwrap_err();

        assert_eq!(refusal.status, StatusCode::UNAUTHORIZED);
        // "log in" is the reason that the fake registry gives in `answer`.
        assert_eq!(refusal.message, "the registry answers 401 Unauthorized: log in");
    }
}

/// A self-signed registry that demands a client certificate, and the settings of its client.
struct TlsCase {
    certified_name: &'static str,
    expiry_year: i32,
    /// A file that the client's folder in `certs.d` lacks.
    missing_file: Option<&'static str>,
    is_insecure: bool,
}

const VALID: TlsCase = TlsCase {
    certified_name: "127.0.0.1",
    expiry_year: 4000,
    missing_file: None,
    is_insecure: false,
};

impl TlsCase {
    /// Returns the registry's certificate, marked as an authority as self-signed ones usually are.
    fn certificate(&self, key: &KeyPair) -> Certificate {
        let mut params = CertificateParams::new([self.certified_name.to_owned()]).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.not_after = rcgen::date_time_ymd(self.expiry_year, 1, 1);
        params.self_signed(key).unwrap()
    }

    /// Starts the registry, writes the client's folder, and makes one request with those files.
    async fn connect(self) -> reqwest::Result<reqwest::Response> {
        let identity = rcgen::generate_simple_self_signed([]).unwrap();
        let key = KeyPair::generate().unwrap();
        let certificate = self.certificate(&key);
        let address = serve_tls(&certificate, &key, &identity.cert);

        // The registry's certificate is in a bundle that `cat` has made of files without a final newline.
        let bundle = format!("{}{}", identity.cert.pem().trim_end(), certificate.pem().trim_end());

        let folder = TempDir::new().unwrap();
        for (file, pem) in [
            ("ca.crt", bundle),
            ("client.cert", identity.cert.pem()),
            ("client.key", identity.signing_key.serialize_pem()),
        ] {
            if self.missing_file != Some(file) {
                fs::write(folder.path().join(file), pem).unwrap();
            }
        }

        let insecure_host = self.is_insecure.then(|| address.ip().to_string());
        let tls = client_config(folder.path(), insecure_host).unwrap();
        let client =
            reqwest::Client::builder().tls_backend_preconfigured(tls).no_proxy().build().unwrap();
        client.get(format!("https://{address}")).send().await
    }
}

/// Starts a registry with TLS that accepts only the client with the certificate `client`.
fn serve_tls(certificate: &Certificate, key: &KeyPair, client: &Certificate) -> SocketAddr {
    let mut clients = RootCertStore::empty();
    clients.add(client.der().clone()).unwrap();
    let verifier = WebPkiClientVerifier::builder_with_provider(
        clients.into(),
        node_os::crypto::provider().into(),
    )
    .build()
    .unwrap();

    let config = ServerConfig::builder_with_provider(node_os::crypto::provider().into())
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_client_cert_verifier(verifier)
        .with_single_cert(vec![certificate.der().clone()], key.serialize_der().try_into().unwrap())
        .unwrap();
    serve("Basic", Some(config.into()))
}

/// In `VALID`, the client has the registry's certificate as `ca.crt`, and its own as `client.cert` with
/// `client.key`.
#[tokio::test]
async fn self_signed_registry_is_reached_with_its_certificate_and_a_client_certificate() {
    VALID.connect().await.unwrap();
}

#[tokio::test]
async fn self_signed_registry_is_refused_without_its_certificate() {
    TlsCase { missing_file: Some("ca.crt"), ..VALID }.connect().await.unwrap_err();
}

#[tokio::test]
async fn client_without_a_certificate_is_refused() {
    TlsCase { missing_file: Some("client.cert"), ..VALID }.connect().await.unwrap_err();
}

#[tokio::test]
async fn trusted_certificate_that_has_expired_is_refused() {
    TlsCase { expiry_year: 2000, ..VALID }.connect().await.unwrap_err();
}

#[tokio::test]
async fn trusted_certificate_for_another_name_is_refused() {
    TlsCase { certified_name: "other", ..VALID }.connect().await.unwrap_err();
}

#[tokio::test]
async fn certificate_of_an_insecure_registry_is_not_checked() {
    let case = TlsCase {
        certified_name: "other",
        expiry_year: 2000,
        missing_file: Some("ca.crt"),
        is_insecure: true,
    };

    case.connect().await.unwrap();
}
