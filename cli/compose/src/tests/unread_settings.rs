//! Misspelt and misplaced settings of `x-swarm`.

use super::{Folder, assert_has, service};

const ADVICE: &str = "write `x-swarm: {protect: true}` at the top level";

/// Returns a Compose project. `lines` are as for [`service`].
fn project(lines: &str) -> Folder {
    let folder = Folder { is_compose: true, ..service(lines) };
    folder.variable("COMPOSE_PROJECT_NAME", "demo")
}

/// Returns the only warning of a project, which must be about a protection that has no effect.
#[track_caller]
fn unread_protection(folder: &Folder) -> String {
    let Some(warning) = folder.stack().data.unread_protection else {
        panic!("no protection is noticed in {:?}", folder.load().unwrap().1)
    };

    assert_eq!(folder.warnings(), [warning.to_string()]);
    warning.to_string()
}

#[test]
fn misspelt_protection_is_a_warning_with_the_right_spelling() {
    for (value, advice) in [
        ("protect:true", "with a space after each colon"),
        ("{Protect:true}", "with a space after each colon"),
        ("protect", ADVICE),
        ("'protect: true'", ADVICE),
        ("[protect]", ADVICE),
        ("[protect: true]", ADVICE),
        ("{Protect: true}", "x-swarm.Protect: ignored: unknown key: did you mean `protect`?"),
        ("{PROTECTED: yes}", "did you mean `protect`?"),
        ("{portect: true}", "did you mean `protect`?"),
        ("{project: true}", "did you mean `protect`?"),
        ("{is_protected: true}", ADVICE),
        ("{data: {protect: true}}", ADVICE),
        ("{protect: false, x-protect: true}", "did you mean `protect`?"),
        ("&unused {Protect: true}", "did you mean `protect`?"),
    ] {
        assert_has(&unread_protection(&project(&format!("^x-swarm: {value}"))), advice);
    }
}

#[test]
fn protection_under_a_near_miss_of_the_extension_is_a_warning() {
    for line in [
        "x-Swarm: {protect: true}",
        "x-swam: {protect: true}",
        "x-swarmctl: {protect: true}",
        "x-swarm.protect: true",
        "x-swarm-protect: true",
        "x-swarm:{protect: true}",
        "x-protect: true",
    ] {
        assert_has(&unread_protection(&project(&format!("^{line}"))), ADVICE);
    }
}

#[test]
fn misplaced_protection_is_a_warning() {
    for lines in [
        "x-Swarm: {protect: true}",
        "x-protect: true",
        "healthcheck: {test: a, x-swarm: {protect: true}}",
        "volumes: [{type: volume, target: /a, x-swarm: {protect: true}}]",
        "volumes: [data:/d]\n^volumes: {data: {x-swarm: {protect: true}}}",
        "^networks: {default: {x-swarm: 'protect:true'}}",
        "^  b: {image: b, profiles: [other], x-swarm: {protect: true}}",
        "^  b: {image: b, profiles: [other], x-swarm: 'protect:true'}",
        "^  b: {image: b, profiles: [other], protect: true}",
    ] {
        assert_has(&unread_protection(&project(lines)), ADVICE);
    }
}

#[test]
fn refused_spelling_names_the_right_one() {
    for (lines, advice) in [
        ("^x-swarm: {protect:true}", "with a space after each colon"),
        ("^x-swarm: {protected: true}", "did you mean `protect`?"),
        ("^x-swarm: {protect: ture}", "must be true or false"),
        ("^x_swarm: {protect: true}", "did you mean `x-swarm`?"),
        ("^X-Swarm: {protect: true}", "did you mean `x-swarm`?"),
        ("^x-swarm:\n^protect: true", ADVICE),
        ("protect: true", ADVICE),
        ("x-swarm: {protect: true}", ADVICE),
        ("x-swarm: protect:true", "must be a mapping"),
        ("x-swarm: {canary: {tasks: 1, promot: manual}}", "promot"),
        ("x-swarm: {http: {host: a.test, pth: /}}", "unknown key: use host, path"),
        ("^volumes: {data: {protect: true}}", ADVICE),
    ] {
        assert_has(&project(lines).error(), advice);
    }
}

#[test]
fn misspelt_protection_in_another_file_is_a_warning() {
    let other = "{x-swarm: {Protect: true}, services: {b: {image: b}}}";

    for folder in [
        project("^x-swarm: {protect: false}").then("b.yml", other),
        project("^include: [b.yml]").with("b.yml", other),
        project("extends: {file: b.yml, service: b}").with("b.yml", other),
    ] {
        assert_has(&unread_protection(&folder), "b.yml:1:12: x-swarm.Protect");
    }
}

#[test]
fn protection_of_an_extended_file_is_a_warning_until_the_project_decides() {
    let extending = |lines: &str| {
        project(&format!("extends: {{file: b.yml, service: b}}\n{lines}"))
            .with("b.yml", "{x-swarm: {protect: true}, services: {b: {image: b}}}")
    };

    assert_has(&unread_protection(&extending("")), "`extends` takes only services");
    assert_eq!(extending("^x-swarm: {protect: false}").warnings(), [""; 0]);
}

#[test]
fn other_unread_setting_is_a_warning_but_no_protection() {
    for (lines, advice) in [
        ("^x-swarm: {sticky: require}", "move this key to the `x-swarm` of a service"),
        ("^x-swarm: &unused {group: etcd}", "move this key to the `x-swarm` of a service"),
        ("^x-swarm: {Files: {./db: data}}", "did you mean `files`?"),
        ("^x-swarm: {project: shop}", "unknown key"),
        ("^x-swarm: {keep: true}", "use one of files, protect"),
        ("^x-swarm: true", "write a mapping"),
        ("x-Swarm: {sticky: require}", "did you mean `x-swarm`?"),
        ("^volumes: {data: {x-swarm: {sticky: require}}}", "volumes.data.x-swarm: ignored: move"),
    ] {
        let folder = project(lines);

        assert_has(&folder.warnings().join("\n"), advice);
        assert_eq!(folder.stack().data.unread_protection, None, "{lines}");
    }
}

#[test]
fn anchors_and_similar_words_get_no_warning() {
    for lines in [
        "^x-swarm:",
        "^x-swarm: {protect: true, files: {./protected: data}}",
        "^x-swarm-settings: &settings {protect: true}\n^x-swarm: *settings",
        "^x-swarm-defaults: {deploy: {replicas: 2}}",
        "^x-project: shop",
        "^x-protected-hosts: [a.test]",
        "x-swarm: {http: 'host=protected.test,path=/protected'}",
        "labels: {x-swarm: a, x-protect: b}\nenvironment: {PROTECT: c}",
        "networks: {protected: , swarm: }\n^networks: {protected: , swarm: }",
    ] {
        assert_eq!(project(lines).warnings(), [""; 0], "{lines}");
    }
}

#[test]
fn top_level_extension_can_hold_the_anchors_of_services() {
    for (anchors, usage) in [
        ("&all {sticky: require}", "x-swarm: *all"),
        ("&all {sticky: require}", "x-swarm: {<<: *all}"),
        ("{db: &db {sticky: require}}", "x-swarm: *db"),
        ("[&user nobody]", "user: *user"),
    ] {
        let text = format!("x-swarm: {anchors}\nservices: {{a: {{image: a, {usage}}}}}");

        assert_eq!(Folder::of(text).warnings(), [""; 0], "{anchors}");
    }
}
