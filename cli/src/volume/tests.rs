//! Tests of the flags of `volume create`, and of the output.

use clap::Parser;
use protocol::wire::{
    VolumeInfo, VolumePublishStatus, VolumeSpec,
    volume_access_mode::{Scope, Sharing},
};
use swarm_client::resolve::NodeNames;

use super::*;

#[derive(Parser)]
struct Line {
    #[command(flatten)]
    flags: CreateVolume,
}

fn spec(line: &str) -> Result<VolumeSpec, String> {
    let words = ["create", "data"].into_iter().chain(line.split_whitespace());
    let line = Line::try_parse_from(words).map_err(|error| error.to_string())?;
    line.flags.spec().map_err(|error| error.to_string())
}

#[test]
fn flags_become_the_spec() {
    let plain = spec("-d nfs").unwrap();
    assert_eq!((plain.capacity_range, plain.accessibility_requirements), (None, None));
    let found = spec(
        "-d nfs -o a=b --scope multi --sharing onewriter --required-bytes 1k --secret key=login \
         --topology-required region=a,zone=b --topology-required region=c",
    )
    .unwrap();
    let access = found.access_mode.unwrap();
    assert_eq!((access.scope(), access.sharing()), (Scope::MultiNode, Sharing::OneWriter));
    assert_eq!(found.driver.unwrap().options["a"], "b");
    assert_eq!(found.capacity_range.unwrap().required_bytes, 1024);
    assert_eq!((&*found.secrets[0].key, &*found.secrets[0].secret), ("key", "login"));
    let required = found.accessibility_requirements.unwrap().requisite;
    assert_eq!(required.iter().map(|one| one.segments.len()).collect::<Vec<_>>(), [2, 1]);
}

#[test]
fn wrong_flags_say_what_to_do() {
    for (line, expected) in [
        ("", "--driver must name a CSI plugin"),
        ("-d local", "a local volume is created by the first task"),
        ("-d a --required-bytes 2g --limit-bytes 1g", "--limit-bytes must not be less"),
        ("-d a --required-bytes much", "invalid size: 'much'"),
        ("-d a --type block --fs-type xfs", "need --type mount"),
        ("-d a --secret login", "invalid secret \"login\": expected key=secret"),
        ("-d a --topology-preferred zone=", "invalid topology segment \"zone=\""),
        ("-d a --sharing some", "invalid value 'some'"),
    ] {
        let error = spec(line).unwrap_err();
        assert!(error.contains(expected), "{line}: {error}");
    }
}

#[test]
fn pages_say_where_a_volume_is_and_what_it_waits_for() {
    let (node_id, message) = ("n1".to_owned(), "no plugin".to_owned());
    let volume = Volume {
        id: "v1".into(),
        spec: Some(spec("-d nfs").unwrap()),
        volume_info: Some(VolumeInfo::default()),
        publish_status: vec![VolumePublishStatus { node_id, message, ..Default::default() }],
        ..Default::default()
    };
    let page = page::cluster_page(&volume, &NodeNames::default());
    assert!(page.ends_with(": pending publish: no plugin\n"), "{page}");
    let local = LocalVolume {
        name: "logs".into(),
        node_id: "n2".into(),
        executor: "process".into(),
        driver: "local".into(),
        standing: "newest".into(),
        ..Default::default()
    };
    let listing = page::listing(&[volume], &[local], &NodeNames::default());
    let rows = listing.lines().skip(2).map(|row| row.split_whitespace().collect::<Vec<_>>());
    let rows: Vec<_> = rows.map(|row| row.join(" ")).collect();
    assert_eq!(
        rows,
        ["v1 data cluster nfs active publishing n1", "- logs process local - created n2 newest"]
    );
}
