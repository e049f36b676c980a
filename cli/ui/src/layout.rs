//! What all pages have: the navigation and the banner.

use maud::{DOCTYPE, Html, html};
use swarm_client::Error;

use crate::{
    feeds::ClusterState,
    text::filtered,
    visit::{Content, Visit},
    widgets::{age, short},
};

const SECTIONS: [(&str, &str); 9] = [
    ("/", "Overview"),
    ("/nodes", "Map"),
    ("/networks", "Networks"),
    ("/routes", "Routes"),
    ("/volumes", "Volumes"),
    ("/secrets", "Secrets"),
    ("/schedules", "Schedules"),
    ("/events", "Events"),
    ("/actors", "Actors"),
];

pub(crate) fn document(visit: &Visit, content: Result<Content, Error>, is_live: bool) -> String {
    let Content { title, body } = match content {
        _ if visit.cluster.read_at.is_none() => failure("The cluster has not answered."),
        content => content.unwrap_or_else(|error| failure(&error.to_string())),
    };
    let section = SECTIONS.iter().rposition(|(path, _)| visit.path.starts_with(path));
    let role = &visit.cluster.summary.operator_role;
    let page = html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                title { (title) " · swarm" }
                link rel="stylesheet" href="/style.css";
                link rel="icon" href="/icon.svg";
                @if is_live { script type="module" src="/live.js" {} }
            }
            body {
                a.skip href="#main" { "Skip to the content" }
                header.top {
                    a.brand href="/" { img src="/icon.svg" alt="" width="22" height="22"; "swarm" }
                    nav aria-label="Sections" {
                        @for (index, (path, name)) in SECTIONS.iter().enumerate() {
                            a href=(path) aria-current=[(section == Some(index)).then_some("page")] { (name) }
                        }
                    }
                    @if !role.is_empty() { span.tag { (role) } }
                    button #pause hidden { "Freeze page" }
                }
                div #banner role="alert" { (banner(&visit.cluster)) }
                main #main { (body) }
            }
        }
    };
    filtered(&page.into_string())
}

fn failure(reason: &str) -> Content {
    let body = html! {
        section.card.narrow {
            h1 { "This did not work" }
            p { (short(reason)) }
            a.button href="/" { "Go to the overview" }
        }
    };
    Content { title: "Error".to_owned(), body }
}

fn banner(cluster: &ClusterState) -> Html {
    html! {
        @if let Some(error) = &cluster.error {
            strong { "No connection to a manager. " }
            @if cluster.read_at.is_some() { "Last update: " (age(cluster.read_at)) ". " }
            "Reason: " (short(error))
        } @else if cluster.leader().is_none() {
            strong { "The cluster has no leader. " }
            "Tasks keep running, but nothing changes until more than half of the managers reach each other."
        }
    }
}
