//! Saves, restores and deletes at each kind of destination, with the oldest and the newest restic.

use std::{collections::BTreeMap, fs, slice};

use hyper_util::rt::TokioIo;
use node::restic::{Cause, Repository, STATE_FILE};
use protocol::swarm::{BackupKeys, BackupMarker};
use tempfile::TempDir;
use tonic::{body::Body, codegen::http::Request, transport::Endpoint};
use tower::{ServiceExt, service_fn};

use super::{Machine, content, read, serve};
use crate::backup_servers::{S3Server, SftpServer, path_with_new_restic};

/// Its name is also a pattern that matches the other folder.
const VOLUME: &str = "volumes/a [x]*";

const FILL_VOLUME: &str = r#"mkdir -p "volumes/a [x]*/inner" "volumes/a x" && cd "volumes/a [x]*"
    head -c 20M /dev/urandom >large; echo row >inner/row; ln inner/row second-name; ln -s /etc link; mkfifo pipe
    python3 -c 'import os; os.setxattr("large", "user.note", b"kept")'
    chown -hR 7:8 .; chmod 2750 .; chmod 600 large"#;

const DESCRIBE: &str = r#"find . -printf '%p %y %m %U:%G %n %l %T@\n' | sort; cksum large inner/row
    python3 -c 'import os; print(os.getxattr("large", "user.note"))'"#;

fn with_new_restic(mut machine: Machine) -> Machine {
    machine.programs.search_path = path_with_new_restic().into();
    machine
}

async fn check_everything(machine: Machine) {
    check_marker(&machine).await;
    let repository = machine.open().await;

    let data_id = Box::pin(check_volume(&machine)).await;
    Box::pin(check_append_only(&repository, &data_id)).await;

    let dump = repository.save_file("db.sql", content("rows")).await.expect("a snapshot");
    let unknown_id = "0".repeat(64);
    repository.clean_up(&[data_id.clone(), unknown_id]).await.expect("a clean repository");

    assert_eq!(repository.check_snapshots(&[data_id]).await, Err(Cause::NoSnapshot.into()));
    assert_eq!(read(&repository, &dump.snapshot_id, &dump.path).await, Ok("rows".into()));
}

async fn check_marker(machine: &Machine) {
    let destination = machine.destination();
    let marker = BackupMarker { writer_id: "writer".into(), ..Default::default() };

    assert_eq!(destination.read_marker().await, Ok(None));
    assert_eq!(destination.write_marker(&marker).await, Ok(()));
    assert_eq!(destination.read_marker().await, Ok(Some(marker)));
    assert_eq!(destination.old_snapshots().await, Ok(Vec::new()));
}

/// Saves and restores a volume through the relay, and returns the ID of its snapshot.
async fn check_volume(machine: &Machine) -> String {
    machine.shell(FILL_VOLUME);
    let folders = [machine.path(VOLUME), machine.path("volumes/a x")];
    let path = folders[0].display().to_string();

    let saved = machine.relayed(async |relay| relay.save(&folders, None).await);
    let snapshot = saved.await.expect("a snapshot");
    assert_eq!(snapshot.defect, None);

    let target = machine.path("restored");
    let restoring =
        machine.relayed(async |relay| relay.restore(&snapshot.id, &path, &target).await);
    let restored = restoring.await.expect("the folder");

    let describe = |folder: &str| machine.shell(&format!("cd '{folder}'; {DESCRIBE}"));
    assert_eq!(describe(&restored.display().to_string()), describe(&path));
    assert!(!restored.with_file_name("a x").exists());
    snapshot.id
}

/// Sends the requests with which a worker would delete a snapshot, or reach beyond its repository.
async fn check_append_only(repository: &Repository, id: &str) {
    let (client, server) = tokio::io::duplex(1 << 16);
    let mut client = Some(client);
    let connector = service_fn(move |_| {
        std::future::ready(client.take().map(TokioIo::new).ok_or("one connection"))
    });

    let requests = async {
        let endpoint = Endpoint::from_static("http://leader");
        let channel = endpoint.connect_with_connector(connector).await.expect("a connection");

        for (method, path, expected) in [
            ("DELETE", format!("/snapshots/{id}"), 403),
            ("POST", format!("/snapshots/{id}"), 403),
            ("DELETE", format!("/snapshots/{id}/locks/.."), 403),
            ("GET", "/../swarm-backups.json".to_owned(), 403),
            ("POST", "/../planted".to_owned(), 403),
            ("GET", format!("/snapshots/{id}"), 200),
        ] {
            let request = Request::builder().method(method).uri(&path).body(Body::empty());
            let response = channel.clone().oneshot(request.expect("a request")).await;
            assert_eq!(response.expect("a response").status(), expected, "{method} {path}");
        }
    };

    tokio::select! {
        biased;
        () = requests => {}
        ended = serve(repository, server) => panic!("{ended:?}"),
    }
}

