//! A registry with one image, in the network of an engine. It requires a password.

use std::{
    fs,
    io::{self, BufRead, BufReader, Write},
    net::{TcpListener, TcpStream},
    sync::Arc,
    thread,
};

use ring::digest::{SHA256, digest};
use serde_json::json;
use tokio::sync::watch::Sender;

use crate::{daemon::eventually, docker_engine::Engine, network};

/// `me:secret` in base64, the only login that the registry accepts.
pub(super) const LOGIN: &str = "bWU6c2VjcmV0";

/// The size of the layer, and how much of it is sent before `Registry::release`.
const LAYER_BYTES: usize = 5_000_000;
const EARLY_BYTES: usize = 3_000_000;

const MANIFEST: &str = "application/vnd.docker.distribution.manifest.v2+json";

/// Serves the image `app` with any tag, until the tests end.
pub(super) struct Registry {
    pub(super) address: String,
    manifest: Vec<u8>,
    config: Vec<u8>,
    layer: Vec<u8>,
    /// The paths of all requests with the login. The containerd image store first tries without.
    requests: Sender<Vec<String>>,
    is_released: Sender<bool>,
}

impl Registry {
    pub(super) fn start(engine: &Engine) -> Arc<Self> {
        let bind = || TcpListener::bind("127.0.0.1:0").expect("a port is free");
        let listener = network::within(&engine.network(), bind);
        let mut layer = fs::read(engine.archive()).expect("the files of the image");
        assert!(layer.len() < LAYER_BYTES, "busybox is small");
        // With zeros at its end, it is a layer that the engine does not have.
        layer.resize(LAYER_BYTES, 0);
        let config = json!({
            "architecture": engine.docker("version --format {{.Server.Arch}}"),
            "os": "linux",
            "config": { "Cmd": ["sleep", "1000000"], "StopSignal": "SIGKILL" },
            "rootfs": { "type": "layers", "diff_ids": [sha256(&layer)] },
        });
        let config = config.to_string().into_bytes();
        let part = |kind: &str, data: &[u8]| json!({ "mediaType": kind, "size": data.len(), "digest": sha256(data) });
        let manifest = json!({
            "schemaVersion": 2,
            "mediaType": MANIFEST,
            "config": part("application/vnd.docker.container.image.v1+json", &config),
            "layers": [part("application/vnd.docker.image.rootfs.diff.tar", &layer)],
        });
        let registry = Arc::new(Self {
            address: listener.local_addr().expect("it is bound").to_string(),
            manifest: manifest.to_string().into_bytes(),
            config,
            layer,
            requests: Sender::default(),
            is_released: Sender::default(),
        });
        let served = registry.clone();
        thread::spawn(move || {
            for client in listener.incoming().map_while(Result::ok) {
                let served = served.clone();
                thread::spawn(move || served.answer(&client));
            }
        });
        registry
    }

    /// The digest of the image.
    pub(super) fn digest(&self) -> String {
        sha256(&self.manifest)
    }

    /// How many requests had a path that begins with this text.
    pub(super) fn count(&self, path: &str) -> usize {
        self.requests.borrow().iter().filter(|asked| asked.starts_with(path)).count()
    }

    /// Lets the downloads of the layer end.
    pub(super) fn release(&self) {
        self.is_released.send_replace(true);
    }

    fn answer(&self, mut client: &TcpStream) -> io::Result<()> {
        let mut reader = BufReader::new(client);
        // The engine first tries an encrypted connection.
        if !reader.fill_buf()?.first().is_some_and(u8::is_ascii_uppercase) {
            return client.write_all(b"HTTP/1.1 400 Bad Request\r\n\r\n");
        }
        let lines = reader.lines().map_while(Result::ok);
        let request: Vec<_> = lines.take_while(|line| !line.is_empty()).collect();
        let path = request[0].split(' ').nth(1).unwrap_or_default();
        let is_allowed = request.contains(&format!("Authorization: Basic {LOGIN}"));
        if is_allowed {
            self.requests.send_modify(|requests| requests.push(path.to_owned()));
        }
        let (status, kind, body) = self.find(path, is_allowed);
        let head = format!(
            "HTTP/1.1 {status}\r\nContent-Type: {kind}\r\nContent-Length: {}\r\n\
             Docker-Content-Digest: {}\r\nWWW-Authenticate: Basic realm=\"test\"\r\n\
             Connection: close\r\n\r\n",
            body.len(),
            sha256(body),
        );
        client.write_all(head.as_bytes())?;
        if request[0].starts_with("HEAD ") {
            return Ok(());
        }
        let (early, late) = body.split_at(body.len().min(EARLY_BYTES));
        client.write_all(early)?;
        eventually("the release of the layer", || {
            if late.is_empty() || *self.is_released.borrow() { Ok(()) } else { Err(String::new()) }
        });
        client.write_all(late)
    }

    /// Returns the status, the type and the body of an answer.
    fn find(&self, path: &str, is_allowed: bool) -> (&str, &str, &[u8]) {
        let json = "application/json";
        let mut blobs = [&self.config, &self.layer].into_iter();
        if path.starts_with("/v2/plain/") {
            // As a web server in front of a registry answers.
            ("404 Not Found", "text/plain", b"404 page not found")
        } else if !is_allowed {
            let body = br#"{"errors":[{"code":"UNAUTHORIZED","message":"wrong password"}]}"#;
            ("401 Unauthorized", json, body)
        } else if path.starts_with("/v2/app/manifests/") {
            ("200 OK", MANIFEST, &self.manifest)
        } else if let Some(blob) = blobs.find(|blob| path.ends_with(&sha256(blob))) {
            ("200 OK", "application/octet-stream", blob)
        } else {
            ("404 Not Found", json, br#"{"errors":[{"code":"MANIFEST_UNKNOWN","message":"gone"}]}"#)
        }
    }
}

fn sha256(data: &[u8]) -> String {
    let sum = digest(&SHA256, data);
    sum.as_ref().iter().fold("sha256:".to_owned(), |text, byte| format!("{text}{byte:02x}"))
}
