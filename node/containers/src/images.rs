//! Gets the images of tasks: one pull at a time for each image, shared by all tasks that need it. An image that the
//! cluster stores is removed from the engine with its last task.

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
    Docker, auth::DockerCredentials, errors::Error, query_parameters::CreateImageOptionsBuilder,
};
use futures_util::TryStreamExt;
use http::Method;
use node_images::ImageSources;
use protocol::{cluster_image, wire};
use serde_json::Value;
use tokio::{
    sync::watch,
    task::JoinSet,
    time::{Instant, sleep, timeout},
};

use super::{
    answers, cluster_images,
    credentials::find_credentials,
    engine::{Engine, EngineError},
    plan::local_name,
    pull_error::pull_error,
    read,
};

/// The maximum duration of a pull. The engine keeps the finished parts for the next one.
const PULL_TIMEOUT: Duration = Duration::from_secs(3600);

/// How long a pull that has succeeded serves further tasks.
const SUCCESS_VALIDITY: Duration = Duration::from_secs(30);

const RETRY_BACKOFF: ExponentialBackoff =
    ExponentialBackoff { first: Duration::from_secs(1), max: Duration::from_secs(60) };

/// When a task first reports the progress of a new pull, and how often it does so later.
const FIRST_REPORT_DELAY: Duration = Duration::from_secs(5);
const REPORT_INTERVAL: Duration = Duration::from_secs(10);

/// How long a pull continues after the last task has asked for it. Tasks ask after every report.
const UNWANTED_DELAY: Duration = Duration::from_secs(30);

/// The images of the engine.
#[derive(Debug)]
pub(super) struct Images {
    engine: Rc<Engine>,
    sources: ImageSources,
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
    },
}

/// The received and the total bytes of each layer whose download has begun.
#[derive(Clone, Debug, Default)]
struct PullProgress(BTreeMap<String, (i64, i64)>);

impl Images {
    pub(super) fn new(engine: Rc<Engine>, sources: ImageSources) -> Self {
        Self { engine, sources, users: RefCell::default(), pulls: RefCell::default() }
    }

    /// Records which images of the cluster a task needs, so that they stay in the engine.
    pub(super) fn add_user(&self, task: &wire::Task) {
        let images = task.container().into_iter().flat_map(wire::ContainerSpec::cluster_images);
        self.users.borrow_mut().insert(task.id.clone(), images.map(local_name).collect());
    }

