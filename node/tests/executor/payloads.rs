//! Tests of the secrets and configs of tasks.

use std::{
    collections::BTreeSet,
    fs,
    os::unix::fs::{MetadataExt, PermissionsExt, symlink},
    path::{Path, PathBuf},
};

use actors::agent::traits::{Executor, ExecutorError, Payloads};
use nix::unistd::{getgid, getuid};
use protocol::wire::{self, assignment::Item, config_reference, secret_reference};

use super::{World, container, end, exit, health::checked, lives};

/// What must not be found on a disk.
const SECRET: &str = "open sesame";

/// Replaces the secrets and configs that managers have assigned to the node.
fn assign(payloads: &Payloads, items: Vec<Item>) {
    let change = |item| {
        let assignment = Some(wire::Assignment { item: Some(item) });
        wire::AssignmentChange { assignment, ..Default::default() }
    };
    let changes = items.into_iter().map(change).collect();
    payloads.apply(&wire::AssignmentsMessage { changes, ..Default::default() });
}

fn assign_all(payloads: &Payloads) {
    let spec = Some(wire::SecretSpec { data: SECRET.into(), ..Default::default() });
    let secret = wire::Secret { id: "s".to_owned(), spec, ..Default::default() };
    let templating = Some(wire::Driver { name: "golang".to_owned(), ..Default::default() });
    let data = r#"{{.Task.ID}}: {{secret "key"}}"#.into();
    let spec = Some(wire::ConfigSpec { data, templating, ..Default::default() });
    let config = wire::Config { id: "c".to_owned(), spec, ..Default::default() };
    assign(payloads, vec![Item::Secret(secret), Item::Config(config)]);
}

fn task(world: &World, script: &str) -> wire::Task {
    with_payloads(world, world.task("a", script))
}

/// Adds the secret `key`, and a config with an absolute target.
fn with_payloads(world: &World, mut task: wire::Task) -> wire::Task {
    let file = |name: &str| wire::FileTarget {
        name: name.to_owned(),
        uid: getuid().to_string(),
        gid: getgid().to_string(),
        mode: 0o444,
    };
    let page = site(world);
    let secret = wire::SecretReference {
        secret_id: "s".to_owned(),
        secret_name: "password".to_owned(),
        target: Some(secret_reference::Target::File(file("key"))),
    };
    let config = wire::ConfigReference {
        config_id: "c".to_owned(),
        config_name: "site".to_owned(),
        target: Some(config_reference::Target::File(file(page.to_str().expect("a path")))),
    };
    container(&mut task).secrets = vec![secret];
    container(&mut task).configs = vec![config];
    task
}

/// The absolute target of the config.
fn site(world: &World) -> PathBuf {
    world.file("site.conf")
}

/// Whether the task has neither files nor links.
fn is_clean(world: &World) -> bool {
    let mut left = fs::read_dir(world.memory.path()).expect("a folder");
    left.next().is_none() && site(world).symlink_metadata().is_err()
}

/// Whether a file below a folder contains the secret. Links are not followed.
fn contains_secret(folder: &Path) -> bool {
    fs::read_dir(folder).expect("a folder").any(|entry| {
        let entry = entry.expect("an entry");
        let kind = entry.file_type().expect("a type");
        let is_in = |bytes: Vec<u8>| bytes.windows(SECRET.len()).any(|it| it == SECRET.as_bytes());
        kind.is_dir() && contains_secret(&entry.path())
            || kind.is_file() && is_in(fs::read(entry.path()).expect("readable"))
    })
}

#[tokio::test]
async fn secrets_and_configs_are_files() {
    let world = World::new();
    let seen = world.file("seen");
    let (site, out) = (site(&world), seen.display());
    let task = task(&world, &format!("cat $SWARM_SECRETS_DIR/key {} > {out}", site.display()));
    let controller = world.resolve(&task).expect("it can run here");
    let missing = "secret password has not arrived from a manager yet";
    assert_eq!(controller.prepare().await, Err(ExecutorError::Temporary(missing.to_owned())));
    assign_all(&world.payloads);
    assert_eq!(controller.prepare().await, Err(ExecutorError::AlreadyPrepared));
    assert_eq!(controller.start().await, Ok(()));
    assert_eq!(end(&controller).await, Ok(()));
    let expected = format!("{SECRET}{}: {SECRET}", task.id);
    assert_eq!(fs::read_to_string(seen).expect("written"), expected);
    assert!(is_clean(&world));
}

#[tokio::test]
async fn secrets_are_only_in_memory_until_the_task_ends() {
    let world = World::new();
    assign_all(&world.payloads);
    let go = world.file("go");
    let script = format!("while [ ! -e {} ]; do sleep 0.02; done; exit 4", go.display());
    let task = task(&world, &script);
    drop(world.start(&task).await);
    assert!(contains_secret(world.memory.path()));
    assert!(!contains_secret(world.folder.path()));
    // The next daemon adopts the task with its files.
    world.restart();
    assign(&world.payloads, Vec::new());
    let adopted = world.resolve(&task).expect("it runs here");
    assert_eq!(adopted.start().await, Err(ExecutorError::AlreadyStarted));
    assert!(site(&world).exists());
    fs::write(&go, "").expect("written");
    assert_eq!(end(&adopted).await, exit(4));
    assert!(is_clean(&world));
    // A task that has ended does not get them again.
    assign_all(&world.payloads);
    assert_eq!(adopted.prepare().await, Err(ExecutorError::AlreadyPrepared));
    assert!(is_clean(&world));
}

