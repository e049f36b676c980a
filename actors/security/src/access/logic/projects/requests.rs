//! Applies the table of rules to the encoded requests of a limited operator.

use std::{collections::BTreeMap, sync::LazyLock};

use actors_state::api::Error;
use logins::registry_of;
use prost::Message;
use prost_types::{
    FieldDescriptorProto,
    field_descriptor_proto::{Label, Type},
};
use protocol::{
    cluster_image,
    image::CREDENTIALS_STAND_IN,
    rpc::{self, Rpc},
    swarm::{self, SharedKind, WantedImage},
    wire::{self, Annotations, ServiceSpec, update_service_request::Rollback},
};

use super::{
    Reach,
    ownership::images_of,
    rules::{FieldRule, MethodRule, Rules},
    service::readings,
};
use crate::access::logic::{
    deployer::decode,
    schema::{EncodedField, Schema, is_map_entry, message_in},
};

const SERVICE_SPEC: &str = "docker.swarmkit.v1.ServiceSpec";

/// The number of the key in the entry of a map.
const MAP_KEY: u32 = 1;

/// Stands for a project in an error that concerns a request without one.
const SOME_PROJECT: &str = "PROJECT";

static SCHEMA: LazyLock<Schema> = LazyLock::new(Schema::of_protocol);
static RULES: LazyLock<Rules> = LazyLock::new(Rules::read);

/// Whether the later messages of a deployer's stream are checked too. In other streams, they are only data.
pub fn checks_each_message(rpc: &Rpc) -> bool {
    RULES.methods.get(rpc.path) == Some(&MethodRule::Streamed)
}

/// How close a spec is to being deployed.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// It is only in the files, and so claims no host and no port.
    Unselected,
    /// Its images are not yet those that nodes would pull.
    Planned,
    Final,
}

/// The check of one message.
pub struct RequestCheck<'r> {
    reach: &'r Reach,
    rpc: Option<&'r Rpc>,
    /// The credentials that the operator has sent for each image that it must be able to pull.
    unproven_images: BTreeMap<String, String>,
}

impl<'r> RequestCheck<'r> {
    /// Checks a message of a call. Returns the images of registries that are new to the operator's projects: nodes may have
    /// them from other projects, so the caller must still ask each registry, with only the given credentials.
    pub fn of_message(
        reach: &'r Reach,
        rpc: &'r Rpc,
        message: &[u8],
    ) -> Result<Vec<WantedImage>, Error> {
        if RULES.methods.get(rpc.path).is_none_or(|rule| *rule == MethodRule::Refused) {
            return Err(
                reach.denial("make this call, which concerns the whole cluster: ask an admin")
            );
        }

        let mut check = Self { reach, rpc: Some(rpc), unproven_images: BTreeMap::new() };
        let stage = if rpc.is_read_only { Stage::Planned } else { Stage::Final };
        check.check_message(&SCHEMA.requests[rpc.path], message, stage)?;

        Ok(check
            .unproven_images
            .into_iter()
            .map(|(name, registry_auth)| WantedImage { name, registry_auth })
            .collect())
    }

    /// Checks that the operator may give the service with a name this spec or, without a spec, remove it. The images of
    /// registries were proven when the spec arrived.
    pub fn of_write(
        reach: &'r Reach,
        service: &str,
        spec: Option<&ServiceSpec>,
    ) -> Result<(), Error> {
        reach.check_service_name(service)?;

        let mut check = Self { reach, rpc: None, unproven_images: BTreeMap::new() };
        spec.map_or(Ok(()), |spec| {
            check.check_message(SERVICE_SPEC, &spec.encode_to_vec(), Stage::Planned)
        })
    }

    /// Checks each field of the message with a full name, and then the message as a whole.
    fn check_message(&mut self, name: &str, encoded: &[u8], stage: Stage) -> Result<(), Error> {
        let descriptor = &SCHEMA.messages[name];
        let mut seen = Vec::new();
        let mut rest = encoded;

        while !rest.is_empty() {
            let field = EncodedField::take_from(&mut rest)
                .map_err(|error| Error::invalid(error.to_string()))?;
            // Services ignore the fields of a later release.
            let Some(declared) = descriptor
                .field
                .iter()
                .find(|declared| declared.number().cast_unsigned() == field.number)
            else {
                continue;
            };

            // A service would merge two values into one that was never checked.
            if declared.label() != Label::Repeated {
                if seen.contains(&field.number) {
                    return Err(Error::invalid(format!(
                        "the request has {name}.{} twice",
                        declared.name()
                    )));
                }
                seen.push(field.number);
            }

            let rule = if is_map_entry(descriptor) {
                Some(FieldRule::Plain)
            } else {
                RULES.fields.get(&format!("{name}.{}", declared.name())).copied()
            };
            self.check_field(declared, rule, field.content, stage)?;
        }
        self.check_whole(name, encoded, stage)
    }