    /// Forgets a task, and removes those of its cluster images from the engine that no other task
    /// needs. The engine refuses to remove an image that a container uses.
    pub(super) async fn remove_user(&self, task_id: &str) {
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
    pub(super) async fn ensure(
        &self,
        image: &str,
        registry_auth: &str,
    ) -> Result<(), ExecutorError> {
        let is_pinned = image.contains('@');
        if is_pinned && is_present(&self.engine, image).await? {
            return Ok(());
        }
        let (mut state, report_delay) = self.join_pull(image, registry_auth);
        let ended = state.wait_for(|state| matches!(state, PullState::Ended { .. }));
        timeout(report_delay, ended).await.ok();
        match &*state.borrow() {
            PullState::Running(progress) => Err(ExecutorError::InProgress(progress.text(image))),
            PullState::Ended { result, .. } => result.clone(),
        }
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
            last => {
                let failures = last.map_or(0, |last| last.failures_in_a_row());
                Pull::start(self, key.clone(), failures)
            }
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
    /// more. `failures` counts the preceding pulls that have failed in a row, and lengthens the
    /// delay after another failure.
    fn start(images: &Images, (image, registry_auth): (String, String), failures: u32) -> Self {
        let (sender, state) = watch::channel(PullState::Running(PullProgress::default()));
        let is_wanted = Rc::new(Cell::new(true));
        let wanted = is_wanted.clone();
        let engine = images.engine.clone();
        let sources = images.sources.clone();

        let mut task = JoinSet::new();
        task.spawn_local(async move {
            let result = tokio::select! {
                biased;
                result = fetch(&engine, &sources, &image, &registry_auth, &sender) => result,
                () = until_unwanted(&wanted) => {
                    let text = format!("pull of image {image} cancelled: no task needs it");
                    Err(ExecutorError::Temporary(text))
                }
            };
            let valid_until = Instant::now() + validity(&image, &result, failures);
            sender.send_replace(PullState::Ended { result, valid_until });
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

impl PullProgress {
    fn record(&mut self, message: &Value) {
        // The same layer is later extracted, which has a progress of its own.
        if message["status"] == "Downloading"
            && let Some(layer) = message["id"].as_str()
        {
            let bytes = |name: &str| message["progressDetail"][name].as_i64().unwrap_or_default();
            self.0.insert(layer.to_owned(), (bytes("current"), bytes("total")));
        }
    }

    fn text(&self, image: &str) -> String {
        let megabytes = |bytes: fn(&(i64, i64)) -> i64| {
            self.0.values().map(bytes).fold(0, i64::saturating_add) / 1_000_000
        };
        match (megabytes(|layer| layer.0), megabytes(|layer| layer.1)) {
            (_, 0) => format!("pulling image {image}"),
            (received, total) => format!("pulling image {image}: {received} of {total} MB"),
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
    image: &str,
    registry_auth: &str,
    state: &watch::Sender<PullState>,
) -> Result<(), ExecutorError> {
    if !image.starts_with(cluster_image::PREFIX) {
        return pull(engine, image, registry_auth, state).await;
    }

    let pull_from_loopback =
        async |name: &str, credentials| request_pull(engine, name, Some(credentials), state).await;
    cluster_images::hand_over(engine, sources, image, pull_from_loopback).await
}

/// Pulls an image from its own registry, and falls back on a copy that the engine already has.
async fn pull(
    engine: &Engine,
    image: &str,
    registry_auth: &str,
    state: &watch::Sender<PullState>,
) -> Result<(), ExecutorError> {
    let credentials = find_credentials(image, registry_auth).await;
    let has_credentials = credentials.is_ok();
    if !has_credentials {
        tracing::warn!(image, "credential helper does not answer, pulling without");
    }

    let pulled = request_pull(engine, image, credentials.unwrap_or_default(), state);
    let Err(error) = pulled.await else { return Ok(()) };

    // Images are often built on the machine and in no registry.
    if matches!(is_present(engine, image).await, Ok(true)) {
        tracing::warn!(image, %error, "image pull failed, using the present image");
        return Ok(());
    }
    Err(pull_error(image, &error, has_credentials))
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
            state.send_if_modified(|state| {
                if let PullState::Running(progress) = state {
                    progress.record(&message);
                }
                // Tasks wait only for the end.
                false
            });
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

pub(super) async fn is_present(engine: &Engine, image: &str) -> Result<bool, EngineError> {
    let target = format!("/images/{}/json", local_name(image));
    match read(engine, |docker: Docker| answers::get(docker, &target)).await {
        Ok(_) => Ok(true),
        Err(error) if error.is_not_found() => Ok(false),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use base64::{Engine as _, engine::general_purpose::URL_SAFE};
    use serde_json::json;

    use super::*;
    use crate::tests::fake_engine::{FakeEngine, run};

    const SECOND: Duration = Duration::from_secs(1);

    fn images(fake: &FakeEngine) -> Images {
        Images::new(Rc::new(Engine::new(fake.address())), ImageSources::default())
    }

    fn pulls(fake: &FakeEngine) -> usize {
        fake.calls().iter().filter(|call| call.starts_with("POST /images/create")).count()
    }

    #[test]
    fn tasks_share_one_pull() {
        run(async |fake: FakeEngine| {
            fake.set_pull_time(3 * SECOND);
            let images = images(&fake);
            let both = tokio::join!(images.ensure("redis", ""), images.ensure("redis", ""));
            assert_eq!(both, (Ok(()), Ok(())));
            assert_eq!(images.ensure("redis", "").await, Ok(()));
            assert_eq!(pulls(&fake), 1);
            let tagged = "POST /images/create?fromImage=redis:latest&";
            assert!(fake.calls().iter().any(|call| call.starts_with(tagged)), "{:?}", fake.calls());
            sleep(SUCCESS_VALIDITY + SECOND).await;
            assert_eq!(images.ensure("redis", "").await, Ok(()));
            assert_eq!(pulls(&fake), 2);
        });
    }

    #[test]
    fn present_image_is_used_if_it_is_pinned_or_cannot_be_pulled() {
        run(async |fake: FakeEngine| {
            let images = images(&fake);
            let pinned = format!("redis@sha256:{}", "0".repeat(64));
            fake.add_image(&pinned);
            assert_eq!(images.ensure(&pinned, "").await, Ok(()));
            assert_eq!(pulls(&fake), 0);
            fake.add_image("built:here");
            fake.fail_next("/images/create", 404, "pull access denied for built");
            assert_eq!(images.ensure("built:here", "").await, Ok(()));
            assert_eq!(pulls(&fake), 1);
        });
    }

    #[test]
    fn missing_images_are_final_and_other_failures_are_not() {
        run(async |fake: FakeEngine| {
            for (status, reason, is_final) in [
                (404, "manifest for redis:x not found", true),
                (403, "error from registry: go away", true),
                (500, "unauthorized: authentication required", true),
                (500, "Head \"http://registry/v2/\": no basic auth credentials", true),
                (500, "write /var/lib/docker/tmp/x: no space left on device", false),
                (500, "toomanyrequests: You have reached your pull rate limit", false),
                (503, "the engine is starting", false),
            ] {
                fake.fail_next("/images/create", status, reason);
                let error = images(&fake).ensure("redis:x", "").await.expect_err(reason);
                assert_eq!(error.to_string(), format!("Error response from daemon: {reason}"));
                assert_eq!(matches!(error, ExecutorError::Failed(_)), is_final, "{reason}");
            }
        });
    }

    #[test]
    fn error_in_the_stream_of_a_pull_counts_like_an_answer() {
        run(async |fake: FakeEngine| {
            let denied = "unexpected status from GET request: 401 Unauthorized";
            for (message, is_final) in [
                (json!({ "errorDetail": { "message": denied } }), true),
                (json!({ "error": denied }), true),
                (json!({ "errorDetail": { "code": 403, "message": "go away" } }), true),
                (json!({ "errorDetail": { "code": "?", "message": "unexpected EOF" } }), false),
            ] {
                fake.end_next_pull_with(message.clone());
                let error = images(&fake).ensure("redis:x", "").await.unwrap_err();
                assert!(error.to_string().starts_with("Error response from daemon: "), "{error}");
                assert_eq!(matches!(error, ExecutorError::Failed(_)), is_final, "{message}");
            }
            fake.end_next_pull_with(json!({ "status": 7, "progressDetail": "done" }));
            assert_eq!(images(&fake).ensure("redis:x", "").await, Ok(()));
        });
    }

    #[test]
    fn image_that_the_engine_cannot_read_is_not_rejected() {
        run(async |fake: FakeEngine| {
            let pinned = format!("redis@sha256:{}", "0".repeat(64));
            fake.add_image(&pinned);
            fake.fail_next("GET /images/", 500, "input/output error");
            let error = images(&fake).ensure(&pinned, "").await.unwrap_err();
            assert!(matches!(&error, ExecutorError::Temporary(_)), "{error}");
        });
    }

    #[test]
    fn failed_pulls_are_repeated_after_growing_delays() {
        run(async |fake: FakeEngine| {
            let (images, begun) = (images(&fake), Instant::now());
            for _ in 0..3 {
                fake.fail_next("/images/create", 500, "no space left on device");
            }
            while images.ensure("redis:7", "").await.is_err() {
                sleep(SECOND).await;
            }
            assert_eq!((pulls(&fake), begun.elapsed().as_secs()), (4, 1 + 2 + 4));
        });
    }

    #[test]
    fn long_pulls_report_progress_and_end_without_tasks() {
        run(async |fake: FakeEngine| {
            let (images, begun) = (images(&fake), Instant::now());
            fake.set_pull_time(20 * SECOND);
            let progress = "pulling image redis:7: 12 of 30 MB".to_owned();
            for seconds in [5, 15] {
                let result = images.ensure("redis:7", "").await;
                assert_eq!(result, Err(ExecutorError::InProgress(progress.clone())));
                assert_eq!(begun.elapsed().as_secs(), seconds);
            }
            assert_eq!(images.ensure("redis:7", "").await, Ok(()));
            fake.set_pull_time(3600 * SECOND);
            assert!(images.ensure("redis:8", "").await.is_err());
            sleep(2 * UNWANTED_DELAY).await;
            fake.set_pull_time(Duration::ZERO);
            assert_eq!(images.ensure("redis:8", "").await, Ok(()), "a new pull");
        });
    }

    #[test]
    fn credentials_of_the_task_reach_the_engine() {
        run(async |fake: FakeEngine| {
            let auth = URL_SAFE.encode(r#"{"username":"me","password":"~~~???>>>"}"#);
            assert_eq!(images(&fake).ensure("ghcr.io/a/b:1", &auth).await, Ok(()));
            let sent = URL_SAFE.decode(fake.registry_auth()).expect("the alphabet for URLs");
            let sent: Value = serde_json::from_slice(&sent).unwrap();
            assert_eq!(sent["password"], "~~~???>>>");
        });
    }
}
