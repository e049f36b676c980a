//! Shows what a deployment changes: the result of `--dry-run`, and of `--format json`.

use std::{collections::BTreeMap, fmt};

use compose::plan::{PayloadWrite, PlannedService, StackPlan};
use protocol::{
    finding::{Finding, FindingCode},
    swarm::{ReplaceCause, RolloutStep},
    wire::ServiceSpec,
};
use rollout::{
    compare::canonical,
    plan::{describe_cause, force_new_tasks, is_forced},
};
use serde::Serialize;
use serde_json::json;
use swarm_client::{
    Error,
    diff::{FieldDiff, diff},
    object::service::name,
    payload::versions,
};

use crate::{
    annotations,
    output::{Format, json},
    pipeline,
    text::{self, Page},
};

/// The parts of a spec that the plan of mounts writes.
const LAYOUT_FIELDS: [&str; 4] = ["mounts", "secrets", "constraints", "options"];

/// What a deployment does with an object.
#[derive(Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum ChangeAction {
    Create,
    Update,
    Remove,
    Keep,
    /// The services use a network that a Docker engine has already.
    Join,
}

impl fmt::Display for ChangeAction {
    /// Writes the same lowercase word that `--format json` has for the action.
    fn fmt(&self, output: &mut fmt::Formatter<'_>) -> fmt::Result {
        output.write_str(match self {
            Self::Create => "create",
            Self::Update => "update",
            Self::Remove => "remove",
            Self::Keep => "keep",
            Self::Join => "join",
        })
    }
}

/// The specs of a service that is updated. Naming their differences is slow, and most deployments print none.
struct SpecUpdate {
    before: ServiceSpec,
    after: ServiceSpec,
}

impl SpecUpdate {
    /// Compares the specs in canonical form, so that two spellings of one setting are no change.
    fn fields(&self) -> Vec<FieldDiff> {
        let comparable = |spec| json::of("ServiceSpec", &canonical(spec));
        diff(&comparable(&self.before), &comparable(&self.after))
    }
}

/// What happens to one object.
#[derive(Serialize)]
pub(super) struct ObjectChange {
    pub(super) action: ChangeAction,
    kind: &'static str,
    pub(super) name: String,
    #[serde(rename = "fields", serialize_with = "changed_fields")]
    update: Option<Box<SpecUpdate>>,
    /// Why a service gets new tasks.
    #[serde(skip_serializing_if = "Option::is_none", serialize_with = "cause_name")]
    cause: Option<ReplaceCause>,
}

impl ObjectChange {
    pub(super) fn new(action: ChangeAction, kind: &'static str, name: &str) -> Self {
        Self { action, kind, name: name.to_owned(), update: None, cause: None }
    }

    /// Adds the cause that the step of a service has.
    pub(super) fn with_cause(self, cause: ReplaceCause) -> Self {
        if cause == ReplaceCause::NoReplacement {
            return self;
        }
        Self { action: ChangeAction::Update, cause: Some(cause), ..self }
    }

    /// Returns the differences in the spec of a service that is updated.
    pub(super) fn fields(&self) -> Vec<FieldDiff> {
        self.update.as_deref().map(SpecUpdate::fields).unwrap_or_default()
    }

    /// Whether this creates, updates or removes the service with a name.
    pub(super) fn changes_service(&self, name: &str) -> bool {
        self.kind == "service" && self.name == name && self.action != ChangeAction::Keep
    }

    /// Whether this can change where a service runs, or what it mounts.
    pub(super) fn changes_layout(&self) -> bool {
        let is_of_layout =
            |field: &FieldDiff| LAYOUT_FIELDS.iter().any(|name| field.field.contains(name));
        self.action == ChangeAction::Create || self.fields().iter().any(is_of_layout)
    }

