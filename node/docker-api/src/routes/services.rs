//! `/services`.

use std::collections::BTreeMap;

use axum::response::Response;
use http::StatusCode;
use logins::registry_of;
use protocol::random::os_random;
use protocol::{
    id::Id,
    release::ClientProgram,
    settings,
    wire::{
        ContainerSpec, CreateServiceRequest, GetServiceRequest, ListNodesRequest,
        ListServiceStatusesRequest, ListServiceStatusesResponse, ListServicesRequest, Node,
        RemoveServiceRequest, Service, ServiceSpec, UpdateServiceRequest,
        container_spec::PullOptions, list_services_request, task_spec::Runtime,
        update_service_request::Rollback,
    },
    writers::{enforce_singleton, enforce_stop_first},
};
use serde_json::json;
use swarm_client::{
    object::mode::{self, AUTOSCALED},
    spec_warnings,
};

use super::{check_is_create, networks, tasks::runtimes};
use crate::{
    call::{Call, JsonBody},
    cluster::ControlApi,
    error::{Error, Result},
    json::{CountedService, updated_service},
    response,
};

/// The length of the random part in the name of a service that was given none.
const NAME_SUFFIX_BYTES: usize = 10;

pub(super) async fn list(call: Call) -> Result<Response> {
    let filters = call.filters()?.only(&["id", "label", "mode", "name", "runtime"])?;
    if let Some(mode) =
        filters.get("mode").iter().find(|mode| !mode::NAMES.contains(&mode.as_str()))
    {
        return Err(Error::invalid(format!("invalid mode filter: '{mode}'")));
    }
    let has_status = call.strict_flag("status")?;
    let wanted = Some(list_services_request::Filters {
        names: Vec::new(),
        name_prefixes: filters.get("name"),
        id_prefixes: filters.get("id"),
        labels: filters.labels("label"),
        runtimes: runtimes(&filters),
    });
    let control = call.control().await?;
    let services = control.list::<Service>(ListServicesRequest { filters: wanted }).await?;
    let mut statuses = BTreeMap::new();
    if has_status {
        let request = ListServiceStatusesRequest { services: services.ids() };
        let answer: ListServiceStatusesResponse =
            control.call("ListServiceStatuses", request).await?;
        for status in answer.statuses {
            statuses.insert(status.service_id.clone(), status.without_lost());
        }
    }
    let services =
        services.filter(move |it| filters.accepts("mode", |name| name == mode::name(it)));
    Ok(response::list(services.map(move |service| {
        let status = statuses.remove(&service.id);
        CountedService(service, status)
    })))
}

pub(super) async fn inspect(call: Call) -> Result<Response> {
    let insert_defaults = call.strict_flag("insertDefaults")?;
    let control = call.control().await?;
    let mut service = control.find::<Service>(&call.id).await?;
    if insert_defaults {
        let request = GetServiceRequest { service_id: service.id, insert_defaults };
        service = control.one("Get", request).await?;
    }
    Ok(response::object(service))
}

/// Replaces the names of networks by their IDs. Those of the task win over those of the service.
#[expect(deprecated, reason = "the networks of old clients")]
async fn resolve_networks(call: &Call, control: &ControlApi, spec: &mut ServiceSpec) -> Result<()> {
    let of_task = spec.task.as_mut().map(|task| &mut task.networks).filter(|it| !it.is_empty());
    for network in of_task.unwrap_or(&mut spec.networks) {
        network.target = networks::id_for_service(call, control, &network.target).await?;
    }
    Ok(())
}

/// Gives a spec the credentials of the request, or else those of `earlier` if they are for its registry.
fn set_credentials(call: &Call, spec: &mut ServiceSpec, earlier: Option<&ServiceSpec>) {
    let runtime = spec.task.as_mut().and_then(|task| task.runtime.as_mut());
    let Some(Runtime::Container(ContainerSpec { image, pull_options, .. })) = runtime else {
        return;
    };
    let earlier = earlier.and_then(|spec| spec.container());
    let earlier = earlier.filter(|earlier| registry_of(&earlier.image) == registry_of(image));
    *pull_options = match call.registry_auth() {
        registry_auth if registry_auth.is_empty() => earlier.and_then(|it| it.pull_options.clone()),
        registry_auth => Some(PullOptions { registry_auth }),
    };
}

/// Changes a spec as the leader does to keep a second writer from its data, and returns the notices about that.
async fn keep_one_writer(
    control: &ControlApi,
    before: &ServiceSpec,
    spec: &mut ServiceSpec,
) -> Result<Vec<String>> {
    let mut notices = Vec::new();
    if !spec.has_start_first_order() && spec.unguarded_network_volume().is_none() {
        return Ok(notices);
    }

    let has_docker_manager = control
        .list::<Node>(ListNodesRequest::default())
        .await?
        .any(|node| node.is_docker_manager());
    let cluster = control.cluster().await?.spec.unwrap_or_default();

    if !has_docker_manager {
        notices.extend(enforce_singleton(Some(before), spec).map(|notice| notice.to_string()));
    }
    let is_required = cluster.is_required_by_default(|| has_docker_manager);
    notices.extend(
        enforce_stop_first(Some(before), spec, is_required).map(|notice| notice.to_string()),
    );
    Ok(notices)
}