    fn check_field(
        &mut self,
        field: &FieldDescriptorProto,
        rule: Option<FieldRule>,
        content: &[u8],
        stage: Stage,
    ) -> Result<(), Error> {
        let is_text = field.r#type() == Type::String;
        if rule == Some(FieldRule::Refused) || (is_text && rule.is_none()) {
            return Err(self
                .reach
                .denial(format!("use {} in this call: ask an admin", field.name())));
        }

        let Some(inner) = message_in(field) else {
            return rule.filter(|_| is_text).map_or(Ok(()), |rule| self.check_text(rule, content));
        };
        if let Some(rule) = rule.filter(|_| is_map_entry(&SCHEMA.messages[inner])) {
            let mut entry = content;
            while let Ok(part) = EncodedField::take_from(&mut entry) {
                if part.number == MAP_KEY {
                    self.check_text(rule, part.content)?;
                }
            }
        }

        let inner_stage = match rule {
            Some(FieldRule::Unselected) => Stage::Unselected,
            Some(FieldRule::Planned) => Stage::Planned,
            Some(_) | None => stage,
        };
        self.check_message(inner, content, inner_stage)
    }

    fn check_text(&self, rule: FieldRule, content: &[u8]) -> Result<(), Error> {
        let reach = self.reach;
        let text = &*String::from_utf8_lossy(content);
        if text.is_empty() {
            return Ok(());
        }

        match rule {
            FieldRule::Plain
            | FieldRule::Inner
            | FieldRule::Typed
            | FieldRule::Refused
            | FieldRule::Planned
            | FieldRule::Unselected => Ok(()),
            FieldRule::Project => reach.check_project(text),
            FieldRule::ServiceId => reach.check_service_id(text),
            FieldRule::ServiceName => reach.check_service_name(text),
            FieldRule::TaskId => reach.check_task_id(text),
            FieldRule::Network => reach.check_use(SharedKind::SharedNetwork, text),
            FieldRule::OwnNetwork => reach.check_change(SharedKind::SharedNetwork, text),
            FieldRule::Secret => reach.check_use(SharedKind::SharedSecret, text),
            FieldRule::OwnSecret => reach.check_change(SharedKind::SharedSecret, text),
            FieldRule::Config => reach.check_use(SharedKind::SharedConfig, text),
            FieldRule::OwnConfig => reach.check_change(SharedKind::SharedConfig, text),
            FieldRule::Payload => reach.check_visible_payload(text),
            FieldRule::Volume => reach.check_volume(SOME_PROJECT, text),
            FieldRule::OwnVolume => reach.check_own_volume(text),
            FieldRule::Image => reach.check_stored_image(text),
        }
    }

    /// Checks the fields with the rule `typed`.
    fn check_whole(&mut self, name: &str, encoded: &[u8], stage: Stage) -> Result<(), Error> {
        let reach = self.reach;
        let check_annotations = |kind, annotations: Option<Annotations>| {
            reach.check_annotations(kind, &annotations.unwrap_or_default())
        };

        match name {
            SERVICE_SPEC => self.check_spec(&decode(encoded)?, stage),
            "docker.swarmkit.v1.NetworkSpec" => check_annotations(
                SharedKind::SharedNetwork,
                decode::<wire::NetworkSpec>(encoded)?.annotations,
            ),
            "docker.swarmkit.v1.SecretSpec" => check_annotations(
                SharedKind::SharedSecret,
                decode::<wire::SecretSpec>(encoded)?.annotations,
            ),
            "docker.swarmkit.v1.ConfigSpec" => check_annotations(
                SharedKind::SharedConfig,
                decode::<wire::ConfigSpec>(encoded)?.annotations,
            ),
            "docker.swarmkit.v1.UpdateServiceRequest" => self.check_rollback(&decode(encoded)?),
            "swarm.v1.StartRunRequest" => self.check_run(&decode(encoded)?),
            "swarm.v1.KeptLogSelector" => self.check_kept_logs(&decode(encoded)?),
            "swarm.v1.StoredImage" => reach.check_push(&decode(encoded)?),
            "swarm.v1.ImageRequest" => {
                self.check_image_request(&decode::<swarm::ImageRequest>(encoded)?.image)
            }
            "swarm.v1.WantedImage" => {
                let WantedImage { name, registry_auth } = decode(encoded)?;
                self.check_pulled_image(&name, &registry_auth)
            }
            // The answer says what the nodes have of the image.
            "swarm.v1.LocateImageRequest" => self.check_spec(
                &decode::<swarm::LocateImageRequest>(encoded)?.spec.unwrap_or_default(),
                Stage::Final,
            ),
            "swarm.v1.IntendedCall" => self.check_intended_call(&decode(encoded)?),
            _ => Ok(()),
        }
    }

