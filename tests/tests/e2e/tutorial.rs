//! Runs the commands of `docs/services/walkthrough.md` in their order. Only paths, ports and tokens are replaced.

use std::{
    env, fs,
    io::{Read, Write},
    net::{TcpListener, TcpStream},
    os::unix::fs::symlink,
    process::Command,
};

use crate::{
    daemon::{Daemon, NO_ENGINE, binary, eventually},
    swarm,
};

/// Returns the commands behind `$ `, without the blocks that need an image of a registry.
fn commands() -> Vec<String> {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/services/walkthrough.md");
    let tutorial = fs::read_to_string(path).expect("the tutorial").replace("\\\n", "");
    let needs_registry =
        |block: &&str| block.split("--image ").skip(1).any(|rest| !rest.starts_with("host "));
    let blocks = tutorial.split("```").skip(1).step_by(2).filter(|block| !needs_registry(block));
    let commands = blocks.flat_map(str::lines).filter_map(|line| line.strip_prefix("$ "));
    // `curl` belongs to `swarmd dev`, which has its own tests.
    commands.filter(|command| !command.starts_with("curl ")).map(str::to_owned).collect()
}

/// The terminals of a reader.
#[derive(Default)]
struct Terminals {
    daemons: Vec<Daemon>,
    /// The texts of the tutorial that stand for something else here.
    replaced: Vec<(String, String)>,
    /// The `export` commands so far.
    exports: String,
}

impl Terminals {
    fn shell(&self, command: &str) -> Command {
        let replace = |script: String, (from, to): &(String, String)| script.replace(from, to);
        let script = self.replaced.iter().fold(format!("{}{command}", self.exports), replace);
        let binaries = binary("swarmctl").parent().expect("a folder").display();
        let mut shell = Command::new("sh");
        shell.args(["-ec", &script]);
        shell.env("PATH", format!("{binaries}:{}", env::var("PATH").unwrap_or_default()));
        // Without an `export`, no command reaches a daemon of this machine.
        shell.env("SWARM_SOCKET", "/nowhere/swarm.sock");
        shell
    }

    fn run(&mut self, command: &str) {
        if command.starts_with("export ") {
            self.exports.push_str(&format!("{command}\n"));
        } else if command.starts_with("swarmd ") {
            self.start_daemon(command);
        } else {
            let output = self.shell(command).output().expect("sh starts");
            assert!(output.status.success(), "{command}: {output:?}");
            assert!(output.stderr.is_empty(), "{command}: {output:?}");
            self.await_services(command);
        }
    }

    fn start_daemon(&mut self, command: &str) {
        let mut daemon = Daemon::idle();
        let state = command.split(' ').skip_while(|word| *word != "-d").nth(1).expect("-d");
        self.replaced.push((state.to_owned(), daemon.state().display().to_string()));
        symlink(daemon.state().join("swarm.sock"), daemon.socket()).expect("a link");
        let mut command = format!("exec {command} --engine-addr {NO_ENGINE}");
        if !command.contains("--listen-remote-api") {
            command.push_str(" --listen-remote-api 127.0.0.1:0");
        }
        daemon.spawn_command(self.shell(&command));
        self.daemons.push(daemon);
        let first = &self.daemons[0];
        eventually(&command, || {
            let nodes = swarm::nodes(first)?;
            let ready = nodes.iter().filter(|node| node["status"]["state"] == "READY");
            if ready.count() == self.daemons.len() { Ok(()) } else { Err(format!("{nodes:?}")) }
        });
        if self.daemons.len() == 1 {
            self.replaced.extend([
                ("127.0.0.1:4242".to_owned(), swarm::address(first)),
                ("127.0.0.1:4245".to_owned(), "127.0.0.1:0".to_owned()),
                ("<Worker Token>".to_owned(), swarm::token(first, "worker")),
                ("<Manager Token>".to_owned(), swarm::token(first, "manager")),
            ]);
        }
    }

    /// Waits until all tasks of all services run or have completed.
    fn await_services(&self, command: &str) {
        eventually(&format!("all tasks after `{command}`"), || {
            let listing = self.daemons[0].try_swarmctl("service ls")?;
            let mut counts = listing.split_whitespace().filter_map(|word| word.split_once('/'));
            let is_done = counts.all(|(done, desired)| done == desired && done != "0");
            if is_done { Ok(()) } else { Err(self.daemons[0].try_swarmctl("task ls -a")?) }
        });
    }
}

fn get(port: u16, path: &str) -> Result<String, String> {
    let mut response = String::new();
    let mut exchange = || {
        let mut stream = TcpStream::connect(("127.0.0.1", port))?;
        write!(stream, "GET {path} HTTP/1.0\r\n\r\n")?;
        stream.read_to_string(&mut response)
    };
    exchange().map_err(|error| error.to_string())?;
    if response.is_empty() { Err("no response".to_owned()) } else { Ok(response) }
}

#[test]
fn commands_of_the_tutorial_work_in_their_order() {
    let mut terminals = Terminals::default();
    let mut port = 0;
    for command in commands() {
        if command.contains("published=8000") {
            let free = TcpListener::bind("127.0.0.1:0").and_then(|free| free.local_addr());
            port = free.expect("a free port").port();
            terminals.replaced.push(("published=8000".to_owned(), format!("published={port}")));
        }
        terminals.run(&command);
    }
    assert!(eventually("the web server", || get(port, "/")).ends_with("Hello\n"));
    let outside = eventually("the web server", || get(port, "/etc/passwd"));
    assert!(outside.starts_with("HTTP/1.0 404"), "it serves only its page: {outside}");
    if TcpListener::bind("[::1]:0").is_ok() {
        TcpStream::connect(("::1", port)).expect("the port is also open on IPv6");
    }

    let manager = &terminals.daemons[0];
    let tasks = manager.swarmctl("task ls -a");
    assert!(!tasks.contains("FAILED") && !tasks.contains("REJECTED"), "{tasks}");
    let services = manager.swarmctl("service ls -q");
    assert_eq!(manager.swarmctl(&format!("service remove {services}")), services);
    eventually("no task or shim is left", || {
        let tasks = manager.try_swarmctl("task ls -aq")?;
        let shims: Vec<_> = terminals.daemons.iter().flat_map(Daemon::shims).collect();
        if tasks.is_empty() && shims.is_empty() { Ok(()) } else { Err(format!("{tasks}{shims:?}")) }
    });
}
