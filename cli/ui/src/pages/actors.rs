//! The raft group, and the supervision tree of the manager that the dashboard is connected to.

use std::time::Duration;

use maud::{Html, html};
use protocol::swarm::{Actor, ListActorsRequest, actor::State};
use swarm_client::Error;

use crate::{
    feeds::{ClusterState, in_time},
    health::{Health, Severity},
    visit::{Content, Visit},
    widgets::{card, node_link, short, table},
};

const ACTORS_MAX: usize = 150;

pub(crate) async fn render(visit: Visit) -> Result<Content, Error> {
    let listed = in_time(visit.client()?.diagnostics.list_actors(ListActorsRequest {})).await?;
    let mut actors = listed.into_inner().actors;
    // A node can have thousands of tasks.
    actors.sort_by_cached_key(|actor| {
        (actor.path.starts_with("agent/task/"), split(actor).0.to_owned())
    });
    let (actors, pager) = visit.query.paged(&actors, ACTORS_MAX);
    let rows = html! {
        @for tree in actors.chunk_by(|left, right| split(left).0 == split(right).0) {
            tr.tree { th colspan="7" { (split(&tree[0]).0.replace('/', " / ")) } }
            @for actor in tree { (row(actor)) }
        }
    };
    let headings =
        ["Actor", "State", "Mailbox", "Messages", "Longest poll", "Restarts", "Last failure"];
    let local = visit.cluster.members().iter().find(|member| member.is_local);
    let body = html! {
        h1 { "Actors of " (local.map_or("this manager", |it| visit.cluster.node_name(&it.node_id))) }
        (card("Raft group", raft_group(&visit.cluster)))
        (card("Supervision tree", html! { (table(&headings, rows)) (pager) }))
    };
    Ok(Content { title: "Actors".to_owned(), body })
}

/// The tree of an actor, and its name there.
fn split(actor: &Actor) -> (&str, &str) {
    let of_task = actor.path.strip_prefix("agent/task/").map(|name| ("agent/task", name));
    of_task.or(actor.path.rsplit_once('/')).unwrap_or(("", &actor.path))
}

fn row(actor: &Actor) -> Html {
    let health = match actor.state() {
        State::Running => Health(Severity::Good, "running"),
        State::BackingOff => Health(Severity::Bad, "restarting"),
        State::Stopped | State::Unknown => Health(Severity::Off, "stopped"),
    };
    let poll = actor.longest_poll.and_then(|it| Duration::try_from(it).ok()).unwrap_or_default();
    html! {
        tr {
            td.child { (split(actor).1) }
            td { (health) }
            td {
                label {
                    progress value=(actor.mailbox_depth) max=(actor.mailbox_capacity) {}
                    " " (actor.mailbox_depth) " of " (actor.mailbox_capacity)
                }
            }
            td { (actor.messages_handled) }
            td { (format!("{:.1} ms", poll.as_secs_f64() * 1e3)) }
            td { (actor.restarts) }
            td.text { (short(&actor.last_failure)) }
        }
    }
}

fn raft_group(cluster: &ClusterState) -> Html {
    let rows = html! {
        @for member in cluster.members() {
            tr {
                th scope="row" { (node_link(&member.node_id, cluster.node_name(&member.node_id))) }
                td { @if member.is_leader { strong { "leader" } } @else if member.is_voter { "follower" } @else { "learner" } }
                td {
                    @if member.is_reachable { (Health(Severity::Good, "reachable")) }
                    @else if member.is_voter { (Health(Severity::Bad, "unreachable")) }
                    @else { (Health(Severity::Busy, "joining")) }
                }
                td { code { (member.address) } }
            }
        }
    };
    html! {
        @if let Some(raft) = &cluster.summary.raft {
            p.muted {
                "Term " (raft.term) ". Log index " (raft.last_index) ", committed " (raft.committed_index)
                ", applied " (raft.applied_index) "."
            }
        }
        (table(&["Manager", "Role", "State", "Address"], rows))
    }
}
