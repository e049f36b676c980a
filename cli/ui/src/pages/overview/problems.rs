//! The list of what needs attention.

use maud::{Html, html};
use protocol::swarm::{Problem, ProblemSubject, problem_subject::Kind};
use swarm_client::attention::{self, needs_attention};

use crate::{
    feeds::KnownProblems,
    health::{Health, Severity},
    widgets::{badge, card, link, more, node_link, short},
};

const SHOWN_MAX: usize = 20;

/// Renders the problems and the advice. An empty list is shown as good news only if a leader has confirmed it.
pub(super) fn render(KnownProblems { list, is_confirmed }: KnownProblems) -> Html {
    let (problems, advice): (Vec<_>, Vec<_>) = list.problems.into_iter().partition(needs_attention);

    html! {
        @if !problems.is_empty() {
            (card("Needs attention", entries(&problems)))
        } @else if is_confirmed {
            p.card #fine { (Health(Severity::Good, "healthy")) " Nothing needs attention." }
        }
        @if !advice.is_empty() { (card("Advice", entries(&advice))) }
    }
}

/// Renders the worst problems, in the order of their objects. The severity of a crashing service keeps changing, and must
/// not move its entry.
fn entries(problems: &[Problem]) -> Html {
    let mut shown = Vec::from_iter(problems.iter().take(SHOWN_MAX));
    shown.sort_by_key(|problem| {
        (problem.subject.as_ref().map(|subject| (subject.kind, &subject.name)), problem.cause)
    });

    html! {
        ul.problems { @for problem in shown { (entry(problem)) } }
        (more(problems.len(), SHOWN_MAX))
    }
}

fn entry(problem: &Problem) -> Html {
    let severity = attention::health_of(problem.severity());
    let effects = attention::effects_text(problem);

    html! {
        li {
            div { (badge(severity, &problem.condition)) }
            div {
                @if let Some(subject) = &problem.subject { (object(subject)) }
                div.muted { (short(attention::detailed_reason(problem))) }
                @if !effects.is_empty() { div.muted { "Affects " (short(&effects)) } }
                div.muted { "What to do: " (problem.remedy) }
            }
        }
    }
}

/// Renders the object that has a problem, with a link to its page.
fn object(subject: &ProblemSubject) -> Html {
    let ProblemSubject { id, name, .. } = subject;

    match subject.kind() {
        Kind::Cluster => html! { "The cluster" },
        Kind::Manager => html! { "Manager " (node_link(id, name)) },
        Kind::Node => html! { "Node " (node_link(id, name)) },
        Kind::Service => html! { "Service " (link("services", name)) },
        Kind::Project => html! { "Stack " (link("stacks", name)) },
        Kind::Network => html! { "Network " a href="/networks" { (name) } },
        Kind::Host => html! { "Host " a href="/routes" { (short(name)) } },
    }
}

#[cfg(test)]
mod tests {
    use protocol::swarm::problem;

    use super::*;

    fn problem_of(name: &str, severity: problem::Severity) -> Problem {
        let kind = Kind::Service.into();
        let subject = Some(ProblemSubject { kind, name: name.into(), ..Default::default() });
        Problem { subject, severity: severity.into(), ..Default::default() }
    }

    #[test]
    fn problem_that_gets_worse_keeps_its_place() {
        let worst_first = [
            problem_of("worker", problem::Severity::Bad),
            problem_of("api", problem::Severity::Warning),
        ];

        let html = entries(&worst_first).into_string();

        assert!(html.find(">api<").unwrap() < html.find(">worker<").unwrap(), "{html}");
    }
}
