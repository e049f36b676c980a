//! The calls of clients that list, request, read and restore backups.

use std::collections::{BTreeMap, BTreeSet};

use actors_control::control::logic::node;
use futures_util::future::try_join_all;
use protocol::{
    backups::CLUSTER_REPOSITORY,
    swarm::{
        BackupImport, BackupKeys, BackupList, BackupSet, BackupSnapshot, FetchBackupFileRequest,
        ListBackupsRequest, OldSnapshot, PlannedRestore, ReportBackupImportRequest, RequestedRuns,
        RestoreJob, RestoreRequest, RunBackupsRequest, restore_request::Scope,
    },
};

use super::{
    context::{BackupContext, Error, RECORDS_PER_TRANSACTION, repository_of},
    logic::{
        self, NO_DESTINATION, fetch, jobs, marker, plan::Owner, records, refused, restore_plan,
    },
    traits::{ByteStream, Repository},
};

/// How many repositories are checked at once.
const CHECKS_AT_ONCE: usize = 4;

/// The most bytes of the reason why an import has failed.
const OBSTACLE_BYTES_MAX: usize = 2000;

impl BackupContext {
    pub fn keys(&self) -> Result<BackupKeys, Error> {
        let settings = logic::settings(&self.store.view());
        settings
            .and_then(|settings| settings.keys)
            .ok_or_else(|| Error::NotFound(NO_DESTINATION.to_owned()))
    }

    pub fn list(&self, request: &ListBackupsRequest) -> BackupList {
        let view = self.store.view();
        let now = self.now();
        let Some(settings) = logic::settings(&view) else {
            return BackupList { now, ..Default::default() };
        };

        let summary = |snapshot| BackupSnapshot {
            group: None,
            uses: Vec::new(),
            keys_of_set: Vec::new(),
            ..snapshot
        };
        BackupList {
            destination: settings
                .keys
                .as_ref()
                .map(|keys| keys.destination.clone())
                .unwrap_or_default(),
            policy: Some(logic::policy_of(&settings)),
            standing: settings.standing,
            sets: view.all_states::<BackupSet>().collect(),
            snapshots: records::snapshots_of(&view, &request.snapshots_of)
                .into_iter()
                .map(summary)
                .collect(),
            imported_dumps: settings.imported_dumps,
            now,
        }
    }

    pub async fn old_snapshots(&self) -> Result<Vec<OldSnapshot>, Error> {
        self.storage.list_old_snapshots(&self.keys()?).await.map_err(refused)
    }

    pub async fn report_import(&self, request: ReportBackupImportRequest) -> Result<(), Error> {
        let ReportBackupImportRequest { node_id, mut obstacle } = request;
        obstacle.truncate(obstacle.floor_char_boundary(OBSTACLE_BYTES_MAX));

        self.write(move |tx| {
            let report = BackupImport { obstacle };
            if report.obstacle.is_empty() {
                tx.remove_state::<BackupImport>(&node_id)?;
            } else if tx.state(&node_id).as_ref() != Some(&report) {
                node::get(tx, &node_id)?;
                tx.put_state(&node_id, &report)?;
            }
            Ok(())
        })
        .await
    }

    /// Asks the actor for a run of some sets, and then of the state.
    pub async fn request_runs(&self, request: &RunBackupsRequest) -> Result<RequestedRuns, Error> {
        marker::check_writer(&logic::required_settings(&self.store.view())?)?;
        self.update_sets().await?;

        let project = &request.project;
        let mut sets = Vec::from_iter(self.store.view().all_states::<BackupSet>());
        sets.retain(|set| !set.items.is_empty() && set.repository() != CLUSTER_REPOSITORY);
        let mut repositories = Vec::from_iter(sets.iter().map(BackupSet::repository));
        if !project.is_empty() {
            repositories.retain(|name| *name == Owner::project(project).repository());
            if repositories.is_empty() {
                return Err(Error::NotFound(format!(
                    "project {project} has no data of its own: `swarmctl backup ls` lists what is saved"
                )));
            }
        }
        repositories.push(CLUSTER_REPOSITORY.to_owned());

        let mut runs = BTreeMap::new();
        for batch in repositories.chunks(RECORDS_PER_TRANSACTION) {
            let batch = batch.to_vec();
            runs.extend(self.write(move |tx| records::request_runs(tx, batch)).await?);
        }
        Ok(RequestedRuns { runs })
    }

