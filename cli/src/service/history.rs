//! `service history`: the earlier specs of a service, and what the next one changed.

use std::iter;

use prost_types::Timestamp;
use protocol::{swarm::EarlierSpec, wire::Service};
use serde_json::{Value, json};
use swarm_client::{
    Client, Error,
    diff::{FieldDiff, diff},
};

use super::updates;
use crate::{
    output::{Format, json},
    text::{self, Page, human},
};

/// Prints the earlier specs of a service, the newest first.
pub(super) async fn print(client: &mut Client, name: &str, format: Format) -> Result<(), Error> {
    let service = client.service(name).await?;
    let earlier = updates::history(client, &service.id).await?;
    let changes = changes(&service, &earlier);
    match format {
        Format::Json => json::print(&as_json(&earlier, &changes)),
        Format::Table | Format::Template(_) => {
            text::print(&page(&service, &earlier, &changes, &text::now()))
        }
    }
}

/// Returns for each earlier spec what the next one changed.
fn changes(service: &Service, earlier: &[EarlierSpec]) -> Vec<Vec<FieldDiff>> {
    let specs = iter::once(&service.spec).chain(earlier.iter().map(|one| &one.spec));
    let specs = specs.map(|spec| json::of("ServiceSpec", &spec.clone().unwrap_or_default()));
    let specs: Vec<_> = specs.collect();
    specs.windows(2).map(|pair| diff(&pair[1], &pair[0])).collect()
}

fn as_json(earlier: &[EarlierSpec], changes: &[Vec<FieldDiff>]) -> Value {
    let shown = |(one, changes): (&EarlierSpec, &Vec<FieldDiff>)| {
        let mut shown = json::ours("EarlierSpec", one);
        shown["changes"] = json!(changes);
        shown
    };
    earlier.iter().zip(changes).map(shown).collect()
}

fn page(
    service: &Service,
    earlier: &[EarlierSpec],
    changes: &[Vec<FieldDiff>],
    now: &Timestamp,
) -> Page {
    let current = service.spec_version.map_or(0, |version| version.index);
    let mut page = Page::default();
    page.line(format!("Version {current}: current"));
    for (one, changes) in earlier.iter().zip(changes) {
        let replaced = one.replaced_at.as_ref().map(|time| human::relative(time, now));
        let replaced = replaced.unwrap_or_else(|| "earlier".to_owned());
        page.line(format!("Version {}: replaced {replaced}", one.version));
        for change in changes {
            page.line(format!("  {change}"));
        }
    }
    page
}

#[cfg(test)]
mod tests {
    use protocol::wire::{ReplicatedService, ServiceSpec, Version, service_spec::Mode};

    use super::*;

    fn spec(replicas: u64) -> ServiceSpec {
        let mode = Some(Mode::Replicated(ReplicatedService { replicas }));
        ServiceSpec { mode, ..ServiceSpec::default() }
    }

    #[test]
    fn each_earlier_spec_shows_what_the_next_one_changed() {
        let service = Service {
            spec: Some(spec(3)),
            spec_version: Some(Version { index: 30 }),
            ..Service::default()
        };
        let earlier = |version, seconds, replicas| EarlierSpec {
            spec: Some(spec(replicas)),
            version,
            replaced_at: Some(Timestamp { seconds, nanos: 0 }),
        };
        let earlier = [earlier(20, 940, 2), earlier(0, 400, 1)];
        let changes = changes(&service, &earlier);
        let page = page(&service, &earlier, &changes, &Timestamp { seconds: 1000, nanos: 0 });
        assert_eq!(
            page,
            "Version 30: current\n\
             Version 20: replaced 1 minute ago\n  replicated.replicas: 2 -> 3\n\
             Version 0: replaced 10 minutes ago\n  replicated.replicas: 1 -> 2\n"
        );
        let shown = as_json(&earlier, &changes);
        assert_eq!(shown[1]["version"], 0);
        assert_eq!(shown[0]["spec"]["replicated"]["replicas"], 2);
        let change = json!({ "field": "replicated.replicas", "before": 2, "after": 3 });
        assert_eq!(shown[0]["changes"], json!([change]));
    }
}