async fn check_sftp(prepare: fn(Machine) -> Machine) {
    let top = TempDir::new().expect("a folder");
    let server = SftpServer::start(top.path());

    Box::pin(check_everything(prepare(Machine::with_keys(server.keys())))).await;
}

async fn check_s3(prepare: fn(Machine) -> Machine) {
    let server = S3Server::start();
    let mut wrong_keys: BackupKeys = server.keys();
    wrong_keys.variables.insert("AWS_SECRET_ACCESS_KEY".into(), "wrong".into());

    Box::pin(check_everything(prepare(Machine::with_keys(server.keys())))).await;

    // restic 0.18 alone would repeat the second call for a quarter of an hour.
    let machine = prepare(Machine::with_keys(wrong_keys));
    assert_eq!(machine.destination().read_marker().await, Err(Cause::RefusedS3Key.into()));
    assert_eq!(machine.repository().open().await, Err(Cause::RefusedS3Key.into()));
    assert!(machine.repository().save_file("db.sql", content("rows")).await.is_err());
}

#[tokio::test]
#[cfg_attr(not(feature = "root-tests"), ignore = "needs root: --features root-tests")]
async fn sftp_works_with_the_installed_restic() {
    check_sftp(|machine| machine).await;
}

#[tokio::test]
#[ignore = "needs root, SWARM_TEST_RESTIC and SWARM_TEST_SEAWEEDFS: --include-ignored"]
async fn s3_works_with_the_newest_restic() {
    check_s3(with_new_restic).await;
}

#[tokio::test]
#[ignore = "long, and needs root, SWARM_TEST_RESTIC and SWARM_TEST_SEAWEEDFS: --include-ignored"]
async fn other_destinations_work_with_either_restic() {
    Box::pin(check_everything(Machine::new())).await;
    Box::pin(check_everything(with_new_restic(Machine::new()))).await;
    check_sftp(with_new_restic).await;
    check_s3(|machine| machine).await;
}

async fn check_states(machine: Machine) {
    let repository = machine.open().await;
    machine.shell("mkdir blobs; echo one >blobs/a; echo two >blobs/b");
    let managers = BTreeMap::from([("n1".to_owned(), "[::1]:4242".to_owned())]);
    let save = async |text: &str, blob_names: &[String]| {
        let folder = repository.state_folder().expect("a folder");
        fs::write(folder.file(), text).expect("a file");
        repository.save_state(folder, &machine.path("blobs"), blob_names, &managers).await
    };

    let save_with_restic = |text: &str, flags: &str| {
        machine.shell(&format!(
            "echo {text} >state.backup; RESTIC_PASSWORD={} restic -r destination/project-shop \
             --no-cache backup {flags} state.backup",
            machine.keys.password_of(super::REPOSITORY)
        ));
    };

    // The clock of an earlier leader was ahead.
    save_with_restic("outdated", "--tag blobs=0 --tag number=7 --time '2200-01-01 00:00:00'");

    let saved = save("whole", slice::from_ref(&"a".to_owned())).await.expect("a snapshot");
    assert!(save("partial", &["b".into(), "swept".into()]).await.is_err());
    assert_eq!(machine.count("snapshots"), 2);

    // A leader has died before it could delete such a snapshot.
    save_with_restic("partial", "--tag blobs=1 --tag number=9");

    let state = repository.newest_state().await.expect("a listing").expect("a state");
    assert_eq!((&state.snapshot_id, &state.manager_addresses), (&saved.snapshot_id, &managers));
    assert_eq!(read(&repository, &state.snapshot_id, STATE_FILE).await, Ok("whole".into()));
    assert!(read(&repository, &state.snapshot_id, "/images").await.is_err());

    let blobs = repository.restore_blobs(&state, &machine.path("restored")).await.expect("blobs");
    assert_eq!(machine.shell(&format!("cd {}; grep -r .", blobs.display())).trim(), "a:one");
}

#[tokio::test]
#[cfg_attr(not(feature = "engine"), ignore = "needs restic: --features engine")]
async fn last_complete_state_is_found_whatever_its_time() {
    Box::pin(check_states(Machine::new())).await;
}

#[tokio::test]
#[ignore = "long, and needs SWARM_TEST_RESTIC: --include-ignored"]
async fn newest_restic_finds_only_a_complete_state() {
    Box::pin(check_states(with_new_restic(Machine::new()))).await;
}