    /// Returns the time and the content of a file in a snapshot.
    pub async fn fetch(
        &self,
        request: &FetchBackupFileRequest,
    ) -> Result<(i64, ByteStream), Error> {
        let keys = self.keys()?;
        if let Some(file) = fetch::find(&self.store.view(), request)? {
            let repository = repository_of(&keys, &file.repository);
            return Ok((
                file.taken_at,
                self.storage.read_file(&repository, &file.snapshot_id, &file.path),
            ));
        }

        let name = &request.name;
        let is_meant = |old: &OldSnapshot| {
            old.file_name == *name && (request.at == 0 || old.taken_at <= request.at)
        };
        let old = self.old_snapshots().await?.into_iter().find(is_meant).ok_or_else(|| {
            let limit = if request.at == 0 { "" } else { " up to that time" };
            Error::NotFound(format!(
                "no snapshot{limit} has {name}: name a dump, or a file as in VOLUME/PATH or ./FOLDER/PATH; \
                 `swarmctl backup ls` lists these"
            ))
        })?;

        let repository = Repository { keys, name: None };
        Ok((old.taken_at, self.storage.read_file(&repository, &old.id, &format!("/{name}"))))
    }

    /// Plans a restore, and checks that the destination has its snapshots.
    pub async fn plan_restore(&self, request: &RestoreRequest) -> Result<PlannedRestore, Error> {
        let view = self.store.view();
        let plan = restore_plan::plan(&view, &logic::required_settings(&view)?, request)?;

        let mut ids = BTreeMap::<String, BTreeSet<String>>::new();
        for source in plan.steps.iter().flat_map(|step| &step.sources) {
            ids.entry(source.repository.clone()).or_default().insert(source.snapshot_id.clone());
        }

        self.check_snapshots(&self.keys()?, ids).await?;
        Ok(PlannedRestore { now: self.now(), ..plan })
    }

    /// Fails unless a destination has some snapshots, whose IDs are listed by their repositories.
    pub(super) async fn check_snapshots(
        &self,
        keys: &BackupKeys,
        ids: BTreeMap<String, BTreeSet<String>>,
    ) -> Result<(), Error> {
        let mut checks = Vec::new();
        for (name, ids) in ids {
            checks.push(
                self.storage.check_snapshots(&repository_of(keys, &name), &Vec::from_iter(ids)),
            );
        }

        while !checks.is_empty() {
            let batch = checks.split_off(checks.len().saturating_sub(CHECKS_AT_ONCE));
            try_join_all(batch).await.map_err(refused)?;
        }
        Ok(())
    }

    /// Stores a restore, which the actor then carries out.
    pub async fn start_restore(&self, request: &RestoreRequest) -> Result<RestoreJob, Error> {
        let view = self.store.view();

        // A client repeats a call whose answer was lost. The job may have moved some of the data since.
        let confirmed_steps = request.confirmed.as_ref().map_or(&[][..], |plan| &plan.steps);
        if let Some(begun) = jobs::find_open(&view, confirmed_steps) {
            return Ok(begun);
        }

        let plan = restore_plan::plan(&view, &logic::required_settings(&view)?, request)?;
        let lost_node_id = match &request.scope {
            Some(Scope::LostNodeId(id)) => id.clone(),
            Some(Scope::Services(_) | Scope::AllLostData(_)) | None => String::new(),
        };
        let job = RestoreJob {
            id: self.new_id(),
            began_at: self.now(),
            replaces: restore_plan::replaces(request),
            steps: plan.steps,
            activity: String::new(),
            lost_node_id,
        };
        self.write(move |tx| jobs::start(tx, job)).await
    }

    pub fn restore_job(&self, id: &str) -> Result<RestoreJob, Error> {
        self.store
            .view()
            .state(id)
            .ok_or_else(|| Error::NotFound(format!("restore {id} not found")))
    }
}
