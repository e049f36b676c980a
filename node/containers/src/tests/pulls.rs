//! Pulls of images: their sharing, errors, progress and credentials.

use std::{rc::Rc, time::Duration};

use actors_agent::agent::traits::ExecutorError;
use base64::{Engine as _, engine::general_purpose::URL_SAFE};
use node_images::ImageSources;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::fake_engine::{FakeEngine, run};
use crate::{
    engine::Engine,
    images::pulled_images::SUCCESS_VALIDITY,
    images::{Images, SILENCE_TIMEOUT, UNWANTED_DELAY},
};

const SECOND: Duration = Duration::from_secs(1);

fn images(fake: &FakeEngine) -> Images {
    Images::new(Rc::new(Engine::new(fake.address())), ImageSources::default(), Default::default())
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

/// Asks for an image as a task does, until the registry has had its time to answer. Returns the last result.
async fn ensure_until_silence_timeout(fake: &FakeEngine, image: &str) -> Result<(), ExecutorError> {
    let images = images(fake);
    let begun = Instant::now();

    loop {
        let result = images.ensure(image, "").await;
        if begun.elapsed() >= SILENCE_TIMEOUT {
            return result;
        }
        assert!(matches!(result, Err(ExecutorError::InProgress(_))), "{result:?}");
    }
}

#[test]
fn present_image_is_used_if_its_registry_stays_silent() {
    run(async |fake: FakeEngine| {
        fake.add_image("redis:7");
        fake.fail_next("/images/create", 500, "i/o timeout");
        fake.delay("/images/create", 600 * SECOND);

        assert_eq!(ensure_until_silence_timeout(&fake, "redis:7").await, Ok(()));
    });
}

#[test]
fn present_image_is_not_used_during_a_slow_download() {
    run(async |fake: FakeEngine| {
        fake.add_image("redis:7");
        fake.set_pull_time(600 * SECOND);

        let result = ensure_until_silence_timeout(&fake, "redis:7").await;
        assert!(matches!(result, Err(ExecutorError::InProgress(_))), "{result:?}");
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

fn token() -> String {
    URL_SAFE.encode(r#"{"username":"me","password":"token"}"#)
}

#[test]
fn pull_is_repeated_without_an_expired_token() {
    run(async |fake: FakeEngine| {
        fake.fail_next("/images/create", 500, "denied: Your authorization token has expired");

        assert_eq!(images(&fake).ensure("r.test/app:1", &token()).await, Ok(()));
        assert_eq!(pulls(&fake), 2);
    });
}

#[test]
fn missing_login_of_the_node_does_not_make_an_outage_final() {
    run(async |fake: FakeEngine| {
        fake.fail_next("/images/create", 503, "the registry is starting");
        fake.fail_next("/images/create", 401, "no basic auth credentials");

        let error = images(&fake).ensure("r.test/app:1", &token()).await.unwrap_err();
        assert!(matches!(error, ExecutorError::Temporary(_)), "{error}");
    });
}

#[test]
fn pull_that_receives_nothing_more_does_not_advance() {
    run(async |fake: FakeEngine| {
        fake.set_pull_time(3600 * SECOND);
        let images = images(&fake);
        images.ensure("redis:7", "").await.unwrap_err();
        let first_bytes = images.advanced_at("redis:7").expect("the download has begun");

        images.ensure("redis:7", "").await.unwrap_err();

        assert_eq!(images.advanced_at("redis:7"), Some(first_bytes));
    });
}
