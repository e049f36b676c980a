//! `swarm.v1.ClusterBackups`: sets up, lists, reads and restores the backups that the cluster makes by itself.

use actors_manager::backups::{BackupContext, traits::SharedBackupStorage};
use actors_runtime::environment::{Entropy, Environment};
use futures_util::{StreamExt, TryStreamExt, stream};
use protocol::{
    random::os_random,
    swarm::{
        BackupFilePart, BackupKeys, BackupList, BackupPolicy, BackupsChanged,
        FetchBackupFileRequest, GetBackupKeysRequest, GetRestoreRequest, InitBackupsRequest,
        ListBackupsRequest, ListOldSnapshotsRequest, OldSnapshots, PlannedRestore,
        ReportBackupImportRequest, RequestedRuns, RestoreJob, RestoreRequest, RunBackupsRequest,
        TakeOverBackupsRequest, cluster_backups_server::ClusterBackups,
    },
};
use rand::Rng;
use tonic::{Request, Response, Status};

use super::{
    Control,
    control::checked,
    exec::ExecService,
    streams::{ResponseStream, until_shutdown},
};

type Answer<T> = Result<Response<T>, Status>;

/// Serves the calls about the backups of the cluster.
#[derive(Clone)]
pub(super) struct ClusterBackupService {
    pub(super) control: Control,
    pub(super) exec: ExecService,
    pub(super) storage: Option<SharedBackupStorage>,
}

impl ClusterBackupService {
    /// Returns the operations on backups for one call. Fails unless this manager is the leader.
    async fn backups(&self) -> Result<BackupContext, Status> {
        let storage = self.storage.clone();
        let storage =
            storage.ok_or_else(|| Status::unimplemented("this manager makes no backups"))?;
        self.control.read().await?;

        let entropy = Entropy::new(os_random().next_u64());
        let environment = Environment { clock: self.control.clock(), entropy };
        Ok(BackupContext::new(self.control.store(), self.exec.handle.clone(), storage, environment))
    }
}

fn changed((): ()) -> Response<BackupsChanged> {
    Response::new(BackupsChanged {})
}

#[tonic::async_trait]
impl ClusterBackups for ClusterBackupService {
    type FetchBackupFileStream = ResponseStream<BackupFilePart>;

    async fn init_backups(&self, request: Request<InitBackupsRequest>) -> Answer<BackupsChanged> {
        checked(self.backups().await?.init(request.into_inner()).await).map(changed)
    }

    async fn set_backup_policy(&self, request: Request<BackupPolicy>) -> Answer<BackupsChanged> {
        checked(self.backups().await?.set_policy(request.into_inner()).await).map(changed)
    }

    async fn take_over_backups(
        &self,
        _: Request<TakeOverBackupsRequest>,
    ) -> Answer<BackupsChanged> {
        checked(self.backups().await?.take_over().await).map(changed)
    }

    async fn report_backup_import(
        &self,
        request: Request<ReportBackupImportRequest>,
    ) -> Answer<BackupsChanged> {
        checked(self.backups().await?.report_import(request.into_inner()).await).map(changed)
    }

    async fn get_backup_keys(&self, _: Request<GetBackupKeysRequest>) -> Answer<BackupKeys> {
        checked(self.backups().await?.keys()).map(Response::new)
    }

    async fn list_backups(&self, request: Request<ListBackupsRequest>) -> Answer<BackupList> {
        Ok(Response::new(self.backups().await?.list(request.get_ref())))
    }

    async fn list_old_snapshots(
        &self,
        _: Request<ListOldSnapshotsRequest>,
    ) -> Answer<OldSnapshots> {
        let snapshots = checked(self.backups().await?.old_snapshots().await)?;
        Ok(Response::new(OldSnapshots { snapshots }))
    }

    async fn run_backups(&self, request: Request<RunBackupsRequest>) -> Answer<RequestedRuns> {
        checked(self.backups().await?.request_runs(request.get_ref()).await).map(Response::new)
    }

    async fn fetch_backup_file(
        &self,
        request: Request<FetchBackupFileRequest>,
    ) -> Answer<Self::FetchBackupFileStream> {
        let (taken_at, content) = checked(self.backups().await?.fetch(request.get_ref()).await)?;

        let first = BackupFilePart { taken_at, ..Default::default() };
        let others = content
            .map_ok(|data| BackupFilePart { data, ..Default::default() })
            .map_err(|error| Status::failed_precondition(error.to_string()));
        Ok(until_shutdown(stream::iter([Ok(first)]).chain(others), self.exec.end.clone()))
    }

    async fn plan_restore(&self, request: Request<RestoreRequest>) -> Answer<PlannedRestore> {
        checked(self.backups().await?.plan_restore(request.get_ref()).await).map(Response::new)
    }

    async fn start_restore(&self, request: Request<RestoreRequest>) -> Answer<RestoreJob> {
        checked(self.backups().await?.start_restore(request.get_ref()).await).map(Response::new)
    }

    async fn get_restore(&self, request: Request<GetRestoreRequest>) -> Answer<RestoreJob> {
        checked(self.backups().await?.restore_job(&request.get_ref().id)).map(Response::new)
    }
}
