//! The command line: global flags, top-level commands, completion scripts and manual pages.

use std::path::{Path, PathBuf};

use clap::{Arg, ArgAction, ArgMatches, CommandFactory, Parser, Subcommand, ValueEnum};
use swarm_client::Error;

use crate::{
    backup, cluster, compose_flags, connection::Connection, contexts, events, extension, help,
    image, network, node, payload, resource, routes, servers, service, stack, task, top, ui,
    value::List, volume,
};

const NAME: &str = "swarmctl";

/// Deploy Compose projects to a cluster, and manage the cluster.
#[derive(Parser)]
// The last occurrence of a repeated flag wins.
#[command(name = NAME, arg_required_else_help = true, args_override_self = true)]
pub(crate) struct Arguments {
    #[command(flatten)]
    pub(crate) connection: Connection,
    #[command(flatten, next_help_heading = "Options for the commands of a Compose project")]
    pub(crate) project: stack::ProjectFiles,
    #[command(subcommand)]
    pub(crate) command: Command,
}

/// The top-level commands.
#[derive(Subcommand)]
#[allow(clippy::large_enum_variant, reason = "one value, read once from the command line")]
pub(crate) enum Command {
    #[command(flatten)]
    Project(stack::ProjectCommand),
    /// Let the cluster back itself up, and list and fetch its backups
    #[command(subcommand, arg_required_else_help = true)]
    Backup(backup::command::Command),
    /// Manage the cluster, its certificates and operators
    #[command(subcommand, arg_required_else_help = true, visible_alias = "swarm")]
    Cluster(cluster::Command),
    /// Generate a shell completion script
    Completion {
        /// Shell that runs the script
        #[arg(value_enum)]
        shell: Shell,
    },
    /// Check and print the compose files of the project, or with a subcommand manage configs
    Config {
        #[command(subcommand)]
        command: Option<payload::ConfigCommand>,
        #[command(flatten)]
        of_project: stack::ShowConfig,
    },
    /// List the saved contexts, which lead to clusters, and choose the default
    #[command(subcommand, arg_required_else_help = true)]
    Context(contexts::Command),
    /// Show the events of services, tasks and nodes
    Events(events::Command),
    /// Manage extensions, which register kinds of resources
    #[command(subcommand, arg_required_else_help = true)]
    Extension(extension::Command),
    /// Show HTTP routes and manage their certificates
    #[command(subcommand, arg_required_else_help = true)]
    Http(routes::Command),
    /// Manage the images that the cluster keeps itself
    #[command(subcommand, arg_required_else_help = true)]
    Image(image::Command),
    /// Write the manual pages into a directory
    Man {
        /// Existing directory to write to
        directory: PathBuf,
    },
    /// Manage networks
    #[command(subcommand, arg_required_else_help = true)]
    Network(network::Command),
    /// Add servers, and manage nodes
    #[command(subcommand, arg_required_else_help = true)]
    Node(node::Command),
    /// Serve another swarmctl, which has logged in over SSH
    #[command(subcommand, hide = true)]
    OnServer(servers::on_server::Command),
    /// Manage resources, which programs store in the cluster
    #[command(subcommand, arg_required_else_help = true)]
    Resource(resource::Command),
    /// Bring back the data of the project from a backup; the present files are set aside
    Restore(backup::restore::RestoreData),
    /// Manage secrets
    #[command(subcommand, arg_required_else_help = true)]
    Secret(payload::SecretCommand),
    /// Manage services
    #[command(subcommand, arg_required_else_help = true, visible_alias = "svc")]
    Service(service::Command),
    /// Manage stacks, which compose files describe
    #[command(subcommand, arg_required_else_help = true)]
    Stack(stack::Command),
    /// Manage tasks
    #[command(subcommand, arg_required_else_help = true)]
    Task(task::Command),
    /// List the processes of the project, or the usage and restarts of the cluster's tasks
    Top(top::Command),
    /// Serve the dashboard on this machine
    Ui(ui::Command),
    /// Print the version
    Version {
        /// Print only the number
        #[arg(long)]
        short: bool,
    },
    /// Manage volumes
    #[command(subcommand, arg_required_else_help = true)]
    Volume(volume::Command),
}

