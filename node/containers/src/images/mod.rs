//! Gets the images of tasks: one pull at a time for each image, shared by all tasks that need it. An image that the
//! cluster stores is removed from the engine with its last task.

pub(crate) mod cluster_images;
pub(crate) mod credentials;
pub(crate) mod filled_paths;
pub(crate) mod pull_error;
pub(crate) mod pull_progress;
pub(crate) mod pulled_images;

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    future::ready,
    rc::Rc,
    time::Duration,
};

use actors_agent::agent::traits::ExecutorError;
use actors_runtime::supervision::ExponentialBackoff;
use bollard::{
    auth::DockerCredentials, errors::Error, query_parameters::CreateImageOptionsBuilder,
};
use futures_util::TryStreamExt;
use http::Method;
use node_images::ImageSources;
use protocol::{
    cluster_image,
    swarm::{DeclaredVolumes, ImagePaths},
    wire,
};
use serde_json::Value;
use tokio::{
    sync::watch,
    task::JoinSet,
    time::{Instant, sleep, timeout},
};

use crate::{
    engine::answers,
    engine::{Engine, EngineError},
    images::credentials::{decode_auth, node_credentials},
    images::pull_error::pull_error,
    images::pull_progress::PullProgress,
    images::pulled_images::{PulledImages, SUCCESS_VALIDITY},
    look_up,
    plan::local_name,
};

/// The maximum duration of a pull. The engine keeps the finished parts for the next one.
const PULL_TIMEOUT: Duration = Duration::from_secs(3600);

const RETRY_BACKOFF: ExponentialBackoff =
    ExponentialBackoff { first: Duration::from_secs(1), max: Duration::from_secs(60) };

/// When a task first reports the progress of a new pull, and how often it does so later.
const FIRST_REPORT_DELAY: Duration = Duration::from_secs(5);
const REPORT_INTERVAL: Duration = Duration::from_secs(10);

/// How long a pull continues after the last task has asked for it. Tasks ask after every report.
pub(crate) const UNWANTED_DELAY: Duration = Duration::from_secs(30);

/// How long a registry may stay silent before a present image is used. The task would soon count as stalled.
pub(crate) const SILENCE_TIMEOUT: Duration = Duration::from_secs(50);

/// The images of the engine.
#[derive(Debug)]
pub(crate) struct Images {
    engine: Rc<Engine>,
    sources: ImageSources,
    pub(crate) pulled: Rc<PulledImages>,
    /// The images of the cluster that each task needs, as the engine names them.
    users: RefCell<BTreeMap<String, Vec<String>>>,
    /// The last pull by image and credentials, because other credentials can have another result.
    pulls: RefCell<BTreeMap<(String, String), Pull>>,
}

/// One pull, which runs independently of the tasks that wait for it.
#[derive(Debug)]
struct Pull {
    begun: Instant,
    /// How many pulls in a row had failed before.
    failures: u32,
    state: watch::Receiver<PullState>,
    /// Whether a task has asked for the image recently.
    is_wanted: Rc<Cell<bool>>,
    /// Aborts the pull when it is dropped.
    _task: JoinSet<()>,
}

#[derive(Clone, Debug)]
enum PullState {
    Running(PullProgress),
    Ended {
        result: Result<(), ExecutorError>,
        /// Until when tasks get this result instead of a new pull.
        valid_until: Instant,
        progress: PullProgress,
    },
}

impl PullState {
    fn progress(&self) -> &PullProgress {
        match self {
            Self::Running(progress) | Self::Ended { progress, .. } => progress,
        }
    }
}

impl Images {
    pub(crate) fn new(engine: Rc<Engine>, sources: ImageSources, pulled: PulledImages) -> Self {
        let pulled = Rc::new(pulled);
        Self { engine, sources, pulled, users: RefCell::default(), pulls: RefCell::default() }
    }

    /// Records which images a task needs, so that they stay in the engine.
    pub(crate) fn add_user(&self, task: &wire::Task) {
        self.pulled.add_user(task);

        let images = task.container().into_iter().flat_map(wire::ContainerSpec::cluster_images);
        self.users.borrow_mut().insert(task.id.clone(), images.map(local_name).collect());
    }

