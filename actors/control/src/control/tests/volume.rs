//! Tests of the calls about cluster volumes.

use actors_state::store::View;
use protocol::{
    objects::{Secret, Volume},
    wire::{
        self, Driver, ListVolumesRequest, UpdateVolumeRequest, Version, VolumeAccessMode,
        VolumeSecret, VolumeSpec,
        list_volumes_request::Filters,
        volume_access_mode::{AccessType, BlockVolume},
    },
};

use super::{named, refusal, write};
use crate::control::{
    list,
    logic::{secret, volume},
    validate::ValidVolume,
};

type Change = fn(&mut VolumeSpec);

fn spec(change: impl FnOnce(&mut VolumeSpec)) -> VolumeSpec {
    let access_type = Some(AccessType::Block(BlockVolume {}));
    let mut spec = VolumeSpec {
        annotations: Some(named("data")),
        driver: Some(Driver { name: "disks".into(), ..Default::default() }),
        access_mode: Some(VolumeAccessMode { access_type, ..Default::default() }),
        secrets: secrets(&["s"]),
        ..Default::default()
    };
    change(&mut spec);
    spec
}

fn secrets(ids: &[&str]) -> Vec<VolumeSecret> {
    ids.iter().map(|id| VolumeSecret { key: (*id).into(), secret: (*id).into() }).collect()
}

fn create(view: &View, id: &str, spec: Option<VolumeSpec>) -> Result<View, String> {
    let created = write(view, |tx| volume::create(tx, &id.into(), ValidVolume::try_from(spec)?));
    created.map_err(|error| refusal(&error))
}

/// A view with the secrets `s` and `binary`, and the volume `v`.
fn view() -> View {
    let view = write(&View::default(), |tx| {
        [("s", &b"text"[..]), ("binary", b"\xff")].into_iter().try_for_each(|(id, data)| {
            let (annotations, data) = (Some(named(id)), data.into());
            let spec = Some(wire::SecretSpec { annotations, data, ..Default::default() });
            tx.create(Secret::from(wire::Secret { id: id.into(), spec, ..Default::default() }))
        })
    });
    create(&view.unwrap(), "v", Some(spec(|_| {}))).unwrap()
}

