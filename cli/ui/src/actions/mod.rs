//! What the dashboard can change. `plan` shows the dry run of an action, and `apply` follows its confirmation.

pub(crate) mod confirmations;
pub(crate) mod node;
pub(crate) mod service;
pub(crate) mod stack;

use std::collections::BTreeSet;

use maud::{Html, html};
use protocol::{finding::Finding, random::os_random};
use rand::RngExt;
use swarm_client::Error;
use tonic::Status;

use crate::{
    visit::Content,
    widgets::{ROWS_MAX, more},
};

/// The page of a dry run. `target` names the object by its ID, because a name can pass to another one.
fn confirmation(title: String, plan: Html, target: &str, back: &str) -> Content {
    let separator = if target.contains('?') { '&' } else { '?' };
    let target = format!("{target}{separator}confirmation={}", os_random().random::<u64>());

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

/// Returns the codes of the harms among some findings, for [`Query::accept`](crate::visit::Query::accept).
fn harm_codes(findings: &[Finding]) -> Option<String> {
    let harms = findings.iter().filter(|finding| finding.is_harm);
    let codes = BTreeSet::from_iter(harms.map(|harm| harm.code.as_str()));

    (!codes.is_empty()).then(|| Vec::from_iter(codes).join(","))
}

/// Shows the findings of a dry run that need attention, the harms first.
fn warnings_among(findings: &[Finding]) -> Html {
    let mut warnings = Vec::from_iter(findings.iter().filter(|finding| finding.is_warning()));
    warnings.sort_by_key(|finding| !finding.is_harm);

    html! {
        @if findings.iter().any(|finding| finding.is_harm) {
            p { strong { "This change does harm. If you confirm it, you accept the following." } }
        }
        @for warning in warnings.iter().take(ROWS_MAX) { p { strong { "Warning: " } (warning) } }
        (more(warnings.len(), ROWS_MAX))
    }
}
