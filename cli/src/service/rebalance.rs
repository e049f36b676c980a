//! `service rebalance`: moves running tasks of a service to nodes with fewer of them.

use protocol::swarm::{RebalanceRequest, RebalanceResponse};
use swarm_client::{Client, Error, resolve::NodeNames};

use crate::{
    output::{Format, json},
    text::{
        self, Page,
        table::{Layout, Table},
    },
};

/// Moves tasks, or shows which ones would move, and prints them.
pub(super) async fn rebalance(
    client: &mut Client,
    name: &str,
    dry_run: bool,
    format: Format,
) -> Result<(), Error> {
    let service_id = client.service(name).await?.id;
    let request = RebalanceRequest { service_id, dry_run };
    let answer = client.updates.rebalance(request).await;
    let answer = answer.map_err(|status| Error::of_call("moves of tasks", status))?.into_inner();
    if format == Format::Json {
        return json::print(&json::ours("RebalanceResponse", &answer));
    }
    let mut nodes = NodeNames::default();
    let ids = answer.moves.iter().flat_map(|one| [&*one.from_node_id, &*one.to_node_id]);
    nodes.request(client, ids).await;
    text::print(&page(&answer, &nodes))
}

fn page(answer: &RebalanceResponse, nodes: &NodeNames) -> Page {
    let mut page = if answer.moves.is_empty() {
        Page::of_lines(["No task moves"])
    } else {
        let mut table = Table::new(&["Slot", "From", "To"]);
        for one in &answer.moves {
            let slot = one.slot.to_string();
            table.row(&[&slot, nodes.name(&one.from_node_id), nodes.name(&one.to_node_id)]);
        }
        table.align(Layout::LIST)
    };
    if answer.left_out > 0 {
        let left_out = answer.left_out;
        page.line(format!("... and {left_out} more tasks: run the command again in a minute"));
    }
    page
}

#[cfg(test)]
mod tests {
    use protocol::swarm::TaskMove;

    use super::*;

    #[test]
    fn page_shows_moves_and_the_tasks_that_have_to_wait() {
        let one = TaskMove {
            slot: 3,
            from_node_id: "n1".to_owned(),
            to_node_id: "n2".to_owned(),
            ..TaskMove::default()
        };
        let some = RebalanceResponse { moves: vec![one], left_out: 2 };
        let none = RebalanceResponse::default();
        let nodes = NodeNames::default();
        assert_eq!(
            page(&some, &nodes),
            "Slot  From  To\n----  ----  --\n3     n1    n2\n\
             ... and 2 more tasks: run the command again in a minute\n"
        );
        assert_eq!(page(&none, &nodes), "No task moves\n");
    }
}
