//! Tests of what a task can reach through its volumes.

use std::{
    fs::{self, Permissions},
    os::unix::fs::{PermissionsExt, chown, symlink},
    path::Path,
};

use actors::agent::traits::ExecutorError;
use nix::sys::stat::{Mode, SFlag, makedev, mknod};
use protocol::wire::{self, mount::Type};

use super::{World, container, end};

const NOBODY: u32 = 65534;

/// A world whose folder other users can enter, with its volumes in `volumes`.
fn world() -> World {
    let world = World::new();
    fs::set_permissions(world.folder.path(), Permissions::from_mode(0o755)).expect("permitted");
    world.restart_with(|config| config.volume_folder = world.file("volumes"));
    world
}

fn mount(kind: Type, source: &str, target: &Path) -> wire::Mount {
    let (source, target) = (source.to_owned(), target.display().to_string());
    wire::Mount { r#type: kind.into(), source, target, ..Default::default() }
}

/// Runs a task to its end, and returns why it has failed.
async fn run(world: &World, task: &wire::Task) -> Result<(), String> {
    let controller = world.resolve(task).expect("it can run here");
    controller.prepare().await.expect("prepared");
    let shown = |error: ExecutorError| format!("{error:?}");
    controller.start().await.map_err(shown)?;
    end(&controller).await.map_err(shown)
}

fn task(world: &World, name: &str, user: u32, script: &str, mounts: &[wire::Mount]) -> wire::Task {
    let mut task = world.task(name, script);
    container(&mut task).user = user.to_string();
    container(&mut task).mounts = mounts.to_vec();
    task
}

#[tokio::test]
#[cfg_attr(not(feature = "root-tests"), ignore = "needs root: --features root-tests")]
async fn link_in_a_volume_does_not_move_the_next_mount() {
    for user in [NOBODY, 0] {
        let world = world();
        let (data, outside) = (world.file("data"), world.file("outside"));
        fs::create_dir(&outside).expect("created");
        let outer = mount(Type::Volume, "outer", &data);
        let script = format!("ln -s {} {}/a", outside.display(), data.display());
        let linking = task(&world, "link", user, &script, std::slice::from_ref(&outer));
        assert_eq!(run(&world, &linking).await, Ok(()));
        for (name, target) in [("at", "a"), ("below", "a/b")] {
            let mounts = [outer.clone(), mount(Type::Volume, "inner", &data.join(target))];
            let failure =
                run(&world, &task(&world, name, user, "true", &mounts)).await.unwrap_err();
            assert!(failure.contains("/data/a is a symbolic link in a place"), "{failure}");
        }
        assert_eq!(fs::read_dir(&outside).expect("it exists").count(), 0);
    }
}

#[tokio::test]
#[cfg_attr(not(feature = "root-tests"), ignore = "needs root: --features root-tests")]
async fn other_user_gains_no_privileges_through_a_volume() {
    let world = world();
    let data = world.file("data");
    let mut inner = mount(Type::Volume, "inner", &data.join("a/b"));
    inner.readonly = true;
    let mounts = [mount(Type::Volume, "outer", &data), inner];
    let data = data.display();
    let script = format!(
        "grep -q 'NoNewPrivs:.1' /proc/self/status && touch {data}/file && \
         grep -q ' {data} [^ ]* rw[^ ]*,nosuid,nodev' /proc/self/mounts && \
         grep -q ' {data}/a/b [^ ]* ro[^ ]*,nosuid,nodev' /proc/self/mounts"
    );
    assert_eq!(run(&world, &task(&world, "a", NOBODY, &script, &mounts)).await, Ok(()));
}

#[tokio::test]
#[cfg_attr(not(feature = "root-tests"), ignore = "needs root: --features root-tests")]
async fn root_does_not_enter_a_link_of_another_user() {
    let world = world();
    let home = world.file("home");
    fs::create_dir(&home).expect("created");
    chown(&home, Some(NOBODY), None).expect("given");
    symlink("/", home.join("link")).expect("linked");
    for (name, user, is_refused) in [("root", 0, true), ("owner", NOBODY, false)] {
        let mut task = task(&world, name, user, "true", &[]);
        container(&mut task).dir = home.join("link").display().to_string();
        let failure = run(&world, &task).await.err();
        let is_link = failure.map(|failure| failure.contains("is a symbolic link in a place"));
        assert_eq!(is_link, is_refused.then_some(true), "{name}");
    }
}

#[tokio::test]
#[cfg_attr(not(feature = "root-tests"), ignore = "needs root: --features root-tests")]
async fn readonly_mount_of_a_writable_device_is_refused() {
    let world = world();
    let (device, target) = (world.file("device"), world.file("disk"));
    // The major number 240 is reserved for local use, so no driver is behind it.
    mknod(&device, SFlag::S_IFBLK, Mode::S_IRUSR, makedev(240, 999)).expect("created");
    let script = format!("test -b {}", target.display());
    let mut mounts = [mount(Type::Cluster, device.to_str().expect("text"), &target)];
    assert_eq!(run(&world, &task(&world, "a", 0, &script, &mounts)).await, Ok(()));
    mounts[0].readonly = true;
    let failure = run(&world, &task(&world, "b", 0, &script, &mounts)).await.unwrap_err();
    assert!(failure.contains("a mount cannot make a device read-only"), "{failure}");
}
