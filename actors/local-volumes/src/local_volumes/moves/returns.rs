//! Decides which volumes of a move take their old paths on the target again. The tasks still run meanwhile.

use actors_sessions::exec::HoldLease;
use protocol::swarm::{FolderOriginal, LocalVolume, ProjectPath, folder_original::Step};

use super::target::{MeasuredCopy, RESERVE_BYTES};
use crate::{
    control::Error,
    local_volumes::{
        VolumeCalls,
        logic::{
            originals,
            relocation::{ReturnOutlook, check_return},
        },
    },
};

impl VolumeCalls {
    /// Gives each copy that can return its place of arrival, and says why any other with an original stays a volume.
    pub(super) async fn plan_returns(
        &self,
        copies: &mut [MeasuredCopy],
        target: &str,
        lease: &HoldLease,
    ) -> Result<(), Error> {
        let mut needed_bytes = RESERVE_BYTES;

        for copy in copies {
            let name = copy.volume.name.clone();
            let Some(original) = originals::find(&self.store.view(), &name, target) else {
                continue;
            };
            let path = original.old_path().to_owned();

            if let Some(obstacle) = self.obstacle_to_return(&copy.volume, target).await? {
                let step = format!(
                    "{name} stays a volume, and does not take the path {path} again, because \
                     {obstacle}: do not run Compose on that path"
                );
                self.update_move(lease, move |stored| stored.steps.push(step)).await?;
                continue;
            }

            let arrival = arrival_of(FolderOriginal { suffix: lease.id.clone(), ..original });
            let on_target = LocalVolume {
                node_id: target.to_owned(),
                project_path: Some(arrival.clone().into()),
                ..copy.volume.clone()
            };
            needed_bytes = needed_bytes.saturating_add(copy.disk_bytes);
            self.check_free_space(on_target, needed_bytes).await?;

            copy.arrival = Some(arrival);
            self.update_move(lease, move |stored| {
                stored.returning_paths.insert(name, path);
            })
            .await?;
            lease.renew();
        }
        Ok(())
    }

    /// Has the target supersede the original once more, which says whether the path is free now.
    async fn obstacle_to_return(
        &self,
        copy: &LocalVolume,
        target: &str,
    ) -> Result<Option<String>, Error> {
        let view = self.store.view();
        let original = match check_return(&view, &copy.name, &copy.node_id, target)? {
            ReturnOutlook::Possible(original) => *original,
            ReturnOutlook::StaysVolume(reason) => return Ok(Some(reason.to_owned())),
        };

        let asked = FolderOriginal { due: Step::Supersede.into(), ..original };
        let answer = self.settle_original(target, asked).await?;
        Ok(answer.map(|answer| answer.obstacle).filter(|obstacle| !obstacle.is_empty()))
    }
}

/// Returns the path beside the original at which a copy arrives. A failed move then leaves nothing at the path itself.
fn arrival_of(original: FolderOriginal) -> ProjectPath {
    let path = original.arrival_path();
    ProjectPath { path, inner_paths: Vec::new(), ..original.path.unwrap_or_default() }
}