#[test]
fn process_cannot_mount_a_writable_block_volume_read_only() {
    use crate::control::{logic::service, validate::ValidService};

    let shared = spec(|spec| {
        spec.annotations = Some(named("shared"));
        spec.access_mode.as_mut().unwrap().set_sharing(wire::volume_access_mode::Sharing::ReadOnly);
    });
    let view = create(&view(), "w", Some(shared)).unwrap();
    for (image, source, readonly, is_refused) in [
        ("host", "data", true, true),
        ("host", "data", false, false),
        ("host", "shared", true, false),
        ("redis", "data", true, false),
    ] {
        let (kind, source, target) = (wire::mount::Type::Cluster, source.into(), "/disk".into());
        let mount =
            wire::Mount { r#type: kind.into(), source, target, readonly, ..Default::default() };
        let spec = super::container(|it| (it.image, it.mounts) = (image.into(), vec![mount]));
        let valid = ValidService::try_from(Some(spec)).unwrap();
        let created = write(&view, |tx| service::create(tx, "s1".into(), &valid, super::NOW));
        let names_it = created.err().map(|error| refusal(&error).contains("block volume data"));
        assert_eq!(names_it, is_refused.then_some(true), "{image} {readonly}");
    }
}

#[test]
fn invalid_specs_are_refused() {
    assert_eq!(create(&view(), "w", None).unwrap_err(), "IA: spec must not be nil");
    let rows: [(Change, &str); 10] = [
        (|spec| *spec = VolumeSpec::default(), "IA: driver must be specified"),
        (|spec| spec.driver = Some(Driver::default()), "IA: driver must be specified"),
        (|spec| spec.annotations = None, "IA: meta: name must be provided"),
        (|spec| spec.access_mode = None, "IA: AccessMode must not be nil"),
        (
            |spec| spec.access_mode = Some(VolumeAccessMode::default()),
            "IA: Volume AccessMode must specify either Mount or Block access type",
        ),
        (|spec| spec.secrets = secrets(&["s", "x"]), "IA: secret not found: x"),
        (|spec| spec.secrets = secrets(&["x", "y"]), "IA: secrets not found: x, y"),
        (|spec| spec.secrets = secrets(&["binary"]), "IA: secret binary is not UTF-8 text"),
        (|spec| spec.group = "g".repeat(70_000), "IA: volume spec too large: "),
        (
            |spec| spec.annotations = Some(named("DATA")),
            "UK: name conflicts with an existing object",
        ),
    ];
    for (change, expected) in rows {
        let refused = create(&view(), "w", Some(spec(change))).unwrap_err();
        assert!(refused.starts_with(expected), "{refused}");
    }
}

#[test]
fn only_labels_and_availability_are_updated() {
    let view = view();
    let update = |id: &str, index: Option<u64>, spec| {
        let volume_version = index.map(|index| Version { index });
        let request = UpdateVolumeRequest { volume_id: id.into(), volume_version, spec };
        write(&view, |tx| volume::update(tx, request)).map_err(|error| refusal(&error))
    };
    let (current, same) = (Some(view.index()), || Some(spec(|_| {})));
    for (id, version, spec, expected) in [
        ("", None, None, "IA: VolumeID must not be empty"),
        ("v", None, None, "IA: Spec must not be empty"),
        ("v", None, same(), "IA: VolumeVersion must not be empty"),
        ("x", current, same(), "NF: volume x not found"),
        ("v", Some(1), same(), "UK: update out of sequence"),
    ] {
        assert_eq!(update(id, version, spec).unwrap_err(), expected);
    }
    let rows: [(Change, &str); 7] = [
        (|spec| spec.annotations = None, "Name"),
        (|spec| spec.group = "g".into(), "Group"),
        (
            |spec| spec.accessibility_requirements = Some(Default::default()),
            "AccessibilityRequirements",
        ),
        (|spec| spec.driver = None, "Driver"),
        (|spec| spec.access_mode = None, "AccessMode"),
        (|spec| spec.secrets.clear(), "Secrets"),
        (|spec| spec.capacity_range = Some(Default::default()), "CapacityRange"),
    ];
    for (change, field) in rows {
        let refused = update("v", current, Some(spec(change))).unwrap_err();
        assert_eq!(refused, format!("IA: {field} cannot be updated"));
    }
    let new = Some(spec(|spec| {
        spec.availability = 2;
        spec.annotations.as_mut().unwrap().labels.insert("a".into(), "b".into());
    }));
    let updated = update("v", current, new.clone()).unwrap();
    assert_eq!(volume::get(&updated, "v").unwrap().body.spec, new);
}

#[test]
fn removal_waits_for_the_plugin_unless_it_is_forced() {
    let remove = |view: &View, id, force| {
        write(view, |tx| volume::remove(tx, id, force)).map_err(|error| refusal(&error))
    };
    let view = view();
    assert_eq!(remove(&view, "", false).unwrap_err(), "NF: volume  not found");
    let marked = remove(&view, "v", false).unwrap();
    assert!(volume::get(&marked, "v").unwrap().body.pending_delete);
    let refused = write(&marked, |tx| secret::remove(tx, "s")).unwrap_err();
    assert_eq!(refusal(&refused), "IA: secret 's' is in use by volume data");
    let mut published = wire::Volume::from(&**volume::get(&view, "v").unwrap());
    published.publish_status.push(Default::default());
    let used = write(&view, |tx| tx.update(Volume::from(published))).unwrap();
    assert_eq!(remove(&used, "v", false).unwrap_err(), "FP: volume is still in use");
    assert_eq!(remove(&used, "v", true).unwrap().volumes().count(), 0);
}

#[test]
fn lists_are_filtered_by_group_and_driver() {
    let other = spec(|spec| (spec.annotations, spec.group) = (Some(named("logs")), "g".into()));
    let view = create(&view(), "w", Some(other)).unwrap();
    let words = |word: &str| word.split_whitespace().map(str::to_owned).collect();
    for (group, driver, expected) in
        [("", "", "vw"), ("g", "", "w"), ("", "disks", "vw"), ("g", "nfs", "")]
    {
        let filters =
            Filters { groups: words(group), drivers: words(driver), ..Default::default() };
        let found = list::volumes(&view, &ListVolumesRequest { filters: Some(filters) });
        assert_eq!(found.iter().map(|one| one.id.as_str()).collect::<String>(), expected);
    }
}
