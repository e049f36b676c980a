//! Warns of settings that a Docker engine or an older swarmd would drop while it leads.

use protocol::{
    features,
    settings::{RELEASED_LEVEL, SERVICE_PARTS, Setting},
    wire::{ListNodesRequest, Node, NodeDescription, NodeRole, ServiceSpec, list_nodes_request},
};

use crate::{Client, Error, object::node};

/// Warns if a spec in `after` has one of swarmd's own settings (`table`) that `before` lacks, while a manager is
/// Docker or an older swarmd. Such a manager drops the settings that it does not know. The warning names the first.
/// `list_nodes` is called only if there is a new setting, so that other changes cost no request.
pub async fn lost_setting<S, E, F: Future<Output = Result<Vec<Node>, E>>>(
    table: &[Setting<S>],
    before: &S,
    after: &[&S],
    list_nodes: impl FnOnce(ListNodesRequest) -> F,
) -> Result<Option<String>, E> {
    let new_settings = Vec::from_iter(table.iter().filter(|setting| {
        setting.get(before).is_none() && after.iter().any(|spec| setting.get(spec).is_some())
    }));
    if new_settings.is_empty() {
        return Ok(None);
    }

    let filters =
        list_nodes_request::Filters { roles: vec![NodeRole::Manager.into()], ..Default::default() };
    let managers = list_nodes(ListNodesRequest { filters: Some(filters) }).await?;

    Ok(new_settings.into_iter().find_map(|setting| {
        older_manager_warning(setting, &managers)
            .or_else(|| docker_manager_warning(setting, &managers))
    }))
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
        let list = |request| list_nodes(self, request);
        lost_setting(table, before, after, list).await.unwrap_or_default()
    }
}

/// Fails if a manager would drop the options of routes, and so serve a restricted route to everyone. A leader of this
/// release refuses that itself. It also fails if there are such options and the managers cannot be listed.
pub async fn check_route_options(client: &Client, specs: &[&ServiceSpec]) -> Result<(), Error> {
    check_route_options_with(specs, |request| list_nodes(client, request)).await
}

async fn check_route_options_with<F: Future<Output = Result<Vec<Node>, Error>>>(
    specs: &[&ServiceSpec],
    list_nodes: impl FnOnce(ListNodesRequest) -> F,
) -> Result<(), Error> {
    match lost_setting(SERVICE_PARTS, &ServiceSpec::default(), specs, list_nodes).await? {
        Some(reason) => Err(Error::Failed(reason)),
        None => Ok(()),
    }
}

async fn list_nodes(client: &Client, request: ListNodesRequest) -> Result<Vec<Node>, Error> {
    let response = client.control.clone().list_nodes(request).await?;
    Ok(response.into_inner().nodes)
}

#[cfg(test)]
mod tests {
    use protocol::{
        http::{OPTIONS_FEATURE, TASK_TLS_FEATURE},
        swarm::HttpRoute,
        wire::{EngineDescription, PluginDescription},
    };

    use super::*;

    fn with_route(route: HttpRoute) -> ServiceSpec {
        ServiceSpec { http: vec![route], ..Default::default() }
    }

    fn manager_that_knows(feature: &str) -> Node {
        let engine = EngineDescription {
            labels: [("swarm.features".into(), feature.into())].into(),
            plugins: vec![PluginDescription { r#type: "Runtime".into(), name: "docker".into() }],
            ..Default::default()
        };
        let description = NodeDescription { engine: Some(engine), ..Default::default() };
        Node { description: Some(description), ..Default::default() }
    }

    #[tokio::test]
    async fn known_option_does_not_hide_an_unknown_one() {
        let spec = with_route(HttpRoute { compress: true, task_tls: true, ..Default::default() });
        let list = |_| async { Ok(vec![manager_that_knows(OPTIONS_FEATURE)]) };

        let error = check_route_options_with(&[&spec], list).await.unwrap_err();

        assert!(error.to_string().contains(TASK_TLS_FEATURE), "{error}");
    }

    #[tokio::test]
    async fn only_a_route_with_options_needs_the_list_of_managers() {
        let plain = with_route(HttpRoute::default());
        let with_option = with_route(HttpRoute { compress: true, ..Default::default() });
        let failing_list = |_| async { Err(Error::Failed("no leader".into())) };

        assert!(check_route_options_with(&[&plain], failing_list).await.is_ok());
        assert!(check_route_options_with(&[&with_option], failing_list).await.is_err());
    }
}