/// The shells that have completion scripts.
#[derive(Clone, Copy, ValueEnum)]
pub(crate) enum Shell {
    Bash,
    Fish,
    Zsh,
}

/// Describes the whole command line, with the names and flags that Docker's commands have in all groups.
pub(crate) fn command() -> clap::Command {
    let version =
        Arg::new("version").short('v').long("version").short_alias('V').help_heading(None);
    let pretty = Arg::new("pretty").long("pretty").action(ArgAction::SetTrue);
    let pretty = pretty.help("Print human-readable text, which is the default");
    let with_docker_forms = |verb: clap::Command| match verb.get_name() {
        "ls" => verb.visible_alias("list"),
        "remove" => verb.visible_alias("delete"),
        "inspect" => verb.arg(pretty.clone()),
        _ => verb,
    };
    compose_flags::declare(help::arrange(Arguments::command()))
        .version(env!("SWARM_VERSION"))
        .disable_version_flag(true)
        .arg(version.action(ArgAction::Version).help("Print the version"))
        .mut_subcommands(|group| group.mut_subcommands(with_docker_forms))
}

/// Returns a warning for each value on the command line that is split at an ambiguous comma. Fails for one that
/// is more likely a single value.
pub(crate) fn check_splits(matches: &ArgMatches) -> Result<Vec<String>, Error> {
    if let Some((_, inner)) = matches.subcommand() {
        return check_splits(inner);
    }
    let mut warnings = Vec::new();
    for id in matches.ids() {
        // The values of other flags have other types.
        let Ok(Some(lists)) = matches.try_get_many::<List>(id.as_str()) else { continue };
        let flag = id.as_str().replace('_', "-");
        for list in lists {
            warnings.extend(list.check_split(&flag)?);
        }
    }
    Ok(warnings)
}

/// Returns the completion script for a shell.
pub(crate) fn completion(shell: Shell) -> String {
    let shell = match shell {
        Shell::Bash => clap_complete::Shell::Bash,
        Shell::Fish => clap_complete::Shell::Fish,
        Shell::Zsh => clap_complete::Shell::Zsh,
    };
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut command(), NAME, &mut script);
    String::from_utf8_lossy(&script).into_owned()
}

