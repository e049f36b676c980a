//! `stack history`, `inspect` and `rollback`.

use protocol::{
    project_path::find_contested,
    swarm::{
        GetStackRequest, GetStackResponse, RollbackStackRequest, RolloutOptions, RolloutStep,
        ServiceDifference, StackRevision, StackService, change_request::Change,
        rollout_options::Wait,
    },
};
use rollout::planner::is_change;
use serde_json::json;
use swarm_client::{
    Client, Error,
    object::{service, task},
};

use super::{
    changes::{ChangeAction, ObjectChange},
    follow::{OnFailure, RolloutView, SubmittedRevision, pending_services},
    objects,
    report::Report,
};
use crate::{
    accept::Acceptance,
    output::{Format, json},
    service::ApplyOptions,
    text::{
        self, Page, human,
        table::{Layout, Table},
    },
};

const COLUMNS: [&str; 5] = ["Revision", "Created", "Author", "State", "Message"];

/// Reads a stack with the specs of one revision, by default the newest.
async fn read_revision(
    client: &mut Client,
    name: &str,
    number: Option<u64>,
) -> Result<GetStackResponse, Error> {
    let request = GetStackRequest {
        name: name.to_owned(),
        with_specs: true,
        revision: number.unwrap_or_default(),
    };

    let answer = client.stacks.get(request).await;
    Ok(answer.map_err(|status| Error::of_call("revisions", status))?.into_inner())
}

/// Returns the number, age, author, state and message of a revision, which `stack history` and `inspect` both show.
fn cells(revision: &StackRevision) -> [String; COLUMNS.len()] {
    [
        revision.number.to_string(),
        human::relative(&revision.created_at.unwrap_or_default(), &text::now()),
        revision.author.clone().unwrap_or_default().name,
        revision.state().as_str_name().to_lowercase().replace('_', " "),
        message(revision),
    ]
}

/// Returns the column `Message` of a revision. For a rollback, the text begins with the restored revision's number.
fn message(revision: &StackRevision) -> String {
    let StackRevision { restores, message, .. } = revision;
    let is_rollback = *restores > 0;

    if !is_rollback {
        message.clone()
    } else if message.is_empty() {
        format!("rollback to {restores}")
    } else {
        format!("rollback to {restores}: {message}")
    }
}

/// Lists the revisions of a stack, the newest first.
pub(super) async fn history(client: &mut Client, name: &str, format: Format) -> Result<(), Error> {
    let revisions = read_revision(client, name, None).await?.stack.unwrap_or_default().revisions;
    if format == Format::Json {
        let objects = revisions.iter().map(|revision| json::ours("StackRevision", revision));
        return json::print(&objects.collect::<Vec<_>>());
    }

    let mut table = Table::new(&[&COLUMNS[..], &["Commit", "New Images"]].concat());
    for (position, revision) in revisions.iter().enumerate() {
        let mut row = Vec::from(cells(revision));
        row.push(revision.commit.clone());
        row.push(new_images(revision, revisions.get(position + 1)));

        table.row(&Vec::from_iter(row.iter().map(String::as_str)));
    }
    text::print(&table.align(Layout::LIST))
}

/// Lists the images of a revision that the one before it lacks. `stack inspect` has all of them.
fn new_images(revision: &StackRevision, previous: Option<&StackRevision>) -> String {
    let is_new = |image: &&String| previous.is_none_or(|previous| !previous.images.contains(image));

    objects::listed(revision.images.iter().filter(is_new).map(String::as_str).collect())
}

/// Describes how a service has changed from its spec in a revision (`deployed`) to its spec now (`running`).
fn change_since_revision(difference: &ServiceDifference) -> ObjectChange {
    ObjectChange::of_service(difference.deployed.as_ref(), difference.running.as_ref())
}

