//! `x-swarm.backup`.

use std::process::Command;

use super::{Folder, assert_has, service};

fn backup(value: &str) -> Folder {
    service(&format!("x-swarm: {{backup: {value}}}"))
}

fn overridden(base: &str, over: &str) -> Folder {
    backup(base).then("b.yml", format!("services: {{a: {{x-swarm: {{backup: {over}}}}}}}"))
}

#[test]
fn service_can_have_a_dump_and_be_stopped() {
    for (value, is_stopped, dump) in [
        ("stop", true, ""),
        ("pause", false, ""),
        ("{dump: [pg_dump, shop]}", false, "pg_dump shop"),
        ("{writers: stop, dump: [pg_dump]}", true, "pg_dump"),
        ("{dump: default}", false, ""),
    ] {
        let facts = backup(value).spec().facts().into_owned();

        assert_eq!((facts.stops_for_backup, &*facts.dump_command.join(" ")), (is_stopped, dump));
    }
}

#[test]
fn line_runs_in_a_shell_whose_pipelines_fail_with_any_part() {
    let run = |shell: &str, line: &str| {
        let words = backup(&format!("{{dump: '{line}'}}")).spec().facts().dump_command.clone();
        assert_eq!(words[0], "sh");
        Command::new(shell).args(&words[1..]).output().unwrap()
    };

    assert_eq!(run("sh", "echo $$((1 + 1)) | cat").stdout, b"2\n");
    assert!(!run("bash", "false | cat").status.success());
}

#[test]
fn dump_is_no_part_of_the_tasks() {
    assert_eq!(backup("{dump: one}").task(), backup("{dump: other}").task());
}

#[test]
fn later_file_replaces_the_dump_and_keeps_the_stop() {
    for (base, over) in [
        ("{writers: stop, dump: [old]}", "{dump: [new]}"),
        ("stop", "{dump: [new]}"),
        ("{dump: [new]}", "stop"),
    ] {
        let facts = overridden(base, over).spec().facts().into_owned();

        assert!(facts.stops_for_backup, "{base}, {over}");
        assert_eq!(facts.dump_command, ["new"], "{base}, {over}");
    }
}

#[test]
fn dump_that_could_never_run_is_refused() {
    for (folder, expected) in [
        (backup("pg_dump"), "a dump is `backup: {dump: COMMAND}`"),
        (backup("{dumb: pg_dump}"), "did you mean `dump`?"),
        (backup("{dump: ' '}"), "write the command"),
        (backup("{dump: []}"), "write the command"),
        (backup("{dump: }"), "write the command"),
        (service("x-swarm: {backup: {dump: a}}\ndeploy: {mode: replicated-job}"), "a job cannot"),
    ] {
        assert_has(&folder.error(), expected);
    }
}
