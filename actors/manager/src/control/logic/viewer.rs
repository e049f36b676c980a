//! Removes from the objects of a response what a task or an operator with the role `viewer` must not read.

use std::collections::BTreeMap;

use prost::bytes::Bytes;
use protocol::{
    container_option::{self, without_confidential_values},
    operator::OperatorRole,
    wire::{self, object::Object, task_spec::Runtime, volume_access_mode::AccessType},
};

/// A message that may contain confidential values.
pub trait Redact {
    /// Removes them. The names of variables and options stay.
    fn redact(&mut self);
}

/// Implements [`Redact`] for messages whose confidential values are all in the named fields.
macro_rules! redact_fields {
    ($($message:ident: $($field:ident),*;)*) => {$(
        impl Redact for wire::$message {
            #[allow(deprecated, reason = "old clients still fill such fields")]
            fn redact(&mut self) {
                $(self.$field.redact();)*
            }
        }
    )*};
}

redact_fields! {
    GetClusterResponse: cluster;
    GetConfigResponse: config;
    GetNetworkResponse: network;
    GetNodeResponse: node;
    GetSecretResponse: secret;
    GetServiceResponse: service;
    GetTaskResponse: task;
    GetVolumeResponse: volume;
    ListClustersResponse: clusters;
    ListConfigsResponse: configs;
    ListNetworksResponse: networks;
    ListNodesResponse: nodes;
    ListSecretsResponse: secrets;
    ListServiceStatusesResponse: ;
    ListServicesResponse: services;
    ListTasksResponse: tasks;
    ListVolumesResponse: volumes;
    Config: spec;
    ConfigSpec: data;
    Driver: options;
    ExternalCa: options;
    IpamOptions: driver;
    Mount: volume_options;
    Network: spec, driver_state, ipam;
    NetworkAttachment: network, driver_attachment_opts;
    NetworkAttachmentConfig: driver_attachment_opts;
    NetworkSpec: driver_config, ipam;
    Secret: spec;
    SecretSpec: data, driver;
    Service: spec, previous_spec;
    ServiceSpec: annotations, task, networks;
    Task: spec, service_annotations, log_driver, status, networks;
    TaskDefaults: log_driver;
    Volume: spec, publish_status, volume_info;
    VolumeInfo: volume_context;
    VolumePublishStatus: publish_context;
    VolumeSpec: driver, access_mode;
}

impl<T: Redact> Redact for Option<T> {
    fn redact(&mut self) {
        self.iter_mut().for_each(T::redact);
    }
}

impl<T: Redact> Redact for Vec<T> {
    fn redact(&mut self) {
        self.iter_mut().for_each(T::redact);
    }
}

impl Redact for Bytes {
    fn redact(&mut self) {
        self.clear();
    }
}

/// Options of drivers often contain passwords.
impl Redact for BTreeMap<String, String> {
    fn redact(&mut self) {
        self.values_mut().for_each(String::clear);
    }
}

impl Redact for wire::mount::VolumeOptions {
    fn redact(&mut self) {
        self.driver_config.redact();
    }
}

/// A label of a service can repeat the options of its containers.
impl Redact for wire::Annotations {
    fn redact(&mut self) {
        let label = format!("swarm.{}", container_option::SETTING);
        if let Some(options) = self.labels.get_mut(&label) {
            *options = without_confidential_values(options);
        }
    }
}

/// Cuts each `NAME=value` after its name.
fn clear_values(settings: &mut [String]) {
    for setting in settings {
        setting.truncate(setting.find('=').map_or(setting.len(), |sign| sign + 1));
    }
}

impl Redact for wire::VolumeAccessMode {
    fn redact(&mut self) {
        if let Some(AccessType::Mount(mount)) = &mut self.access_type {
            clear_values(&mut mount.mount_flags);
        }
    }
}

