//! Takes one move through its phases, for the control loop. Each phase is stored before its work begins.

use actors_sessions::exec::HoldLease;
use protocol::swarm::{VolumeMove, volume_move::Phase};

use super::target::MeasuredCopy;
use crate::{
    control::Error,
    local_volumes::{
        VolumeCalls,
        group_members::outage_warnings,
        logic::{moves, refused, relocation::GroupMove, transfer::begin_hold},
    },
};

/// What the checks of a move have found.
struct MovePlan {
    moved: GroupMove,
    copies: Vec<MeasuredCopy>,
    target: String,
}

impl VolumeCalls {
    /// Carries out a new move up to its commit. After an error, the caller has to record the failure.
    pub(crate) async fn run_move(
        &self,
        stored: &VolumeMove,
        lease: &HoldLease,
    ) -> Result<(), Error> {
        let preparation = async {
            let plan = self.check_move(stored, lease).await?;
            self.warn_of_outages(&plan, lease).await?;
            self.stop_for_move(&plan, lease).await?;
            self.copy_all(&plan, lease).await?;
            Ok(plan)
        };
        let MovePlan { moved, target, .. } = self.while_leased(lease, preparation).await?;

        let id = lease.id.clone();
        let now = self.now;
        let mut random = self.random.fork();
        self.write(move |tx| moves::commit(tx, &id, &moved, &target, now, &mut random)).await
    }

    /// The phase `CHECKING`: finds what would make the move fail, before any task stops.
    async fn check_move(&self, stored: &VolumeMove, lease: &HoldLease) -> Result<MovePlan, Error> {
        let group = moves::group_of(&self.store.view(), stored)?;
        let mut copies = self.measure_sources(&group, lease).await?;
        let moved = GroupMove {
            group,
            found_paths: copies.iter().filter_map(MeasuredCopy::project_path).collect(),
        };

        let target = self.select_target(&moved, &copies, &stored.to_node_id).await?;
        self.plan_returns(&mut copies, &target, lease).await?;

        lease.renew();
        Ok(MovePlan { moved, copies, target })
    }

    /// Names the groups that the move may take down.
    async fn warn_of_outages(&self, plan: &MovePlan, lease: &HoldLease) -> Result<(), Error> {
        let warnings = outage_warnings(&self.store.view(), &plan.moved.group, "move");
        if warnings.is_empty() {
            return Ok(());
        }

        let id = lease.id.clone();
        self.write(move |tx| moves::update(tx, &id, |stored| stored.steps.extend(warnings))).await
    }

    /// The phase `STOPPING`: holds the volumes in their turn, and waits for the end of their tasks.
    async fn stop_for_move(&self, plan: &MovePlan, lease: &HoldLease) -> Result<(), Error> {
        self.check_nothing_lost_by_stop(&plan.moved.group).await?;

        let id = lease.id.clone();
        let group = plan.moved.group.clone();
        let target = plan.target.clone();
        let now = self.now;

        self.hold_in_turn(&plan.moved.group, lease, move |tx, random| {
            moves::update(tx, &id, |stored| {
                stored.set_phase(Phase::Stopping);
                stored.to_node_id = target;
                stored.steps.push(format!("stopping the tasks of {}", group.volumes.join(", ")));
            })?;
            begin_hold(tx, &group, &id, now, random)
        })
        .await?;

        self.wait_for_stop(&plan.moved.group, lease).await
    }

    /// The phase `COPYING`: gives the target a complete copy of each volume.
    async fn copy_all(&self, plan: &MovePlan, lease: &HoldLease) -> Result<(), Error> {
        // The bindings may have changed during the checks. From here on, the hold keeps them as they are.
        plan.moved.group.check_current(&self.store.view())?;
        if let Some(reason) = plan.moved.group.rival(&self.store.view(), &plan.target) {
            return Err(refused(reason));
        }

        for source in &plan.copies {
            let copied = self.copy(source, &plan.target, lease).await;
            if !injected_bug!(FailedCopyBound) {
                copied?;
            }
        }
        Ok(())
    }
}
