//! Places the tasks with local volumes, and the singletons.
//!
//! These *bound* tasks are placed one by one, because their node depends on their slot. `kind` is
//! the class of all tasks with the same requirements, and `steps` is the work that the current pass
//! of the scheduler may still do.

use std::{collections::BTreeSet, sync::Arc, time::Instant};

use actors_state::store::View;
use protocol::{
    constraint::Constraint,
    id::NodeId,
    objects::{List, Node, Task},
    reason::{Sentence, StatusReason},
    wire::{VolumeAttachment, node_spec::Availability, node_status::State},
};

use super::{
    candidates::{Candidates, EvaluationContext},
    equivalence_class::EquivalenceClass,
    filter::{Filter, first_failure, first_static_failure},
    node_set::{NodeIndex, NodeInfo, counts, is_active},
    reason::Reason,
    state::SchedulerState,
    stranded::remedies_for_node,
    strategy::is_packed,
    substitution::first_failure_on,
};
use crate::{
    bindings::{
        Claim, VolumeHome, VolumeUser, claim, copies, has_data_on, has_image_volumes,
        image_volumes, shared_constraints, unbound,
    },
    group,
    kept_container::with_waiting_container,
    singleton,
    spec::satisfies_constraints,
    succession,
};

/// A node that can run a task, and the cluster volumes that the task gets there.
pub(super) struct ChosenNode {
    pub(super) index: NodeIndex,
    pub(super) volumes: List<VolumeAttachment>,
}

/// What becomes of a task of the bound queue.
pub(super) enum BoundPlacement {
    /// The task gets this node.
    Assign(ChosenNode),
    /// The task waits, and its status gives this reason.
    Wait(Sentence),
    /// The task waits, and its status stays as it is.
    WaitSilently,
}

/// A node that has data of a task.
struct DataNode<'a> {
    id: NodeId,
    /// The volume with the data; `None` for the volumes that the image may declare.
    volume: Option<&'a str>,
}

impl<'a> DataNode<'a> {
    fn of(home: &'a VolumeHome) -> Self {
        Self { id: home.node_id.as_str().into(), volume: Some(&home.volume) }
    }
}

impl SchedulerState {
    /// Decides where a singleton or a task with local volumes runs, or why it waits.
    pub(super) fn place_bound(
        &mut self,
        task: &Task,
        kind: &Arc<EquivalenceClass>,
        now: Instant,
        steps: &mut usize,
    ) -> BoundPlacement {
        if let Some(old) = singleton::awaited(&self.view, task) {
            return BoundPlacement::Wait(singleton::waiting_for(&self.view, old).into());
        }

        let placement = self.place_by_claim(task, kind, now, steps);
        if let BoundPlacement::Assign(chosen) = &placement
            && let Some(info) = self.nodes.at(chosen.index)
            && let Some(writer) = succession::awaited(&self.view, task, &info.node.id)
        {
            return BoundPlacement::Wait(writer.to_string().into());
        }
        placement
    }

    /// Chooses the node that the local volumes of a task ask for, or says why the task waits.
    fn place_by_claim(
        &mut self,
        task: &Task,
        kind: &Arc<EquivalenceClass>,
        now: Instant,
        steps: &mut usize,
    ) -> BoundPlacement {
        let preferred = match claim(&self.view, task) {
            // The nodes are being asked for the volume, which is quick. The task gets no reason,
            // because the updater reads any reason on a pending task as "no node has room".
            Claim::Search if self.needs_searches => return BoundPlacement::WaitSilently,
            // The placement is only a preview. The nodes are never asked for it, so waiting would not end.
            Claim::Search => Vec::new(),
            Claim::Wait(reason) => return BoundPlacement::Wait(reason),
            Claim::Require(home) => return self.place_required(task, kind, &home),
            Claim::RequireAny(homes) => return self.place_on_any(kind, &homes),
            Claim::Prefer(homes) => homes,
        };

        let last_node: Option<DataNode<'_>> = self.node_of_unbound_data(task);
        for node in preferred.iter().map(DataNode::of).chain(last_node) {
            let failed = match self.try_node(kind, &node.id) {
                Ok(chosen) => return BoundPlacement::Assign(chosen),
                Err(failed) => failed,
            };

            // A larger reservation, or a task that has come during a stop, must not cost the slot its data.
            if failed == Filter::Resources && unbound::awaits_room_on(&self.view, task, &node.id) {
                let remedy = "make room there, or drain it to start with empty volumes elsewhere";
                return BoundPlacement::Wait(self.explain_unfit(&node, failed, Some(remedy)));
            }

            // The node is only preferred, so the task does not wait for a fault there to end.
            let has_data =
                |view: &View| node.volume.is_some() || has_image_volumes(view, task, &node.id);
            let waits = if failed == Filter::Engine {
                has_data(&self.view) && self.engine_waits.wait_for(&node.id, now)
            } else if failed == Filter::Release {
                // The node works, and its late upgrade must not cost the task its data.
                let is_allowed = |own: &Node| satisfies_constraints(&task.spec, own);
                has_data(&self.view) && self.view.node(&node.id).is_some_and(|own| is_allowed(own))
            } else {
                self.fits_soon(task, &node.id, failed, steps)
            };
            if waits {
                return BoundPlacement::Wait(self.explain_unfit(&node, failed, None));
            }
        }
        self.place_anywhere(task, kind, now, steps)
    }

