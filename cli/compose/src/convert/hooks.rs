//! `post_start` and `pre_stop`: commands that the node runs in the container of a service.

use protocol::{
    container_option::{Hook, HookPhase},
    image::is_host,
    wire::ContainerSpec,
};

use super::container;
use crate::{
    diagnostic::Result,
    notation,
    tree::{Field, Node},
};

pub(super) fn add(service: &Node, container: &mut ContainerSpec) -> Result<()> {
    for &phase in HookPhase::ALL {
        for item in Field(service.get(phase.key())).list()? {
            if is_host(&container.image) {
                return Err(item.error(
                    "a process (`image: host`) cannot have this hook: add it to its command",
                ));
            }
            container.add_hook(phase, &read(item)?).map_err(|why| item.error(why))?;
        }
    }
    Ok(())
}

fn read(item: &Node) -> Result<Hook> {
    let [command, user, privileged, working_dir, environment] =
        item.fields(["command", "user", "privileged", "working_dir", "environment"])?;
    let command = command.required(item, "command")?;

    let words = match command.as_text() {
        Some(_) => command.parsed(notation::words)?,
        None => command.unless_null().texts()?,
    };
    if words.is_empty() {
        return Err(command.error("the command is empty: name a program"));
    }

    Ok(Hook {
        command: words,
        user: user.read(Node::text)?.map(str::to_owned),
        directory: working_dir.read(Node::text)?.map(str::to_owned),
        env: container::environment(environment)?,
        is_privileged: privileged.flag()?,
    })
}
