//! Tests of the flags that remove items of a list or replace it.

use std::{io::Write, os::fd::AsRawFd};

use protocol::wire::ServiceSpec;

use super::changes::flags;
use crate::service::tests::{created, update, updated};

/// For each list: its flag, two items, and the key of the first.
const LISTS: &[(&str, &str, &str, &str)] = &[
    ("label", "a=1", "b=1", "a"),
    ("publish", "22251:80", "22250:80", "22251:80/tcp"),
    ("env", "A=1", "B=1", "A"),
    ("group", "a", "b", "a"),
    ("container-label", "a=1", "b=1", "a"),
    ("http", "a:1", "b:2", "a"),
    ("mount", "src=a,dst=/a", "src=a,dst=/b", "/a"),
    ("dns", "10.0.0.1", "10.0.0.2", "10.0.0.1"),
    ("dns-search", "a", "b", "a"),
    ("dns-option", "a", "b", "a"),
    ("host", "a:10.0.0.1", "a:10.0.0.2", "a:10.0.0.1"),
    ("constraint", "node.id==a", "node.id!=b", "node.id==a"),
    ("placement-pref", "spread=node.labels.a", "spread=node.labels.b", "spread=node.labels.a"),
    ("platform", "linux/amd64", "linux", "linux/amd64"),
    ("generic-resources", "a=1", "b=1", "a"),
    ("ulimit", "cpu=1", "nofile=1", "cpu"),
    ("sysctl", "a=1", "b=1", "a"),
    ("device", "/dev/a", "/dev/b", "/dev/a"),
];

/// The lists whose flag is refused if it would drop items.
const GUARDED: [&str; 5] = ["label", "env", "container-label", "mount", "sysctl"];

fn refusal(before: &str, flags: &str) -> String {
    let (_, changes, _) = update(flags).changes().unwrap();
    changes.apply(&mut created(before).unwrap()).unwrap_err().to_string()
}

fn dropped(before: &ServiceSpec, flags: &str) -> Vec<String> {
    update(flags).changes().unwrap().1.dropped_warnings(before, &updated(before, flags))
}

#[test]
fn each_list_has_a_row() {
    let lists = flags().filter(|flag| !flag.edits().is_empty()).map(|flag| flag.name);
    assert_eq!(Vec::from_iter(lists), Vec::from_iter(LISTS.iter().map(|row| row.0)));
}

#[test]
fn removal_flag_removes_what_it_names_or_fails() {
    for (flag, first, second, key) in LISTS {
        let both = created(&format!("--{flag} {first} --{flag} {second}")).unwrap();
        let rest = format!("--{flag} {second}");
        for name in [first, key] {
            let removal = format!("--{flag}-rm {name}");
            assert_eq!(updated(&both, &removal), created(&rest).unwrap(), "{removal}");
            let error = refusal(&rest, &removal);
            assert!(error.starts_with(&format!("{removal} matches nothing")), "{error}");
        }
    }
}

#[test]
fn removal_with_another_value_fails() {
    for (before, flags) in [
        ("--env A=1", "--env-rm A=2"),
        ("--label a=1", "--label-rm a=2"),
        ("--ulimit cpu=1", "--ulimit-rm cpu=2"),
        ("--bind /a:/b", "--mount-rm src=/c,dst=/b"),
        ("--bind /a:/b", "--mount-rm type=tmpfs,dst=/b"),
        ("--publish 81:80", "--publish-rm 81"),
        ("--publish 81:80", "--publish-rm 80/udp"),
        ("--publish 81:80", "--publish-rm target=80,mode=host"),
        ("--publish 81:80", "--publish-rm name=a,target=80"),
        ("--publish 81:80", "--publish-rm x"),
    ] {
        assert!(refusal(before, flags).contains(" matches nothing: "), "{flags}");
    }
}

#[test]
fn partial_name_removes_all_items_that_have_it() {
    for (before, flags, after) in [
        ("--publish 81:80,82:80,83:80/udp", "--publish-rm 80", "--publish 83:80/udp"),
        ("--ports a:80:81,b:80:82", "--publish-rm 81:80", "--ports b:80:82"),
        ("--host a:10.0.0.1,a:10.0.0.2,b:10.0.0.1", "--host-rm a", "--host b:10.0.0.1"),
        ("--bind /a:/b", "--mount-rm target=/b", ""),
        ("--cap-add CAP_NET_RAW", "--cap-drop net_raw", "--cap-drop net_raw"),
    ] {
        assert_eq!(updated(&created(before).unwrap(), flags), created(after).unwrap(), "{flags}");
    }
}

#[test]
fn guarded_flag_that_would_drop_items_is_refused_with_the_flags_for_both_meanings() {
    for (flag, first, second, key) in LISTS.iter().filter(|row| GUARDED.contains(&row.0)) {
        let before = format!("--{flag} {first}");
        let replacement = format!("--{flag} {second}");
        let keeping = format!("--{flag}-add {second}");
        let dropping = format!("{keeping} --{flag}-rm {key}");

        let expected = format!(
            "--{flag} replaces the whole list and would drop {key}: to keep the other items write \
             {keeping}, to drop them write {dropping}"
        );
        assert_eq!(refusal(&before, &replacement), expected);
        assert_eq!(updated(&created(&before).unwrap(), &dropping), created(&replacement).unwrap());
    }
}

#[test]
fn replacing_flag_names_the_dropped_items_and_the_flag_that_adds() {
    for (flag, first, second, key) in LISTS {
        let before = created(&format!("--{flag} {first}")).unwrap();
        let expected = format!(
            "--{flag} replaces the whole list and drops {key}: use --{flag}-add to keep the other items"
        );
        if !GUARDED.contains(flag) {
            assert_eq!(dropped(&before, &format!("--{flag} {second}")), [expected]);
        }
        for kept in
            [format!("--{flag}-add {second}"), format!("--{flag} {second} --{flag} {first}")]
        {
            assert_eq!(dropped(&before, &kept), [""; 0], "{kept}");
        }
    }
    for (before, flags, expected) in [
        ("--publish 81:80", "--ports a:82", "drops 81:80/tcp: use --publish-add"),
        ("--log-opt a=1", "--log-opt b=1", "--log-opt replaces the whole list and drops a: repeat"),
        ("--log-opt a=1", "--log-driver local", "drops a: repeat"),
        ("--security-opt no-new-privileges", "--security-opt label=disable", "drops no-new-priv"),
    ] {
        let warning = dropped(&created(before).unwrap(), flags).concat();
        assert!(warning.contains(expected), "{flags}: {warning}");
    }
}

#[test]
fn update_reads_a_pipe_once_and_keeps_its_variables() {
    let (reader, mut writer) = std::io::pipe().unwrap();
    writer.write_all(b"A=1\n").unwrap();
    drop(writer);
    let flags = format!("--env-file /proc/self/fd/{}", reader.as_raw_fd());
    assert_eq!(updated(&created("").unwrap(), &flags), created("--env A=1").unwrap());
}