/// Returns the warnings for the answer to a client that changes a service from `before` to `after`: about new
/// problems of the spec, an ignored number of replicas, and settings that a manager would drop.
async fn warnings(control: &ControlApi, before: &ServiceSpec, after: &ServiceSpec) -> Vec<String> {
    let mut as_stored = after.clone();
    let notices = keep_one_writer(control, before, &mut as_stored).await.unwrap_or_default();

    let mut warnings = spec_warnings::new_warnings(before, &as_stored);
    warnings.extend(notices.iter().map(|notice| format!("service {}: {notice}", after.name())));

    // A new number of replicas is ignored for an autoscaled service. That is only a warning, because
    // `docker service scale` sends the same request as `docker stack deploy`, which must not fail.
    let scales_autoscaled_service = after.is_autoscaled() && before.mode != after.mode;
    if scales_autoscaled_service && let Some(kept) = before.replicas() {
        warnings.push(format!(
            "the number in the request does not replace the present {kept}, because {AUTOSCALED}"
        ));
    }

    // A Docker manager would drop the settings that it does not know.
    let list_managers = async |request| control.list::<Node>(request).await.map(Vec::from_iter);
    let lost_setting =
        spec_warnings::lost_setting(settings::SERVICE, before, &[after], list_managers).await;
    warnings.extend(lost_setting.unwrap_or_default());
    warnings
}

pub(super) async fn create(call: Call, body: JsonBody) -> Result<Response> {
    check_is_create(&call)?;
    let mut spec: ServiceSpec = body.read()?;
    let name = &mut spec.annotations.get_or_insert_default().name;
    if name.is_empty() {
        *name = format!("service-{:.NAME_SUFFIX_BYTES$}", Id::random(&mut os_random()).as_str());
    }

    let control = call.control().await?;
    resolve_networks(&call, &control, &mut spec).await?;
    set_credentials(&call, &mut spec, None);
    // Labels become settings here, because a Docker leader would ignore them.
    settings::resolve(None, &mut spec, ClientProgram::Other).map_err(Error::invalid)?;
    let warnings = warnings(&control, &ServiceSpec::default(), &spec).await;

    let service: Service = control.one("Create", CreateServiceRequest { spec: Some(spec) }).await?;
    let mut answer = json!({ "ID": service.id });
    if !warnings.is_empty() {
        answer["Warnings"] = json!(warnings);
    }
    Ok(response::value(StatusCode::CREATED, &answer))
}

pub(super) async fn update(call: Call, body: JsonBody) -> Result<Response> {
    let (mut sent, service_version): (ServiceSpec, _) =
        (body.read()?, call.object_version("service")?);
    let control = call.control().await?;
    let Service { id: service_id, spec, previous_spec, .. } = control.find(&call.id).await?;
    let stored = spec.unwrap_or_default();
    let credentials = match call.text("registryAuthFrom") {
        "" | "spec" => Some(&stored),
        "previous-spec" => previous_spec.as_ref(),
        other => {
            return Err(Error::invalid(format!("unsupported registryAuthFrom value: {other}")));
        }
    };

    let (spec, rollback) = match call.text("rollback") {
        "" | "none" => {
            resolve_networks(&call, &control, &mut sent).await?;
            let mut spec = updated_service(&stored, sent);
            set_credentials(&call, &mut spec, credentials);
            settings::resolve(Some(&stored), &mut spec, ClientProgram::Other)
                .map_err(Error::invalid)?;
            (spec, Rollback::None)
        }
        "previous" => (stored.clone(), Rollback::Previous),
        other => return Err(Error::invalid(format!("unrecognized rollback option {other}"))),
    };

    let warnings = warnings(&control, &stored, &spec).await;
    let (spec, rollback) = (Some(spec), rollback.into());
    let request = UpdateServiceRequest { service_id, service_version, spec, rollback };
    control.write("UpdateService", request).await?;

    // Docker answers with null in place of an empty list.
    let warnings = if warnings.is_empty() { None } else { Some(warnings) };
    Ok(response::value(StatusCode::OK, &json!({ "Warnings": warnings })))
}

pub(super) async fn remove(call: Call) -> Result<()> {
    let control = call.control().await?;
    let service_id = control.id_of::<Service>(&call.id).await?;
    control.write("RemoveService", RemoveServiceRequest { service_id }).await
}
