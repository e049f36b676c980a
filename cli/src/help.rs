//! The order of `--help`: commands in groups, an example for the daily ones, and only the common flags for `-h`.

use std::fmt::Write;

use clap::Command;

const FIRST_STEPS: &str = "First steps:
  swarmctl node add --use root@192.0.2.1   Install swarmd on servers, and form a cluster
  swarmctl up                              Deploy the Compose project of this folder
  swarmctl status                          Show what needs attention";

/// Each heading with its commands.
const GROUPS: [(&str, &[&str]); 5] = [
    (
        "Daily commands for the Compose project of this folder",
        &[
            "up", "status", "ps", "logs", "explain", "exec", "run", "restart", "history",
            "rollback", "restore", "down",
        ],
    ),
    (
        "Further commands of Compose",
        &[
            "build", "config", "cp", "create", "events", "images", "kill", "ls", "port", "pull",
            "push", "rm", "scale", "start", "stats", "stop", "top", "volumes", "wait",
        ],
    ),
    (
        "The cluster",
        &["node", "cluster", "backup", "context", "http", "volume", "secret", "image", "ui"],
    ),
    (
        "Objects without a project",
        &["service", "stack", "task", "network", "resource", "extension"],
    ),
    ("This program", &["version", "completion", "man"]),
];

/// A command that users type every day.
struct DailyCommand {
    name: &'static str,
    example: &'static str,
    /// The long names of the flags that `-h` shows.
    common_flags: &'static [&'static str],
}

const DAILY_COMMANDS: [DailyCommand; 12] = [
    DailyCommand {
        name: "up",
        example: "swarmctl up -f compose.yaml -f compose.production.yaml",
        common_flags: &[
            "detach",
            "dry-run",
            "file",
            "force-recreate",
            "no-build",
            "pull",
            "rollback-on-failure",
        ],
    },
    DailyCommand { name: "status", example: "swarmctl status", common_flags: &["format", "quiet"] },
    DailyCommand {
        name: "ps",
        example: "swarmctl ps --all web",
        common_flags: &["all", "format", "quiet"],
    },
    DailyCommand {
        name: "logs",
        example: "swarmctl logs --follow --tail 20 web",
        common_flags: &["follow", "since", "tail", "timestamps"],
    },
    DailyCommand { name: "explain", example: "swarmctl explain web", common_flags: &["format"] },
    DailyCommand {
        name: "exec",
        example: "swarmctl exec db psql -U postgres",
        common_flags: &["env", "index", "user", "workdir"],
    },
    DailyCommand {
        name: "run",
        example: "swarmctl run --rm web ./manage.py migrate",
        common_flags: &["build", "detach", "env", "no-deps", "rm"],
    },
    DailyCommand {
        name: "restart",
        example: "swarmctl restart web",
        common_flags: &["no-deps", "timeout"],
    },
    DailyCommand { name: "history", example: "swarmctl history", common_flags: &["format"] },
    DailyCommand {
        name: "rollback",
        example: "swarmctl rollback --to 4",
        common_flags: &["dry-run", "to"],
    },
    DailyCommand {
        name: "restore",
        example: "swarmctl restore --at 2027-01-08T14:30 db",
        common_flags: &["at", "from", "yes"],
    },
    DailyCommand {
        name: "down",
        example: "swarmctl down",
        common_flags: &["remove-orphans", "volumes", "yes"],
    },
];

pub(crate) fn arrange(mut root: Command) -> Command {
    let template = format!(
        "{{about}}\n\n{{usage-heading}} {{usage}}\n\n{FIRST_STEPS}\n{}\nOptions:\n{{options}}\n",
        grouped_commands(&root)
    );

    root = root.mut_subcommands(|command| {
        match DAILY_COMMANDS.iter().find(|daily| daily.name == command.get_name()) {
            Some(daily) => daily.apply(command),
            None => command,
        }
    });
    root.help_template(template)
}

fn grouped_commands(root: &Command) -> String {
    let mut text = String::new();

    for (heading, names) in GROUPS {
        writeln!(text, "\n{heading}:").ok();

        for command in names.iter().filter_map(|name| root.find_subcommand(name)) {
            let about = command.get_about().map(ToString::to_string).unwrap_or_default();
            writeln!(text, "  {:<12}{about}", command.get_name()).ok();
        }
    }
    text
}

impl DailyCommand {
    fn apply(&self, command: Command) -> Command {
        let example = format!("Example:\n  {}", self.example);
        let closing = match command.get_after_help() {
            Some(remark) => format!("{remark}\n\n{example}"),
            None => example,
        };

        let with_common_flags = command.mut_args(|flag| {
            let is_rare = flag.get_long().is_some_and(|name| !self.common_flags.contains(&name));
            flag.hide_short_help(is_rare)
        });
        with_common_flags.after_help(closing)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::arguments::command;

    #[test]
    fn each_visible_command_is_in_one_group() {
        let root = command();
        let visible = root.get_subcommands().filter(|command| !command.is_hide_set());
        let mut names = Vec::from_iter(visible.map(Command::get_name));
        let mut grouped = GROUPS.map(|(_, names)| names).concat();

        names.sort_unstable();
        grouped.sort_unstable();
        assert_eq!(names, grouped);
    }

    #[test]
    fn examples_are_accepted_and_common_flags_exist() {
        for daily in DAILY_COMMANDS {
            let root = command();
            let own = root.find_subcommand(daily.name).expect("a command");
            let flags = Vec::from_iter(own.get_arguments().filter_map(clap::Arg::get_long));

            for name in daily.common_flags {
                assert!(flags.contains(name), "{} --{name}", daily.name);
            }
            assert!(
                root.try_get_matches_from(daily.example.split(' ')).is_ok(),
                "{}",
                daily.example
            );
        }
    }

    #[test]
    fn short_help_leaves_out_rare_flags() {
        let help = |flag| {
            command().try_get_matches_from(["swarmctl", "up", flag]).unwrap_err().to_string()
        };

        assert!(help("-h").contains("--dry-run") && !help("-h").contains("--reset-mounts"));
        assert!(help("--help").contains("--reset-mounts"));
    }
}