    /// Places a task on the node with its data, or lets it wait and tells the operator what to do.
    fn place_required(
        &self,
        task: &Task,
        kind: &EquivalenceClass,
        home: &VolumeHome,
    ) -> BoundPlacement {
        let node = DataNode::of(home);
        match self.try_node(kind, &node.id) {
            Ok(chosen) => BoundPlacement::Assign(chosen),
            Err(failed) => {
                // A hook requires the volumes of its service's image, without being their user.
                let user = VolumeUser::of(&self.view, task);
                let remedies = user.map(|user| remedies_for_node(&self.view, &user, home));
                BoundPlacement::Wait(self.explain_unfit(&node, failed, remedies.as_deref()))
            }
        }
    }

    /// Places a task on the first of some nodes that can run it, or says why the first one cannot.
    fn place_on_any(&self, kind: &EquivalenceClass, homes: &[VolumeHome]) -> BoundPlacement {
        let mut reason = None;

        for node in homes.iter().map(DataNode::of) {
            match self.try_node(kind, &node.id) {
                Ok(chosen) => return BoundPlacement::Assign(chosen),
                Err(failed) => {
                    reason.get_or_insert_with(|| self.explain_unfit(&node, failed, None));
                }
            }
        }
        reason.map_or(BoundPlacement::WaitSilently, BoundPlacement::Wait)
    }

    /// Returns the node on which the task's slot last ran, if the task reuses its container, or the volumes that its
    /// image declares with `VOLUME`. This serves the slots that are not bound to such volumes: those of
    /// several replicas, and those on nodes that do not report them.
    fn node_of_unbound_data(&self, task: &Task) -> Option<DataNode<'static>> {
        let last = if image_volumes::may_inherit(&self.view, task) {
            let in_slot = self.view.tasks_in_slot(&task.service_id, task.slot);
            let have_run = in_slot.filter(|earlier| earlier.running_since != 0);
            have_run.max_by_key(|earlier| earlier.created_index).map(Arc::as_ref)
        } else {
            Some(with_waiting_container(&self.view, task)?)
        };
        let id = match last {
            Some(last) => last.node_id.clone(),
            // `stop` and `down` delete the tasks.
            None => unbound::slot_node(&self.view, task)?,
        };