/// Removes the cause from the error of a task, because the cause can quote confidential values.
pub fn redact_error(error: &mut String) {
    error.truncate(protocol::reason::without_cause(error).len());
}

impl Redact for protocol::swarm::GetStackResponse {
    /// Hides the confidential values of a stack, so that its revisions show a viewer no more than its services do.
    fn redact(&mut self) {
        for service in &mut self.services {
            service.spec.redact();
        }
        for difference in &mut self.differences {
            difference.deployed.redact();
            difference.running.redact();
        }

        if let Some(data) = &mut self.data {
            data.origin = None;
            data.service_files.clear();
        }

        // The message of a revision can quote the error of a task.
        for revision in self.stack.iter_mut().flat_map(|stack| &mut stack.revisions) {
            redact_error(&mut revision.message);
        }
    }
}

impl Redact for protocol::swarm::ServiceObservation {
    fn redact(&mut self) {
        self.service.redact();
        self.tasks.redact();
    }
}

impl Redact for protocol::swarm::ExplainResponse {
    /// Cuts the errors that nodes have reported. The reasons of the scheduler stay, because they quote no values.
    fn redact(&mut self) {
        for task in &mut self.tasks {
            if task.state() > wire::TaskState::Pending {
                redact_error(&mut task.reason);
            }
            if let Some(end) = &mut task.last_end {
                redact_error(&mut end.error);
            }
        }
    }
}

impl Redact for wire::TaskStatus {
    fn redact(&mut self) {
        redact_error(&mut self.err);
    }
}

impl Redact for wire::Node {
    #[expect(deprecated, reason = "old managers still fill `attachment`")]
    fn redact(&mut self) {
        // Only the status of the certificate stays, because it shows the progress of a root
        // rotation.
        let status = self.certificate.take().and_then(|certificate| certificate.status);
        self.certificate = status.map(|mut status| {
            redact_error(&mut status.err);
            wire::Certificate { status: Some(status), ..Default::default() }
        });

        self.attachment.redact();
        self.attachments.redact();
    }
}

impl Redact for wire::TaskSpec {
    fn redact(&mut self) {
        self.log_driver.redact();
        self.networks.redact();
        match &mut self.runtime {
            Some(Runtime::Container(container)) => {
                container.pull_options = None;
                container.mounts.redact();
                clear_values(&mut container.env);
                for option in &mut container.options {
                    *option = without_confidential_values(option);
                }
            }
            Some(Runtime::Generic(generic)) => generic.payload = None,
            Some(Runtime::Attachment(_)) | None => {}
        }
    }
}

impl Redact for wire::Cluster {
    #[expect(deprecated, reason = "old clusters have hashed secrets in it")]
    fn redact(&mut self) {
        let wire::RootCa { ca_cert, root_rotation, .. } = self.root_ca.take().unwrap_or_default();
        let root_rotation =
            root_rotation.map(|next| wire::RootRotation { ca_key: Bytes::new(), ..next });
        self.root_ca = Some(wire::RootCa { ca_cert, root_rotation, ..Default::default() });
        let Some(spec) = &mut self.spec else { return };
        spec.acceptance_policy = None;
        spec.task_defaults.redact();
        spec.ca_config.iter_mut().for_each(|config| config.external_cas.redact());
    }
}

/// Only the kinds of Docker's events stay.
impl Redact for wire::WatchMessage {
    fn redact(&mut self) {
        redact_changes(self, OperatorRole::Viewer);
        let objects = self.events.iter_mut().flat_map(|it| [&mut it.object, &mut it.old_object]);
        for object in objects.flatten() {
            object.object.take_if(|it| {
                matches!(it, Object::Cluster(_) | Object::Task(_) | Object::Volume(_))
            });
        }
    }
}

