//! Tests of what becomes of the settings in a write.
//!
//! Most tests use the placement strategy, which a spec can have as a field, as the label `swarm.strategy`,
//! or as both. Docker's client does not know the field, and `swarmctl` does.
//! `stored` is the service before an update, and `sent` is
//! what the client writes.

use proptest::prelude::*;

use super::*;

const STRATEGY_LABEL: &str = "swarm.strategy";

/// The strategy of a service in its two places. It stands for any setting.
#[derive(Clone, Copy, Debug, PartialEq)]
struct FieldAndLabel<'a> {
    field: Option<&'a str>,
    label: Option<&'a str>,
}

const NEITHER: FieldAndLabel<'static> = FieldAndLabel { field: None, label: None };

fn only_field(value: &str) -> FieldAndLabel<'_> {
    FieldAndLabel { field: Some(value), label: None }
}

fn only_label(value: &str) -> FieldAndLabel<'_> {
    FieldAndLabel { field: None, label: Some(value) }
}

fn both(value: &str) -> FieldAndLabel<'_> {
    FieldAndLabel { field: Some(value), label: Some(value) }
}

fn strategy_setting() -> &'static Setting<ServiceSpec> {
    SERVICE.iter().find(|setting| setting.name == "strategy").unwrap()
}

impl FieldAndLabel<'_> {
    /// Returns a spec that has only this field and this label.
    fn spec(self) -> ServiceSpec {
        let mut spec = ServiceSpec::default();
        if let Some(field) = self.field {
            strategy_setting().set(&mut spec, field).unwrap();
        }
        if let Some(label) = self.label {
            let labels = &mut spec.annotations.get_or_insert_default().labels;
            labels.insert(STRATEGY_LABEL.into(), label.into());
        }
        spec
    }
}

/// An update of a service by a client.
struct Update {
    stored: FieldAndLabel<'static>,
    sent: FieldAndLabel<'static>,
    client: ClientProgram,
}

impl Update {
    /// Returns the spec that the leader would store.
    fn resolved(&self) -> Result<ServiceSpec, String> {
        let mut spec = self.sent.spec();
        resolve(Some(&self.stored.spec()), &mut spec, self.client)?;
        Ok(spec)
    }

    /// Checks the field and the label that the leader would store.
    #[track_caller]
    fn assert_stores(&self, expected: FieldAndLabel<'_>) {
        let spec = self.resolved().unwrap();
        assert_eq!(strategy_setting().get(&spec).as_deref(), expected.field);
        assert_eq!(spec.label(STRATEGY_LABEL), expected.label);
    }
}

#[test]
fn client_that_cannot_know_a_field_keeps_it() {
    let update =
        Update { stored: only_field("binpack"), sent: NEITHER, client: ClientProgram::Other };
    update.assert_stores(only_field("binpack"));
}

#[test]
fn client_that_knows_a_field_removes_it_by_omission() {
    let update =
        Update { stored: only_field("binpack"), sent: NEITHER, client: ClientProgram::Swarmctl };
    update.assert_stores(NEITHER);
}

/// Another client than `swarmctl`, such as a user's own gRPC program, may still know the field and send
/// it.
#[test]
fn field_that_is_sent_counts_at_any_level() {
    let update = Update {
        stored: only_field("binpack"),
        sent: only_field("spread"),
        client: ClientProgram::Other,
    };
    update.assert_stores(only_field("spread"));
}

#[test]
fn new_label_replaces_the_field() {
    let update = Update {
        stored: only_field("binpack"),
        sent: only_label("spread"),
        client: ClientProgram::Other,
    };
    update.assert_stores(both("spread"));
}

#[test]
fn label_with_default_removes_the_field() {
    let update = Update {
        stored: only_field("binpack"),
        sent: only_label(DEFAULT),
        client: ClientProgram::Other,
    };
    update.assert_stores(only_label(DEFAULT));
}

/// Docker's clients see only the label, so removing the label must remove the setting.
#[test]
fn client_that_cannot_know_a_field_removes_it_with_its_label() {
    let update = Update { stored: both("binpack"), sent: NEITHER, client: ClientProgram::Other };
    update.assert_stores(NEITHER);
}

#[test]
fn client_that_knows_a_field_can_remove_only_its_label() {
    let update = Update {
        stored: both("binpack"),
        sent: only_field("binpack"),
        client: ClientProgram::Swarmctl,
    };
    update.assert_stores(only_field("binpack"));
}

#[test]
fn label_follows_a_changed_field() {
    let sent = FieldAndLabel { field: Some("spread"), label: Some("binpack") };
    // The client has changed the field to `spread`, and sends the stored label back unchanged.
    let update = Update { stored: both("binpack"), sent, client: ClientProgram::Swarmctl };
    update.assert_stores(both("spread"));
}

/// A leader of Docker or of an older release stores the label without setting the field. After the upgrade,
/// the next write sets the field, even if the client changes nothing.
#[test]
fn label_from_before_an_upgrade_is_applied() {
    let from_older_leader = only_label("binpack");
    let update = Update {
        stored: from_older_leader,
        sent: from_older_leader,
        client: ClientProgram::Swarmctl,
    };
    update.assert_stores(both("binpack"));
}