        // The slot is being moved off that node on purpose.
        if last.is_some_and(|last| last.must_move) || self.nodes_avoided_by(task).contains(&id) {
            return None;
        }
        Some(DataNode { id, volume: None })
    }

    /// Whether a replacement task may be assigned to the node of its predecessor, to pull its image there
    /// while the predecessor still runs. That shortcut bypasses `place_bound`, so the rules for singletons
    /// and local volumes are checked here.
    pub(super) fn may_substitute(&self, task: &Task, node: &NodeId) -> bool {
        singleton::awaited(&self.view, task).is_none()
            && claim(&self.view, task).admits(node)
            && succession::awaited(&self.view, task, node).is_none()
    }

    /// Checks whether one given node can run a task of the class, and chooses the task's cluster volumes
    /// there. The error is the first filter that fails; a removed node counts as not ready.
    fn try_node(&self, kind: &EquivalenceClass, node_id: &NodeId) -> Result<ChosenNode, Filter> {
        let index = self.nodes.index_of(node_id).ok_or(Filter::Ready)?;
        let info = self.nodes.at(index).ok_or(Filter::Ready)?;

        let side = self.nodes.side(kind, &self.view);
        let static_failure = first_static_failure(kind, &info.node, &side);
        if let Some(filter) = static_failure.or_else(|| first_failure(kind, info, None)) {
            return Err(filter);
        }

        match self.volumes.choose(&kind.requirements.mounts, &info.node) {
            Ok(volumes) => Ok(ChosenNode { index, volumes: volumes.into() }),
            Err(_) => Err(Filter::Volumes),
        }
    }

    /// Whether a task should wait for a node that has failed a filter: the node is only
    /// reconnecting, or has room once its leaving tasks have ended.
    fn fits_soon(&self, task: &Task, node_id: &NodeId, failed: Filter, steps: &mut usize) -> bool {
        let Some(node) = self.view.node(node_id) else { return false };
        if failed == Filter::Ready {
            return is_in_service(node);
        }

        let occupants = || self.view.tasks_on_node(node_id).filter(|other| counts(other));
        *steps = steps.saturating_sub(occupants().count());

        let is_leaving = |other: &Task| {
            let is_predecessor = other.service_id == task.service_id && other.slot == task.slot;
            is_predecessor || !is_active(other)
        };
        // `first_on` below does not check cluster volumes. If the task lacks a cluster volume,
        // waiting helps only if a leaving task holds cluster volumes.
        let may_free_what_lacks =
            |other: &Task| failed != Filter::Volumes || !other.volumes.is_empty();

        occupants().any(|other| is_leaving(other) && may_free_what_lacks(other))
            && first_failure_on(&self.view, node, &[task], is_leaving).is_none()
    }

    /// Returns the error that says which node has the data of a task, and why that node
    /// cannot run the task.
    fn explain_unfit(
        &self,
        data: &DataNode<'_>,
        failed: Filter,
        remedies: Option<&str>,
    ) -> Sentence {
        let mut filters = Vec::new();
        let why = match self.view.node(&data.id) {
            None => "was removed".to_owned(),
            Some(node) if failed == Filter::Ready => describe_unready(node).to_owned(),
            Some(_) => {
                filters.push(failed);
                format!("cannot run the task ({})", failed.phrase())
            }
        };

        let node = self.view.node_name(data.id.as_str());
        let mut text = match data.volume {
            Some(volume) => format!("volume {volume} is on {node}, which {why}"),
            None => format!("its last task ran on {node}, which {why}"),
        };
        if let Some(remedies) = remedies {
            text = format!("{text}; {remedies}");
        }
        Sentence::with_filters(StatusReason::Other, text, &filters)
    }

    /// Places a task that has no data yet, or cannot run where its data is. Prefers the nodes that
    /// also satisfy the constraints of the other services which mount the task's volumes.
    fn place_anywhere(
        &mut self,
        task: &Task,
        kind: &Arc<EquivalenceClass>,
        now: Instant,
        steps: &mut usize,
    ) -> BoundPlacement {
        // The queue of the class remembers the evaluated nodes from one task to the next.
        let mut class_queue = self.queue.take(kind);
        let candidates = &mut class_queue.candidates;
        let used_steps = self.evaluate_all(candidates, kind, now);
        *steps = steps.saturating_sub(used_steps);

        let untried = self.untried_node(task, candidates, kind);
        let placement = match untried.or_else(|| self.node_for_new_data(task, candidates, kind)) {
            Some(chosen) => match self.node_of_sharers(task, &chosen) {
                Some(node) => BoundPlacement::Wait(describe_wait_for_sharers(&self.view, node)),
                None => BoundPlacement::Assign(chosen),
            },
            None => {
                let reason = Reason::new(&candidates.failed(), &kind.requirements.image);
                // A reason that the task's status already gives is not written again.
                if reason.is_known_from(&task.status.err) {
                    BoundPlacement::WaitSilently
                } else {
                    BoundPlacement::Wait(reason.text)
                }
            }
        };

        // The queue was only borrowed for its candidates, so it needs no further evaluation.
        let is_due = false;
        self.queue.put_back(kind.clone(), class_queue, is_due);
        placement
    }

    /// Returns a node for which a task of a project waits, because on the `chosen` one it would create a volume that
    /// another service could never reach.
    fn node_of_sharers(&self, task: &Task, chosen: &ChosenNode) -> Option<&Node> {
        if !task.is_of_project() || !VolumeUser::of(&self.view, task)?.is_required {
            return None;
        }

        let constraints = self.constraints_of_sharers(task);
        let suits_sharers =
            |node: &Node| constraints.iter().all(|constraint| constraint.matches(node));
        if suits_sharers(&self.nodes.at(chosen.index)?.node) {
            return None;
        }

        let mut nodes = self.nodes.all().map(|info| &*info.node);
        nodes.find(|node| {
            is_in_service(node) && suits_sharers(node) && satisfies_constraints(&task.spec, node)
        })
    }

    /// Returns the best candidate on which a task can create its volumes.
    ///
    /// On a superseded copy, the task would wait or get old files. It avoids that node only for an unused one, because
    /// it would otherwise write to the files of another task.
    fn node_for_new_data(
        &self,
        task: &Task,
        candidates: &Candidates,
        kind: &EquivalenceClass,
    ) -> Option<ChosenNode> {
        let constraints = self.constraints_of_sharers(task);
        let suits_sharers =
            |info: &NodeInfo| constraints.iter().all(|constraint| constraint.matches(&info.node));
        let best = self
            .node_with_fewest_members(task, candidates, kind, suits_sharers)
            .or_else(|| self.best_node(candidates, kind, suits_sharers))
            .or_else(|| self.best_node(candidates, kind, |_| true))?;

        let volumes = VolumeUser::of(&self.view, task).map(|user| user.volumes).unwrap_or_default();
        let names = || volumes.iter().map(|volume| volume.name.as_str());
        let has_old_copy = |info: &NodeInfo| {
            names().any(|name| copies::is_superseded(&self.view, name, info.node.id.as_str()))
        };
        if !self.nodes.at(best.index).is_some_and(has_old_copy) {
            return Some(best);
        }

        let is_unused = |info: &NodeInfo| {
            // A replica that was placed in this pass has no binding yet.
            let has_replica = info.staying(&task.service_id).of_service > 0;
            let has_data = names().any(|name| has_data_on(&self.view, name, info.node.id.as_str()));
            !has_replica && !has_data && !has_old_copy(info)
        };
        self.best_node(candidates, kind, |info| suits_sharers(info) && is_unused(info))
            .or(Some(best))
    }

    /// Returns the best of the candidates with the fewest tasks of a task's group. `None` if it has no group.
    fn node_with_fewest_members(
        &self,
        task: &Task,
        candidates: &Candidates,
        kind: &EquivalenceClass,
        suits: impl Fn(&NodeInfo) -> bool,
    ) -> Option<ChosenNode> {
        let members = group::members(&self.view, task);
        if members.is_empty() {
            return None;
        }

        let count_on = |info: &NodeInfo| -> u64 {
            members.iter().map(|member| info.staying(member).of_service).sum()
        };
        let counts = BTreeSet::from_iter(self.nodes.all().map(count_on));
        counts.into_iter().find_map(|count| {
            self.best_node(candidates, kind, |info| count_on(info) == count && suits(info))
        })
    }

    /// Brings the candidate nodes of a class up to date, and returns the number of steps that this
    /// took. The steps are unlimited, because the decision about a bound task cannot continue in a
    /// later pass.
    fn evaluate_all(
        &self,
        candidates: &mut Candidates,
        kind: &Arc<EquivalenceClass>,
        now: Instant,
    ) -> usize {
        let is_packed = is_packed(&self.view, kind.requirements.strategy);
        let context = EvaluationContext::new(kind, &self.failures, is_packed, now);
        let side = self.nodes.side(kind, &self.view);

        let mut steps_left = usize::MAX;
        candidates.evaluate_changed(&context, &self.nodes, side, &mut steps_left);
        candidates.reevaluate_failures(&context, &self.nodes, &mut steps_left);
        usize::MAX - steps_left
    }

    /// Returns the constraints of the services with which a task shares its local volumes. These services
    /// must later run where the task creates the data. Invalid constraints yield none.
    fn constraints_of_sharers(&self, task: &Task) -> Vec<Constraint> {
        let Some(user) = VolumeUser::of(&self.view, task) else { return Vec::new() };
        Constraint::parse_all(&shared_constraints(&self.view, &user)).unwrap_or_default()
    }

    /// Returns the best candidate that can get the cluster volumes of the class, and that satisfies
    /// a further condition.
    pub(super) fn best_node(
        &self,
        candidates: &Candidates,
        kind: &EquivalenceClass,
        suits: impl Fn(&NodeInfo) -> bool,
    ) -> Option<ChosenNode> {
        let (index, volumes) = candidates.best(|index| {
            let info = self.nodes.at(index)?;
            if !suits(info) {
                return None;
            }
            self.volumes.choose(&kind.requirements.mounts, &info.node).ok()
        })?;
        Some(ChosenNode { index, volumes: volumes.into() })
    }
}

/// Whether a node takes tasks, or will once it has reconnected.
fn is_in_service(node: &Node) -> bool {
    node.status.state() != State::Down && node.spec.availability() == Availability::Active
}

fn describe_wait_for_sharers(view: &View, node: &Node) -> Sentence {
    let name = view.node_name(node.id.as_str());

    format!(
        "waiting until {name} can run the task, because other services need its new volume there"
    )
    .into()
}

/// Says why a node fails [`Filter::Ready`], as the end of a sentence about the node.
fn describe_unready(node: &Node) -> &'static str {
    match (node.status.state(), node.spec.availability()) {
        (State::Down, _) => "is down",
        (_, Availability::Drain) => "is drained",
        (_, Availability::Pause) => "is paused",
        (_, Availability::Active) => "is reconnecting",
    }
}
