//! The facts and their labels agree, whichever of the two a writer has left.

use std::collections::BTreeMap;

use super::{admit_labels, labels::*};
use crate::{
    objects,
    swarm::{ComposeService, ServicePlaces},
    wire::{self, Annotations, ReplicatedService, ServiceSpec, service_spec::Mode},
};

const IN_SHOP: [(&str, &str); 2] =
    [("com.docker.stack.namespace", "shop"), ("swarm.stack.compose", "true")];

/// The other labels, as release 0.6 writes them.
const RELEASED_LABELS: [(&str, &str); 13] = [
    ("swarm.stack.fresh-start", "1700\n/srv/a\n/srv/b"),
    ("swarm.stack.group", "etcd"),
    ("swarm.stack.mounted-image./site", "site:1"),
    ("swarm.stack.needs-healthy", "shop_db,shop_cache"),
    ("swarm.stack.pre-start-of", "shop_web"),
    ("swarm.stack.progress-deadline-seconds", "1800"),
    ("swarm.stack.removed-run", "true"),
    ("swarm.stack.restarts-with", "shop_db"),
    ("swarm.stack.restores-folders", "4"),
    ("swarm.stack.runs-server", "id"),
    ("swarm.stack.stopped-replicas", "3"),
    ("swarm.stack.stopped-task", "true"),
    ("swarm.tried-once", ""),
];

/// Returns a service of a project without replicas and recorded facts.
fn labelled(labels: &[(&str, &str)]) -> ServiceSpec {
    let pairs = IN_SHOP.iter().chain(labels);
    let labels = pairs.map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();

    ServiceSpec {
        annotations: Some(Annotations { name: "shop_web".into(), labels, ..Default::default() }),
        mode: Some(Mode::Replicated(ReplicatedService { replicas: 0 })),
        ..Default::default()
    }
}

fn recorded(labels: &[(&str, &str)]) -> ServiceSpec {
    let mut spec = labelled(labels);
    assert!(spec.record_facts());
    spec
}

fn labels_mut(spec: &mut ServiceSpec) -> &mut BTreeMap<String, String> {
    &mut spec.annotations.as_mut().unwrap().labels
}

fn erase_generated_labels(spec: &mut ServiceSpec) {
    labels_mut(spec).retain(|key, _| !key.starts_with("swarm."));
}

fn admitted(stored: &ServiceSpec, edit: impl FnOnce(&mut ServiceSpec)) -> ServiceSpec {
    let mut submitted = stored.clone();
    edit(&mut submitted);
    admit_labels(Some(stored), &mut submitted);
    submitted
}

#[test]
fn lifted_facts_generate_the_labels_of_the_release() {
    let cases: [&[(&str, &str)]; 4] = [
        &RELEASED_LABELS,
        &[("swarm.stack.stopped-replicas", "global")],
        &[("swarm.stack.stopped-replicas", "0")],
        &[("swarm.stack.fresh-start", "1700")],
    ];

    for labels in cases {
        let mut spec = recorded(labels);
        erase_generated_labels(&mut spec);
        spec.forget_facts();

        assert_eq!(spec, labelled(labels));
    }
}

#[test]
fn recorded_facts_need_no_labels() {
    let mut spec = recorded(&RELEASED_LABELS);
    erase_generated_labels(&mut spec);

    assert_eq!(spec.facts(), labelled(&RELEASED_LABELS).facts());
    assert_eq!(spec.facts().project, "shop");
    assert_eq!((spec.group(), spec.hook_owner()), (Some("etcd"), Some("shop_web")));
    assert!(spec.is_stopped());
    assert!(!spec.record_facts());
}

#[test]
fn service_without_facts_stores_none() {
    let mut spec = labelled(&[]);
    erase_generated_labels(&mut spec);

    assert!(!spec.record_facts());
    admit_labels(None, &mut spec);
    assert_eq!(spec.compose, None);
}

#[test]
fn label_that_is_no_number_counts_as_absent() {
    for text in ["", "soon", "-1", "99999999999999999999"] {
        let spec = labelled(&[
            ("swarm.stack.restores-folders", text),
            ("swarm.stack.progress-deadline-seconds", text),
        ]);

        assert_eq!(spec.facts().folder_restoration, None, "{text}");
        assert_eq!(spec.facts().progress_deadline_seconds, 0, "{text}");
    }
}