    /// Forgets a task, and removes those of its cluster images from the engine that no other task
    /// needs. The engine refuses to remove an image that a container uses.
    pub(crate) async fn remove_user(&self, task_id: &str) {
        self.pulled.remove_user(task_id);

        let images = self.users.borrow_mut().remove(task_id).unwrap_or_default();
        for image in images {
            let is_needed = self.users.borrow().values().any(|needed| needed.contains(&image));
            if !is_needed {
                cluster_images::untag(&self.engine, &image).await;
            }
        }
    }

    /// Makes sure that the engine has the image. During a long pull, it returns
    /// `InProgress`, and the next call continues to wait.
    pub(crate) async fn ensure(
        &self,
        image: &str,
        registry_auth: &str,
    ) -> Result<(), ExecutorError> {
        self.pulled.await_removal().await;

        let is_pinned = image.contains('@');
        if is_pinned && is_present(&self.engine, image).await? {
            return Ok(());
        }
        let (mut state, report_delay) = self.join_pull(image, registry_auth);
        let ended = state.wait_for(|state| matches!(state, PullState::Ended { .. }));
        timeout(report_delay, ended).await.ok();

        if self.is_registry_silent(image, registry_auth) {
            let presence = timeout(REPORT_INTERVAL, is_present(&self.engine, image)).await;
            if matches!(presence, Ok(Ok(true))) {
                tracing::warn!(image, "registry does not answer, using the present image");
                return Ok(());
            }
        }

        match &*state.borrow() {
            PullState::Running(progress) => Err(ExecutorError::InProgress(progress.text(image))),
            PullState::Ended { result, .. } => result.clone(),
        }
    }

    /// Drops the error of the last pull of an image, so that the next call of [`Self::ensure`] asks the registry again.
    pub(crate) fn forget_failure(&self, image: &str, registry_auth: &str) {
        let key = (image.to_owned(), registry_auth.to_owned());
        let mut pulls = self.pulls.borrow_mut();

        if pulls.get(&key).is_some_and(|pull| pull.failures_in_a_row() > 0) {
            pulls.remove(&key);
        }
    }

    /// Whether a pull has been running for long without any answer of its registry.
    fn is_registry_silent(&self, image: &str, registry_auth: &str) -> bool {
        let key = (image.to_owned(), registry_auth.to_owned());
        self.pulls.borrow().get(&key).is_some_and(|pull| match &*pull.state.borrow() {
            PullState::Running(progress) => {
                !progress.has_begun() && pull.begun.elapsed() >= SILENCE_TIMEOUT
            }
            PullState::Ended { .. } => false,
        })
    }

    /// Returns when the pull of an image last advanced. A pull that waits for its turn advances with all others.
    pub(crate) fn advanced_at(&self, image: &str) -> Option<Instant> {
        let pulls = self.pulls.borrow();
        let is_queued = pulls
            .iter()
            .any(|((name, _), pull)| name == image && pull.state.borrow().progress().is_queued());

        let awaited = pulls.iter().filter(|((name, _), _)| is_queued || name == image);
        awaited.filter_map(|(_, pull)| pull.state.borrow().progress().advanced_at).max()
    }

    /// Returns the state of the last pull, or of a new one if that is outdated, and how long to
    /// wait for its end.
    fn join_pull(
        &self,
        image: &str,
        registry_auth: &str,
    ) -> (watch::Receiver<PullState>, Duration) {
        let mut pulls = self.pulls.borrow_mut();
        pulls.retain(|_, pull| !pull.is_forgotten());
        let key = (image.to_owned(), registry_auth.to_owned());
        let last = pulls.remove(&key);
        let pull = match last {
            Some(pull) if pull.is_valid() => pull,
            last => Pull::start(self, key.clone(), last.as_ref()),
        };
        pull.is_wanted.set(true);
        let state = pull.state.clone();
        let is_new = pull.begun.elapsed() < FIRST_REPORT_DELAY;
        pulls.insert(key, pull);
        (state, if is_new { FIRST_REPORT_DELAY } else { REPORT_INTERVAL })
    }
}

