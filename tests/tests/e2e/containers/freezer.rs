//! Watches the pauses of a backup, and makes them last.

use std::{
    fs,
    io::{BufRead, BufReader},
    path::PathBuf,
    process::{Child, Command, Stdio},
};

use super::project_machine::Machine;

#[derive(Clone, Copy)]
pub(super) enum Freezer {
    Frozen,
    Thawed,
}

/// The file that freezes the control group of a container, with its values.
pub(super) struct FreezerSwitch {
    pub(super) file: PathBuf,
    pub(super) frozen: &'static str,
    pub(super) thawed: &'static str,
}

impl FreezerSwitch {
    pub(super) fn of(machine: &Machine, container: &str) -> Self {
        let pid = machine.engine.inspect(container)["State"]["Pid"].to_string();
        let groups = fs::read_to_string(format!("/proc/{pid}/cgroup")).expect("the container runs");

        if let Some((_, path)) = groups.lines().find_map(|line| line.split_once(":freezer:")) {
            let file = format!("/sys/fs/cgroup/freezer{path}/freezer.state").into();
            return Self { file, frozen: "FROZEN", thawed: "THAWED" };
        }

        let path = groups.lines().find_map(|line| line.strip_prefix("0::")).expect("a group");
        Self {
            file: format!("/sys/fs/cgroup{path}/cgroup.freeze").into(),
            frozen: "1",
            thawed: "0",
        }
    }
}

/// Asks the kernel, because the engine does not know of the pause of a backup.
pub(super) fn check_freezer(
    machine: &Machine,
    container: &str,
    wanted: Freezer,
) -> Result<(), String> {
    let switch = FreezerSwitch::of(machine, container);
    let wanted = match wanted {
        Freezer::Frozen => switch.frozen,
        Freezer::Thawed => switch.thawed,
    };

    let state = fs::read_to_string(&switch.file).expect("the group exists");
    if state.trim() == wanted { Ok(()) } else { Err(state) }
}

/// With a lease, the node has to wait in each pass for the newest file, until `delay` has ended and the next file exists.
/// The argument defines `delay`, which returns whether to go on with that. The alarm ends a test whose pass never comes.
const LEASE_HOLDER: &str = "
import fcntl, itertools, os, signal, sys, time
exec(sys.argv[1])
signal.alarm(180)
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGIO])
def lease(number):
    file = os.open(f'leased-{number}', os.O_CREAT | os.O_RDWR)
    fcntl.fcntl(file, fcntl.F_SETLEASE, fcntl.F_WRLCK)
    return file
file = lease(0)
print('ready', flush=True)
for number in itertools.count(1):
    signal.sigwait([signal.SIGIO])
    if not delay(number): break
    earlier, file = file, lease(number)
    os.close(earlier)
";

/// Delays the node when it reads the volume `shop_data`, until this is dropped.
pub(super) struct SlowVolume(Child);

impl SlowVolume {
    /// The second pass, which shows how long a pause would be, takes more than ten seconds.
    pub(super) fn before_the_pause(machine: &Machine) -> Self {
        let delay = "def delay(number): time.sleep([0.5, 10.5][number - 1]); return number < 2";
        Self::start(machine, delay)
    }

    /// The pass in the pause of a container hangs.
    pub(super) fn in_the_pause(machine: &Machine, container: &str) -> Self {
        let FreezerSwitch { file, frozen, .. } = FreezerSwitch::of(machine, container);
        let delay = format!(
            "def delay(number):
                if open({file:?}).read().strip() != {frozen:?}: return True
                print('hangs', flush=True)
                sys.stdin.read()"
        );
        Self::start(machine, &delay)
    }

    fn start(machine: &Machine, delay: &str) -> Self {
        let folder = machine.engine.docker("volume inspect --format {{.Mountpoint}} shop_data");
        let mut python = Command::new("python3");
        python.args(["-c", LEASE_HOLDER, delay]).current_dir(folder.trim());
        python.stdin(Stdio::piped()).stdout(Stdio::piped());

        let mut slow = Self(python.spawn().expect("Python starts"));
        slow.await_line("ready");
        slow
    }

    /// Waits until the node reads the volume in the pause.
    pub(super) fn await_hang(&mut self) {
        self.await_line("hangs");
    }

    fn await_line(&mut self, expected: &str) {
        let output = self.0.stdout.as_mut().expect("it is piped");
        let line = BufReader::new(output).lines().next().and_then(Result::ok);

        assert_eq!(line.as_deref(), Some(expected));
    }
}

impl Drop for SlowVolume {
    fn drop(&mut self) {
        self.0.kill().ok();
        self.0.wait().ok();
    }
}
