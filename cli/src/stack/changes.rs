//! Shows what a deployment changes: the result of `--dry-run`, and of `--format json`.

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
    action: &'static str,
    kind: &'static str,
    name: String,
    /// The differences in the spec of a service that is updated.
    fields: Vec<FieldDiff>,
}

/// Returns the changes of a plan in their order, and the services that stay.
pub(super) fn changes(plan: &StackPlan) -> Vec<ObjectChange> {
    let change = |action, kind, name: &str| ObjectChange {
        action,
        kind,
        name: name.to_owned(),
        fields: Vec::new(),
    };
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
        match (running, &service.spec) {
            (_, None) => change("keep", "service", service.name()),
            (None, Some(_)) => change("create", "service", service.name()),
            (Some(before), Some(after)) => {
                let [before, after] =
                    [before, after].map(|spec| json::of("ServiceSpec", &canonical(spec)));
                ObjectChange {
                    fields: diff(&before, &after),
                    ..change("update", "service", service.name())
                }
            }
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
