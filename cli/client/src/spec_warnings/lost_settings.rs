//! Warns of settings that a Docker engine or an older swarmd would drop while it leads.

use protocol::{
    features,
    settings::{RELEASED_LEVEL, Setting},
    wire::{ListNodesRequest, Node, NodeDescription, NodeRole, ServiceSpec, list_nodes_request},
};

use crate::{Client, object::node};

/// Warns if a spec in `after` has one of swarmd's own settings (`table`) that `before` lacks, while a manager is
/// Docker or an older swarmd. Such a manager drops the settings that it does not know. Only the first new setting
/// is checked, and `list_nodes` is called only then, so that other changes cost no request.
pub async fn lost_setting<S, F: Future<Output = Option<Vec<Node>>>>(
    table: &[Setting<S>],
    before: &S,
    after: &[&S],
    list_nodes: impl FnOnce(ListNodesRequest) -> F,
) -> Option<String> {
    let new_setting = table.iter().find(|setting| {
        setting.get(before).is_none() && after.iter().any(|spec| setting.get(spec).is_some())
    })?;

    let filters =
        list_nodes_request::Filters { roles: vec![NodeRole::Manager.into()], ..Default::default() };
    let managers = list_nodes(ListNodesRequest { filters: Some(filters) }).await?;

    older_manager_warning(new_setting, &managers)
        .or_else(|| docker_manager_warning(new_setting, &managers))
}

/// Warns of a manager whose swarmd is older than a setting.
fn older_manager_warning<S>(setting: &Setting<S>, managers: &[Node]) -> Option<String> {
    // Nodes report the settings that they know as features. Settings up to this level are older than those reports,
    // so a manager can know such a setting without reporting it.
    if setting.level <= RELEASED_LEVEL {
        return None;
    }

    // Docker engines are left to `docker_manager_warning`, because no upgrade gives them the setting.
    let lacks_setting = |description: &NodeDescription| {
        !description.is_engine() && !features::contains(description.features(), setting.name)
    };
    let older =
        managers.iter().find(|node| node.description.as_ref().is_some_and(lacks_setting))?;
    Some(format!(
        "manager {} does not know the setting {}, and drops it: upgrade that manager",
        node::name(older),
        setting.name
    ))
}

/// Warns of a manager that is a Docker engine, which knows none of swarmd's settings.
fn docker_manager_warning<S>(setting: &Setting<S>, managers: &[Node]) -> Option<String> {
    let engine = managers
        .iter()
        .find(|node| node.description.as_ref().is_some_and(NodeDescription::is_engine))?;
    Some(format!(
        "manager {} is a Docker engine: while it leads, the setting {} has no effect and can be \
         lost",
        node::name(engine),
        setting.name
    ))
}

impl Client {
    /// Warns if a spec in `after` gains a setting that a manager would drop, because that manager is Docker or an
    /// older swarmd. There is no warning if the managers cannot be listed.
    pub async fn lost_setting<S>(
        &self,
        table: &[Setting<S>],
        before: &S,
        after: &[&S],
    ) -> Option<String> {
        let list = async |request| {
            Some(self.control.clone().list_nodes(request).await.ok()?.into_inner().nodes)
        };
        Box::pin(lost_setting(table, before, after, list)).await
    }
}

/// Fails if a manager would drop the options of routes, and so serve a restricted route to everyone. A leader of this
/// release refuses that itself.
pub async fn check_route_options(
    client: &Client,
    specs: &[&ServiceSpec],
) -> Result<(), crate::Error> {
    let parts = protocol::settings::SERVICE_PARTS;
    match client.lost_setting(parts, &ServiceSpec::default(), specs).await {
        Some(reason) => Err(crate::Error::Failed(reason)),
        None => Ok(()),
    }
}
