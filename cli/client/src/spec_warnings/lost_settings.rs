//! Warns of settings that a Docker engine would drop while it leads.

use protocol::{
    settings::Setting,
    wire::{ListNodesRequest, Node, NodeRole, list_nodes_request},
};

use crate::{Client, Error, object::node};

/// Warns if a spec in `after` has one of swarmd's own settings (`table`) that `before` lacks, while a manager is
/// Docker. The warning names the first. `list_nodes` is called only if there is a new setting, so that other changes
/// cost no request.
pub async fn lost_setting<S, E, F: Future<Output = Result<Vec<Node>, E>>>(
    table: &[Setting<S>],
    before: &S,
    after: &[&S],
    list_nodes: impl FnOnce(ListNodesRequest) -> F,
) -> Result<Option<String>, E> {
    let is_new = |setting: &&Setting<S>| {
        setting.get(before).is_none() && after.iter().any(|spec| setting.get(spec).is_some())
    };
    let Some(setting) = table.iter().find(is_new) else { return Ok(None) };

    let filters =
        list_nodes_request::Filters { roles: vec![NodeRole::Manager.into()], ..Default::default() };
    let managers = list_nodes(ListNodesRequest { filters: Some(filters) }).await?;
    let Some(engine) = managers.iter().find(|node| node.is_docker_manager()) else {
        return Ok(None);
    };

    Ok(Some(format!(
        "manager {} is a Docker engine: while it leads, the setting {} has no effect and can be \
         lost",
        node::name(engine),
        setting.name
    )))
}

impl Client {
    /// Warns if a spec in `after` gains a setting that a Docker manager would drop. There is no warning if the managers
    /// cannot be listed.
    pub async fn lost_setting<S>(
        &self,
        table: &[Setting<S>],
        before: &S,
        after: &[&S],
    ) -> Option<String> {
        let list = |request| list_nodes(self, request);
        lost_setting(table, before, after, list).await.unwrap_or_default()
    }
}

async fn list_nodes(client: &Client, request: ListNodesRequest) -> Result<Vec<Node>, Error> {
    let response = client.control.clone().list_nodes(request).await?;
    Ok(response.into_inner().nodes)
}