    /// Describes how a service gets from one spec to another. `None` means that the service does not exist.
    pub(super) fn of_service(before: Option<&ServiceSpec>, after: Option<&ServiceSpec>) -> Self {
        let name = before.or(after).map_or("", ServiceSpec::name);
        let Some(before) = before else { return Self::new(ChangeAction::Create, "service", name) };
        let Some(after) = after else { return Self::new(ChangeAction::Remove, "service", name) };

        let update = SpecUpdate { before: before.clone(), after: after.clone() };
        Self { update: Some(Box::new(update)), ..Self::new(ChangeAction::Update, "service", name) }
    }
}

/// Returns the changes of a plan in their order, and the services that stay.
pub(super) fn changes(plan: &StackPlan, steps: &[RolloutStep]) -> Vec<ObjectChange> {
    use ChangeAction::{Create, Join, Remove, Update};

    let change = ObjectChange::new;
    let pruned = plan.pruned.iter().map(|service| change(Remove, "service", name(service)));
    let networks = plan.networks.iter().map(|network| {
        let action = if network.value.name_in_engine().is_some() { Join } else { Create };
        change(action, "network", annotations::name(network.value.annotations.as_ref()))
    });
    let payloads = plan.payloads.iter().map(|(kind, write)| match write {
        PayloadWrite::Create { spec, .. } => {
            change(Create, kind.noun(), annotations::name(spec.value.annotations.as_ref()))
        }
        PayloadWrite::Relabel(object) => change(Update, kind.noun(), versions::name(object)),
    });

    let causes = BTreeMap::from_iter(steps.iter().map(|step| (step.name.as_str(), step.cause())));
    let service = |service: &PlannedService| {
        service_change(service, causes.get(service.name()).copied().unwrap_or_default())
    };

    pruned.chain(networks).chain(payloads).chain(plan.services.iter().map(service)).collect()
}

fn service_change(service: &PlannedService, cause: ReplaceCause) -> ObjectChange {
    let running = service.running_spec();
    let mut written = service.spec.clone();
    if is_forced(cause)
        && let Some(running) = running
    {
        force_new_tasks(written.get_or_insert_with(|| running.clone()), running);
    }

    let change = match &written {
        Some(spec) => ObjectChange::of_service(running, Some(spec)),
        None => ObjectChange::new(ChangeAction::Keep, "service", service.name()),
    };
    change.with_cause(cause)
}

fn changed_fields<S: serde::Serializer>(
    update: &Option<Box<SpecUpdate>>,
    output: S,
) -> Result<S::Ok, S::Error> {
    output.collect_seq(update.iter().flat_map(|update| update.fields()))
}

fn cause_name<S: serde::Serializer>(
    cause: &Option<ReplaceCause>,
    output: S,
) -> Result<S::Ok, S::Error> {
    output.serialize_str(cause.unwrap_or_default().as_str_name())
}

/// Prints the changes to standard output. Only JSON has the findings and the causes there.
pub(super) fn print(
    changes: &[ObjectChange],
    findings: &[Finding],
    format: Format,
) -> Result<(), Error> {
    if format == Format::Json {
        return json::print(
            &json!({ "changes": changes, "findings": text::findings::to_json(findings) }),
        );
    }

    let mut page = Page::default();
    for change in changes {
        let ObjectChange { action, kind, name, .. } = change;
        page.line(format!("{action} {kind} {name}"));
        for field in change.fields() {
            page.line(format!("  {}", pipeline::printable(&field)));
        }
    }
    text::print(&page)
}

/// Names the services whose tasks a new spec replaces. The plan has findings for all other causes.
pub(super) fn replacements_by_spec(changes: &[ObjectChange]) -> impl Iterator<Item = Finding> {
    let statement = format!("gets new tasks ({})", describe_cause(ReplaceCause::ChangedSpec));
    let replaced = changes.iter().filter(|change| change.cause == Some(ReplaceCause::ChangedSpec));

    replaced.map(move |change| FindingCode::NewTasks.of_service(&change.name, &statement))
}
