//! The client of registries, against servers on loopback.

use std::{
    fs,
    io::{BufRead, BufReader, Read, Write},
    net::{SocketAddr, TcpListener},
    sync::Arc,
    thread,
};

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair};
use rustls::{
    RootCertStore, ServerConfig, ServerConnection, StreamOwned, server::WebPkiClientVerifier,
};
use serde_json::json;
use tempfile::TempDir;

use super::{registry::inspect, trust::client_config};

/// Serves a list of manifests, after a redirection, to clients with a token. That needs the login `me:secret`.
fn answer(mut client: impl Read + Write, challenge: &str) {
    let mut reader = BufReader::new(&mut client);
    if !reader.fill_buf().is_ok_and(|bytes| bytes.starts_with(b"GET")) {
        return;
    }
    let request =
        String::from_iter(reader.lines().map_while(Result::ok).take_while(|line| !line.is_empty()));
    let has = |parts: [&str; 2]| parts.iter().all(|part| request.contains(part));
    let (status, body) = if has(["/token?service=s&scope=repository", "Basic bWU6c2VjcmV0"]) {
        ("200 OK", r#"{"token":"t"}"#)
    } else if has(["/app/manifests/1 ", "Bearer t"]) {
        ("307 Moved\r\nLocation: /moved", "")
    } else if has(["GET /moved ", "Bearer t"]) {
        ("200 OK", r#"{"manifests":[{"platform":{"architecture":"arm64","os":"linux"}}]}"#)
    } else {
        ("401 Unauthorized", r#"{"errors":[{"message":"log in"}]}"#)
    };
    let length = body.len();
    write!(client, "HTTP/1.1 {status}\r\nContent-Length: {length}\r\nConnection: close\r\nWWW-Authenticate: {challenge}\r\n\r\n{body}").ok();
}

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
    let (folder, auth) = (
        TempDir::new().unwrap(),
        URL_SAFE_NO_PAD.encode(r#"{"Username":"me","password":"secret"}"#),
    );
    for challenge in
        [r#"Bearer realm="URL",service="s""#, r#"Basic realm="a", bearer Service=s, realm=URL"#]
    {
        let address = serve(challenge, None);
        let settings = json!({ "registry-mirrors": [format!("http://{address}/")] });
        fs::write(folder.path().join("daemon.json"), settings.to_string()).unwrap();
        let own = format!("{address}/app:1");
        for image in [&own, "app:1"] {
            let found = inspect(folder.path(), image, &auth).await.unwrap();
            assert_eq!(found["Platforms"], json!([{ "architecture": "arm64", "os": "linux" }]));
            assert_eq!(
                found["Descriptor"]["digest"],
                "sha256:e48aca6c1d081f94b7734ae8c5fcf4033e06b06fa9a770a116abc0d802902229"
            );
        }
        let refused = inspect(folder.path(), &own, "").await.unwrap_err();
        assert_eq!(
            (refused.status.as_u16(), &*refused.message),
            (401, "the registry answers 401 Unauthorized: log in")
        );
    }
}

#[tokio::test]
async fn self_signed_registry_needs_its_certificate_and_gets_that_of_the_client() {
    let client = rcgen::generate_simple_self_signed([]).unwrap();
    for (name, last_year, left_out, is_insecure, is_reached) in [
        ("127.0.0.1", 4000, "", false, true),
        ("127.0.0.1", 4000, "ca.crt", false, false),
        ("127.0.0.1", 4000, "client.cert", false, false),
        ("127.0.0.1", 2000, "", false, false),
        ("other", 4000, "", false, false),
        ("other", 2000, "ca.crt", true, true),
    ] {
        let (mut settings, key) =
            (CertificateParams::new([name.to_owned()]).unwrap(), KeyPair::generate().unwrap());
        (settings.is_ca, settings.not_after) =
            (IsCa::Ca(BasicConstraints::Unconstrained), rcgen::date_time_ymd(last_year, 1, 1));
        let (own, mut clients, folder) =
            (settings.self_signed(&key).unwrap(), RootCertStore::empty(), TempDir::new().unwrap());
        clients.add(client.cert.der().clone()).unwrap();
        let server = ServerConfig::builder().with_client_cert_verifier(
            WebPkiClientVerifier::builder(clients.into()).build().unwrap(),
        );
        let server = server
            .with_single_cert(vec![own.der().clone()], key.serialize_der().try_into().unwrap())
            .unwrap();
        let files = [
            ("ca.crt", own.pem()),
            ("client.cert", client.cert.pem()),
            ("client.key", client.signing_key.serialize_pem()),
        ];
        for (file, text) in files.into_iter().filter(|(file, _)| *file != left_out) {
            fs::write(folder.path().join(file), text).unwrap();
        }
        let tls = client_config(folder.path(), is_insecure.then(|| "127.0.0.1".into())).unwrap();
        let client =
            reqwest::Client::builder().use_preconfigured_tls(tls).no_proxy().build().unwrap();
        let answer = client.get(format!("https://{}", serve("", Some(server.into())))).send().await;
        assert_eq!(answer.is_ok(), is_reached, "{name} {last_year} {left_out}: {answer:?}");
    }
}