#[tokio::test]
async fn stopped_task_loses_its_files() {
    let world = World::new();
    assign_all(&world.payloads);
    let running = world.start(&task(&world, "sleep 1000")).await;
    assert!(site(&world).exists());
    running.shutdown().await.expect("stopped");
    assert!(is_clean(&world));
}

#[tokio::test]
async fn files_of_an_unknown_task_are_removed_with_it() {
    let world = World::new();
    assign_all(&world.payloads);
    drop(world.start(&task(&world, "sleep 1000")).await);
    let (_, main) = world.processes("a");
    world.restart();
    world.executor().retain(BTreeSet::new()).await.expect("removed");
    assert!(!lives(main) && is_clean(&world));
}

#[tokio::test]
async fn existing_file_is_not_replaced() {
    let world = World::new();
    assign_all(&world.payloads);
    fs::write(site(&world), "mine").expect("written");
    let controller = world.resolve(&task(&world, "true")).expect("it can run here");
    controller.prepare().await.expect("prepared");
    let refused = controller.start().await.expect_err("the file exists").to_string();
    let expected = format!(
        "cannot create {} for a secret or config: it exists already. Remove it, or choose another \
         target",
        site(&world).display()
    );
    assert_eq!(refused, expected);
    let left = fs::read_dir(world.memory.path()).expect("a folder").count();
    assert_eq!(left, 0, "a failed task keeps no secret");
    controller.remove().await.expect("removed");
    assert_eq!(fs::read_to_string(site(&world)).expect("it exists"), "mine");
}

#[tokio::test]
async fn task_is_prepared_beside_one_with_the_same_target() {
    let world = World::new();
    assign_all(&world.payloads);
    let old = world.start(&task(&world, "sleep 1000")).await;
    let script = format!("cat {}", site(&world).display());
    let new = with_payloads(&world, world.task("b", &script));
    let new = world.resolve(&new).expect("it can run here");
    new.prepare().await.expect("prepared");
    old.shutdown().await.expect("stopped");
    new.start().await.expect("started");
    assert_eq!(end(&new).await, Ok(()));
}

#[tokio::test]
async fn task_waits_until_one_with_the_same_target_has_stopped() {
    let world = World::new();
    assign_all(&world.payloads);
    let old = world.start(&task(&world, "sleep 1000")).await;
    let script = format!("cat {}", site(&world).display());
    let new = with_payloads(&world, world.task("b", &script));
    let new = world.resolve(&new).expect("it can run here");
    new.prepare().await.expect("prepared");
    let (started, stopped) = tokio::join!(new.start(), old.shutdown());
    assert_eq!((started, stopped), (Ok(()), Ok(())));
    assert_eq!(end(&new).await, Ok(()));
}

#[tokio::test]
async fn link_to_files_that_a_reboot_has_deleted_is_replaced() {
    let world = World::new();
    assign_all(&world.payloads);
    symlink(world.memory.path().join("old/1"), site(&world)).expect("a link");
    let task = task(&world, &format!("cat {}", site(&world).display()));
    assert_eq!(end(&world.start(&task).await).await, Ok(()));
    assert!(is_clean(&world));
}

#[tokio::test]
async fn prepared_task_gets_its_files_again_after_a_reboot() {
    let mut world = World::new();
    assign_all(&world.payloads);
    let task = task(&world, &format!("cat {}", site(&world).display()));
    world.resolve(&task).expect("it can run here").prepare().await.expect("prepared");
    fs::remove_dir_all(world.memory.path().join(&task.id)).expect("removed");
    world.restart();
    world.payloads = Payloads::default();
    let controller = world.resolve(&task).expect("it can run here");
    let missing = controller.start().await.expect_err("a new daemon has no secrets");
    assert!(matches!(missing, ExecutorError::Temporary(_)), "{missing}");
    assign_all(&world.payloads);
    assert_eq!(controller.start().await, Ok(()));
    assert_eq!(end(&controller).await, Ok(()));
    assert!(is_clean(&world));
}

#[tokio::test]
#[cfg_attr(not(feature = "root-tests"), ignore = "needs root: --features root-tests")]
async fn only_the_user_of_a_task_can_enter_its_folder() {
    let world = World::new();
    assign_all(&world.payloads);
    fs::set_permissions(world.folder.path(), fs::Permissions::from_mode(0o755)).expect("changed");
    let script = format!("cat $SWARM_SECRETS_DIR/key {} && sleep 1000", site(&world).display());
    // It only starts if its user can read the files.
    let task = checked(&world, "a", &script, "cat $SWARM_SECRETS_DIR/key");
    let mut task = with_payloads(&world, task);
    container(&mut task).user = "4321:8765".to_owned();
    let controller = world.start(&task).await;
    let folder = fs::metadata(world.memory.path().join(&task.id)).expect("it exists");
    assert_eq!((folder.uid(), folder.mode() & 0o777), (4321, 0o700));
    controller.remove().await.expect("removed");
    assert!(is_clean(&world));
}
