//! Lifts the facts of what the releases have stored, and generates the same bytes from them (FACTS-1).

use std::{fs::File, path::Path, sync::LazyLock};

use actors::{
    project_specs,
    stacks::logic::content,
    store::{View, ViewBuilder},
};
use backup::Passphrase;
use project_plan::facts::{compile, lift};
use protocol::{objects::Service, swarm::Stack, wire::ServiceSpec};
use rollout::{NAMESPACE_LABEL, compare};
use tests::recorded;

/// The folders in `tests/data` with a backup. Each backup is of the same cluster as the state directory of its release.
const RELEASES: [&str; 6] = ["a536225", "fb62fae", "8d703e65", "e50676cc", "152c7d99", "49ae928f"];

/// The tests share the stores, because the key of each backup takes a second to derive.
static STORES: LazyLock<Vec<View>> = LazyLock::new(|| {
    let mut stores = vec![recorded::deployed(), recorded::rolled_back()];
    stores.extend(RELEASES.map(read_backup));
    stores
});

fn read_backup(release: &str) -> View {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("data").join(release);
    let passphrase = Passphrase::read(&folder.join("passphrase")).expect("test data");
    let file = File::open(folder.join("backup.age")).expect("test data");

    let mut builder = ViewBuilder::default();
    let header = backup::read(file, &passphrase, |objects| {
        builder.add_fields(&objects).expect("what a release has stored can be read");
    });

    let view = builder.finish(header.expect("the backup is whole").index);
    assert!(view.services().count() > 0, "{release}");
    view
}

fn spec_of<'v>(view: &'v View, service: &str) -> &'v ServiceSpec {
    &view.service_named(service).expect("it is recorded").spec
}

fn kept_specs(service: &Service) -> Vec<&ServiceSpec> {
    let history = service.history.iter().map(|entry| &*entry.spec);
    let specs = [&*service.spec].into_iter().chain(service.previous_spec.as_deref());

    specs.chain(history).chain(service.stable_spec_copy()).collect()
}

/// A label that is already there would keep its spelling, whatever the facts generate.
fn without_generated_labels(spec: &ServiceSpec) -> ServiceSpec {
    let mut erased = spec.clone();
    let annotations = erased.annotations.as_mut().expect("a service has a name");

    annotations.labels.retain(|key, _| !key.starts_with("swarm.stack."));
    erased
}

#[test]
fn lifted_facts_generate_the_stored_labels() {
    for view in STORES.as_slice() {
        for stored in view.services() {
            let lifted = project_specs::with_facts(view, stored);
            let lifted = lifted.as_ref().unwrap_or(stored);

            for (old, new) in kept_specs(stored).into_iter().zip(kept_specs(lifted)) {
                let mut generated = without_generated_labels(new);
                generated.edit_facts(|_| {});

                // Releases before 0.7 have stored only the labels.
                let has_stored_facts = old.compose.as_deref().is_some_and(|facts| facts.is_typed);
                if !has_stored_facts {
                    generated.forget_facts();
                }

                assert_eq!(generated, *old, "{}", stored.name());
            }
            assert!(project_specs::with_facts(view, lifted).is_none(), "{}", stored.name());
        }
    }
}

#[test]
fn compiling_reproduces_the_task_spec_of_each_service() {
    for view in STORES.as_slice() {
        for stored in view.services() {
            let Some(project) = stored.spec.label(NAMESPACE_LABEL) else { continue };
            let Some(record) = view.project(project) else { continue };

            let mut compiled = ServiceSpec::clone(&stored.spec);
            compile(&mut compiled, project, &record);

            assert_eq!(compiled.task, stored.spec.task, "{}", stored.name());
        }
    }
}

#[test]
fn only_generated_pins_are_lifted() {
    let view = recorded::deployed();

    for (project, service, is_generated) in [
        ("direct", "direct_app", true),
        ("direct", "direct_constrained", true),
        ("direct", "direct_own-pin", false),
        ("moved", "moved_db", true),
        ("edited", "edited_constrained", true),
        ("edited", "edited_unpinned", false),
        ("edited", "edited_repinned", false),
    ] {
        let record = view.project(project).expect("it is recorded");
        let places = lift(spec_of(&view, service), service, &record);

        assert_eq!(places.pinned_node().is_some(), is_generated, "{service}");
    }
}

#[test]
fn rollback_writes_what_the_release_has_written() {
    let before = recorded::deployed();
    let after = recorded::rolled_back();

    for (project, number) in [("moved", 1), ("renamed", 2), ("resent", 1), ("reset", 1)] {
        let stack: Stack = before.state(project).expect("it is recorded");
        let revision = stack.revisions.iter().find(|revision| revision.number == number);
        let content = content::load(&before, project, revision.expect("it is kept"));

        for earlier in content::specs(&content.expect("it can be read")) {
            let running = before.service_named(earlier.name()).expect("it is deployed");
            let mut restored = earlier.clone();
            project_specs::restore(&before, Some(running), &mut restored);

            let update = compare::updated(&running.spec, restored);
            let written = update.as_ref().unwrap_or(&running.spec);
            assert_eq!(written.task, spec_of(&after, earlier.name()).task, "{}", earlier.name());
        }
    }
}
