//! Runs a shell script as root on a server, whatever the login shell is, and whatever the login prints.

use std::process::{Output, Stdio};

use base64::{Engine, engine::general_purpose::STANDARD};
use shlex::Quoter;
use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, BufReader},
    process::{Child, ChildStdout, Command},
};

use super::{SshDestination, options};
use crate::error::reason;

/// Runs its arguments as root.
const AS_ROOT: &str = r#"[ "$(id -u)" = 0 ] || exec sudo -n "$@"; exec "$@""#;

const PREAMBLE: &str = include_str!("preamble.sh");

/// The line with which a script begins both of its outputs. What precedes it comes from the login.
const START_LINE: &str = "-- script of swarmctl --\n";

/// How much a login may print before the script begins.
const LOGIN_OUTPUT_BYTES_MAX: u64 = 1 << 20;

/// A script that has begun on a server.
pub struct RunningScript {
    pub child: Child,
    /// The standard output of the script.
    pub output: BufReader<ChildStdout>,
}

impl SshDestination {
    /// Returns the command that runs a shell script as root on the server. All three streams are pipes. Its outputs begin with
    /// those of the login, which [`RunningScript::start`] or [`without_login_output`] removes.
    pub fn command(&self, script: &str, arguments: &[&str]) -> Command {
        // Ctrl-C reaches `ssh` too. It must go on, so that this process can still tell the cluster to stop something.
        let mut command = Command::new("sh");
        command.args(["-c", r#"trap "" INT; exec ssh "$@""#, "ssh"]).args(options::of(self));

        command.arg("--").arg(self.to_string()).arg(login_line(script, arguments));
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        command.kill_on_drop(true);
        command
    }
}

/// Returns the line for the login shell. Shells such as fish and tcsh have other rules for quotes, so the script is encoded.
fn login_line(script: &str, arguments: &[&str]) -> String {
    let announcement = format!("printf %s '{START_LINE}'");
    let script = format!("{announcement}; {announcement} >&2\n{PREAMBLE}{script}");

    let words = [&["sh", "-c", AS_ROOT, "sh", "sh", "-c", &script, "sh"], arguments].concat();
    let line = Quoter::new().allow_nul(true).join(words).expect("only NUL can be refused");

    format!(r#"sh -c 'line=$(echo {} | base64 -d) && eval "exec $line"'"#, STANDARD.encode(line))
}

impl RunningScript {
    /// Starts a command of [`SshDestination::command`], and waits until its script begins. An error is the cause, for people.
    pub async fn start(mut command: Command) -> Result<Self, String> {
        let mut child = command.spawn().map_err(|error| reason(&error))?;
        let mut output = BufReader::new(child.stdout.take().expect("it is a pipe"));

        let mut printed = Vec::new();
        let mut of_login = (&mut output).take(LOGIN_OUTPUT_BYTES_MAX);
        while of_login.read_until(b'\n', &mut printed).await.map_err(|error| reason(&error))? > 0 {
            if printed.ends_with(START_LINE.as_bytes()) {
                return Ok(Self { child, output });
            }
        }

        drop(output);
        let ended = child.wait_with_output().await.map_err(|error| reason(&error))?;
        Err(describe_failed_login(&printed, &ended.stderr))
    }
}

/// Removes the words of the login from the standard output of a script. Fails if the script has not begun.
pub fn without_login_output(output: Output) -> Result<Output, String> {
    let Some(stdout) = after_start(&output.stdout) else {
        return Err(describe_failed_login(&output.stdout, &output.stderr));
    };

    Ok(Output { stdout: stdout.to_vec(), ..output })
}

fn after_start(printed: &[u8]) -> Option<&[u8]> {
    let is_start = |window: &[u8]| window == START_LINE.as_bytes();
    let position = printed.windows(START_LINE.len()).position(is_start)?;

    Some(&printed[position + START_LINE.len()..])
}

/// A cloud image that refuses root names the right user on standard output. That comes first, because a long cause is cut
/// at its beginning, and the output may also be a mere greeting.
fn describe_failed_login(stdout: &[u8], stderr: &[u8]) -> String {
    describe_failure(&[stdout, b"\n", stderr].concat())
}

/// Whether a script has printed an error.
pub(super) fn has_error(stderr: &[u8]) -> bool {
    !after_start(stderr).unwrap_or(stderr).is_empty()
}

/// Returns the cause of a failed script from its standard error, with the remedy for the usual mistakes.
pub fn describe_failure(stderr: &[u8]) -> String {
    const LINES_MAX: usize = 5;

    let text = String::from_utf8_lossy(after_start(stderr).unwrap_or(stderr));
    // On many new servers, `sudo` prints this warning and then works.
    let is_cause = |line: &&str| !line.is_empty() && !line.contains("unable to resolve host");
    let lines = Vec::from_iter(text.lines().map(str::trim).filter(is_cause));
    let last_lines = lines[lines.len().saturating_sub(LINES_MAX)..].join("; ");
    let cause = last_lines.trim_start_matches("Error: ").to_owned();

    if cause.contains("sudo: ") {
        format!("{cause}; log in as root, or let this user run sudo without a password")
    } else if cause.contains("on-server") || cause.contains("swarmctl: not found") {
        "it lacks a recent swarmctl: install that with `swarmctl node add` or `node upgrade`"
            .to_owned()
    } else if cause.contains("UNKNOWN port 65535") {
        // A shared connection hides the errors of its jump host.
        format!("{cause}; the jump host has failed, and a login with `ssh` shows why")
    } else if cause.is_empty() {
        "the connection has ended".to_owned()
    } else {
        cause
    }
}

#[cfg(test)]
mod tests {
    use std::env;

    use super::*;

    /// Has a `sudo` that runs its command as the user of the test.
    const PROGRAMS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/src/connect/ssh/test_programs");

    /// Returns a command that acts as a login: it runs some commands of its own, and then the script.
    fn login(own_commands: &str, script: &str, arguments: &[&str]) -> Command {
        let line = login_line(script, arguments);

        let mut command = Command::new("sh");
        command.args(["-c", &format!("{own_commands}; {line}")]);
        command.env("PATH", format!("{PROGRAMS}:{}", env::var("PATH").unwrap()));
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        command
    }

    async fn output_of(mut command: Command) -> Result<Output, String> {
        without_login_output(command.output().await.unwrap())
    }

    #[tokio::test]
    async fn arguments_survive_the_shell_of_the_server() {
        let arguments = ["", "it's $HOME `id` \\ \"é\"\n^!"];

        let output = output_of(login("true", r#"printf '%s|' "$@""#, &arguments)).await.unwrap();

        assert_eq!(String::from_utf8(output.stdout).unwrap(), arguments.join("|") + "|");
    }

    #[test]
    fn login_line_has_nothing_that_fish_or_tcsh_interprets_between_quotes() {
        let line = login_line("echo 'a\\b'\necho !", &["it's"]);

        assert!(!line.contains(['\\', '\n', '!']), "{line}");
        assert_eq!(line.matches('\'').count(), 2);
    }

    #[tokio::test]
    async fn greeting_of_the_login_is_no_output_of_the_script() {
        let greeting = "printf 'Hello\\nno line end'; echo 'bad locale' >&2";
        let script = "echo result; echo cause >&2";

        let output = output_of(login(greeting, script, &[])).await.unwrap();
        assert_eq!(output.stdout, b"result\n");
        assert_eq!(describe_failure(&output.stderr), "cause");

        let running = RunningScript::start(login(greeting, script, &[])).await.unwrap();
        assert_eq!(running.output.lines().next_line().await.unwrap().unwrap(), "result");
    }

    #[tokio::test]
    async fn long_greeting_does_not_hide_the_cause() {
        let refusal = login("seq 10; echo 'sudo: a password is required' >&2; exit 1", "true", &[]);

        assert!(output_of(refusal).await.unwrap_err().contains("without a password"));
    }

    #[tokio::test]
    async fn login_that_runs_no_script_is_a_failure_with_its_words() {
        let advice = "Please login as the user ubuntu";
        let refusal = || login(&format!("echo {advice}; exit 0"), "true", &[]);

        assert_eq!(output_of(refusal()).await.unwrap_err(), advice);
        assert_eq!(RunningScript::start(refusal()).await.err().unwrap(), advice);
    }
}
