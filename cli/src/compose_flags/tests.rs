//! Holds our command line against the help of Compose.

use std::{env, process};

use super::{TOP_LEVEL, check};
use crate::arguments::command;

/// Each line has a command, and one of its flags in Compose 5.5.1. `=` follows a flag with a value.
const RECORDED: &str = include_str!("compose-5.5.1.txt");

fn recorded() -> impl Iterator<Item = (&'static str, &'static str)> {
    RECORDED.lines().filter_map(|line| line.split_once(' '))
}

#[test]
fn every_flag_of_compose_is_known() {
    let mut root = command();
    root.build();

    for (name, flag) in recorded() {
        let ours = if name == TOP_LEVEL { &root } else { root.find_subcommand(name).expect(name) };
        let (letter, long) = flag.trim_end_matches('=').split_once("--").unwrap();

        let has_name = |argument: &&clap::Arg| {
            argument.get_long() == Some(long)
                || argument.get_all_aliases().is_some_and(|all| all.contains(&long))
        };
        let argument =
            ours.get_arguments().find(has_name).unwrap_or_else(|| panic!("{name} lacks {flag}"));

        assert_eq!(
            argument.get_num_args().unwrap().min_values() > 0,
            flag.ends_with('='),
            "{name} {flag}"
        );
        // `logs` recognizes `-n 20` itself.
        if !letter.is_empty() && long != "tail" {
            assert_eq!(argument.get_short(), letter.chars().nth(1), "{name} {flag}");
        }
    }
}

#[test]
#[ignore = "needs SWARM_TEST_COMPOSE: --include-ignored"]
fn record_has_the_flags_in_the_help_of_compose() {
    let program = env::var_os("SWARM_TEST_COMPOSE").expect("SWARM_TEST_COMPOSE names Compose");
    let mut commands = Vec::from_iter(recorded().map(|(name, _)| name));
    commands.dedup();

    for name in commands {
        let words = [name, "--help"].into_iter().filter(|word| *word != TOP_LEVEL);
        let help =
            String::from_utf8(process::Command::new(&program).args(words).output().unwrap().stdout)
                .unwrap();

        let of_command = recorded().filter(|(command, _)| *command == name).map(|(_, flag)| flag);
        assert_eq!(
            Vec::from_iter(help.lines().filter_map(flag_in_line)),
            Vec::from_iter(of_command)
        );
    }
}

/// Returns `-t,--timeout=` for `  -t, --timeout int   Specify…`.
fn flag_in_line(line: &str) -> Option<String> {
    let (letter, rest) =
        line.split_at_checked("  -t, ".len()).filter(|(_, rest)| rest.starts_with("--"))?;
    let usage = rest.split("  ").next()?;

    Some(match usage.split_once(' ') {
        Some((long, _type)) => format!("{}{long}=", letter.trim()),
        None => format!("{}{usage}", letter.trim()),
    })
}

#[test]
fn refused_flag_names_the_nearest_way_unless_it_is_switched_off() {
    let outcome = |line: &str| check(&command().try_get_matches_from(line.split(' ')).unwrap());

    assert!(outcome("swarmctl exec -d web true").unwrap_err().to_string().contains("swarmctl run"));
    assert!(outcome("swarmctl --dry-run down").is_err());
    assert!(outcome("swarmctl --ansi never up --watch=false --quiet-pull web").is_ok());
}
