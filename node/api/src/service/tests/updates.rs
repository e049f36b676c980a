//! The updates of services, over a socket.

use actors_state::store::View;
use protocol::{
    objects::Task,
    swarm::{HistoryRequest, PauseRequest, ResumeRequest, updates_client::UpdatesClient},
    wire::{
        CreateServiceRequest, EndpointSpec, GetServiceRequest, ListServicesRequest, Service,
        ServiceSpec, UpdateServiceRequest, WatchRequest, object::Object,
        update_status::UpdateState, watch_client::WatchClient, watch_request::WatchEntry,
    },
};
use tonic::Code;

use super::{World, calls::spec, check, run};

/// A service that was updated once, as the response of the update shows it.
async fn updated(world: &World) -> Service {
    let mut control = world.control();
    let request = CreateServiceRequest { spec: Some(spec("web")) };
    let created = control.create_service(request).await.expect("created").into_inner();
    let created = created.service.expect("a service");
    let request = UpdateServiceRequest {
        service_id: created.id,
        service_version: created.meta.and_then(|meta| meta.version),
        spec: Some(ServiceSpec { endpoint: Some(EndpointSpec::default()), ..spec("web") }),
        ..UpdateServiceRequest::default()
    };
    let updated = control.update_service(request).await.expect("updated").into_inner();
    updated.service.expect("a service")
}

#[test]
fn only_the_history_call_returns_earlier_specs() {
    run(&View::default(), async |world| {
        let mut watch = WatchClient::new(world.channel.clone());
        let entry = WatchEntry { kind: "service".to_owned(), action: 7, ..WatchEntry::default() };
        let request = WatchRequest {
            entries: vec![entry],
            include_old_object: true,
            ..WatchRequest::default()
        };
        let mut changes = watch.watch(request).await.expect("it begins").into_inner();
        let service = updated(world).await;
        let mut updates = UpdatesClient::new(world.channel.clone());
        let request = HistoryRequest { service_id: service.id.clone() };
        let history = updates.history(request).await.expect("answered").into_inner().specs;
        assert_eq!(history.len(), 1);
        assert_eq!((&history[0].spec, history[0].version), (&Some(spec("web")), 0));

        let mut control = world.control();
        let request = GetServiceRequest { service_id: service.id.clone(), insert_defaults: true };
        let found = control.get_service(request).await.expect("found").into_inner().service;
        let listed = control.list_services(ListServicesRequest::default()).await.expect("listed");
        let mut shown: Vec<_> = listed.into_inner().services;
        shown.extend(found.into_iter().chain([service]));
        // The first message has no changes, then follow the creation and the update.
        for _ in 0..3 {
            let message = changes.message().await.expect("no error").expect("a message");
            let events = message.events.into_iter();
            let objects = events.flat_map(|event| [event.object, event.old_object]).flatten();
            shown.extend(objects.filter_map(|object| {
                let Some(Object::Service(service)) = object.object else { return None };
                Some(service)
            }));
        }
        assert_eq!(shown.len(), 6, "an update has the old object, too");
        assert!(shown.iter().all(|service| service.history.is_none()));
    });
}

#[test]
fn update_is_paused_and_resumed() {
    run(&View::default(), async |world| {
        let service_id = updated(world).await.id;
        let state = || {
            let view = world.store.view();
            let service = view.service(&service_id.as_str().into()).expect("it exists");
            service.update_status.as_ref().map(|status| status.state())
        };
        let mut updates = UpdatesClient::new(world.channel.clone());
        let request = PauseRequest { service_id: service_id.clone() };
        let text = format!("service {service_id} is not being updated");
        check(updates.pause(request.clone()).await, Code::FailedPrecondition, &text);
        let service = service_id.as_str().into();
        let outdated = Task { id: "t1".into(), service_id: service, ..Task::default() };
        world.store.transact(|tx| tx.create(outdated)).await.expect("it is new");
        updates.pause(request).await.expect("paused");
        assert_eq!(state(), Some(UpdateState::Paused));
        let request = ResumeRequest { service_id: service_id.clone() };
        updates.resume(request.clone()).await.expect("resumed");
        assert_eq!(state(), Some(UpdateState::Updating));
        let text = format!("the update of service {service_id} is not paused");
        check(updates.resume(request).await, Code::FailedPrecondition, &text);
        let unnamed = updates.pause(PauseRequest::default()).await;
        check(unnamed, Code::InvalidArgument, "invalid argument");
    });
}
