//! Secrets and configs in containers.

use std::{
    fs,
    os::unix::fs::{MetadataExt, PermissionsExt, chown},
};

use nix::unistd::{geteuid, getgid, getuid};
use protocol::wire::{assignment::Item, config_reference, secret_reference};
use serde_json::json;

use super::*;

const NAME: &str = "web.1.t";

fn golang() -> wire::Driver {
    wire::Driver { name: "golang".to_owned(), ..Default::default() }
}

/// A task with the secret `password` and the config `site`, which belong to the user of this test.
fn task_with_payloads() -> wire::Task {
    let file = |name: &str, mode| wire::FileTarget {
        name: name.to_owned(),
        uid: getuid().to_string(),
        gid: getgid().to_string(),
        mode,
    };
    let secret = wire::SecretReference {
        secret_id: "s".to_owned(),
        secret_name: "password".to_owned(),
        target: Some(secret_reference::Target::File(file("password", 0o400))),
    };
    let config = wire::ConfigReference {
        config_id: "c".to_owned(),
        config_name: "site".to_owned(),
        target: Some(config_reference::Target::File(file("/etc/site.conf", 0o444))),
    };
    let container = wire::ContainerSpec {
        secrets: vec![secret],
        configs: vec![config],
        env: ["MODE=fast", "MODE=slow"].map(str::to_owned).to_vec(),
        ..Default::default()
    };
    task_with("t", container)
}

/// Assigns the secret and a config with a template to the node.
fn assign(payloads: &Payloads, template: &str, templating: Option<wire::Driver>) {
    let spec = wire::SecretSpec { data: "{{hidden}}".into(), ..Default::default() };
    let secret = wire::Secret { id: "s".to_owned(), spec: Some(spec), ..Default::default() };
    let data = template.to_owned().into();
    let spec = wire::ConfigSpec { data, templating, ..Default::default() };
    let config = wire::Config { id: "c".to_owned(), spec: Some(spec), ..Default::default() };
    let changes = [Item::Secret(secret), Item::Config(config)].map(|item| {
        let assignment = Some(wire::Assignment { item: Some(item) });
        wire::AssignmentChange { assignment, ..Default::default() }
    });
    payloads.apply(&wire::AssignmentsMessage { changes: changes.into(), ..Default::default() });
}

/// Returns the paths of the files that the engine mounts, by their paths in the container.
fn mounted(node: &DockerNode) -> Vec<(String, PathBuf)> {
    let containers = node.fake.containers();
    let mounts = containers[NAME]["HostConfig"]["Mounts"].as_array().unwrap();
    let mounts = mounts.iter().map(|mount| {
        assert!(mount["Type"] == "bind" && mount["ReadOnly"] == true, "{mount}");
        let text = |key: &str| mount[key].as_str().unwrap().to_owned();
        (text("Target"), text("Source").into())
    });
    mounts.collect()
}

#[test]
fn container_gets_its_secrets_and_configs_as_files() {
    run_node(async |node: DockerNode| {
        let controller = node.controller(&task_with_payloads());
        let missing = "secret password has not arrived from a manager yet";
        let expected = Err(ExecutorError::Temporary(missing.to_owned()));
        assert_eq!(controller.prepare().await, expected);
        assign(&node.payloads, "{{verbatim}}", None);
        assert_eq!(controller.prepare().await, Ok(()));
        let [secret, config] = &mounted(&node)[..] else { panic!("two files") };
        assert_eq!((&*secret.0, &*config.0), ("/run/secrets/password", "/etc/site.conf"));
        assert_eq!(fs::read_to_string(&secret.1).unwrap(), "{{hidden}}");
        assert_eq!(fs::read_to_string(&config.1).unwrap(), "{{verbatim}}");
        let found = fs::metadata(&secret.1).unwrap();
        let owner = (getuid().as_raw(), getgid().as_raw());
        assert_eq!((found.mode() & 0o777, (found.uid(), found.gid())), (0o400, owner));
        assert_eq!(controller.remove().await, Ok(()));
        assert!(!secret.1.exists() && !config.1.exists());
    });
}

#[test]
fn engine_with_selinux_labels_the_files() {
    run_node(async |node: DockerNode| {
        node.fake.set_answer("GET /info", json!({ "SecurityOptions": ["name=selinux"] }));
        assign(&node.payloads, "", None);
        assert_eq!(node.controller(&task_with_payloads()).prepare().await, Ok(()));
        let folder = node.config.payload_folder.join("t").display().to_string();
        let binds = ["0:/run/secrets/password", "1:/etc/site.conf"];
        let host = &node.fake.containers()[NAME]["HostConfig"];
        assert_eq!(host["Binds"], json!(binds.map(|bind| format!("{folder}/{bind}:ro,Z"))));
        assert!(host["Mounts"].is_null(), "{host}");
    });
}

#[test]
fn templates_insert_other_payloads_and_variables() {
    run_node(async |node: DockerNode| {
        let template = r#"{{.Node.Hostname}} {{secret "password"}} {{env "MODE"}}"#;
        assign(&node.payloads, template, Some(golang()));
        assert_eq!(node.controller(&task_with_payloads()).prepare().await, Ok(()));
        let text = fs::read_to_string(&mounted(&node)[1].1).unwrap();
        assert_eq!(text, "engine {{hidden}} fast");
    });
}

