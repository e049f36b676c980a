//! What the dashboard can change. `plan` shows the dry run of an action, and `apply` follows its confirmation.

pub(crate) mod node;
pub(crate) mod service;
pub(crate) mod stack;

use maud::{Markup, html};
use protocol::finding::Finding;
use swarm_client::Error;
use tonic::Status;

use crate::{
    visit::Content,
    widgets::{ROWS_MAX, more},
};

/// The page of a dry run. `target` names the object by its ID, because a name can pass to another one.
fn confirmation(title: String, plan: Markup, target: &str, back: &str) -> Content {
    let body = html! {
        section.card.narrow {
            h1 { (title) "?" }
            p.muted { "This is a dry run. Nothing has changed yet." }
            (plan)
            form.controls method="post" action=(target) {
                button.primary { "Confirm" }
                a.button href=(back) { "Cancel" }
            }
        }
    };
    Content { title, body }
}

fn unknown_action() -> Error {
    Status::not_found("There is no such action.").into()
}

/// Shows the findings of a dry run that need attention.
fn warnings_among(findings: &[Finding]) -> Markup {
    let warnings = Vec::from_iter(findings.iter().filter(|finding| finding.is_warning()));

    html! {
        @for warning in warnings.iter().take(ROWS_MAX) { p { strong { "Warning: " } (warning) } }
        (more(warnings.len(), ROWS_MAX))
    }
}
