//! The calls of the import. They pass the API layer of this manager, which forwards them to the leader.

use std::{convert::Infallible, time::Duration};

use protocol::{
    backup_due,
    swarm::{
        BackupKeys, BackupList, GetBackupKeysRequest, InitBackupsRequest, ListBackupsRequest,
        ReportBackupImportRequest, cluster_backups_client::ClusterBackupsClient,
    },
    wire::{ListClustersRequest, UpdateClusterRequest, control_client::ControlClient},
};
use tokio::time::timeout;
use tonic::{Response, Status, body::Body};
use tower::util::BoxCloneSyncService;

/// A check of the destination takes less.
const CALL_TIMEOUT: Duration = Duration::from_secs(120);

/// Something that answers gRPC calls.
pub type GrpcCalls = BoxCloneSyncService<http::Request<Body>, http::Response<Body>, Infallible>;

pub(crate) struct Leader(pub(crate) GrpcCalls);

async fn answer<T>(call: impl Future<Output = Result<Response<T>, Status>>) -> Result<T, Status> {
    let answer = timeout(CALL_TIMEOUT, Box::pin(call)).await;

    Ok(answer.map_err(|_| Status::deadline_exceeded("the leader does not answer"))??.into_inner())
}

impl Leader {
    fn backups(&self) -> ClusterBackupsClient<GrpcCalls> {
        ClusterBackupsClient::new(self.0.clone())
    }

    pub(crate) async fn list(&self) -> Result<BackupList, Status> {
        answer(self.backups().list_backups(ListBackupsRequest::default())).await
    }

    pub(crate) async fn keys(&self) -> Result<BackupKeys, Status> {
        answer(self.backups().get_backup_keys(GetBackupKeysRequest {})).await
    }

    pub(crate) async fn init(&self, request: InitBackupsRequest) -> Result<(), Status> {
        answer(self.backups().init_backups(request)).await.map(drop)
    }

    /// Says why the timer of a node still runs, or with `None` that it no longer does.
    pub(crate) async fn report(&self, node_id: &str, reason: Option<String>) -> Result<(), Status> {
        let obstacle = reason.unwrap_or_default();
        let request = ReportBackupImportRequest { node_id: node_id.to_owned(), obstacle };

        answer(self.backups().report_backup_import(request)).await.map(drop)
    }

    /// Does what `swarmctl cluster update --backup-due 0` does.
    pub(crate) async fn expect_no_script(&self) -> Result<(), Status> {
        let mut control = ControlClient::new(self.0.clone());

        for cluster in answer(control.list_clusters(ListClustersRequest::default())).await?.clusters
        {
            let Some(mut spec) = cluster.spec.filter(|spec| backup_due::get(spec).is_some()) else {
                continue;
            };

            backup_due::set(&mut spec, None);
            let request = UpdateClusterRequest {
                cluster_id: cluster.id,
                cluster_version: cluster.meta.and_then(|meta| meta.version),
                spec: Some(spec),
                rotation: None,
            };
            answer(control.update_cluster(request)).await?;
        }
        Ok(())
    }
}
