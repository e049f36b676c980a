//! Removes from responses what a limited operator does not reach.

use std::{iter, mem, sync::Arc};

use actors_state::{api::Error, store::View};
use protocol::{
    facts::labels::NAMESPACE_LABEL,
    objects::{Kind, Node, Object},
    swarm::{
        ClusterSummary, HttpOverview, ImageList, ListLocalVolumesResponse, LocalVolume,
        NodeAnswers, Problem, ProblemList, SharedKind, backup_set, problem::Severity,
        problem_subject,
    },
    wire::{self, Annotations, object::Object as WatchedObject},
};

use super::{Reach, ownership::OwnedObject};

impl Reach {
    /// Returns a view with the cluster, its nodes, and the objects that the operator reaches. It has no typed state.
    pub fn visible_view(&self) -> View {
        let view = &self.view;
        let mut objects = Vec::from_iter(view.all(Kind::Cluster));
        objects.extend(view.nodes().map(without_attachments).map(Object::Node));

        for id in iter::successors(view.service_after(None), |id| view.service_after(Some(id))) {
            let service = view.service(&id);
            let tasks = || view.tasks_of_service(&id);
            let is_own = match service {
                Some(service) => self.owns_service(&service.spec),
                None => tasks().all(|task| self.owns_task(task)),
            };

            if is_own {
                objects.extend(service.cloned().map(Object::Service));
                objects.extend(tasks().cloned().map(Object::Task));
            }
        }

        objects.extend(
            view.networks()
                .filter(|network| self.shows_network(&network.body))
                .cloned()
                .map(Object::Network),
        );
        objects.extend(
            view.secrets()
                .filter(|secret| self.shows_secret(&secret.body))
                .cloned()
                .map(Object::Secret),
        );
        objects.extend(
            view.configs()
                .filter(|config| self.shows_config(&config.body))
                .cloned()
                .map(Object::Config),
        );
        objects.extend(
            view.volumes()
                .filter(|volume| self.may_use_volume(volume.name()))
                .cloned()
                .map(Object::Volume),
        );
        view.with_only(objects)
    }

    fn shows(&self, kind: SharedKind, annotations: Option<&Annotations>) -> bool {
        annotations
            .is_some_and(|annotations| self.may_see(&OwnedObject::labelled(kind, annotations)))
    }

    /// Every task with a route or a published port is in the ingress network.
    fn shows_network(&self, network: &wire::Network) -> bool {
        network.is_ingress()
            || self.shows(
                SharedKind::SharedNetwork,
                network.spec.as_ref().and_then(|spec| spec.annotations.as_ref()),
            )
    }

    fn shows_secret(&self, secret: &wire::Secret) -> bool {
        self.shows(
            SharedKind::SharedSecret,
            secret.spec.as_ref().and_then(|spec| spec.annotations.as_ref()),
        )
    }

    fn shows_config(&self, config: &wire::Config) -> bool {
        self.shows(
            SharedKind::SharedConfig,
            config.spec.as_ref().and_then(|spec| spec.annotations.as_ref()),
        )
    }

    pub fn narrow_events(&self, message: &mut wire::WatchMessage) {
        message.events.retain_mut(|event| {
            event.old_object.take_if(|old| !self.narrow_watched(old));
            event.object.as_mut().is_some_and(|object| self.narrow_watched(object))
        });
    }

    /// Returns whether the operator may see what remains of an object.
    fn narrow_watched(&self, watched: &mut wire::Object) -> bool {
        match &mut watched.object {
            Some(WatchedObject::Cluster(_)) => true,
            Some(WatchedObject::Node(node)) => {
                clear_attachments(node);
                true
            }
            Some(WatchedObject::Service(service)) => {
                service.spec.as_ref().is_some_and(|spec| self.owns_service(spec))
            }
            Some(WatchedObject::Task(task)) => self.owns(task.owning_project()),
            Some(WatchedObject::Network(network)) => self.shows_network(network),
            Some(WatchedObject::Secret(secret)) => self.shows_secret(secret),
            Some(WatchedObject::Config(config)) => self.shows_config(config),
            Some(WatchedObject::Volume(volume)) => {
                let annotations = volume.spec.as_ref().and_then(|spec| spec.annotations.as_ref());
                annotations.is_some_and(|annotations| self.may_use_volume(&annotations.name))
            }
            Some(WatchedObject::Resource(_) | WatchedObject::Extension(_)) | None => false,
        }
    }

    /// `of_visible_view` is the summary of [`Self::visible_view`], whose nodes count only the operator's tasks.
    pub fn narrow_summary(&self, summary: &mut ClusterSummary, of_visible_view: ClusterSummary) {
        let ClusterSummary {
            services,
            networks,
            nodes,
            backups,
            raft: _,
            operator_role: _,
            backup_due_at: _,
        } = summary;
        *nodes = of_visible_view.nodes;
        *networks = of_visible_view.networks;
        services.retain(|summarized| {
            self.view
                .service(&summarized.id.as_str().into())
                .is_some_and(|service| self.owns_service(&service.spec))
        });

        if let Some(backups) = backups {
            let is_own =
                |kind, name: &str| kind == backup_set::Kind::Project && self.has_project(name);
            backups.sets.retain(|set| is_own(set.kind(), &set.name));
            backups.unsaved_mounts.retain(|set| is_own(set.kind(), &set.name));
            backups.unsaved_projects.retain(|project| self.has_project(project));
            backups.import_obstacles.clear();
        }
    }