impl Pull {
    /// Starts a pull in the background, which is cancelled when no task asks for the image any
    /// more. The failures in a row up to the `last` pull lengthen the delay after another failure.
    fn start(
        images: &Images,
        (image, registry_auth): (String, String),
        last: Option<&Self>,
    ) -> Self {
        let failures = last.map_or(0, Self::failures_in_a_row);
        // One failure may be an accident. After more, as on a full disk, fetching the same bytes is no progress.
        let progress = match last {
            Some(last) if failures > 1 => last.state.borrow().progress().clone(),
            Some(_) | None => PullProgress::default(),
        };

        let (sender, state) = watch::channel(PullState::Running(progress));
        let is_wanted = Rc::new(Cell::new(true));
        let wanted = is_wanted.clone();
        let engine = images.engine.clone();
        let sources = images.sources.clone();
        let pulled = images.pulled.clone();

        let mut task = JoinSet::new();
        task.spawn_local(async move {
            let fetched = fetch(&engine, &sources, &pulled, &image, &registry_auth, &sender);
            let result = tokio::select! {
                biased;
                result = fetched => result,
                () = until_unwanted(&wanted) => {
                    let text = format!("pull of image {image} cancelled: no task needs it");
                    Err(ExecutorError::Temporary(text))
                }
            };
            if let Err(error) = &result {
                pulled.note_failed_pull(error);
            }

            let valid_until = Instant::now() + validity(&image, &result, failures);
            let progress = sender.borrow().progress().clone();
            sender.send_replace(PullState::Ended { result, valid_until, progress });
        });
        Self { begun: Instant::now(), failures, state, is_wanted, _task: task }
    }

    fn is_valid(&self) -> bool {
        match &*self.state.borrow() {
            // Without a sender, the task has panicked.
            PullState::Running(_) => self.state.has_changed().is_ok(),
            PullState::Ended { valid_until, .. } => Instant::now() < *valid_until,
        }
    }

    /// Whether not even the number of failures matters any more.
    fn is_forgotten(&self) -> bool {
        match &*self.state.borrow() {
            PullState::Running(_) => false,
            PullState::Ended { valid_until, .. } => {
                *valid_until + RETRY_BACKOFF.max < Instant::now()
            }
        }
    }

    fn failures_in_a_row(&self) -> u32 {
        match &*self.state.borrow() {
            PullState::Ended { result: Err(ExecutorError::Temporary(_)), .. } => self.failures + 1,
            PullState::Running(_) | PullState::Ended { .. } => 0,
        }
    }
}

async fn until_unwanted(is_wanted: &Cell<bool>) {
    while is_wanted.replace(false) {
        sleep(UNWANTED_DELAY).await;
    }
}

/// Returns how long later tasks reuse the result of a pull, instead of pulling again.
fn validity(image: &str, result: &Result<(), ExecutorError>, earlier_failures: u32) -> Duration {
    match result {
        // An image of the cluster leaves the engine with its last task, so the next task may not
        // find the image.
        Ok(()) if image.starts_with(cluster_image::PREFIX) => Duration::ZERO,
        Ok(()) => SUCCESS_VALIDITY,
        Err(ExecutorError::Temporary(_)) => RETRY_BACKOFF.delay(earlier_failures + 1),
        // The next task tries again, because the image may have been pushed since.
        Err(_) => Duration::ZERO,
    }
}

/// Gets an image into the engine from wherever it is stored. An image of the cluster comes from the managers,
/// through a temporary registry on loopback. Any other image is pulled from its own registry.
async fn fetch(
    engine: &Engine,
    sources: &ImageSources,
    pulled: &PulledImages,
    image: &str,
    registry_auth: &str,
    state: &watch::Sender<PullState>,
) -> Result<(), ExecutorError> {
    if !image.starts_with(cluster_image::PREFIX) {
        return pull(engine, pulled, image, registry_auth, state).await;
    }

    let pull_from_loopback =
        async |name: &str, credentials| request_pull(engine, name, Some(credentials), state).await;
    let reporter = state.clone();
    let on_progress =
        move || change_progress(&reporter, |progress| progress.advanced_at = Some(Instant::now()));
    cluster_images::hand_over(engine, sources, image, pull_from_loopback, on_progress).await
}

/// Pulls an image from its own registry, and falls back on a copy that the engine already has.
async fn pull(
    engine: &Engine,
    pulled: &PulledImages,
    image: &str,
    registry_auth: &str,
    state: &watch::Sender<PullState>,
) -> Result<(), ExecutorError> {
    let request = Box::pin(pull_with_any_login(engine, image, registry_auth, state));
    let recorded = Box::pin(pulled.record_pull(engine, image, request));
    let Err(error) = recorded.await else { return Ok(()) };

    // Images are often built on the machine and in no registry.
    if matches!(is_present(engine, image).await, Ok(true)) {
        tracing::warn!(image, %error, "image pull failed, using the present image");
        return Ok(());
    }
    Err(error)
}