#[test]
fn fresh_start_covers_its_folders_or_all_if_it_names_none() {
    let mut spec = labelled(&[("swarm.stack.fresh-start", "5")]);
    assert_eq!(spec.fresh_start().unwrap().time_for("/srv/b"), 5);

    spec.permit_fresh_start_on(&["/srv/a"], 7);
    assert_eq!(spec.fresh_start().unwrap().time_for("/srv/a/inner"), 7);
    assert_eq!(spec.fresh_start().unwrap().time_for("/srv/b"), 0);
}

#[test]
fn task_copies_the_places_but_not_the_settings() {
    let places = ServicePlaces { pinned_node_id: "n1".into(), ..Default::default() };
    let mut spec = labelled(&[]);
    spec.edit_facts(|facts| {
        facts.places = Some(places.clone());
        facts.is_unless_stopped = true;
    });

    let task = spec.blank_task();

    assert!(task.is_of_project() && !task.facts().is_unless_stopped);
    assert_eq!(task.facts().places, Some(places));
}

#[test]
fn task_without_facts_is_lifted() {
    let spec = labelled(&RELEASED_LABELS);
    let saved = wire::Task { service_annotations: spec.annotations.clone(), ..Default::default() };
    assert_eq!(saved.facts(), spec.facts());

    assert_eq!(objects::Task::from(saved).service_facts, spec.blank_task().service_facts);
}

#[test]
fn ordinary_change_keeps_the_facts() {
    let stored = recorded(&RELEASED_LABELS);

    let spec = admitted(&stored, |spec| {
        spec.compose = None;
        labels_mut(spec).insert("team".into(), "a".into());
    });

    assert_eq!(spec.compose, stored.compose);
    assert_eq!(spec.label("team"), Some("a"));
}

#[test]
fn replicas_end_a_stop() {
    let stored = recorded(&[("swarm.stack.stopped-replicas", "3")]);

    let spec = admitted(&stored, |spec| {
        spec.mode = Some(Mode::Replicated(ReplicatedService { replicas: 1 }));
    });

    assert_eq!(spec.facts().stop, None);
    assert_eq!(spec.annotations, labelled(&[]).annotations);
}

#[test]
fn edited_labels_and_facts_are_written_again() {
    let stored = recorded(&[(NEEDS_HEALTHY_LABEL, "shop_db")]);

    let spec = admitted(&stored, |spec| {
        spec.edit_facts(|facts| {
            facts.healthy_dependencies.clear();
            facts.hook_owner = "other_db".into();
            facts.places = Some(ServicePlaces::default());
        });
    });

    assert_eq!(spec, stored);
}

#[test]
fn new_service_has_the_facts_of_its_labels_and_its_settings() {
    let made_up = ComposeService {
        is_typed: true,
        hook_owner: "other_db".into(),
        is_unless_stopped: true,
        ..Default::default()
    };
    let mut spec = ServiceSpec { compose: Some(Box::new(made_up)), ..labelled(&[]) };

    admit_labels(None, &mut spec);

    assert_eq!(spec.hook_owner(), None);
    assert!(spec.is_of_project() && spec.facts().is_unless_stopped);
}

#[test]
fn label_of_the_group_becomes_the_group_also_outside_projects() {
    let mut plain = labelled(&[]);
    erase_generated_labels(&mut plain);

    for stored in [recorded(&[]), plain] {
        let member = admitted(&stored, |spec| {
            labels_mut(spec).insert(GROUP_LABEL.into(), "etcd".into());
        });
        assert_eq!(member.compose.as_ref().unwrap().group, "etcd");

        let former_member = admitted(&member, |spec| {
            labels_mut(spec).remove(GROUP_LABEL);
        });
        assert_eq!(former_member, stored);
    }
}

#[test]
fn service_without_the_label_of_projects_leaves_its_project() {
    let spec = admitted(&recorded(&RELEASED_LABELS), erase_generated_labels);

    assert!(!spec.is_of_project());
    assert_eq!(spec.compose, None);
}
