//! Tests of the errors of command lines, and of their suggestions.

use super::*;
use crate::arguments;

/// Checks the error for a command line that cannot be parsed.
#[track_caller]
fn check(line: &str, expected: &str) {
    let words: Vec<_> = line.split_whitespace().map(str::to_owned).collect();
    let mut command = arguments::command();
    let all = std::iter::once("swarmctl".to_owned()).chain(words.clone());
    let error = command.try_get_matches_from_mut(all).expect_err("it cannot be read");
    assert_eq!(describe(&error, &typed(&mut command, &words)), expected, "{line}");
}

#[test]
fn each_mistake_has_its_message() {
    check("service ls --x", "unknown flag: --x");
    check("service ls -z", "unknown shorthand flag: 'z' in -z");
    check("service create --name", "flag needs an argument: --name");
    check("service ls more", "ls command takes no arguments");
    check("version more", "version command takes no arguments");
    check("service inspect", "service ID missing");
    check("volume import data", "import command needs the flag --node");
    check("svc rm", "service ID missing");
    check("task inspect", "task ID missing");
    check("node inspect", "node ID missing");
    check("node drain", "missing node ID");
    check("cluster inspect", "cluster name missing");
    check("network rm", "network ID missing");
    check("config inspect", "inspect command takes a single config ID or name");
    check(
        "secret create",
        "create command takes a unique secret name as an argument, and accepts secret data via \
             stdin or via a file",
    );
    check("node drain a b", "drain command takes exactly 1 argument");
    check(
        "service update a --replicas x",
        "invalid argument \"x\" for \"--replicas\" flag: it is not a whole number",
    );
    check(
        "service update a --replicas=-1",
        "invalid argument \"-1\" for \"--replicas\" flag: the number must not be negative",
    );
    check("completion tcsh", "invalid argument \"tcsh\": must be one of bash, fish, zsh");
    check(
        "service create --mode job",
        "invalid argument \"job\" for \"--mode\" flag: must be one of replicated, global, \
             replicated-job, global-job",
    );
    check("serv", "unknown command \"serv\" for \"swarmctl\"");
    check("node drian ls", "unknown command \"drian\" for \"swarmctl node\"");
    check("help node drian", "unknown command \"drian\" for \"swarmctl node\"");
    check("secret create a b c", "create command takes at most 2 arguments");
    check("secret create a --file b c", "--file cannot be used with FILE");
}

fn suggested(line: &str) -> Vec<String> {
    let words: Vec<_> = line.split_whitespace().map(str::to_owned).collect();
    let mut command = arguments::command();
    let all = std::iter::once("swarmctl".to_owned()).chain(words.clone());
    let error = command.try_get_matches_from_mut(all).err();
    suggestions(error.as_ref(), &typed(&mut command, &words))
}

#[test]
fn mistake_gets_the_nearest_command_or_our_form() {
    for (line, expected) in [
        ("serv", "service"),
        ("node drian node-1", "drain"),
        ("node sl", "ls"),
        ("secret CREATE a", "create"),
        ("stack delpoy", "deploy"),
        ("service create --replica 2", "--replicas"),
        ("pause", "swarmctl stop SERVICE"),
        ("-p shop unpause web", "swarmctl start SERVICE"),
        ("swarm inspect", "swarmctl cluster inspect default"),
        ("service logs -n 10 web", "--tail 10"),
        ("service inspect -f {{.ID}} web", "--format '{{.ID}}'"),
        ("secret inspect -f {{.ID}} key", "--format '{{.ID}}'"),
        ("node update a --label-add ssd", "--label-add ssd="),
    ] {
        assert_eq!(suggested(line), [expected], "{line}");
    }
    assert_eq!(suggested("node bogus"), [""; 0]);
}

#[test]
fn every_group_refuses_an_unknown_command() {
    let command = arguments::command();
    let groups =
        command.get_subcommands().filter(|one| one.has_subcommands() && !one.is_hide_set());

    // After `config`, another word is the name of a service.
    for name in groups.map(|group| group.get_name()).filter(|name| *name != "config") {
        check(&format!("{name} lss"), &format!("unknown command \"lss\" for \"swarmctl {name}\""));
        assert!(suggested(&format!("{name} lss")).contains(&"ls".to_owned()), "{name}");
    }
}

#[test]
fn socket_can_have_the_name_of_a_command() {
    let words = ["-s", "node", "service", "ls"].map(str::to_owned);
    let mut command = arguments::command();
    let typed = typed(&mut command, &words);
    assert_eq!(typed.path, ["service", "ls"]);
    assert_eq!(advice_for(None, &typed), "See 'swarmctl service ls --help'.");
}

#[test]
fn last_of_repeated_flags_wins_and_lists_append() {
    let line = "swarmctl service ls -q -q";
    assert!(arguments::command().try_get_matches_from(line.split(' ')).is_ok());
    let line = "swarmctl service update a --replicas 2 --replicas 3 --env A=1 --env B=2";
    let matches = arguments::command().try_get_matches_from(line.split(' ')).unwrap();
    let update = matches.subcommand().unwrap().1.subcommand().unwrap().1;
    assert_eq!(update.get_one::<u64>("replicas"), Some(&3));
    assert_eq!(update.get_many::<crate::value::List>("env").unwrap().count(), 2);
}
