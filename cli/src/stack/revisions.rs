//! `stack history`, `inspect` and `rollback`.

use protocol::swarm::{
    GetStackRequest, GetStackResponse, RollbackStackRequest, RolloutOptions, ServiceDifference,
    StackRevision,
};
use rollout::planner::is_change;
use serde_json::json;
use swarm_client::{Client, Error};

use super::{
    changes::{self, ObjectChange},
    follow::RolloutView,
    objects,
};
use crate::{
    output::{Format, json},
    service::ApplyOptions,
    text::{
        self, Page, human,
        table::{Layout, Table},
    },
};

async fn get(client: &mut Client, name: &str, revision: u64) -> Result<GetStackResponse, Error> {
    let answer = client
        .stacks
        .get(GetStackRequest { name: name.to_owned(), with_specs: true, revision })
        .await;
    answer.map(|it| it.into_inner()).map_err(|status| {
        match status.code() == tonic::Code::Unimplemented {
            true => Error::Failed(
                "this manager or its leader knows no revisions: upgrade them to 0.3.0".to_owned(),
            ),
            false => status.into(),
        }
    })
}

const COLUMNS: [&str; 5] = ["Revision", "Created", "Author", "State", "Message"];

fn cells(revision: &StackRevision) -> [String; 5] {
    let origin = (revision.restores > 0).then(|| format!("rollback to {}", revision.restores));
    let message = origin.into_iter().chain([revision.message.clone()]).filter(|it| !it.is_empty());
    [
        revision.number.to_string(),
        human::relative(&revision.created_at.unwrap_or_default(), &text::now()),
        revision.author.clone().unwrap_or_default().name,
        revision.state().as_str_name().to_lowercase().replace('_', " "),
        Vec::from_iter(message).join(": "),
    ]
}

pub(super) async fn history(client: &mut Client, name: &str, format: Format) -> Result<(), Error> {
    let revisions = get(client, name, 0).await?.stack.unwrap_or_default().revisions;
    if format == Format::Json {
        return json::print(&Vec::from_iter(
            revisions.iter().map(|it| json::ours("StackRevision", it)),
        ));
    }
    let mut table = Table::new(&COLUMNS);
    revisions.iter().for_each(|it| table.row(&cells(it).each_ref().map(String::as_str)));
    text::print(&table.align(Layout::LIST))
}

fn difference(ServiceDifference { deployed, running }: &ServiceDifference) -> ObjectChange {
    ObjectChange::of_service(deployed.as_ref(), running.as_ref())
}

pub(super) async fn inspect(
    client: &mut Client,
    name: &str,
    number: u64,
    format: Format,
) -> Result<(), Error> {
    let GetStackResponse { stack, services, differences, .. } = get(client, name, number).await?;
    let (stack, differences) =
        (stack.unwrap_or_default(), Vec::from_iter(differences.iter().map(difference)));
    let position = stack.revisions.iter().position(|it| it.number == number).unwrap_or_default();
    let revision = stack.revisions.get(position).cloned().unwrap_or_default();
    let pending = stack.steps.iter().filter(|it| position == 0 && is_change(it) && !it.is_done);
    let pending = Vec::from_iter(pending.map(|it| it.name.as_str()));
    if format == Format::Json {
        return json::print(&json!({
            "name": name,
            "revision": json::ours("StackRevision", &revision),
            "services": Vec::from_iter(services.iter().map(|it| json::ours("StackService", it))),
            "pending": pending,
            "differences": differences,
        }));
    }
    let names =
        objects::listed(services.iter().flat_map(|it| &it.spec).map(|it| it.name()).collect());
    let lists = [("Services", names), ("Not deployed yet", objects::listed(pending))];
    let mut page = Page::default();
    page.field("Name", name);
    for (label, value) in
        COLUMNS.into_iter().zip(cells(&revision)).chain(lists).filter(|(_, it)| !it.is_empty())
    {
        page.field(label, value);
    }
    let mut page = Layout::PAGE.align(&page);
    page.line("");
    page.line(if differences.is_empty() {
        "No differences from the cluster."
    } else {
        "Differences (revision -> cluster):"
    });
    for ObjectChange { action, name, fields, .. } in &differences {
        page.line(match *action {
            "create" => format!("  service {name} is not in the revision"),
            "remove" => format!("  service {name} is missing"),
            _ => format!("  service {name} differs"),
        });
        fields.iter().for_each(|field| page.line(format!("    {field}")));
    }
    text::print(&page)
}

pub(super) async fn roll_back(
    client: &mut Client,
    name: &str,
    revision: u64,
    manner: ApplyOptions,
) -> Result<(), Error> {
    let ticket = get(client, name, revision).await?.ticket.unwrap_or_default();
    let (id, mut view) = (ticket.id.clone(), RolloutView::new(name, manner, false));
    let options = Some(RolloutOptions { wait: view.wait.into(), ..Default::default() });
    let request = RollbackStackRequest {
        name: name.to_owned(),
        ticket: Some(ticket),
        options,
        revision,
        dry_run: true,
    };
    let planned =
        client.stacks.rollback(request.clone()).await?.into_inner().stack.unwrap_or_default();
    let revision = planned.revisions.first().map_or(0, |it| it.restores);
    let differences = get(client, name, revision).await?.differences;
    let changes = Vec::from_iter(planned.steps.iter().map(|step| {
        let is_own = |it: &&ServiceDifference| {
            it.deployed.iter().chain(&it.running).any(|spec| spec.name() == step.name)
        };
        match differences.iter().find(is_own).filter(|_| is_change(step)) {
            Some(it) => ObjectChange::of_service(it.running.as_ref(), it.deployed.as_ref()),
            None => ObjectChange::new("keep", "service", &step.name),
        }
    }));
    if !manner.dry_run {
        let request = RollbackStackRequest { revision, dry_run: false, ..request };
        let answer = client
            .until_answered(async |client| Ok(client.stacks.rollback(request.clone()).await?))
            .await?;
        view.report(&format!("Rolling back to revision {revision}"))?;
        Box::pin(view.follow(
            client,
            Some((answer.into_inner().stack.unwrap_or_default(), &id)),
            None,
        ))
        .await?;
    }
    if manner.dry_run || manner.format == Format::Json {
        changes::print(&changes, manner.format)?;
    }
    Ok(())
}
