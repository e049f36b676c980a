//! The connection to the Docker engine: its address, the API version, and why a call fails.

pub(crate) mod answers;
pub(crate) mod confinement;
pub(crate) mod event_history;
pub(crate) mod events;
pub(crate) mod folders;
pub(crate) mod probe;
pub(crate) mod read_ahead;
pub(crate) mod settings;
pub(crate) mod unfinished_request;

use std::{
    cell::{Cell, RefCell},
    fmt,
    path::PathBuf,
    pin::pin,
    rc::Rc,
    str::FromStr,
    time::Duration,
};

use actors_agent::agent::traits::{ExecutorError, StorageError};
use bollard::{API_DEFAULT_VERSION, ClientVersion, Docker, errors::Error};
use protocol::address::Address;
use serde_json::Value;
use tokio::{sync::Semaphore, time::timeout};

/// How many calls can begin at the same time.
const BEGINNING_CALLS_MAX: usize = 50;

/// How long most calls count as beginning. Some then wait for hours, for example for an image.
const BEGINNING: Duration = Duration::from_secs(10);

/// How long the engine may take to tell its version.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// How the reason of a call that has timed out begins.
pub(crate) const NO_ANSWER: &str = "no answer within";

/// bollard's own limit in seconds. `Engine::call` has a limit for each call.
const NO_TIMEOUT: u64 = u64::MAX;

/// The address of a Docker engine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum EngineAddress {
    /// The path of a Unix socket.
    Unix(PathBuf),
    /// A host and a port, without encryption.
    Tcp(String),
}

/// The text is not the address of an engine.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid engine address {0:?}: expected unix:///path or tcp://host:port")]
pub struct InvalidEngineAddress(String);

impl FromStr for EngineAddress {
    type Err = InvalidEngineAddress;

    fn from_str(text: &str) -> Result<Self, InvalidEngineAddress> {
        let invalid = || InvalidEngineAddress(text.to_owned());
        match text.split_once("://") {
            Some(("unix", path)) if path.starts_with('/') => Ok(Self::Unix(path.into())),
            Some(("tcp", address)) => {
                let address: Address = address.parse().map_err(|_| invalid())?;
                Ok(Self::Tcp(address.to_string()))
            }
            _ => Err(invalid()),
        }
    }
}

impl fmt::Display for EngineAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unix(path) => write!(f, "unix://{}", path.display()),
            Self::Tcp(address) => write!(f, "tcp://{address}"),
        }
    }
}

/// Why a call failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum EngineError {
    /// The engine is not reachable, does not answer in time, or does not speak the Engine API. This
    /// may pass.
    #[error("Docker engine at {address}: {reason}")]
    Unreachable { address: String, reason: String },
    /// The engine's own answer, in the words of Docker's tools.
    #[error("Error response from daemon: {message}")]
    Refused { status: u16, message: String },
}

impl EngineError {
    /// Whether the container, image or network does not exist.
    pub(crate) fn is_not_found(&self) -> bool {
        matches!(self, Self::Refused { status: 404, .. })
    }

    /// Whether the name is in use, or the object is in the wrong state.
    pub(crate) fn is_conflict(&self) -> bool {
        matches!(self, Self::Refused { status: 409, .. })
    }
}

impl From<EngineError> for ExecutorError {
    fn from(error: EngineError) -> Self {
        let text = error.to_string();
        match error {
            EngineError::Unreachable { .. } | EngineError::Refused { status: 503, .. } => {
                Self::Temporary(text)
            }
            EngineError::Refused { .. } => Self::Failed(text),
        }
    }
}

impl From<EngineError> for StorageError {
    fn from(error: EngineError) -> Self {
        Self(error.to_string())
    }
}

/// The Docker engine of this node. Every call has a connection of its own.
#[derive(Debug)]
pub(crate) struct Engine {
    address: EngineAddress,
    client: RefCell<Option<Docker>>,
    /// The API version of the last client.
    version: Cell<ClientVersion>,
    beginning: Semaphore,
    startup_info: RefCell<Option<StartupInfo>>,
}

/// The answer of one process of the engine to `/info`.
#[derive(Debug)]
struct StartupInfo {
    pid: i32,
    info: Rc<Value>,
}

impl Engine {
    /// Connects to nothing yet.
    pub(crate) fn new(address: EngineAddress) -> Self {
        let beginning = Semaphore::new(BEGINNING_CALLS_MAX);
        let version = Cell::new(*API_DEFAULT_VERSION);
        Self {
            address,
            client: RefCell::default(),
            version,
            beginning,
            startup_info: RefCell::default(),
        }
    }

    pub(crate) fn address(&self) -> &EngineAddress {
        &self.address
    }

    /// Runs one call, for `limit` at most. At most 50 calls begin at the same time, and the others
    /// wait before their time counts.
    pub(crate) async fn call<T, F>(
        &self,
        limit: Duration,
        call: impl FnOnce(Docker) -> F,
    ) -> Result<T, EngineError>
    where
        F: Future<Output = Result<T, Error>>,
    {
        self.call_beginning(BEGINNING, limit, call).await
    }

