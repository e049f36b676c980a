//! Certificates with an intermediate, in files that users have joined themselves.

use std::{fs, path::PathBuf};

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use serde_json::json;

use super::{RoutedCluster, https_get};
use crate::{
    checks::require,
    daemon::{Daemon, binary, eventually},
    volume_data::assert_has,
};

const HOST: &str = "shop.example";
const LOST_CHAIN: &str = "has no intermediates, although an earlier one had them";

/// What an authority delivers, in PEM. No part ends with a newline.
struct Delivery {
    root: String,
    intermediate: String,
    certificate: String,
    key: String,
}

fn authority_fields(name: &str) -> CertificateParams {
    let mut fields = CertificateParams::default();
    fields.distinguished_name.push(DnType::CommonName, name);
    fields.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    fields
}

impl Delivery {
    fn new() -> Self {
        Self::try_new().expect("certificates")
    }

    fn try_new() -> Result<Self, rcgen::Error> {
        let root = CertifiedIssuer::self_signed(authority_fields("root"), KeyPair::generate()?)?;
        let intermediate =
            CertifiedIssuer::signed_by(authority_fields("issuer"), KeyPair::generate()?, &root)?;

        let key = KeyPair::generate()?;
        let certificate =
            CertificateParams::new([HOST.to_owned()])?.signed_by(&key, &intermediate)?;

        Ok(Self {
            root: root.pem().trim_end().to_owned(),
            intermediate: intermediate.pem().trim_end().to_owned(),
            certificate: certificate.pem().trim_end().to_owned(),
            key: key.serialize_pem().trim_end().to_owned(),
        })
    }

    fn whole(&self) -> String {
        format!("{}\n{}\n{}\n", self.certificate, self.intermediate, self.key)
    }

    fn without_chain(&self) -> String {
        format!("{}\n{}\n", self.certificate, self.key)
    }

    /// Returns a file whose intermediate has lost its first line.
    fn damaged(&self) -> String {
        let intermediate = self.intermediate.replace("-----BEGIN CERTIFICATE-----", "");
        format!("{}\n{intermediate}\n{}\n", self.certificate, self.key)
    }

    /// Waits until a client that knows only the root accepts the site.
    #[track_caller]
    fn await_trusted(&self, cluster: &RoutedCluster) {
        eventually("a trusted chain", || {
            https_get("127.0.0.1", cluster.https_port, HOST, &self.root)
        });
    }
}

fn write_file(manager: &Daemon, content: &str) -> PathBuf {
    let file = manager.state().with_file_name("input");
    fs::write(&file, content).expect("a file");
    file
}

/// Runs a command that must succeed, and returns its warnings.
#[track_caller]
fn warnings_of(manager: &Daemon, command: &str) -> String {
    let output = manager.run(command);
    assert!(output.status.success(), "{output:?}");
    String::from_utf8_lossy(&output.stderr).into_owned()
}

/// Deploys a site with this content of its secret `s_site`, and returns the warnings.
#[track_caller]
fn deploy(manager: &Daemon, pem: &str) -> String {
    let service = json!({
        "image": "host",
        "command": [binary("swarmd"), "sample-http", "--host=h", "--slot=0"],
        "x-swarm": {"http": [{"host": HOST, "tls": "secret:site"}]},
    });
    let stack = json!({"services": {"web": service}, "secrets": {"site": {"content": pem}}});

    let file = write_file(manager, &stack.to_string());
    warnings_of(manager, &format!("stack deploy -c {} s", file.display()))
}

/// Adds a version of the secret without a deployment, and returns the warnings.
#[track_caller]
fn replace_secret(manager: &Daemon, pem: &str) -> String {
    let file = write_file(manager, pem);
    warnings_of(manager, &format!("secret create --replace s_site {}", file.display()))
}

#[test]
fn files_without_a_final_newline_are_served_whole() {
    let cluster = RoutedCluster::start();

    let first = Delivery::new();
    deploy(
        &cluster.manager,
        &format!("{}{}\n{}", first.certificate, first.intermediate, first.key),
    );
    first.await_trusted(&cluster);

    let second = Delivery::new();
    deploy(
        &cluster.manager,
        &format!("{}{}{}", second.key, second.certificate, second.intermediate),
    );
    second.await_trusted(&cluster);
}

#[test]
fn renewal_without_the_chain_is_a_warning_until_the_chain_is_back() {
    let cluster = RoutedCluster::start();
    let manager = &cluster.manager;
    let first = Delivery::new();
    assert!(!deploy(manager, &first.whole()).contains(LOST_CHAIN));
    first.await_trusted(&cluster);

    assert_has(&deploy(manager, &Delivery::new().without_chain()), LOST_CHAIN);
    assert_has(&replace_secret(manager, &Delivery::new().without_chain()), LOST_CHAIN);
    assert_has(&manager.output_or_error("http ls").expect("the routes"), LOST_CHAIN);

    assert_eq!(replace_secret(manager, &Delivery::new().whole()), "");
    eventually("no warning", || {
        let routes = manager.output_or_error("http ls")?;
        require(!routes.contains(LOST_CHAIN), routes)
    });
}

#[test]
fn damaged_intermediate_is_named_and_the_earlier_certificate_stays() {
    let cluster = RoutedCluster::start();
    let manager = &cluster.manager;
    let first = Delivery::new();
    deploy(manager, &first.whole());
    first.await_trusted(&cluster);

    let flaw = "has a BEGIN or END line that is damaged or missing";
    assert_has(&replace_secret(manager, &Delivery::new().damaged()), flaw);
    assert_has(&manager.output_or_error("http ls").expect("the routes"), flaw);
    first.await_trusted(&cluster);

    let new_route = "service create --http host=other.example,tls=secret:s_site host true";
    assert_has(&manager.refused(new_route), flaw);

    let bundle = write_file(manager, &format!("{}\n{}", first.root, &first.intermediate[..200]));
    let output = manager.run(&format!("cluster update default --acme-ca {}", bundle.display()));
    assert!(!output.status.success());
    assert_has(&String::from_utf8_lossy(&output.stderr), flaw);
}
