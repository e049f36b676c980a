//! Volumes and images on their way to and from a manager that is 20 ms away.

use std::{fs, net::TcpListener, path::Path, thread::sleep, time::Duration};

use crate::{
    MIB, common::binary, join, join_worker, link, seconds, shell, swarmctl_until, swarmd::Swarmd,
};

/// The size of the volume, and of the only layer of the image.
const BYTES: u64 = 400 * MIB;

const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Turns the file `layer` into the archive `image.tar`, as `docker save` would write it.
const PACK_IMAGE: &str = r#"
digest=$(sha256sum layer | cut -d ' ' -f 1)
architecture=$(uname -m | sed 's/x86_64/amd64/; s/aarch64/arm64/')
printf '{"os": "linux", "architecture": "%s", "rootfs": {"diff_ids": ["sha256:%s"]}}' $architecture $digest >config
echo '[{"Config": "config", "RepoTags": ["app:1"], "Layers": ["layer"]}]' >manifest.json
tar cf image.tar config manifest.json layer
"#;

/// Prints how long each kind of transfer takes, beside one plain TCP connection.
pub(crate) fn compare_with_tcp() {
    let manager = start_distant_manager();
    let plain = seconds(|| link::send_plain(BYTES));

    let transfers = [
        ("volume move", move_volume(&manager)),
        ("image push", push_image(&manager)),
        ("image fetch", fetch_image(&manager)),
    ];
    for (name, took) in transfers {
        let share = plain / took;
        println!("distant: plain TCP {plain:.1} s, {name} {took:.1} s, {share:.2} of its speed");
    }
}

/// Starts a manager that nodes and operators reach only through the link.
fn start_distant_manager() -> Swarmd {
    let free = TcpListener::bind("127.0.0.1:0").expect("a port");
    let listen = free.local_addr().expect("it is bound");
    drop(free);

    let distant = link::start(listen).to_string();
    let flags = ["--listen-remote-api", &listen.to_string(), "--advertise-remote-api", &distant];
    Swarmd::named("m", &flags)
}

/// Returns the seconds of a move between two workers, which crosses the link twice.
fn move_volume(manager: &Swarmd) -> f64 {
    let source = join_worker(manager, "a");
    let _target = join_worker(manager, "b");

    let folder = source.folder().join("state/volumes/distant");
    fs::create_dir_all(&folder).expect("a folder");
    shell(&folder, &format!("head -c {BYTES} /dev/urandom >file; sync -f ."));

    seconds(|| swarmctl_until(manager, "volume move distant --from a --to b", "moved"))
}

/// Returns the seconds in which an operator pushes an image that cannot be compressed.
fn push_image(manager: &Swarmd) -> f64 {
    let folder = manager.folder();
    let program = binary().with_file_name("swarmctl");
    let program = program.display();
    let socket = manager.socket();
    let socket = socket.display();

    shell(folder, &format!("head -c {BYTES} /dev/urandom >layer; {PACK_IMAGE} sync -f ."));
    shell(
        folder,
        &format!("{program} -s {socket} cluster operator create ci --role admin >/dev/null 2>&1"),
    );

    seconds(|| {
        shell(folder, &format!("{program} --context ./ci.json image push -q image.tar >/dev/null"))
    })
}

/// Returns the seconds in which a new manager copies the layer. The engine of a node gets it by the same call.
fn fetch_image(manager: &Swarmd) -> f64 {
    let second = join(manager, "manager", "n");
    let blobs = second.folder().join("state/images");

    while largest_file(&blobs) == 0 {
        sleep(POLL_INTERVAL);
    }
    seconds(|| {
        while largest_file(&blobs) < BYTES {
            sleep(POLL_INTERVAL);
        }
    })
}

/// Returns the size of the largest file in a folder that may not exist yet.
fn largest_file(folder: &Path) -> u64 {
    let files = fs::read_dir(folder).into_iter().flatten().flatten();
    files.filter_map(|file| file.metadata().ok()).map(|file| file.len()).max().unwrap_or(0)
}