    /// Like `call`, but the call only counts as beginning for the time `beginning`.
    pub(crate) async fn call_beginning<T, F>(
        &self,
        beginning: Duration,
        limit: Duration,
        call: impl FnOnce(Docker) -> F,
    ) -> Result<T, EngineError>
    where
        F: Future<Output = Result<T, Error>>,
    {
        let permit = self.beginning.acquire().await.expect("the semaphore is never closed");
        let mut call = pin!(self.call_at_once(limit, call));
        let early = timeout(beginning, &mut call).await;
        drop(permit);
        match early {
            Ok(result) => result,
            Err(_) => call.await,
        }
    }

    /// Runs one call that waits for no others, for `limit` at most. It tells whether the engine is
    /// reachable, however many containers are busy.
    ///
    /// After a failed connection, the next call asks for the API version again, because another
    /// engine may answer it.
    pub(crate) async fn call_at_once<T, F>(
        &self,
        limit: Duration,
        call: impl FnOnce(Docker) -> F,
    ) -> Result<T, EngineError>
    where
        F: Future<Output = Result<T, Error>>,
    {
        let call = async {
            let docker = self.client().await?;
            call(docker).await.map_err(|error| self.explain(error))
        };
        let result = timeout(limit, call).await.unwrap_or_else(|_| Err(self.late(limit)));
        if matches!(result, Err(EngineError::Unreachable { .. })) {
            self.client.take();
            self.startup_info.take();
        }
        result
    }

    /// Returns a client for the highest API version that both sides speak. Asks the engine for its
    /// own if that is not known.
    pub(crate) async fn client(&self) -> Result<Docker, EngineError> {
        let known = self.client.borrow().clone();
        if let Some(docker) = known {
            return Ok(docker);
        }
        let failed = |error: Error| self.unreachable(root_cause(&error));
        // An engine refuses versions that it does not speak, so this call names none.
        let asked = async {
            answers::get_unversioned(self.connect(*API_DEFAULT_VERSION)?, "/version").await
        };
        let answer = timeout(CONNECT_TIMEOUT, asked).await;
        let answer = answer.map_err(|_| self.late(CONNECT_TIMEOUT))?.map_err(failed)?;
        let highest = answer["ApiVersion"].as_str().and_then(api_version);
        let highest = highest.ok_or_else(|| self.unreachable("no API version in its answer"))?;
        let ours = *API_DEFAULT_VERSION;
        let version = if highest < ours { highest } else { ours };
        let docker = self.connect(version).map_err(failed)?;
        *self.client.borrow_mut() = Some(docker.clone());
        self.version.set(version);
        Ok(docker)
    }

    /// Returns the highest API version that both sides speak.
    pub(crate) async fn version(&self) -> Result<ClientVersion, EngineError> {
        self.client().await.map(|_| self.version.get())
    }

    /// Returns `/info` for the settings that change only with a restart of the engine. The engine runs several programs
    /// for that answer, so each of its processes is asked once. One that this daemon cannot see is asked every time.
    pub(crate) async fn startup_info(&self) -> Result<Rc<Value>, EngineError> {
        let pid = settings::engine_pid(&self.address).await;
        if let Some(known) = &*self.startup_info.borrow()
            && Some(known.pid) == pid
        {
            return Ok(known.info.clone());
        }

        let info = Rc::new(crate::read(self, |docker| answers::get(docker, "/info")).await?);
        self.startup_info.replace(pid.map(|pid| StartupInfo { pid, info: info.clone() }));
        Ok(info)
    }

    /// Creates a client whose calls name this version. Only checks that a socket exists.
    fn connect(&self, version: ClientVersion) -> Result<Docker, Error> {
        match &self.address {
            EngineAddress::Unix(path) => {
                Docker::connect_with_unix(&path.to_string_lossy(), NO_TIMEOUT, &version)
            }
            EngineAddress::Tcp(address) => Docker::connect_with_http(address, NO_TIMEOUT, &version),
        }
    }

    fn explain(&self, error: Error) -> EngineError {
        if let Error::DockerResponseServerError { status_code: status, message } = error {
            // "client version 1.41 is too old": another engine has taken the place of the last one.
            if status == 400 && message.to_lowercase().starts_with("client version ") {
                return self.unreachable(message);
            }
            return EngineError::Refused { status, message };
        }
        self.unreachable(root_cause(&error))
    }

    fn late(&self, limit: Duration) -> EngineError {
        self.unreachable(format!("{NO_ANSWER} {limit:?}"))
    }

    fn unreachable(&self, reason: impl Into<String>) -> EngineError {
        EngineError::Unreachable { address: self.address.to_string(), reason: reason.into() }
    }
}

fn api_version(text: &str) -> Option<ClientVersion> {
    let (major, minor) = text.split_once('.')?;
    Some(ClientVersion { major_version: major.parse().ok()?, minor_version: minor.parse().ok()? })
}

