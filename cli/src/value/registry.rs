//! The credentials for a registry, as `docker login` has stored them.

use std::{
    env,
    fs::File,
    io::{self, Read, Write},
    process::{Command, Stdio},
};

use base64::{Engine, engine::general_purpose::URL_SAFE};
use logins::{CONFIG_BYTES_MAX, RegistryLogin, StoredLogin, config_path, registry_of};
use serde_json::json;

use super::Invalid;

/// What every credential helper prints for a registry that it does not know.
const NOT_FOUND: &str = "credentials not found in native keychain";

/// Returns the credentials for the registry of an image, as engines expect them. Without any, the
/// text is empty.
pub(crate) fn registry_auth(image: &str) -> Result<String, Invalid> {
    let path = config_path(env::var_os("DOCKER_CONFIG"), env::home_dir());
    let (Some(registry), Some(path)) = (registry(image), path) else { return Ok(String::new()) };
    let wrong = |why: String| Invalid::new(format!("{}: {why}", path.display()));
    let mut text = Vec::new();
    match File::open(&path).and_then(|file| file.take(CONFIG_BYTES_MAX + 1).read_to_end(&mut text))
    {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(String::new()),
        read => read.map_err(|error| wrong(error.to_string()))?,
    };
    let stored = StoredLogin::find(&text, registry).map_err(|error| wrong(error.to_string()))?;
    credentials(stored, registry, |helper| Command::new(helper))
}

/// The registry in the name of an image; none if the image is not known yet.
pub(super) fn registry(image: &str) -> Option<&str> {
    (!image.is_empty()).then(|| registry_of(image))
}

/// Encodes the credentials of the helper, or else those of the file.
fn credentials(
    StoredLogin { helper, login, is_listed }: StoredLogin,
    registry: &str,
    command: impl FnOnce(&str) -> Command,
) -> Result<String, Invalid> {
    let login = match helper.map(|helper| (ask_helper(command(&helper), registry), helper)) {
        Some((Err(error), helper)) if is_listed && login.is_none() => {
            return Err(Invalid::new(format!(
                "cannot get the credentials for {registry} from {helper}: {error}"
            )));
        }
        Some((Ok(found), _)) => found.or(login),
        Some((Err(_), _)) | None => login,
    };
    let Some(login) = login else { return Ok(String::new()) };
    let mut encoded = json!({
        "username": login.username,
        "password": login.password,
        "identitytoken": login.identity_token,
        "serveraddress": registry,
    });
    if !login.registry_token.is_empty() {
        encoded["registrytoken"] = login.registry_token.into();
    }
    Ok(URL_SAFE.encode(encoded.to_string()))
}

/// Asks a credential helper. It has no time limit, because it may ask the user for a passphrase.
fn ask_helper(mut helper: Command, registry: &str) -> io::Result<Option<RegistryLogin>> {
    let mut process = helper.arg("get").stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
    if let Some(mut input) = process.stdin.take() {
        // The exit status tells why a helper does not read.
        input.write_all(registry.as_bytes()).ok();
    }
    let answer = process.wait_with_output()?;
    if answer.status.success() {
        return Ok(RegistryLogin::from_helper(&answer.stdout));
    }
    match String::from_utf8_lossy(&answer.stdout).trim() {
        NOT_FOUND => Ok(None),
        "" => Err(io::Error::other(answer.status.to_string())),
        reason => Err(io::Error::other(reason.to_owned())),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;

    /// Returns what is sent for `r.test`. The script runs in place of a helper.
    fn sent(file: &str, script: &str) -> Result<Value, String> {
        let stored = StoredLogin::find(file.as_bytes(), "r.test").unwrap();
        let helper = |_: &str| {
            let mut helper = Command::new("sh");
            helper.args(["-c", script]);
            helper
        };
        let encoded = credentials(stored, "r.test", helper).map_err(|error| error.to_string())?;
        Ok(serde_json::from_slice(&URL_SAFE.decode(encoded).unwrap()).unwrap_or_default())
    }

    fn login(username: &str) -> Value {
        json!({ "username": username, "password": "p", "identitytoken": "", "serveraddress": "r.test" })
    }

    #[test]
    fn credentials_come_from_the_helper_or_else_from_the_file() {
        let auths = r#""auths": {"https://r.test/v2/": {"username": "me", "password": "p"}}"#;
        let answers = r#"printf '{"Username":"%s","Secret":"p"}' "$(cat)""#;
        assert_eq!(sent(&format!("\u{feff}{{{auths}}}"), answers), Ok(login("me")));
        let both = format!(r#"{{{auths}, "credsStore": "x"}}"#);
        assert_eq!(sent(&both, answers), Ok(login("r.test")));
        assert_eq!(sent(&both, "exit 1"), Ok(login("me")));
        assert_eq!(sent("{}", answers), Ok(Value::Null));
    }

    #[test]
    fn failed_helper_is_an_error_for_a_registry_that_the_file_names() {
        let listed = r#"{"auths": {"r.test": {}}, "credsStore": "x"}"#;
        let why = "cannot get the credentials for r.test from docker-credential-x: locked";
        assert_eq!(sent(listed, "echo locked; exit 1"), Err(why.to_owned()));
        assert_eq!(sent(listed, &format!("echo {NOT_FOUND}; exit 1")), Ok(Value::Null));
        assert_eq!(sent(r#"{"credsStore": "x"}"#, "exit 1"), Ok(Value::Null));
    }
}