/// Removes from the changes what the calls of an operator with that role do not show either.
pub fn redact_changes(message: &mut wire::WatchMessage, role: OperatorRole) {
    if role == OperatorRole::Admin {
        return;
    }
    let is_for_admins = |object: &wire::Object| {
        matches!(object.object, Some(Object::Resource(_) | Object::Extension(_)))
    };
    message.events.retain(|it| !it.object.iter().chain(&it.old_object).any(is_for_admins));
    let objects = message.events.iter_mut().flat_map(|it| [&mut it.object, &mut it.old_object]);
    for object in objects.flatten().filter_map(|object| object.object.as_mut()) {
        match object {
            Object::Cluster(cluster) => cluster.redact(),
            _ if role == OperatorRole::Deployer => {}
            Object::Service(service) => {
                service.remove_history();
                service.redact();
            }
            Object::Config(config) => config.redact(),
            Object::Node(node) => node.redact(),
            Object::Secret(secret) => secret.redact(),
            Object::Task(task) => task.redact(),
            Object::Volume(volume) => volume.redact(),
            Object::Network(network) => network.redact(),
            Object::Resource(_) | Object::Extension(_) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use prost::Message;
    use protocol::{
        swarm::{ExplainResponse, TaskEnd, TaskExplanation},
        wire::{container_spec::PullOptions, mount::VolumeOptions, watch_message::Event},
    };

    use super::*;

    const SECRET: &str = "hunter2";

    fn driver() -> wire::Driver {
        wire::Driver { name: "d".into(), options: [("o".into(), SECRET.into())].into() }
    }

    fn task_spec() -> wire::TaskSpec {
        let volume_options =
            Some(VolumeOptions { driver_config: Some(driver()), ..Default::default() });
        let container = wire::ContainerSpec {
            env: vec![format!("PASSWORD={SECRET}=="), "PLAIN".into()],
            options: vec![format!("annotation=a={SECRET}"), format!("storage-opt=a={SECRET}")],
            pull_options: Some(PullOptions { registry_auth: SECRET.into() }),
            mounts: vec![wire::Mount { volume_options, ..Default::default() }],
            ..Default::default()
        };
        let runtime = Some(Runtime::Container(container));
        wire::TaskSpec { runtime, log_driver: Some(driver()), ..Default::default() }
    }

    #[track_caller]
    fn redacted(mut message: impl Message + Redact) -> String {
        assert!(
            format!("{:?}", String::from_utf8_lossy(&message.encode_to_vec())).contains(SECRET)
        );
        message.redact();
        let text = String::from_utf8_lossy(&message.encode_to_vec()).into_owned();
        assert!(!text.contains(SECRET), "{text}");
        text
    }

    #[test]
    fn viewer_reads_no_confidential_value() {
        let err = format!("dockerexec: unhealthy container: {SECRET}");
        let status = Some(wire::TaskStatus { err, ..Default::default() });
        let task = wire::Task {
            status,
            spec: Some(task_spec()),
            log_driver: Some(driver()),
            ..Default::default()
        };
        let text = redacted(wire::ListTasksResponse { tasks: vec![task.clone()] });
        assert!(
            ["PASSWORD=", "PLAIN", "unhealthy container"].iter().all(|it| text.contains(it)),
            "{text}"
        );

        let spec = Some(wire::ServiceSpec { task: Some(task_spec()), ..Default::default() });
        let stable = Some(
            protocol::swarm::StableSpec { workload: None, spec: spec.clone(), version: 1 }.into(),
        );
        let service =
            wire::Service { previous_spec: spec.clone(), spec, stable, ..Default::default() };
        let spec = Some(wire::ConfigSpec { data: SECRET.into(), ..Default::default() });
        let config = wire::Config { spec, ..Default::default() };
        let join_tokens = Some(wire::JoinTokens { worker: SECRET.into(), manager: SECRET.into() });
        let root_ca = Some(wire::RootCa { join_tokens, ..Default::default() });
        let cluster = wire::Cluster { root_ca, ..Default::default() };
        redacted(wire::ListClustersResponse { clusters: vec![cluster.clone()] });
        let mount_flags = vec![format!("password={SECRET}")];
        let mount = wire::volume_access_mode::MountVolume { mount_flags, ..Default::default() };
        let access_mode = Some(wire::VolumeAccessMode {
            access_type: Some(AccessType::Mount(mount)),
            ..Default::default()
        });
        let spec =
            Some(wire::VolumeSpec { access_mode, driver: Some(driver()), ..Default::default() });
        redacted(wire::Volume { spec, ..Default::default() });

        let objects = [
            Object::Service(service),
            Object::Config(config),
            Object::Cluster(cluster),
            Object::Task(task),
        ];
        let events = objects.map(|object| {
            let object = Some(wire::Object { object: Some(object) });
            Event { action: 2, old_object: object.clone(), object }
        });
        let changes = wire::WatchMessage { events: events.into(), version: None };
        redacted(changes.clone());
        // Services and tasks are as a deployer wrote them, and the cluster is for admins.
        for (role, expected) in [
            (OperatorRole::Viewer, [false; 4]),
            (OperatorRole::Deployer, [true, true, false, true]),
        ] {
            let mut changes = changes.clone();
            redact_changes(&mut changes, role);
            let has_secret =
                |it: &Event| String::from_utf8_lossy(&it.encode_to_vec()).contains(SECRET);
            assert_eq!(Vec::from_iter(changes.events.iter().map(has_secret)), expected, "{role}");
        }
    }

    #[test]
    fn annotations_have_no_values_in_the_label_with_the_options() {
        let options = format!("annotation=key={SECRET};shm-size=1");
        let labels = [("swarm.container-options".into(), options)].into();
        let annotations = Some(wire::Annotations { labels, ..Default::default() });
        let task = wire::Task { service_annotations: annotations.clone(), ..Default::default() };
        let spec = wire::ServiceSpec { annotations, ..Default::default() };

        for shown in [redacted(task), redacted(spec)] {
            assert!(shown.contains("annotation=key=;shm-size=1"), "{shown}");
        }
    }

    #[test]
    fn explanation_has_no_cause_of_an_error() {
        let error = format!("cannot mount: password={SECRET}");
        let task = TaskExplanation {
            state: wire::TaskState::Rejected.into(),
            reason: error.clone(),
            last_end: Some(TaskEnd { error, ..Default::default() }),
            ..Default::default()
        };

        let shown = redacted(ExplainResponse { tasks: vec![task], ..Default::default() });

        assert!(shown.contains("cannot mount"), "{shown}");
    }

    /// Returns an attachment to a network in which every map of options has a confidential value. Each map has the
    /// single entry `key`, with the value `SECRET`.
    fn attachment_with_option(key: &str) -> wire::NetworkAttachment {
        let options = BTreeMap::from([(key.to_owned(), SECRET.to_owned())]);
        let driver = Some(wire::Driver { options: options.clone(), ..Default::default() });
        let ipam = Some(wire::IpamOptions { driver: driver.clone(), ..Default::default() });
        let spec = Some(wire::NetworkSpec {
            driver_config: driver.clone(),
            ipam: ipam.clone(),
            ..Default::default()
        });

        wire::NetworkAttachment {
            network: Some(wire::Network { spec, ipam, driver_state: driver, ..Default::default() }),
            driver_attachment_opts: options,
            ..Default::default()
        }
    }

    #[test]
    fn options_of_networks_have_no_values_wherever_they_appear() {
        let attachment = attachment_with_option("key");
        let response = wire::GetNetworkResponse { network: attachment.network.clone() };
        let task = wire::Task { networks: vec![attachment.clone()], ..Default::default() };
        let node = wire::Node { attachments: vec![attachment], ..Default::default() };

        for shown in [redacted(response), redacted(task), redacted(node)] {
            assert!(shown.contains("key") && !shown.contains(SECRET), "{shown}");
        }
    }
}