    fn check_spec(&mut self, spec: &ServiceSpec, stage: Stage) -> Result<(), Error> {
        if stage == Stage::Unselected {
            return self.reach.check_unselected_service(spec);
        }

        self.reach.check_service(spec)?;
        if stage == Stage::Planned {
            return Ok(());
        }

        for container in readings(spec).iter().filter_map(ServiceSpec::container) {
            let sent = container.pull_options.clone().unwrap_or_default().registry_auth;
            for image in images_of(container) {
                // The credentials must not go to another registry.
                let is_same_registry = registry_of(image) == registry_of(&container.image);
                self.check_pulled_image(image, if is_same_registry { &sent } else { "" })?;
            }
        }
        Ok(())
    }

    fn check_pulled_image(&mut self, image: &str, credentials: &str) -> Result<(), Error> {
        if image.starts_with(cluster_image::PREFIX) {
            return self.reach.check_stored_image(image);
        }

        if !self.reach.may_use_repository(image) {
            let own_credentials =
                if credentials == CREDENTIALS_STAND_IN { "" } else { credentials };
            self.unproven_images
                .entry(image.to_owned())
                .or_insert_with(|| own_credentials.to_owned());
        }
        Ok(())
    }

    /// Another project may have taken a host or a port of the previous spec.
    fn check_rollback(&self, request: &wire::UpdateServiceRequest) -> Result<(), Error> {
        let service = self.reach.view.service(&request.service_id.as_str().into());
        let previous = service.and_then(|service| service.previous_spec.as_ref());

        previous
            .filter(|_| request.rollback() == Rollback::Previous)
            .map_or(Ok(()), |spec| self.reach.check_service(spec))
    }

    fn check_run(&mut self, request: &swarm::StartRunRequest) -> Result<(), Error> {
        let source = self.reach.view.service(&request.service_id.as_str().into());
        let Some(source) = source.filter(|_| request.is_one_off()) else { return Ok(()) };
        self.reach.check_job(&request.job_spec(source), source)?;

        // The job keeps the credentials of its source, which are not the operator's own.
        if request.image.is_empty() { Ok(()) } else { self.check_pulled_image(&request.image, "") }
    }

    /// Without a project, nodes select by the names of services alone, which another project may have had.
    fn check_kept_logs(&self, selector: &swarm::KeptLogSelector) -> Result<(), Error> {
        if selector.project.is_empty() {
            return Err(self.reach.denial("read kept logs across projects, or those of a removed service: use `swarmctl -p PROJECT logs`"));
        }

        self.reach.check_project(&selector.project)
    }

    fn check_image_request(&self, image: &str) -> Result<(), Error> {
        if self.rpc.is_some_and(|rpc| !rpc.is_read_only) {
            return self.reach.check_image_removal(image);
        }

        if image.is_empty() { Ok(()) } else { self.reach.check_stored_image(image) }
    }

    /// The images of an intended call are proven when that call is made.
    fn check_intended_call(&self, call: &swarm::IntendedCall) -> Result<(), Error> {
        match rpc::find(&call.path) {
            Some(intended) if self.rpc.is_some_and(|own| own.path != intended.path) => {
                Self::of_message(self.reach, intended, &call.request).map(drop)
            }
            Some(_) => Err(Error::invalid("a check cannot contain checks")),
            None => Ok(()),
        }
    }
}
