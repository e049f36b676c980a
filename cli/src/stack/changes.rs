//! Shows what a deployment changes: the result of `--dry-run`, and of `--format json`.

use std::fmt;

use compose::plan::{PayloadWrite, PlannedService, StackPlan};
use protocol::wire::ServiceSpec;
use rollout::compare::canonical;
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
    text::{self, Page},
};

/// What a deployment does with an object.
#[derive(Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum ChangeAction {
    Create,
    Update,
    Remove,
    Keep,
}

impl fmt::Display for ChangeAction {
    /// Writes the same lowercase word that `--format json` has for the action.
    fn fmt(&self, output: &mut fmt::Formatter<'_>) -> fmt::Result {
        output.write_str(match self {
            Self::Create => "create",
            Self::Update => "update",
            Self::Remove => "remove",
            Self::Keep => "keep",
        })
    }
}

/// What happens to one object.
#[derive(Serialize)]
pub(super) struct ObjectChange {
    pub(super) action: ChangeAction,
    kind: &'static str,
    pub(super) name: String,
    /// The differences in the spec of a service that is updated.
    pub(super) fields: Vec<FieldDiff>,
}

impl ObjectChange {
    pub(super) fn new(action: ChangeAction, kind: &'static str, name: &str) -> Self {
        Self { action, kind, name: name.to_owned(), fields: Vec::new() }
    }

    /// Describes how a service gets from one spec to another. `None` means that the service does not exist. Specs
    /// are compared in canonical form, so that two spellings of one setting are no change.
    pub(super) fn of_service(before: Option<&ServiceSpec>, after: Option<&ServiceSpec>) -> Self {
        let name = before.or(after).map_or("", ServiceSpec::name);
        let Some(before) = before else { return Self::new(ChangeAction::Create, "service", name) };
        let Some(after) = after else { return Self::new(ChangeAction::Remove, "service", name) };

        let comparable = |spec| json::of("ServiceSpec", &canonical(spec));
        let fields = diff(&comparable(before), &comparable(after));
        Self { fields, ..Self::new(ChangeAction::Update, "service", name) }
    }
}

/// Returns the changes of a plan in their order, and the services that stay.
pub(super) fn changes(plan: &StackPlan) -> Vec<ObjectChange> {
    use ChangeAction::{Create, Keep, Remove, Update};

    let change = ObjectChange::new;
    let pruned = plan.pruned.iter().map(|service| change(Remove, "service", name(service)));
    let networks = plan.networks.iter().map(|network| {
        change(Create, "network", annotations::name(network.value.annotations.as_ref()))
    });
    let payloads = plan.payloads.iter().map(|(kind, write)| match write {
        PayloadWrite::Create { spec, .. } => {
            change(Create, kind.noun(), annotations::name(spec.value.annotations.as_ref()))
        }
        PayloadWrite::Relabel(object) => change(Update, kind.noun(), versions::name(object)),
    });
    let service = |service: &PlannedService| {
        let running = service.running.as_ref().and_then(|running| running.spec.as_ref());
        match &service.spec {
            None => change(Keep, "service", service.name()),
            Some(spec) => ObjectChange::of_service(running, Some(spec)),
        }
    };

    pruned.chain(networks).chain(payloads).chain(plan.services.iter().map(service)).collect()
}

pub(super) fn print(changes: &[ObjectChange], format: Format) -> Result<(), Error> {
    if format == Format::Json {
        return json::print(&json!({ "changes": changes }));
    }
    let mut page = Page::default();
    for ObjectChange { action, kind, name, fields } in changes {
        page.line(format!("{action} {kind} {name}"));
        for field in fields {
            page.line(format!("  {field}"));
        }
    }
    text::print(&page)
}
