//! Several files, and the ways in which editors save them.

use super::{Folder, assert_has, objects, service};

#[test]
fn later_file_overrides_key_by_key() {
    for (base, over, merged) in [
        ("read_only: true\ncommand: [a]", "{read_only: false, command: [b]}", "command: [b]"),
        (
            "healthcheck: {test: [CMD, a], retries: 2}",
            "{healthcheck: {test: [CMD, b]}}",
            "healthcheck: {test: [CMD, b], retries: 2}",
        ),
        (
            "ports: ['53:53', '53:53/udp', '80:80', 9]",
            "{ports: ['80:81']}",
            "ports: ['53:53', '53:53/udp', '80:81', 9]",
        ),
        ("volumes: ['/a:/x', '/a:/y']", "{volumes: ['/b:/x']}", "volumes: ['/b:/x', '/a:/y']"),
        (
            "dns: 10.0.0.1\nlabels: [a=1, b=1]",
            "{dns: [10.0.0.2], labels: {b: 2}}",
            "dns: [10.0.0.1, 10.0.0.2]\nlabels: [a=1, b=2]",
        ),
        ("logging: {driver: a, options: {x: 1}}", "{logging: {driver: b}}", "logging: {driver: b}"),
        (
            "networks: {default: {aliases: [x]}}",
            "{networks: [default]}",
            "networks: {default: {aliases: [x]}}",
        ),
        (
            "ports: [1]\ndns: [a]\nlabels: [a=1, b=1]",
            "{ports: !reset [], dns: !override [b], labels: {a: !reset null}}",
            "dns: [b]\nlabels: [b=1]",
        ),
        ("environment: [F=base, G=base]", "{env_file: f}", "environment: [F=file, G=base]"),
    ] {
        let folder =
            service(base).then("sub/b.yml", format!("services: {{a: {over}}}")).with("f", "F=file");
        assert_eq!(objects(&folder.stack()), objects(&service(merged).stack()), "{over}");
    }
    let folder = service("^networks: {default: {attachable: true}}")
        .then("b.yml", "networks: {default: {internal: true}}");
    let network = &folder.stack().networks[0].value;
    assert!(network.internal && !network.attachable, "objects of the top level are replaced whole");
}

#[test]
fn service_extends_others_whose_paths_are_relative_to_their_file() {
    let base = "services: {b: {extends: c, user: b}, c: {image: c, volumes: ['./d:/d'], environment: [F=c]}}";
    let folder = service("extends: {file: sub/base.yml, service: b}\nenv_file: f")
        .with("sub/base.yml", base);
    let container = folder.with("f", "F=file").container();
    assert_eq!(
        [&container.image, &container.user, &container.mounts[0].source],
        ["x:latest", "b", "/app/sub/d"]
    );
    assert_eq!(container.env, ["F=c"], "`environment` wins over `env_file`");
}

#[test]
fn included_file_has_its_own_folder_and_variables() {
    let folder = Folder::of(
        "include: [sub/b.yml, {path: sub/b.yml}]\nservices: {b: {image: x, user: '${V:-unset}'}}",
    )
    .with("sub/b.yml", "services: {a: {image: x, user: $V, volumes: ['.:/d']}}")
    .with("sub/.env", "V=sub");
    assert_eq!(
        [&folder.container().user, &folder.container().mounts[0].source],
        ["sub", "/app/sub"]
    );
    assert_has(&folder.load().unwrap().1, "user: unset");
    let conflict = folder.with("a.yml", "include: [sub/b.yml]\nservices: {a: {image: y}}");
    assert_has(&conflict.error(), "a.yml:2:12: services.a: sub/b.yml:1 defines it, too");
}

#[test]
fn own_keys_win_over_merged_ones_and_earlier_over_later() {
    let text = "x-a: &a {image: a, user: a}\nx-b: &b {user: b, hostname: b}\nservices: {a: {image: own, <<: [*a, *b]}}";
    let container = Folder::of(text).container();
    assert_eq!([container.image, container.user, container.hostname], ["own:latest", "a", "b"]);
}

#[test]
fn files_give_the_same_stack_however_they_are_saved() {
    let compose = "#\tGrüße\nservices:\n  a:\t# a\ttab\n    image: x\n    env_file: größe.env\n    user: $U\n    \
                   command:\n      - |\n        一\n        😀\n    volumes: [./données:/é]\n";
    let utf16 =
        |text: String, bytes: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(bytes).collect();
    let marked = |text: &str| format!("\u{feff}{}", text.replace('\n', "\r\n"));
    type Save<'s> = &'s dyn Fn(&str) -> Vec<u8>;
    let ways: [Save<'_>; 5] = [
        &|text| text.into(),
        &|text| marked(text).into(),
        &|text| text.replace('\n', "\r").into(),
        &|text| utf16(marked(text), u16::to_le_bytes),
        &|text| utf16(marked(text), u16::to_be_bytes),
    ];
    for save in ways {
        let folder = Folder::of(save(compose))
            .with("größe.env", save("A=ä\nB=b\n"))
            .with(".env", save("U=ü\n"));
        let container = folder.container();
        assert_eq!(container.env, ["A=ä", "B=b"]);
        assert_eq!(
            [&container.user, &container.args[0], &container.mounts[0].source],
            ["ü", "一\n😀\n", "/app/données"]
        );
    }
}

#[test]
fn file_in_another_encoding_is_refused_with_its_first_wrong_place() {
    let utf16_without_mark = b"s\0e\0".as_slice();
    assert_eq!(
        Folder::of(utf16_without_mark).error(),
        "a.yml:1:2: this is not text in UTF-8: save the file as UTF-8"
    );

    for bytes in [&b"services:\n  gr\xf6\xdfe: 1"[..], b"services:\n  gr\0: 1"] {
        assert_eq!(
            Folder::of(bytes).error(),
            "a.yml:2:5: this is not text in UTF-8: save the file as UTF-8"
        );
    }
}

#[test]
fn later_lines_of_brackets_and_quotes_need_no_indentation() {
    let untouched = "entrypoint:\n  - |\n    a: [\n    \"b\n\n  - it's\n    [plain\n  - c # d: [";
    let words = ["a: [\n\"b\n", "it's [plain", "c"];
    for (command, expected) in [
        ("command: [\n  a,\n]", &["a"][..]),
        ("command: [\n^\ta,\n^\tb\n]", &["a", "b"]),
        ("'command': &c [ # ]\n\"]\\\"\", it's,\n^'a'']'\n^] # c", &["]\"", "it's", "a']"]),
        ("command:\n- \"a\nb\"\n- 'c\n\n^d'", &["a b", "c\nd"]),
    ] {
        let container = service(&format!("{untouched}\n{command}\nuser: u")).container();
        assert_eq!(container.args, expected, "{command}");
        assert_eq!(container.command, words);
        assert_eq!(container.user, "u");
    }
    assert_has(&service("command: [\n]\nuser: [\ntty: true").error(), "a.yml:7:5: invalid YAML");
}
