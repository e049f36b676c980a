//! What updates do to the root of a cluster.

use futures_util::FutureExt;
use prost_types::Timestamp;
use protocol::{
    objects::Cluster,
    wire::{self, CaConfig, ClusterSpec, ExternalCa, RootCa},
};

use crate::ca::{
    RootChange,
    traits::testing::{FakeSigner, root},
};

const NOW: Timestamp = Timestamp { seconds: 1_000_000_000, nanos: 0 };

/// Applies words to a config: `cert=R`, `key=R`, `both=R`, `ca=URL` or `ca=URL:R`, `no-ca`, `force`, `exclude`.
fn edit(config: &mut CaConfig, words: &str) {
    for word in words.split_whitespace() {
        let (name, value) = word.split_once('=').unwrap_or((word, ""));
        match name {
            "cert" => config.signing_ca_cert = root(value).certificate,
            "key" => config.signing_ca_key = root(value).key,
            "both" => edit(config, &format!("cert={value} key={value}")),
            "ca" => {
                let (url, of) = value.split_once(':').unwrap_or((value, ""));
                let url =
                    if url == "plain" { "http://up".to_owned() } else { format!("https://{url}") };
                config.external_cas.push(ExternalCa {
                    url,
                    ca_cert: root(of).certificate,
                    ..Default::default()
                });
            }
            "no-ca" => config.external_cas.clear(),
            "force" => config.force_rotate += 1,
            "exclude" => config.exclude_down = true,
            _ => panic!("{word}"),
        }
    }
}

/// Runs updates, which `;` separates, on a cluster with the root `a`.
fn updated(updates: &str) -> Result<Cluster, String> {
    let pair = root("a");
    let root_ca =
        Some(RootCa { ca_cert: pair.certificate, ca_key: pair.key, ..Default::default() });
    let mut cluster = Cluster::from(wire::Cluster { root_ca, ..Default::default() });
    for words in updates.split(';') {
        let mut spec = (*cluster.spec).clone();
        edit(spec.ca_config.get_or_insert_default(), words);
        let change =
            RootChange::prepare(&cluster, &spec, &FakeSigner, &NOW).now_or_never().unwrap();
        let root = change
            .and_then(|it| it.apply(&cluster.root_ca, &mut spec))
            .map_err(|it| it.to_string())?;
        (cluster.root_ca, cluster.spec) = (root.into(), spec.into());
    }
    Ok(cluster)
}

fn summary(root: &RootCa) -> String {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim().to_owned();
    let keyed = |key: &[u8]| if key.is_empty() { " without key" } else { "" };
    let next = root.root_rotation.as_ref().map(|next| {
        let excludes = if next.exclude_down { ", excluding" } else { "" };
        format!(", then {}{}{excludes}", text(&next.cross_signed_ca_cert), keyed(&next.ca_key))
    });
    format!("{}{}{}.", text(&root.ca_cert), keyed(&root.ca_key), next.unwrap_or_default())
}

#[test]
fn updates_change_the_root_as_in_the_table() {
    for (updates, expected) in [
        ("", "a."),
        ("force", "a, then root-1000000000.0 by a."),
        ("both=b; ", "a, then b by a."),
        ("both=b; both=c", "a, then c by a."),
        ("both=b exclude; both=b", "a, then b by a, excluding."),
        ("both=b; exclude", "a, then b by a, excluding."),
        ("both=b; both=a", "a."),
        ("exclude", "no root rotation is in progress"),
        ("cert=b key=c", "another key"),
        ("both=short", "expires too soon"),
        ("both=a+twin", "identical key"),
        ("cert=b", "corresponding to the desired CA certificate: the cluster has no key"),
        ("cert=b ca=up", "corresponding to the desired"),
        ("cert=b ca=down:b", "desired CA certificate: all are down"),
        ("cert=b ca=down:b ca=up:b", "a, then b by a without key."),
        ("cert=b ca=up:b; no-ca", "corresponding to the next"),
        ("ca=down", "a."),
        ("ca=plain", "must begin with https://"),
        ("cert=a", "corresponding to the current"),
        ("cert=a ca=up", "a without key."),
        ("cert=a ca=up; no-ca", "corresponding to the current"),
        ("cert=a ca=up; both=a no-ca", "a."),
        ("cert=a ca=up; both=b", "a without key, then b by a."),
        ("cert=a ca=up; cert=b ca=up:b", "from one external CA to a different"),
    ] {
        let found =
            updated(updates).map_or_else(|error| error, |cluster| summary(&cluster.root_ca));
        let is_right =
            if expected.ends_with('.') { found == expected } else { found.contains(expected) };
        assert!(is_right, "{updates}: {found}");
    }
}

#[test]
fn spec_keeps_no_key_and_its_authorities_stay_with_their_root() {
    let config = updated("ca=up; both=b").unwrap().spec.ca_config.clone().unwrap();
    assert_eq!((&*config.signing_ca_key, &*config.external_cas[0].ca_cert), (&b""[..], &b"a"[..]));
}

#[test]
fn spec_without_a_ca_config_starts_no_rotation_and_an_outdated_change_is_refused() {
    let (cluster, mut spec) = (updated("force").unwrap(), ClusterSpec::default());
    let change = RootChange::prepare(&cluster, &spec, &FakeSigner, &Timestamp::default())
        .now_or_never()
        .unwrap()
        .unwrap();
    assert!(change.clone().apply(&RootCa::default(), &mut spec).is_err());
    assert_eq!(change.apply(&cluster.root_ca, &mut spec).unwrap(), *cluster.root_ca);
}