#[test]
fn templates_that_cannot_be_expanded_fail() {
    let other = Some(wire::Driver { name: "other".to_owned(), ..Default::default() });
    for (template, templating, reason) in [
        ("", other, "unrecognized template type"),
        ("{{", Some(golang()), "template: expansion:1: unclosed action"),
    ] {
        run_node(async |node: DockerNode| {
            assign(&node.payloads, template, templating);
            let refused = node.controller(&task_with_payloads()).prepare().await;
            let text = format!("failed to expand templated config c: {reason}");
            assert_eq!(refused, Err(ExecutorError::Failed(text)));
        });
    }
}

#[test]
fn files_are_written_again_after_a_reboot() {
    run_node(async |mut node: DockerNode| {
        assign(&node.payloads, "", None);
        assert_eq!(node.controller(&task_with_payloads()).prepare().await, Ok(()));
        let secret = mounted(&node).remove(0).1;
        fs::remove_dir_all(&node.config.payload_folder).unwrap();
        node.restart_daemon();
        node.payloads = Payloads::default();
        let controller = node.controller(&task_with_payloads());
        let missing = controller.start().await.unwrap_err();
        assert!(matches!(&missing, ExecutorError::Temporary(_)), "{missing}");
        assign(&node.payloads, "", None);
        assert_eq!(controller.start().await, Ok(()));
        assert_eq!(fs::read_to_string(secret).unwrap(), "{{hidden}}");
    });
}

#[test]
fn prepared_container_starts_without_its_managers() {
    run_node(async |mut node: DockerNode| {
        assign(&node.payloads, "", None);
        assert_eq!(node.controller(&task_with_payloads()).prepare().await, Ok(()));
        node.restart_daemon();
        node.payloads = Payloads::default();
        assert_eq!(node.controller(&task_with_payloads()).start().await, Ok(()));
    });
}

#[test]
fn secrets_are_kept_in_a_private_folder_in_memory() {
    run_node(async |mut node: DockerNode| {
        assign(&node.payloads, "", None);
        let mut refused = async |folder: PathBuf| {
            node.config.payload_folder = folder;
            node.restart_daemon();
            node.controller(&task_with_payloads()).prepare().await.unwrap_err().to_string()
        };
        let error = refused("/proc".into()).await;
        let text = "cannot keep secrets and configs in /proc: it is on a disk. Mount a tmpfs there";
        assert_eq!(error, text);
        let open = tempfile::tempdir_in("/dev/shm").unwrap();
        fs::set_permissions(open.path(), fs::Permissions::from_mode(0o755)).unwrap();
        let error = refused(open.path().to_owned()).await;
        assert!(error.ends_with("other users have access to it. Set its mode to 0700"), "{error}");
        // Only root can give a folder to another user.
        if geteuid().is_root() {
            chown(open.path(), Some(1), None).unwrap();
            let error = refused(open.path().to_owned()).await;
            assert!(error.ends_with("it belongs to another user. Remove it"), "{error}");
        }
    });
}

#[test]
fn files_are_deleted_however_a_task_ends() {
    for end in ["create", "start", "exit 0", "exit 3", "shutdown"] {
        run_node(async |node: DockerNode| {
            assign(&node.payloads, "", None);
            let controller = node.controller(&task_with_payloads());
            let folder = node.config.payload_folder.join("t");
            // Only the first two ends name a call.
            node.fake.fail_next(&format!("/{end}?name"), 400, "refused");
            node.fake.fail_next(&format!("{NAME}/{end}"), 400, "refused");
            let life = async {
                controller.prepare().await?;
                assert!(folder.exists(), "{end}");
                controller.start().await?;
                assert!(folder.exists(), "{end}");
                let Some(code) = end.strip_prefix("exit ") else {
                    return controller.shutdown().await;
                };
                node.fake.exit(NAME, code.parse().unwrap());
                controller.wait().await
            };
            assert_eq!(life.await.is_ok(), ["exit 0", "shutdown"].contains(&end), "{end}");
            assert!(!folder.exists(), "{end}");
        });
    }
}

#[test]
fn secrets_do_not_outlive_their_task_if_its_container_does() {
    run_node(async |node: DockerNode| {
        assign(&node.payloads, "", None);
        let controller = node.controller(&task_with_payloads());
        assert_eq!(controller.prepare().await, Ok(()));
        let secret = mounted(&node).remove(0).1;
        let left = node.config.payload_folder.join("unknown");
        fs::create_dir(&left).unwrap();
        for _ in 0..2 {
            node.fake.fail_next("DELETE /containers/", 500, "device or resource busy");
        }
        assert!(controller.remove().await.is_err());
        assert!(!secret.exists());
        assert!(node.executor.retain(BTreeSet::new()).await.is_err());
        assert!(!left.exists());
    });
}

#[test]
fn templates_insert_the_hostname_of_the_node() {
    run_node(async |mut node: DockerNode| {
        node.config.hostname = Some("node-1".to_owned());
        node.restart_daemon();
        let hostname = "{{.Node.Hostname}}".to_owned();
        let container = wire::ContainerSpec { hostname, ..Default::default() };
        assert_eq!(node.controller(&task_with("t", container)).prepare().await, Ok(()));
        assert_eq!(node.fake.containers()[NAME]["Config"]["Hostname"], "node-1");
    });
}
