//! Measures the volumes of a move, and finds a node that can take them. The tasks still run meanwhile.

use std::sync::Arc;

use actors_placement::scheduler::move_target::fellows_by_node;
use actors_sessions::{
    exec::HoldLease,
    node_calls::{MeasureVolume, SendMode},
};
use actors_state::store::{Transaction, View};
use protocol::{
    objects::Node,
    swarm::{LocalVolume, ProjectPath},
};

use crate::{
    control::{Error, logic::node},
    local_volumes::{
        VolumeCalls,
        logic::{
            folder_users,
            generations::obstacle_to_move,
            group::VolumeGroup,
            moves::newer_copy_on,
            refused,
            relocation::GroupMove,
            transfer::{check_restored, check_source},
        },
    },
};

/// The space that a move leaves free on its target.
pub(super) const RESERVE_BYTES: u64 = 64 << 20;

/// How many nodes a move without a target asks for their space.
const TARGETS_MAX: usize = 8;

/// A copy on the source of a move.
pub(super) struct MeasuredCopy {
    pub(super) volume: LocalVolume,
    pub(super) disk_bytes: u64,
    /// Where the target puts the copy if it takes its old path again. Otherwise it becomes a volume there.
    pub(super) arrival: Option<ProjectPath>,
}

impl MeasuredCopy {
    pub(super) fn project_path(&self) -> Option<ProjectPath> {
        Some(ProjectPath { disk_bytes: self.disk_bytes, ..*self.volume.project_path.clone()? })
    }
}

impl VolumeCalls {
    /// Returns the copies of a group with their sizes. Fails if a copy is missing or cannot be moved.
    pub(super) async fn measure_sources(
        &self,
        group: &VolumeGroup,
        lease: &HoldLease,
    ) -> Result<Vec<MeasuredCopy>, Error> {
        // The first task creates a folder, so that of a job which has never run is missing without any loss.
        let requests = folder_users::creation_requests(&self.store.view(), &group.paths);
        self.find_with_paths(&group.node, &[], &requests).await?;

        let mut copies = Vec::new();
        for volume in self.copies(&group.node, &group.volumes, &group.paths).await? {
            check_source(&self.store.view(), &volume, SendMode::Exact)?;
            check_restored(&self.store.view(), &volume)?;
            if let Some(obstacle) = obstacle_to_move(&self.store.view(), &volume) {
                return Err(refused(obstacle));
            }

            let disk_bytes = self.measure(&group.node, MeasureVolume(volume.clone())).await?;
            copies.push(MeasuredCopy { volume, disk_bytes, arrival: None });
            lease.renew();
        }
        Ok(copies)
    }

    /// Checks the wanted node, or if `wanted` is empty, finds the best node that can take the group.
    pub(super) async fn select_target(
        &self,
        moved: &GroupMove,
        copies: &[MeasuredCopy],
        wanted: &str,
    ) -> Result<String, Error> {
        let view = self.store.view();
        let mut unsuitable = Vec::new();
        let mut refusals = Vec::new();

        for node in candidates(&view, &moved.group, wanted)? {
            let id = node.id.as_str();
            if let Err(error) = self.check_suitable(&view, moved, id) {
                unsuitable.push(error.to_string());
                continue;
            }

            match self.check_space(&moved.group, copies, id).await {
                Ok(()) => return Ok(id.to_owned()),
                Err(error) => refusals.push(error.to_string()),
            }
            if refusals.len() == TARGETS_MAX {
                break;
            }
        }

        let reasons = Vec::from_iter(refusals.into_iter().chain(unsuitable).take(TARGETS_MAX));
        Err(refused(reasons.join("; ")))
    }

    /// Fails if a group cannot move to a node, as far as the store knows.
    fn check_suitable(&self, view: &View, moved: &GroupMove, node: &str) -> Result<(), Error> {
        let mut draft = Transaction::begin(view);
        moved.relocate(&mut draft, node, self.now, &mut self.random.fork())?;

        match moved.group.rival(view, node).or_else(|| newer_copy_on(view, &moved.group, node)) {
            Some(reason) => Err(refused(format!("node {}: {reason}", view.node_name(node)))),
            None => Ok(()),
        }
    }

    /// Fails unless each disk of a node that gets a copy has space for all copies.
    async fn check_space(
        &self,
        group: &VolumeGroup,
        copies: &[MeasuredCopy],
        node: &str,
    ) -> Result<(), Error> {
        // This fails early and clearly for a node that cannot receive volumes.
        self.find(node, &group.volumes).await?;

        let sizes = copies.iter().map(|copy| copy.disk_bytes);
        let needed = sizes.fold(RESERVE_BYTES, u64::saturating_add);
        for copy in copies {
            let volume =
                LocalVolume { node_id: node.to_owned(), project_path: None, ..copy.volume.clone() };
            self.check_free_space(volume, needed).await?;
        }
        Ok(())
    }
}

/// Returns the nodes to try. Those with the fewest members of the same group come first, then those with the fewest tasks.
fn candidates<'v>(
    view: &'v View,
    group: &VolumeGroup,
    wanted: &str,
) -> Result<Vec<&'v Arc<Node>>, Error> {
    let mut nodes: Vec<_> =
        if wanted.is_empty() { view.nodes().collect() } else { vec![node::get(view, wanted)?] };
    nodes.retain(|node| node.id.as_str() != group.node);
    if nodes.is_empty() {
        return Err(refused("the target must be another node"));
    }

    let fellows = fellows_by_node(view, &group.services());
    nodes.sort_by_cached_key(|node| {
        let fellow_count = fellows.get(node.id.as_str()).copied().unwrap_or_default();
        (fellow_count, view.tasks_on_node(&node.id).count())
    });
    Ok(nodes)
}
