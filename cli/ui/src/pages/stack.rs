//! The services and the revisions of a stack.

use maud::{Html, html};
use protocol::{
    operator::OperatorRole,
    swarm::{Stack, StackRevision, stack_revision::State},
};
use swarm_client::Error;

use super::answered;
use crate::{
    health::{Health, Severity},
    visit::{Content, Visit},
    widgets::{ROWS_MAX, age, card, empty, path, service_table, short, table, topology},
};

/// Renders the page of a stack, which exists for as long as it has a service.
pub(crate) async fn render(visit: Visit) -> Result<Content, Error> {
    let summary = &visit.cluster.summary;
    let services =
        Vec::from_iter(summary.services.iter().filter(|service| service.stack == visit.name));
    if services.is_empty() {
        return Err(visit.not_found("stack"));
    }
    let (services, pager) = visit.query.paged(&services, ROWS_MAX);

    let (stack, verdicts) =
        tokio::join!(visit.feeds.stack(&visit.name), visit.feeds.verdicts(&visit.cluster));
    let revisions = answered(&stack, |stack| revisions(&visit, stack));

    let title = format!("Stack {}", visit.name);
    let body = html! {
        h1 { (title) }
        (card("Services", service_table(services, &verdicts)))
        (card("Connections", topology(services, &summary.networks, &verdicts)))
        (pager)
        (card("Revisions", revisions))
    };
    Ok(Content { title, body })
}

/// Lists the revisions of a stack. A deployer can restore all but the newest.
fn revisions(visit: &Visit, stack: &Stack) -> Html {
    if stack.revisions.is_empty() {
        return empty("None. Only deployments by swarmctl have revisions.");
    }

    let page = path("stacks", &stack.name);
    let is_deployer = visit.has_role(OperatorRole::Deployer);
    let rows = html! {
        @for (position, revision) in stack.revisions.iter().enumerate() {
            @let is_newest = position == 0;
            tr {
                (revision_cells(revision))
                td {
                    @if is_deployer && !is_newest {
                        a.button href={ (page) "/restore?to=" (revision.number) } { "Restore" }
                    }
                }
            }
        }
    };
    table(&["Revision", "State", "Created", "Author", "Source", "Detail", "Action"], rows)
}

/// Renders the cells that say who has made a revision, and what became of it.
fn revision_cells(revision: &StackRevision) -> Html {
    let health = match revision.state() {
        State::RollingOut => Health(Severity::Busy, "rolling out"),
        State::Completed => Health(Severity::Good, "completed"),
        State::Failed => Health(Severity::Bad, "failed"),
        State::Superseded => Health(Severity::Off, "superseded"),
        State::Adopted => Health(Severity::Off, "adopted"),
    };
    let is_rollback = revision.restores != 0;

    html! {
        th scope="row" { (revision.number) }
        td { (health) }
        td { (age(revision.created_at)) }
        td { @if let Some(author) = &revision.author { (short(&author.name)) } }
        td.text { (short(&revision.commit)) div.muted { (short(&revision.images.join(", "))) } }
        td.text {
            @if is_rollback { "Restores revision " (revision.restores) ". " }
            (short(&revision.message))
        }
    }
}