/// Writes a manual page for each command.
pub(crate) fn man(directory: &Path) -> Result<(), Error> {
    clap_mangen::generate_to(command(), directory).map_err(|error| {
        Error::Failed(format!("writing manual pages to {}: {error}", directory.display()))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn command_lines_of_docker_are_accepted() {
        command().debug_assert();
        for line in [
            "-f a.yml -p shop --profile debug up -d --no-deps --pull always --scale web=2 web",
            "-p shop logs -f --tail 5 web db",
            "exec -T db psql -c SELECT",
            "run --rm -it -e A=1 web sh -c true",
            "down -v --remove-orphans",
            "node list",
            "node promote a b",
            "node inspect --pretty self",
            "service delete a",
            "stack list",
            "swarm join-token -q --rotate worker",
            "config create a -",
            "secret create a file",
            "network create -d overlay -o a=b name",
        ] {
            let matches = command().try_get_matches_from([NAME].into_iter().chain(line.split(' ')));
            assert!(matches.is_ok(), "{line}");
        }
        let version = command().try_get_matches_from([NAME, "--version"]).unwrap_err();
        assert_eq!(version.to_string(), concat!("swarmctl ", env!("SWARM_VERSION"), "\n"));
    }

    fn checked(line: &str, value: &str) -> Result<Vec<String>, Error> {
        let words = [NAME].into_iter().chain(line.split(' ')).chain([value]);
        check_splits(&command().try_get_matches_from(words).unwrap())
    }

    fn warned(line: &str, value: &str) -> Vec<String> {
        checked(line, value).unwrap()
    }

    #[test]
    fn split_of_a_value_with_a_second_sign_is_refused_with_both_forms() {
        assert_eq!(
            checked("service create -e", "A=1,BASE=dc=a,dc=b c").unwrap_err().to_string(),
            r#"--env would split a value at a comma: for one value write --env 'A=1,"BASE=dc=a,dc=b c"', for several write --env A=1 --env BASE=dc=a --env 'dc=b c'"#
        );
        for command in [
            "service update a --env-add",
            "service create --label",
            "node update a --label-add",
            "network create --opts",
            "volume create a --opt",
        ] {
            checked(command, "o=addr=a,vers=4").unwrap_err();
            assert_eq!(warned(command, "\"o=addr=a,vers=4\""), [""; 0], "{command}");
        }
    }

    #[test]
    fn split_value_causes_a_warning_with_the_form_that_keeps_it_whole() {
        assert_eq!(
            warned("service create -e", "A=1,B=dc=b"),
            [
                r#"--env is split at commas into ["A=1", "B=dc=b"]: for one value write --env '"A=1,B=dc=b"', for several repeat the flag"#
            ]
        );
        let warning = warned("service create --env", "A=it's,B=2").concat();
        assert!(warning.contains(r#" --env '"A=it'\''s,B=2"', "#), "{warning}");
        let warning = warned("service create --command", "sh,-c,echo a,b,c").concat();
        assert!(warning.contains(r#" --command 'sh,-c,"echo a,b,c"', "#), "{warning}");
        for (command, value) in [
            ("service update a --env-add", "a=b,c=d"),
            ("service update a --container-label-add", "a=b,c=d"),
            ("service create --label", "a=b,c=d"),
            ("service create --sysctl", "a=b,c=d"),
            ("service create --log-opt", "labels=a,b"),
            ("service create --args", "--hosts=a,b"),
            ("cluster update a --log-opt", "labels=a,b"),
            ("node update a --label-add", "a=b,c=d"),
            ("network create --opts", "a=b,c=d"),
            ("secret create a --label", "a=b,c=d"),
            ("volume create a --opt", "a=b,c=d"),
        ] {
            let form = format!("{} '\"{value}\"'", command.rsplit(' ').next().unwrap());
            assert!(warned(command, value).concat().contains(&form), "{command}");
            assert_eq!(warned(command, &format!("\"{value}\"")), [""; 0], "{command}");
        }
    }

    #[test]
    fn comma_that_cannot_belong_to_a_value_causes_no_warning() {
        for (command, value) in [
            ("service create --env", "OPTS=-Xms1g,-Xmx2g"),
            ("service create --env", "OPTS=-Da=1,-Db=2"),
            ("service create --command", "sh,-c,echo a"),
            ("service create --args", "-c,\"echo a b\",name"),
            ("service create --args", "--port=80,--verbose"),
            ("service create --dns", "10.0.0.1,10.0.0.2"),
            ("service create --mount", "source=a,target=/a"),
            ("service update a --env-rm", "A,B"),
        ] {
            assert_eq!(warned(command, value), [""; 0], "{command}");
        }
    }

    /// The reference page is generated from the help texts. If this fails, `just reference` writes it again.
    #[test]
    fn flag_reference_is_current() {
        let options = clap_markdown::MarkdownOptions::new()
            .title("Commands and flags of swarmctl".into())
            .show_footer(false)
            .show_table_of_contents(false);
        let page = clap_markdown::help_markdown_command_custom(&command(), &options)
            .replace("###### ", "");

        expect_test::expect_file![concat!(
            env!("CARGO_MANIFEST_DIR"),
            "/../docs/reference/swarmctl-flags.md"
        )]
        .assert_eq(&page);
    }
}
