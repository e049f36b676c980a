//! Scripts stand in for the programs here, to give answers that the real ones rarely give. `tests/tests/e2e/backup_storage/`
//! runs the real ones.

use std::{env, path::PathBuf, process::Command, time::Duration};

use futures_util::{StreamExt, TryStreamExt, stream};
use protocol::swarm::BackupKeys;
use tempfile::TempDir;
use tokio::time::sleep;

use super::*;

const SUMMARY: &str =
    r#"echo "{\"snapshot_id\":\"$ID\",\"total_files_processed\":1,\"total_bytes_processed\":1}""#;

fn id() -> String {
    "0f".repeat(32)
}

/// A folder in which one script is both restic and rclone.
struct StandIn {
    folder: TempDir,
    programs: Programs,
}

impl StandIn {
    fn new(script: &str) -> Self {
        let folder = TempDir::new().unwrap();
        let top = folder.path().display();

        // Another test could fork while this process had the file open, which would keep it from running.
        let mut writer = Command::new("sh");
        writer.args(["-ec", r#"echo "$0" >restic; chmod +x restic; ln -s restic rclone"#]);
        writer.arg(format!(
            "#!/bin/sh\nID={}; TOP={top}\n[ \"$1\" = version ] && exit\n{script}",
            id()
        ));
        assert!(writer.current_dir(&folder).status().unwrap().success());

        let mut programs = Programs::new(&folder.path().join("work"));
        programs.search_path = format!("{top}:{}", env::var("PATH").unwrap()).into();
        Self { folder, programs }
    }

    fn destination(&self) -> Destination {
        let keys = BackupKeys { destination: "/nowhere".into(), ..Default::default() };
        Destination::new(self.programs.clone(), keys).unwrap()
    }

    fn repository(&self) -> Repository {
        Repository::named(self.destination(), "cluster")
    }

    async fn save(&self) -> Result<Snapshot, Error> {
        Relay::open(&self.programs, "password")?.save(&[], None).await
    }

    async fn restore(&self, path: &str) -> Result<PathBuf, Error> {
        let target = self.folder.path().join("target");
        Relay::open(&self.programs, "password")?.restore(&id(), path, &target).await
    }
}

#[tokio::test]
async fn output_of_any_other_program_is_an_error() {
    let stand_in = StandIn::new(r"printf '\377{[\n'; printf '\377\n' >&2");
    let repository = stand_in.repository();

    assert!(stand_in.destination().read_marker().await.is_err());
    assert!(repository.open().await.is_err());
    assert!(repository.newest_state().await.is_err());
    assert!(repository.check_snapshots(&[id()]).await.is_err());
    assert!(repository.read_file(&id(), "/a").try_next().await.is_err());
    assert_eq!(stand_in.save().await, Err(Error::unreadable_output()));
}

#[tokio::test]
async fn exit_code_3_is_a_defect_whatever_restic_says() {
    let error = |number| format!(r#"echo '{{"error":{{"Err":{number}}},"item":"/a"}}' >&2"#);

    for messages in [error(2), error(5), "true".to_owned()] {
        let stand_in = StandIn::new(&format!("{messages}; {SUMMARY}; exit 3"));

        assert!(stand_in.save().await.unwrap().defect.is_some(), "{messages}");
    }
}

#[tokio::test]
async fn restore_fails_for_a_message_despite_exit_code_0() {
    let create = "mkdir -p $TOP/target/data";
    let complaining =
        StandIn::new(&format!("{create}; echo 'ignoring error for /data/a: chown' >&2"));

    assert!(StandIn::new(create).restore("/data").await.is_ok());
    assert!(complaining.restore("/data").await.unwrap_err().to_string().contains("chown"));
}

#[tokio::test]
async fn restored_folder_is_never_outside_its_target() {
    for path in ["/link/outside", "/link", "/../outside", "/absent", "outside"] {
        let stand_in = StandIn::new("mkdir $TOP/outside; ln -s $TOP $TOP/target/link");

        assert!(stand_in.restore(path).await.is_err(), "{path}");
    }
}

#[tokio::test]
async fn cut_off_download_is_an_error_despite_exit_code_0() {
    let listing = r#"{"path":"/a","type":"file","size":5}"#;
    let stand_in =
        StandIn::new(&format!(r#"case "$*" in *" ls "*) echo '{listing}';; *) echo abc;; esac"#));

    let chunks: Vec<_> = stand_in.repository().read_file(&id(), "/a").collect().await;

    assert!(matches!(chunks[..], [Ok(_), Err(_)]), "{chunks:?}");
}

#[tokio::test]
async fn restic_is_ended_instead_of_waiting_for_its_retries() {
    let retry = "Save(<data/1>) returned error, retrying after 31.2s: 500 Internal Server Error";
    let stand_in = StandIn::new(&format!("echo '{retry}' >&2; exec sleep 900"));

    let error = stand_in.save().await.unwrap_err();

    assert!(error.to_string().ends_with("500 Internal Server Error"), "{error}");
}

#[tokio::test]
async fn wait_for_a_slow_dump_is_no_stall() {
    let mut stand_in = StandIn::new(&format!("cat >/dev/null; {SUMMARY}"));
    stand_in.programs.stall_timeout = Duration::from_secs(3);
    let content = stream::iter([0, 6]).then(async |seconds| {
        sleep(Duration::from_secs(seconds)).await;
        Ok("rows".into())
    });

    let saved = stand_in.repository().save_file("db.sql", content.boxed()).await;

    assert_eq!(saved.map(|file| file.bytes), Ok(8));
}