/// A leader of Docker or of an older release does not check the label, so it may have stored any text.
#[test]
fn invalid_stored_label_blocks_no_update() {
    let stored = only_label("no-such-strategy");
    let update = Update { stored, sent: stored, client: ClientProgram::Other };
    update.assert_stores(stored);
}

#[test]
fn invalid_new_label_is_refused() {
    let update = Update {
        stored: NEITHER,
        sent: only_label("no-such-strategy"),
        client: ClientProgram::Other,
    };
    assert_eq!(
        update.resolved().unwrap_err(),
        "the label swarm.strategy must be spread, binpack or default"
    );
}

#[test]
fn new_label_that_contradicts_a_new_field_is_refused() {
    let sent = FieldAndLabel { field: Some("spread"), label: Some("binpack") };
    let update = Update { stored: NEITHER, sent, client: ClientProgram::Swarmctl };
    assert_eq!(
        update.resolved().unwrap_err(),
        "the label swarm.strategy contradicts the setting spread: remove one of them"
    );
}

/// `pid=host` gives access to the node. The older leader that stored the label has not checked whether
/// its author may have that access.
#[test]
fn options_in_a_label_from_before_an_upgrade_are_not_applied() {
    let mut stored = ServiceSpec::default();
    let labels = &mut stored.annotations.get_or_insert_default().labels;
    labels.insert("swarm.container-options".into(), "pid=host".into());

    let mut sent = stored.clone();
    resolve(Some(&stored), &mut sent, ClientProgram::Swarmctl).unwrap();

    assert_eq!(sent.container(), None);
}

/// Every setting accepts at least one of these values.
const SAMPLES: [&str; 15] = [
    "binpack",
    "1m0.000000001s",
    "7",
    "true",
    "require",
    "keep",
    "gpus=2;pid=host",
    "letsencrypt",
    "a@b.c",
    "-BEGIN CERTIFICATE-",
    "1,2",
    "node.id==a",
    "::1",
    "{cron: '@daily', paused: true}",
    "0-1",
];

/// Returns a spec that has only this setting, with the first sample that the setting accepts.
fn spec_with_sample<S: Default>(setting: &Setting<S>) -> S {
    let mut spec = S::default();
    for sample in SAMPLES {
        if setting.set(&mut spec, sample).is_ok() {
            return spec;
        }
    }
    panic!("{} accepts no sample", setting.name);
}

/// Checks that `keep` restores each setting of `table` exactly when a client that knows no settings
/// omits it. `keep` copies values as text, which must lose nothing.
fn assert_all_are_kept<S: Default + PartialEq + std::fmt::Debug>(table: &[Setting<S>]) {
    for setting in table {
        let stored = spec_with_sample(setting);
        let mut sent = S::default();
        keep(table, &stored, &mut sent, ClientProgram::Other);

        assert_eq!(sent, stored);
        assert!(setting.get(&sent).is_some(), "{}", setting.name);
    }
}

fn assert_default_removes_all<S: Default>(table: &[Setting<S>]) {
    for setting in table {
        let mut spec = spec_with_sample(setting);
        setting.set(&mut spec, DEFAULT).unwrap();

        assert_eq!(setting.get(&spec), None, "{}", setting.name);
    }
}

#[test]
fn every_setting_is_kept_exactly() {
    assert_all_are_kept(SERVICE);
    assert_all_are_kept(CLUSTER);
}

#[test]
fn every_setting_can_be_removed() {
    assert_default_removes_all(SERVICE);
    assert_default_removes_all(CLUSTER);
}

proptest! {
    #[test]
    fn refused_value_changes_nothing(text in "[-0-9.a-z]{0,24}") {
        for setting in SERVICE {
            let mut spec = ServiceSpec::default();
            if setting.set(&mut spec, &text).is_err() {
                prop_assert_eq!(spec, ServiceSpec::default());
            }
        }
    }
}

#[test]
fn only_a_client_that_knows_the_typed_service_can_remove_it() {
    let typed = crate::swarm::ComposeService { is_unless_stopped: true, ..Default::default() };
    let stored = ServiceSpec { compose: Some(Box::new(typed)), ..Default::default() };

    for (client, is_kept) in [(ClientProgram::Other, true), (ClientProgram::Swarmctl, false)] {
        let mut sent = ServiceSpec::default();
        resolve(Some(&stored), &mut sent, client).unwrap();

        assert_eq!(sent.compose.is_some(), is_kept, "{client:?}");
    }
}

#[test]
fn client_that_drops_the_labels_does_not_keep_their_facts() {
    let mut stored = ServiceSpec::default();
    stored.edit_facts(|facts| facts.project = "shop".into());
    let mut sent = ServiceSpec::default();

    resolve(Some(&stored), &mut sent, ClientProgram::Other).unwrap();

    assert!(!sent.is_of_project());
}
