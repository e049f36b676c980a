//! The flags for what tasks run, and how they are stopped.

use protocol::wire::{Driver, ServiceSpec, container_spec::PullOptions};
use swarm_client::Error;

use super::{
    edit::{Edit, ListKeys, each},
    flag::{Flag, Setter},
    parts::{change_part, container, task},
};
use crate::value::{self, List};

pub(super) const FLAGS: &[Flag] = &[
    Flag::new(
        "image",
        "Image of the tasks; `host` runs them as plain processes",
        Setter::Field(|spec| Ok(&mut container(spec)?.image)),
    ),
    Flag::new(
        "with-registry-auth",
        "Send the credentials of `docker login` to the nodes that pull the image",
        Setter::Switch(|spec, is_on| {
            let container = container(spec)?;
            if is_on {
                let registry_auth = value::registry_auth(&container.image)?;
                if !registry_auth.is_empty() {
                    container.pull_options = Some(PullOptions { registry_auth });
                }
            }
            Ok(())
        }),
    ),
    Flag::new(
        "resolve-image",
        "Pin the image to the digest and the platforms that its tag has now",
        Setter::Switch(|_, _| Ok(())),
    ),
    Flag::new(
        "no-resolve-image",
        "Keep the tag of the image, which is the default",
        Setter::Switch(|_, _| Ok(())),
    ),
    Flag::new("command", "Command to run, with commas between its words (sh,-c)", Setter::Items(value::command, set_command)),
    Flag::new(
        "entrypoint",
        "Command to run, with spaces between its words as in a shell",
        Setter::Items(value::words, set_command),
    ),
    Flag::new(
        "args",
        "Arguments of the command, separated by commas",
        Setter::Items(value::arguments, |spec, words| {
            container(spec)?.args = words.to_vec();
            Ok(())
        }),
    ),
    Flag::new(
        "env-file",
        "Files with environment variables to add, one per line",
        Setter::Files(str::parse::<List>, |spec, paths, files| {
            let edit = Edit::Add(value::env_files(paths, files)?);
            change_environment(spec, &edit).map(drop)
        }),
    ),
    Flag::new(
        "env",
        "Environment variables (NAME=VALUE, or NAME to copy yours); A=1,B=2 sets two, '\"A=1,B=2\"' sets one",
        Setter::List(value::pairs, change_environment),
    )
    .letter('e')
    .refusing_drops(),
    Flag::new(
        "hostname",
        "Hostname of the tasks; plain processes get only the variable HOSTNAME",
        Setter::Field(|spec| Ok(&mut container(spec)?.hostname)),
    ),
    Flag::new(
        "workdir",
        "Working directory of the tasks",
        Setter::Field(|spec| Ok(&mut container(spec)?.dir)),
    )
    .letter('w'),
    Flag::new(
        "user",
        "User of the tasks (name or ID, optionally :group)",
        Setter::Field(|spec| Ok(&mut container(spec)?.user)),
    )
    .letter('u'),
    Flag::new(
        "group",
        "Supplementary groups of the tasks",
        Setter::List(str::parse::<List>, |spec, edit| {
            edit.apply_to_texts(&mut container(spec)?.groups)
        }),
    ),
    Flag::new(
        "container-label",
        "Labels of the containers (key=value)",
        Setter::List(value::pairs, |spec, edit| {
            edit.apply_to_map(&mut container(spec)?.labels, value::labels)
        }),
    )
    .refusing_drops(),
    Flag::new(
        "tty",
        "Allocate a terminal for each task",
        Setter::Switch(|spec, is_on| {
            container(spec)?.tty = is_on;
            Ok(())
        }),
    )
    .letter('t'),
    Flag::new(
        "open-stdin",
        "Keep standard input open",
        Setter::Switch(|spec, is_on| {
            container(spec)?.open_stdin = is_on;
            Ok(())
        }),
    ),
    Flag::new(
        "init",
        "Run an init process in each container",
        Setter::Switch(|spec, is_on| {
            container(spec)?.init = Some(is_on);
            Ok(())
        }),
    ),
    Flag::new(
        "stop-signal",
        "Signal that stops a task",
        Setter::Field(|spec| Ok(&mut container(spec)?.stop_signal)),
    ),
    Flag::new(
        "stop-grace-period",
        "Time to wait for a task to stop before it is killed",
        Setter::Time(|spec| Ok(&mut container(spec)?.stop_grace_period)),
    ),
    Flag::new(
        "log-driver",
        "Log driver of the tasks",
        Setter::Text(|spec, name| {
            task(spec).log_driver = Some(Driver { name: name.to_owned(), ..Driver::default() });
            Ok(())
        }),
    )
    .replaces(log_option_keys, None),
    Flag::new(
        "log-opt",
        "Options of the log driver (key=value)",
        Setter::Items(value::driver_options, |spec, options| {
            change_part(&mut task(spec).log_driver, |driver| {
                driver.options = value::options(options);
                Ok(())
            })
        }),
    )
    .replaces(log_option_keys, None),
];

fn log_option_keys(spec: &ServiceSpec) -> Vec<String> {
    let driver = spec.task.as_ref().and_then(|task| task.log_driver.as_ref());
    driver.iter().flat_map(|driver| driver.options.keys().cloned()).collect()
}

fn set_command(spec: &mut ServiceSpec, words: &[String]) -> Result<(), Error> {
    container(spec)?.command = words.to_vec();
    Ok(())
}

fn change_environment(spec: &mut ServiceSpec, edit: &Edit) -> ListKeys {
    let name = |variable: &String| variable.split('=').next().unwrap_or_default().to_owned();
    edit.apply(&mut container(spec)?.env, each(value::variable), name)
}