/// Pulls with the credentials of the task. If it has none, or they may have expired, pulls as the node itself.
async fn pull_with_any_login(
    engine: &Engine,
    image: &str,
    registry_auth: &str,
    state: &watch::Sender<PullState>,
) -> Result<(), ExecutorError> {
    let Some(token) = decode_auth(registry_auth) else {
        return pull_as_node(engine, image, state).await;
    };
    let Err(cause) = request_pull(engine, image, Some(token), state).await else { return Ok(()) };
    let error = pull_error(image, &cause, true);

    // Registries have many words for an expired token, so every refusal before the download may mean that.
    let is_early_refusal =
        matches!(cause, EngineError::Refused { .. }) && !state.borrow().progress().has_begun();
    if !is_early_refusal && !matches!(error, ExecutorError::Failed(_)) {
        return Err(error);
    }

    tracing::info!(image, %error, "pull with the service's credentials failed, trying without");
    match pull_as_node(engine, image, state).await {
        // The node is not expected to have a login, so the first error decides.
        Err(ExecutorError::Failed(_)) => Err(error),
        result => result,
    }
}

/// Pulls with the login that is stored on this machine, or without any.
async fn pull_as_node(
    engine: &Engine,
    image: &str,
    state: &watch::Sender<PullState>,
) -> Result<(), ExecutorError> {
    let credentials = node_credentials(image).await;
    let has_credentials = credentials.is_ok();
    if !has_credentials {
        tracing::warn!(image, "credential helper does not answer, pulling without");
    }

    let pulled = request_pull(engine, image, credentials.unwrap_or_default(), state).await;
    pulled.map_err(|error| pull_error(image, &error, has_credentials))
}

/// Changes the progress of a running pull. That wakes no task, because tasks wait only for the end.
fn change_progress(state: &watch::Sender<PullState>, change: impl FnOnce(&mut PullProgress)) {
    state.send_if_modified(|state| {
        if let PullState::Running(progress) = state {
            change(progress);
        }
        false
    });
}

/// Has the engine pull an image, and records the progress in `state` for the statuses of tasks.
async fn request_pull(
    engine: &Engine,
    image: &str,
    credentials: Option<DockerCredentials>,
    state: &watch::Sender<PullState>,
) -> Result<(), EngineError> {
    let options = CreateImageOptionsBuilder::new().from_image(&with_tag(image)).build();
    let pulled = engine.call(PULL_TIMEOUT, |docker| async move {
        let target = format!("/images/create?{}", serde_urlencoded::to_string(options)?);
        let messages = answers::lines(docker, Method::POST, &target, credentials.as_ref());
        let recorded = messages.try_for_each(|message| {
            change_progress(state, |progress| progress.record(&message, Instant::now()));
            ready(failure(&message).map_or(Ok(()), Err))
        });
        recorded.await
    });
    pulled.await
}

/// Returns the error in a message of a pull, which the engine has begun to answer with success.
fn failure(message: &Value) -> Option<Error> {
    let detail = &message["errorDetail"];
    let text = detail["message"].as_str().or(message["error"].as_str());
    let status = detail["code"].as_u64().and_then(|code| u16::try_from(code).ok());
    Some(Error::DockerResponseServerError {
        status_code: status.filter(|status| *status >= 400).unwrap_or(500),
        message: text.filter(|text| !text.is_empty())?.to_owned(),
    })
}

/// Without a tag, the engine would pull all tags.
fn with_tag(image: &str) -> String {
    let name = image.rsplit('/').next().unwrap_or(image);
    if name.contains([':', '@']) { image.to_owned() } else { format!("{image}:latest") }
}

pub(crate) async fn is_present(engine: &Engine, image: &str) -> Result<bool, EngineError> {
    Ok(declared_volumes(engine, image).await?.is_some())
}

/// Returns the volumes that an image declares; `None` if the engine lacks the image.
pub(crate) async fn declared_volumes(
    engine: &Engine,
    image: &str,
) -> Result<Option<ImagePaths>, EngineError> {
    let target = format!("/images/{}/json", local_name(image));

    let Some(found) = look_up(engine, &target).await? else { return Ok(None) };

    let declared = DeclaredVolumes::new(answers::keys(&found["Config"]["Volumes"]));
    Ok(Some(ImagePaths { paths: declared.paths }))
}