/// Prints the revision (stored deployment) `number` of the stack `name`, or the newest if `number` is `None`, and how
/// the running services differ from it. For the newest revision, it also prints the services that are not deployed
/// yet, and the warnings of the rollout.
pub(super) async fn inspect(
    client: &mut Client,
    name: &str,
    number: Option<u64>,
    format: Format,
) -> Result<(), Error> {
    let answer = read_revision(client, name, number).await?;
    let stack = answer.stack.unwrap_or_default();
    let differences: Vec<_> = answer.differences.iter().map(change_since_revision).collect();

    let newest = stack.revisions.first().cloned().unwrap_or_default();
    let requested = stack.revisions.iter().find(|revision| Some(revision.number) == number);
    let revision = requested.unwrap_or(&newest);

    // The leader keeps the progress and the warnings only of the last rollout, which deploys the newest revision.
    let is_newest = revision.number == newest.number;
    let pending = if is_newest { pending_services(&stack.steps) } else { Vec::new() };
    let findings = if is_newest { stack.findings.as_slice() } else { &[] };

    if format == Format::Json {
        let services: Vec<_> =
            answer.services.iter().map(|service| json::ours("StackService", service)).collect();
        return json::print(&json!({
            "name": name,
            "revision": json::ours("StackRevision", revision),
            "services": services,
            "pending": pending,
            "differences": differences,
            "findings": text::findings::to_json(findings),
        }));
    }

    let mut page = revision_page(name, revision, &answer.services, pending);
    page.line("");
    page.append(&difference_lines(&differences));
    text::print(&page)?;

    text::findings::print(findings);
    Ok(())
}

/// Returns the fields of `stack inspect`, without the empty ones.
fn revision_page(
    name: &str,
    revision: &StackRevision,
    services: &[StackService],
    pending: Vec<&str>,
) -> Page {
    let specs = services.iter().filter_map(|service| service.spec.as_ref());
    let mut fields: Vec<_> = COLUMNS.into_iter().zip(cells(revision)).collect();
    fields.push(("Commit", revision.commit.clone()));
    fields.push(("Images", revision.images.join(", ")));
    fields.push(("Services", objects::listed(specs.map(|spec| spec.name()).collect())));
    fields.push(("Not deployed yet", objects::listed(pending)));

    let mut page = Page::default();
    page.field("Name", name);
    for (label, value) in fields {
        if !value.is_empty() {
            page.field(label, value);
        }
    }
    Layout::PAGE.align(&page)
}

/// Returns the part of `stack inspect` that lists the changes from the revision to the cluster. So `Create` means
/// that a service was created after the revision, and `Remove` that it was removed since.
fn difference_lines(differences: &[ObjectChange]) -> Page {
    if differences.is_empty() {
        return Page::of_lines(["No differences from the cluster."]);
    }

    let mut lines = Page::of_lines(["Differences (revision -> cluster):"]);
    for difference in differences {
        let name = &difference.name;
        lines.line(match difference.action {
            ChangeAction::Create => format!("  service {name} is not in the revision"),
            ChangeAction::Remove => format!("  service {name} is missing"),
            ChangeAction::Update | ChangeAction::Keep | ChangeAction::Join => {
                format!("  service {name} differs")
            }
        });
        for field in difference.fields() {
            lines.line(format!("    {field}"));
        }
    }
    lines
}