/// Returns the innermost error, such as "Connection refused". Those around it add nothing.
fn root_cause(error: &Error) -> String {
    if let Error::SocketNotFoundError(_) = error {
        return "no such socket".to_owned();
    }
    node_os::error_chain::root_cause(error)
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use futures_util::future::join_all;
    use proptest::prelude::*;
    use tokio::time::Instant;

    use super::*;
    use crate::tests::fake_engine::{FakeEngine, run};

    const LIMIT: Duration = Duration::from_secs(5);

    async fn ask(engine: &Engine) -> Result<(), EngineError> {
        engine.call(LIMIT, |docker| async move { docker.info().await.map(drop) }).await
    }

    proptest! {
        #[test]
        fn no_text_panics(text in r"(unix|tcp)?(://)?[a-z0-9./:\[\]%@-]{0,20}") {
            if let Ok(address) = text.parse::<EngineAddress>() {
                prop_assert_eq!(address.to_string().parse(), Ok(address));
            }
            if let Some(version) = api_version(&text) {
                prop_assert_eq!(version.to_string().matches('.').count(), 1);
            }
        }
    }

    #[test]
    fn engines_have_a_socket_or_a_port() {
        let unix = EngineAddress::Unix("/var/run/docker.sock".into());
        assert_eq!("unix:///var/run/docker.sock".parse(), Ok(unix));
        let tcp = EngineAddress::Tcp("10.0.0.1:2375".to_owned());
        assert_eq!("tcp://10.0.0.1:2375".parse(), Ok(tcp));
        for text in ["", "/var/run/docker.sock", "unix://docker.sock", "tcp://engine", "ssh://a:1"]
        {
            let error = text.parse::<EngineAddress>().expect_err(text).to_string();
            assert!(error.contains("expected unix:///path or tcp://host:port"), "{error}");
        }
    }

    #[test]
    fn calls_name_the_highest_version_of_both_sides() {
        for versions in [12..=41, 41..=41, 53..=53, 44..=60] {
            run(async |fake: FakeEngine| {
                fake.set_api_versions(versions);
                let engine = Engine::new(fake.address());
                assert_eq!(ask(&engine).await, Ok(()));
                assert_eq!(ask(&engine).await, Ok(()));
                assert_eq!(fake.calls(), ["GET /version", "GET /info", "GET /info"]);
            });
        }
    }

    #[test]
    fn another_engine_with_other_versions_is_accepted() {
        run(async |fake: FakeEngine| {
            let engine = Engine::new(fake.address());
            assert_eq!(ask(&engine).await, Ok(()));
            fake.set_api_versions(44..=60);
            let refused = ask(&engine).await.expect_err("the agreed version is too old");
            assert!(refused.to_string().contains("client version 1.41 is too old"), "{refused}");
            assert!(matches!(ExecutorError::from(refused), ExecutorError::Temporary(_)));
            assert_eq!(ask(&engine).await, Ok(()));
        });
    }

    #[test]
    fn stopped_engine_is_unreachable_until_it_returns() {
        run(async |fake: FakeEngine| {
            let engine = Engine::new(fake.address());
            assert_eq!(ask(&engine).await, Ok(()));
            fake.stop();
            let gone = ask(&engine).await.expect_err("no engine");
            assert!(gone.to_string().starts_with("Docker engine at unix:///"), "{gone}");
            let gone = ask(&engine).await.expect_err("no engine");
            assert!(gone.to_string().ends_with(": no such socket"), "{gone}");
            fake.restart();
            assert_eq!(ask(&engine).await, Ok(()));
        });
    }

    #[test]
    fn answers_of_the_engine_have_its_words() {
        run(async |fake: FakeEngine| {
            let engine = Engine::new(fake.address());
            for (status, is_temporary) in [(400, false), (404, false), (500, false), (503, true)] {
                fake.fail_next("/info", status, "it is so");
                let error = ask(&engine).await.expect_err("refused");
                assert_eq!(error.to_string(), "Error response from daemon: it is so");
                assert_eq!(error.is_not_found(), status == 404);
                let converted = ExecutorError::from(error);
                assert_eq!(matches!(converted, ExecutorError::Temporary(_)), is_temporary);
            }
        });
    }

    #[test]
    fn long_calls_do_not_delay_others_and_end_at_their_limit() {
        run(async |fake: FakeEngine| {
            let engine = Engine::new(fake.address());
            let hour = Duration::from_secs(3600);
            let begun = Instant::now();
            let long = (0..BEGINNING_CALLS_MAX)
                .map(|_| engine.call(hour, |_| pending::<Result<(), Error>>()));
            let short = async {
                assert_eq!(ask(&engine).await, Ok(()));
                assert!(begun.elapsed() < 2 * BEGINNING, "{:?}", begun.elapsed());
            };
            let (ended, ()) = tokio::join!(join_all(long), short);
            assert!(begun.elapsed() < 2 * hour, "{:?}", begun.elapsed());
            for result in ended {
                let error = result.expect_err("it never answers").to_string();
                assert!(error.ends_with("no answer within 3600s"), "{error}");
            }
        });
    }
}
