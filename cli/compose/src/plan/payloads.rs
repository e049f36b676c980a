//! Which secrets and configs a deployment writes. Their data cannot change, so new data becomes another version.

use std::collections::BTreeMap;

use protocol::{
    remedy,
    wire::{Secret, SecretSpec},
};
use rollout::{
    payload::{PayloadKind, versions},
    plan::unset_variables,
};

use super::{
    PayloadVersion, PresentPayloads, StackPlan, describe_name_conflict, is_of_stack, name_in,
};
use crate::{Declared, Diagnostic, PAYLOAD_NAME_BYTES_MAX, PayloadSet};

/// A write of a secret or config.
pub enum PayloadWrite {
    /// Creates the first version of the object that the files call `name`, or another one.
    Create { name: String, spec: Declared<SecretSpec> },
    /// Changes the labels to those of this object.
    Relabel(Secret),
}

impl StackPlan {
    pub(super) fn add_payloads(
        &mut self,
        kind: PayloadKind,
        set: PayloadSet,
        stack: &str,
        present: &PresentPayloads,
    ) -> Result<(), Diagnostic> {
        for external in &set.external {
            self.add_external(kind, external, &present.objects)?;
        }

        let mut created = Vec::new();
        for spec in set.own {
            let name = name_in(spec.value.annotations.as_ref()).to_owned();
            check_not_a_version(kind, &spec, &present.objects)?;

            let newest = versions::newest(&name, &present.objects);
            match newest {
                Some(newest) if is_unchanged(newest, &spec.value, present) => {
                    self.keep_version(kind, newest, spec.value, stack);
                }
                Some(newest) if !is_own(newest, stack) => {
                    return Err(spec.place.diagnostic(describe_name_conflict(kind.noun(), &name)));
                }
                Some(_) | None => {
                    if let Some((old, variable)) = newest.zip(set.unset_variables.get(&name))
                        && loses_text(old, &spec.value)
                    {
                        self.findings.push(unset_variables::harm(&name, variable, "its content"));
                    }
                    created.push(self.add_version(kind, spec, &present.objects)?);
                }
            }
        }
        check_new_names(kind, &created, &present.objects)
    }

    /// Finds the newest version of an external object, or the single version that the files name.
    fn add_external(
        &mut self,
        kind: PayloadKind,
        external: &Declared<String>,
        present: &[Secret],
    ) -> Result<(), Diagnostic> {
        let name = &external.value;
        let exact = || present.iter().find(|object| versions::name(object) == name);
        let Some(found) = versions::newest(name, present).or_else(exact) else {
            let noun = kind.noun();
            let create = match kind {
                PayloadKind::Secret => remedy::create_secret(name),
                PayloadKind::Config => remedy::create_config(name),
            };
            return Err(external.place.diagnostic(format!(
                "the external {noun} does not exist: create it with {create}"
            )));
        };

        self.references.add(kind, name, version_of(found));
        Ok(())
    }

    /// Uses a version that has the wanted data, and gives it the wanted labels.
    fn keep_version(&mut self, kind: PayloadKind, kept: &Secret, wanted: SecretSpec, stack: &str) {
        let mut wanted = wanted.annotations.unwrap_or_default();
        self.references.add(kind, &wanted.name, version_of(kept));

        let mut relabelled = kept.clone();
        let stored = relabelled.spec.get_or_insert_default().annotations.get_or_insert_default();
        if let Some(shared_name) = stored.labels.get(versions::SHARED_NAME) {
            wanted.labels.insert(versions::SHARED_NAME.to_owned(), shared_name.clone());
        }
        // An unchanged file needs no write, even if an earlier release has sent it without the label.
        if !stored.is_sent_file() {
            wanted.set_sent_file(false);
        }

        // Stacks can share an object through `name`. It stays with the first one.
        if is_own(kept, stack) && stored.labels != wanted.labels {
            stored.labels = wanted.labels;
            self.payloads.push((kind, PayloadWrite::Relabel(relabelled)));
        }
    }

    /// Plans the first or the next version of an object, and returns its name.
    fn add_version(
        &mut self,
        kind: PayloadKind,
        mut spec: Declared<SecretSpec>,
        present: &[Secret],
    ) -> Result<Declared<String>, Diagnostic> {
        let annotations = spec.value.annotations.get_or_insert_default();
        let shared_name = annotations.name.clone();
        versions::name_next(annotations, present);

        let name = annotations.name.clone();
        if name.len() > PAYLOAD_NAME_BYTES_MAX {
            let text = format!("the name of its next version, {name}, is too long: shorten it");
            return Err(spec.place.diagnostic(text));
        }

        let created = Declared { place: spec.place.clone(), value: name.clone() };
        self.references.add(kind, &shared_name, PayloadVersion { id: String::new(), name });
        self.payloads.push((kind, PayloadWrite::Create { name: shared_name, spec }));
        Ok(created)
    }
}

fn is_unchanged(object: &Secret, wanted: &SecretSpec, present: &PresentPayloads) -> bool {
    let has_templating =
        object.spec.as_ref().is_some_and(|spec| spec.templating == wanted.templating);
    has_templating && present.unchanged_ids.contains(&object.id)
}

/// Whether the wanted data is that of an object with parts left out.
fn loses_text(object: &Secret, wanted: &SecretSpec) -> bool {
    let text = |spec: &SecretSpec| String::from_utf8_lossy(&spec.data).into_owned();

    object
        .spec
        .as_ref()
        .is_some_and(|old| unset_variables::lacks_parts_of(&text(wanted), &text(old)))
}

fn is_own(object: &Secret, stack: &str) -> bool {
    is_of_stack(object.spec.as_ref().and_then(|spec| spec.annotations.as_ref()), stack)
}

fn version_of(object: &Secret) -> PayloadVersion {
    PayloadVersion { id: object.id.clone(), name: versions::name(object).to_owned() }
}

/// Checks that the files do not declare a later version of another object, such as `key.2`.
fn check_not_a_version(
    kind: PayloadKind,
    spec: &Declared<SecretSpec>,
    present: &[Secret],
) -> Result<(), Diagnostic> {
    let name = name_in(spec.value.annotations.as_ref());
    let exists = present.iter().any(|object| versions::name(object) == name);
    if !exists || versions::newest(name, present).is_some() {
        return Ok(());
    }

    Err(spec.place.diagnostic(format!(
        "{name} is a version of another {}: add `external: true` to use it, or rename it",
        kind.noun()
    )))
}

/// Checks that the names of new secrets or configs are free. Managers compare them without regard to case.
fn check_new_names(
    kind: PayloadKind,
    created: &[Declared<String>],
    present: &[Secret],
) -> Result<(), Diagnostic> {
    let mut taken: BTreeMap<_, _> =
        present.iter().map(versions::name).map(|name| (name.to_lowercase(), name)).collect();

    for Declared { place, value: name } in created {
        if let Some(other) = taken.insert(name.to_lowercase(), name) {
            let noun = kind.noun();
            return Err(place
                .diagnostic(format!("the name {name} is taken by the {noun} {other}: rename it")));
        }
    }
    Ok(())
}
