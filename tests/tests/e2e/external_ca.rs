//! Certificates from Debian's `cfssl`.

use std::{
    fs,
    net::TcpStream,
    path::PathBuf,
    process::{Child, Command, Stdio},
};

use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair, KeyUsagePurpose,
};
use serde_json::json;
use tempfile::TempDir;

use crate::{
    daemon::{Daemon, Place, eventually},
    fleet::lasting,
    root_rotation::await_root,
    swarm::{self, Swarm},
};

/// A `cfssl serve` with a root of its own. Dropping it ends it.
struct Cfssl {
    folder: TempDir,
    port: String,
    child: Option<Child>,
}

impl Cfssl {
    fn new() -> Self {
        let port = lasting("").address.replace("127.0.0.1:", "");
        let cfssl = Self { folder: tempfile::tempdir().expect("a folder"), port, child: None };
        let (mut params, key) =
            (CertificateParams::default(), || KeyPair::generate().expect("a key"));
        params.distinguished_name.push(DnType::CommonName, "Example Root");
        (params.is_ca, params.key_usages) =
            (IsCa::Ca(BasicConstraints::Unconstrained), vec![KeyUsagePurpose::KeyCertSign]);
        let (root, tls_key) = (CertifiedIssuer::self_signed(params, key()).expect("a root"), key());
        let tls = CertificateParams::new(["127.0.0.1".to_owned()])
            .and_then(|it| it.signed_by(&tls_key, &root));
        let config = json!({ "signing": {
            "default": { "usages": ["signing", "key encipherment", "server auth", "client auth"], "expiry": "2160h" },
            "profiles": { "CA": { "usages": ["cert sign", "crl sign"], "expiry": "87600h", "is_ca": true, "ca_constraint": { "is_ca": true } } },
        } });
        for (name, text) in [
            ("ca", root.pem()),
            ("ca-key", root.key().serialize_pem()),
            ("tls-cert", tls.expect("a certificate").pem()),
            ("tls-key", tls_key.serialize_pem()),
            ("config", config.to_string()),
        ] {
            fs::write(cfssl.file(name), text).expect("a file");
        }
        cfssl
    }

    fn file(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    fn start(&mut self, flags: &[&str]) {
        let mut command = Command::new("cfssl");
        command
            .args(["serve", "-address", "127.0.0.1", "-port", &self.port])
            .args(flags)
            .current_dir(self.folder.path());
        command.args(
            ["ca", "ca-key", "tls-cert", "tls-key", "config"].map(|name| format!("-{name}={name}")),
        );
        self.child = Some(
            command.stderr(Stdio::null()).spawn().expect("cfssl, of Debian's golang-cfssl, starts"),
        );
        eventually("cfssl", || {
            TcpStream::connect(format!("127.0.0.1:{}", self.port)).map_err(|it| it.to_string())
        });
    }

    fn stop(&mut self) {
        if let Some(mut child) = self.child.take() {
            child.kill().and_then(|()| child.wait()).expect("it ends");
        }
    }

    fn flag(&self, path: &str) -> String {
        format!("--external-ca protocol=cfssl,url=https://127.0.0.1:{}{path}", self.port)
    }
}

impl Drop for Cfssl {
    fn drop(&mut self) {
        self.stop();
    }
}

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs golang-cfssl: --features tests/engine")]
fn cluster_moves_to_an_external_authority_waits_while_that_is_down_and_moves_back() {
    let (swarm, mut cfssl) = (Swarm::of(1), Cfssl::new());
    let (manager, worker) = (&swarm.managers[0], swarm.worker(Place::here("w1")));
    let urls = [cfssl.flag("/wrong"), cfssl.flag("/api/v1/cfssl/sign")].join(" ");
    let rotate = format!("cluster ca --rotate --ca-cert {} {urls}", cfssl.file("ca").display());
    let error = manager.refused(&rotate);
    assert!(
        error.contains("reachable external CA") && error.contains("onnection refused"),
        "{error}"
    );

    cfssl.start(&[]);
    let root = manager.swarmctl(&rotate);
    assert_eq!(root, fs::read_to_string(cfssl.file("ca")).expect("the root"));
    [manager, &worker].into_iter().for_each(|daemon| await_root(daemon, &root));

    cfssl.stop();
    let mut late = Daemon::at(Place::here("w2"));
    late.spawn_with_words(&swarm::invitation(manager, "worker"));
    eventually("the reason in the log of the node that waits", || {
        let log = late.log();
        if log.contains("cannot sign certificates") && log.contains("/api/v1/cfssl/sign") {
            Ok(())
        } else {
            Err(log)
        }
    });
    // It now serves only nodes of the cluster.
    cfssl.start(&["-mutual-tls-ca=ca"]);
    eventually("a node that has joined", || {
        late.log().contains("registered").then_some(()).ok_or_else(|| late.log())
    });

    let root = manager.swarmctl("cluster ca --rotate");
    cfssl.stop();
    let last = swarm.worker(Place::here("w3"));
    [manager, &worker, &late, &last].into_iter().for_each(|daemon| await_root(daemon, &root));
}
