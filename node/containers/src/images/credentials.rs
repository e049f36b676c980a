//! Credentials for registries: those of the task, else those that `docker login` has stored on this
//! machine.

use std::{
    env, io,
    path::{Path, PathBuf},
    process::Stdio,
    time::Duration,
};

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use bollard::auth::DockerCredentials;
use logins::{CONFIG_BYTES_MAX, RegistryLogin, StoredLogin, config_path, registry_of};
use tokio::{
    fs::File,
    io::{AsyncReadExt, AsyncWriteExt},
    process::Command,
    time::{error::Elapsed, timeout},
};

/// How long a credential helper may take. It can be a program that asks a server.
const HELPER_TIMEOUT: Duration = Duration::from_secs(30);

/// Returns this machine's credentials for the registry of an image. Most images need none. Fails if
/// a helper does not answer.
pub(crate) async fn node_credentials(image: &str) -> Result<Option<DockerCredentials>, Elapsed> {
    let Some(file) = login_file() else { return Ok(None) };
    timeout(HELPER_TIMEOUT, stored_credentials(&file, registry_of(image))).await
}

/// Decodes the credentials of a task: JSON in one of the forms of base64. A client that knows none
/// sends an empty object.
pub(crate) fn decode_auth(registry_auth: &str) -> Option<DockerCredentials> {
    let text = registry_auth.trim_end_matches('=').replace('+', "-").replace('/', "_");
    let json = URL_SAFE_NO_PAD.decode(text).ok()?;
    let found: DockerCredentials = serde_json::from_slice(&json).ok()?;
    let secrets = [&found.password, &found.auth, &found.identitytoken, &found.registrytoken];
    let has_secret = secrets.into_iter().flatten().any(|secret| !secret.is_empty());
    has_secret.then_some(found)
}

/// The file of `docker login`.
fn login_file() -> Option<PathBuf> {
    // Unit tests leave the credentials of their machine alone.
    if cfg!(test) {
        return None;
    }
    config_path(env::var_os("DOCKER_CONFIG"), env::home_dir())
}

/// Returns stored credentials: those of the helper program that the file names, or of the file.
async fn stored_credentials(file: &Path, registry: &str) -> Option<DockerCredentials> {
    let stored = read_login(file, registry).await.inspect_err(|error| {
        if error.kind() != io::ErrorKind::NotFound {
            let path = file.display();
            tracing::warn!(%path, %error, "stored credentials unreadable, pulling without");
        }
    });
    let StoredLogin { helper, mut login, .. } = stored.ok()?;
    if let Some(helper) = helper {
        login = ask_helper(Command::new(helper), registry).await.or(login);
    }
    let (login, given) = (login?, |text: String| Some(text).filter(|text| !text.is_empty()));
    Some(DockerCredentials {
        username: given(login.username),
        password: given(login.password),
        identitytoken: given(login.identity_token),
        registrytoken: given(login.registry_token),
        serveraddress: Some(registry.to_owned()),
        ..DockerCredentials::default()
    })
}

async fn read_login(file: &Path, registry: &str) -> io::Result<StoredLogin> {
    let mut text = Vec::new();
    File::open(file).await?.take(CONFIG_BYTES_MAX + 1).read_to_end(&mut text).await?;
    StoredLogin::find(&text, registry).map_err(io::Error::other)
}

/// Asks a credential helper. If this is cancelled, the program is killed.
async fn ask_helper(mut helper: Command, registry: &str) -> Option<RegistryLogin> {
    helper.arg("get").stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null());
    let mut process = helper.kill_on_drop(true).spawn().ok()?;
    process.stdin.take()?.write_all(registry.as_bytes()).await.ok()?;
    RegistryLogin::from_helper(&process.wait_with_output().await.ok()?.stdout)
}

#[cfg(test)]
mod tests {
    use base64::engine::general_purpose::{STANDARD, URL_SAFE};
    use logins::DOCKER_HUB;
    use proptest::prelude::*;
    use serde_json::json;

    use super::*;

    proptest! {
        #[test]
        fn no_text_panics(text: String, json: String) {
            decode_auth(&text);
            decode_auth(&STANDARD.encode(json));
        }
    }

    #[test]
    fn credentials_of_a_task_are_read_in_every_form_of_base64() {
        let json = r#"{"username":"me","password":"~~?>>","serveraddress":"ghcr.io"}"#;
        for text in [STANDARD.encode(json), URL_SAFE.encode(json), URL_SAFE_NO_PAD.encode(json)] {
            let found = decode_auth(&text).expect("credentials");
            assert_eq!(found.password.as_deref(), Some("~~?>>"));
            assert_eq!(found.serveraddress.as_deref(), Some("ghcr.io"));
        }
        for json in ["", "{}", r#"{"username":"","password":""}"#, "[]"] {
            assert_eq!(decode_auth(&STANDARD.encode(json)), None, "{json}");
        }
    }

    #[tokio::test]
    async fn stored_credentials_are_those_of_the_registry() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("config.json");
        assert_eq!(stored_credentials(&file, "ghcr.io").await, None);
        let auths = json!({ "auths": {
            "https://ghcr.io/v2/": { "auth": STANDARD.encode("me:secret") },
            DOCKER_HUB: { "identitytoken": "token" },
        }});
        std::fs::write(&file, format!("\u{feff}{auths}")).unwrap();
        let found = stored_credentials(&file, "ghcr.io").await.expect("credentials");
        assert_eq!(found.username.as_deref(), Some("me"));
        assert_eq!(found.password.as_deref(), Some("secret"));
        let found = stored_credentials(&file, DOCKER_HUB).await.expect("credentials");
        assert_eq!(found.identitytoken.as_deref(), Some("token"));
        assert_eq!(stored_credentials(&file, "quay.io").await, None);
    }

    /// A helper that is a shell script.
    fn helper(script: &str) -> Command {
        let mut helper = Command::new("sh");
        helper.args(["-c", script]);
        helper
    }

    #[tokio::test]
    async fn credential_helper_gets_the_registry() {
        let script = r#"printf '{"Username":"%s","Secret":"secret"}' "$(cat)""#;
        let found = ask_helper(helper(script), "ghcr.io").await;
        let RegistryLogin { username, password, .. } = found.expect("credentials");
        assert_eq!([username, password], ["ghcr.io", "secret"]);
        assert!(ask_helper(helper("echo not found"), "ghcr.io").await.is_none());
    }

    /// The test would not end before a thread that waits for the program.
    #[tokio::test(start_paused = true)]
    async fn credential_helper_that_hangs_is_killed() {
        let hangs = ask_helper(helper("exec sleep 3600"), "ghcr.io");
        assert!(timeout(HELPER_TIMEOUT, hangs).await.is_err());
    }
}