    /// Leaves the problems of the operator's projects. A problem of a node or of the cluster stays if one of these suffers from
    /// it, without its details, which can name other projects.
    ///
    /// Fails if none remains of a list that was cut, because the operator's projects may have some all the same.
    pub fn narrow_problems(&self, list: &mut ProblemList) -> Result<(), Error> {
        let needs_attention = |problem: &Problem| problem.severity() != Severity::Advice;
        // The list is sorted by severity, so only advice can follow advice.
        let may_lack_problems =
            list.omitted > 0 && list.problems.last().is_some_and(needs_attention);

        list.omitted = 0;
        list.problems.retain_mut(|problem| {
            problem.effects.retain(|effect| {
                effect.subject.as_ref().is_some_and(|subject| self.has_project(&subject.project))
            });
            let Some(subject) = &problem.subject else { return false };
            if self.has_project(&subject.project) {
                return true;
            }

            let is_common = [
                problem_subject::Kind::Cluster,
                problem_subject::Kind::Manager,
                problem_subject::Kind::Node,
            ]
            .contains(&subject.kind());
            let Problem { reason, full_reason, remedy, .. } = problem;
            reason.clear();
            full_reason.clear();
            "ask an admin".clone_into(remedy);
            is_common && !problem.effects.is_empty()
        });

        if may_lack_problems && !list.problems.iter().any(needs_attention) {
            let text = "the cluster has too many problems to tell whether your projects have one: ask an admin";
            return Err(Error::FailedPrecondition(text.to_owned()));
        }
        Ok(())
    }

    pub fn narrow_routes(&self, overview: &mut HttpOverview) {
        let is_own = |name: &str| {
            self.view.service_named(name).is_some_and(|service| self.owns_service(&service.spec))
        };

        overview.routes.retain(|route| is_own(&route.service));
        overview.traffic.retain(|traffic| is_own(&traffic.service));
    }

    pub fn narrow_images(&self, list: &mut ImageList) {
        list.images.retain(|image| self.may_use_image(image));
        let mut users = mem::take(&mut list.users);

        for image in &mut list.images {
            if let Some(user) = users.remove(&image.key()) {
                let shown = if self.owns_image(image) { user } else { "a service".to_owned() };
                list.users.insert(image.key(), shown);
            }
            image.projects.retain(|project| self.has_project(project));
        }
    }

    /// A volume that the store no longer knows belongs to the project in its label.
    pub fn narrow_volumes(&self, list: &mut ListLocalVolumesResponse) {
        list.movable_paths.clear();
        list.volumes.retain(|volume| {
            let is_left_by_own = || {
                self.volumes.of(&volume.name).is_none_or(|owners| owners.is_empty())
                    && self.owns(volume.labels.get(NAMESPACE_LABEL).map(String::as_str))
            };

            self.may_use_volume(&volume.name) || is_left_by_own()
        });
    }

    /// Removes the users of a shared volume that are in other projects, or outside the cluster.
    pub fn hide_foreign_users(&self, volume: &mut LocalVolume) {
        // Slots and the containers of tasks are named `SERVICE.SLOT`.
        let is_own = |name: &String| {
            let service =
                name.split('.').next().and_then(|service| self.view.service_named(service));
            service.is_none_or(|service| self.owns_service(&service.spec))
        };
        volume.users.retain(is_own);
        volume.containers.retain(is_own);
        volume.task_ids.retain(|id| self.check_task_id(id).is_ok());

        if !self.owns_volume(&volume.name) {
            volume.containers.clear();
            volume.outside_containers.clear();
            volume.last_move.clear();
        }
    }

    /// The nodes find the volumes that may belong to a project by their names.
    pub fn narrow_answers(&self, answers: &mut NodeAnswers) {
        answers.unused_volumes.retain(|volume, _| self.may_name_volume(volume));
        if let Some(found) = &mut answers.found {
            found.volumes.retain(|volume| self.may_name_volume(&volume.name));
        }
    }
}

/// A Docker engine is attached to the networks of all its tasks.
fn without_attachments(node: &Arc<Node>) -> Arc<Node> {
    let mut node = node.clone();
    if !node.rest.attachments.is_empty() {
        let mut stripped = wire::Node::from(&*node);
        clear_attachments(&mut stripped);
        node = Arc::new(stripped.into());
    }
    node
}

#[expect(deprecated, reason = "old engines use that field")]
fn clear_attachments(node: &mut wire::Node) {
    node.attachment = None;
    node.attachments.clear();
}
