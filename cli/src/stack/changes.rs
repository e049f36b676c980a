//! Shows what a deployment changes: the result of `--dry-run`, and of `--format json`.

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

use super::plan::{PayloadWrite, PlannedService, StackPlan};
use crate::{
    annotations,
    output::{Format, json},
    text::{self, Page},
};

/// What happens to one object.
#[derive(Serialize)]
pub(super) struct ObjectChange {
    /// One of create, update, remove and keep.
    pub(super) action: &'static str,
    kind: &'static str,
    pub(super) name: String,
    /// The differences in the spec of a service that is updated.
    pub(super) fields: Vec<FieldDiff>,
}

impl ObjectChange {
    pub(super) fn new(action: &'static str, kind: &'static str, name: &str) -> Self {
        Self { action, kind, name: name.to_owned(), fields: Vec::new() }
    }

    pub(super) fn of_service(before: Option<&ServiceSpec>, after: Option<&ServiceSpec>) -> Self {
        let name = before.or(after).map_or("", ServiceSpec::name);
        let shown = |spec| json::of("ServiceSpec", &canonical(spec));
        match (before, after) {
            (Some(before), Some(after)) => Self {
                fields: diff(&shown(before), &shown(after)),
                ..Self::new("update", "service", name)
            },
            (None, _) => Self::new("create", "service", name),
            (_, None) => Self::new("remove", "service", name),
        }
    }
}

/// Returns the changes of a plan in their order, and the services that stay.
pub(super) fn changes(plan: &StackPlan) -> Vec<ObjectChange> {
    let change = ObjectChange::new;
    let pruned = plan.pruned.iter().map(|service| change("remove", "service", name(service)));
    let networks = plan.networks.iter().map(|network| {
        change("create", "network", annotations::name(network.value.annotations.as_ref()))
    });
    let payloads = plan.payloads.iter().map(|(kind, write)| match write {
        PayloadWrite::Create { spec, .. } => {
            change("create", kind.noun(), annotations::name(spec.value.annotations.as_ref()))
        }
        PayloadWrite::Relabel(object) => change("update", kind.noun(), versions::name(object)),
    });
    let service = |service: &PlannedService| {
        let running = service.running.as_ref().and_then(|running| running.spec.as_ref());
        match &service.spec {
            None => change("keep", "service", service.name()),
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