/// Returns the stack `name` to its earlier revision (stored deployment) `number`, follows the rollout, and prints
/// what has changed. Without a `number`, the leader chooses the last good revision before the newest. With
/// `--dry-run`, it only prints the changes.
///
/// `acceptance` has the risks that the user has accepted, such as leaving data behind. Fails if the leader refuses
/// the rollback, if the rollout fails, or if a sent folder has not got its earlier files.
pub(super) async fn roll_back(
    client: &mut Client,
    name: &str,
    number: Option<u64>,
    acceptance: &Acceptance,
    manner: ApplyOptions,
) -> Result<(), Error> {
    let stored = read_revision(client, name, number).await?;
    objects::check_leader_release(&stored)?;

    // A rollback is stored as a new revision. The leader has chosen its ID in advance, and has sent it in the `ticket`
    // of the answer above. The request hands that ticket back.
    let ticket = stored.ticket.unwrap_or_default();
    let id = ticket.id.clone();
    let mut view = RolloutView::new(name, manner, OnFailure::Stop);

    // Ask for a preview first, to learn which revision the leader restores and which services change. Revision 0
    // leaves the choice to the leader.
    let preview = RollbackStackRequest {
        name: name.to_owned(),
        ticket: Some(ticket),
        options: Some(RolloutOptions { wait: view.wait.into(), ..Default::default() }),
        revision: number.unwrap_or_default(),
        leaving_services: acceptance.service_names(name),
        accepted: acceptance.harms.codes.clone(),
    };
    let answer = Box::pin(client.plan_change(Change::Rollback(preview.clone()))).await?;
    let planned = answer.stack.unwrap_or_default();
    // The planned revision is the newest one, and records which revision it restores.
    let restored_number = planned.revisions.first().map(|rollback| rollback.restores);
    let differences = read_revision(client, name, restored_number).await?.differences;

    let change = |step: &RolloutStep| rollback_change(step, &differences).with_cause(step.cause());
    let report = Report {
        changes: Some(planned.steps.iter().map(change).collect()),
        findings: answer.plan.unwrap_or_default().findings,
        is_verbose: false,
    };

    let mut outcome = Ok(());
    if !manner.dry_run {
        // Name the previewed revision, so that the leader cannot choose another one than the report shows.
        let revision = restored_number.unwrap_or_default();
        let request = Change::Rollback(RollbackStackRequest { revision, ..preview });
        let call =
            async |client: &mut Client| Ok(Box::pin(client.submit_change(request.clone())).await?);
        let stack = client.until_answered(call).await?.stack.unwrap_or_default();

        view.report(&format!("Rolling back to revision {revision}"))?;
        outcome = Box::pin(view.follow(client, Some(SubmittedRevision { id, stack }), None)).await;

        if outcome.is_ok() && view.wait == Wait::All {
            outcome = Box::pin(check_sent_folders(client, name, &planned.steps)).await;
        }
    }

    // The report is printed even after a failed rollout, whose error takes precedence.
    let printed = report.print(manner, outcome.is_ok());
    outcome.and(printed)
}

/// Fails if a service that the `steps` have changed runs with the files from before the rollback. Only its node knows that,
/// because it merges the files when the task starts.
async fn check_sent_folders(
    client: &mut Client,
    stack: &str,
    steps: &[RolloutStep],
) -> Result<(), Error> {
    let is_changed = |name: &str| steps.iter().any(|step| is_change(step) && step.name == name);
    let mut services = objects::services(client, stack).await?;
    services.retain(|deployed| is_changed(service::name(deployed)));

    for started in
        objects::tasks(client, &services).await?.iter().filter(|one| task::is_wanted(one))
    {
        if let Some(remark) = started.status.as_ref().and_then(|status| find_contested(&status.err))
        {
            return Err(Error::Failed(format!(
                "{} was rolled back, but {remark}: check out the earlier \
                 version and run `swarmctl up`, which names the choices for those files",
                task::service_name(started)
            )));
        }
    }
    Ok(())
}

/// Describes what a step of a rollback does to its service: the change from the `running` spec back to the spec
/// that the restored revision has `deployed`. A step that writes nothing keeps the service.
fn rollback_change(step: &RolloutStep, differences: &[ServiceDifference]) -> ObjectChange {
    let difference = differences.iter().find(|ServiceDifference { deployed, running }| {
        deployed.iter().chain(running).any(|spec| spec.name() == step.name)
    });

    match difference {
        Some(ServiceDifference { deployed, running }) if is_change(step) => {
            ObjectChange::of_service(running.as_ref(), deployed.as_ref())
        }
        Some(_) | None => ObjectChange::new(ChangeAction::Keep, "service", &step.name),
    }
}
