//! Interpolation, `.env` and `env_file`.

use super::{assert_has, service};

#[test]
fn variables_are_interpolated_once_and_can_be_nested() {
    let user = |text: &str| {
        service(&format!("user: '{text}'"))
            .variable("SET", "x")
            .variable("EMPTY", "")
            .variable("REF", "$SET")
    };
    for (text, expected) in [
        ("$SET ${SET}s $NONE.", "x xs ."),
        ("$$SET $REF 5$ $(a) $1", "$SET $SET 5$ $(a) $1"),
        ("${EMPTY:-d} ${EMPTY-d} ${NONE-d}", "d  d"),
        ("${SET:+y} ${EMPTY:+y} ${EMPTY+y} ${NONE+y}", "y  y "),
        ("${NONE:-${EMPTY:-${SET}}} ${SET:-${NONE:?unused}}", "x x"),
        ("${SET:?must be non-empty}${EMPTY?}", "x"),
        ("${NONE:-{{.Node.ID}}} ${SET:-{a}}", "{{.Node.ID}} x"),
    ] {
        assert_eq!(user(text).container().user, expected, "{text}");
    }
    for (text, expected) in [
        (
            "${EMPTY:?must be non-empty}",
            "a.yml:4:5: services.a.user: the variable EMPTY needs a value: must be non-empty",
        ),
        ("${SET", "is not closed"),
        ("${}", "invalid variable"),
        ("${SET/a/b}", "invalid variable"),
    ] {
        assert_has(&user(text).error(), expected);
    }
}

#[test]
fn dot_env_yields_to_the_caller_and_to_named_files() {
    let mut folder = service("user: $A$B\nenvironment: [A]")
        .with(".env", "A=file\nB=file")
        .variable("B", "caller");
    assert_eq!((&*folder.container().user, &*folder.container().env[0]), ("filecaller", "A=file"));
    folder = folder.with("one", "A=1").with("two", "A=${A}2");
    folder.options.env_files = vec!["one".into(), "two".into()];
    assert_eq!(folder.container().user, "12caller");
}

#[test]
fn long_env_file_has_the_syntax_of_compose_and_the_short_one_is_literal() {
    let text = "# c\nexport A = a b # c\nB=\"$A\\n\\$\\\"\" # c\nC='$A\n\\n'\nD: d#\nSET\nNONE\n";
    let env = |keys: &str, text: &str| service(keys).with("f", text).variable("SET", "s");
    let long = env("env_file: [{path: f}, {path: none, required: false}]", text);
    assert_eq!(long.container().env, ["A=a b", "B=a b\n$\"", "C=$A\n\\n", "D=d#", "SET=s"]);
    for keys in ["env_file: f", "env_file: [{path: f, format: raw}]"] {
        assert_eq!(env(keys, "A=\"$SET\" # c").container().env, ["A=\"$SET\" # c"]);
    }
    assert_has(
        &env("env_file: f", "\nA='a'").warnings()[0],
        "f:2:1: the quotes are part of the value of A",
    );
    assert_has(
        &env("env_file: [{path: f}]", "\nA='a").error(),
        "f:2:1: A: the quote is never closed",
    );
    assert_has(&env("env_file: [{path: f}]", "A='a'b").error(), "text follows the closing quote");
    assert_has(&env("env_file: f", "\n\nA B=1").error(), "f:3:1: ");
}

#[test]
fn numbers_in_the_environment_are_printed_as_docker_does() {
    let written =
        "{A: 0755, B: 0x1F, C: 1e3, D: 1_000, E: 12345678.0, F: 089, G: 22:22, H: '010', I: inf}";
    let expected = [
        "A=493",
        "B=31",
        "C=1000",
        "D=1000",
        "E=1.2345678e+07",
        "F=89",
        "G=22:22",
        "H=010",
        "I=inf",
    ];
    assert_eq!(service(&format!("environment: {written}")).container().env, expected);
}

#[test]
fn error_in_an_env_file_has_no_value() {
    let error = service("env_file: f").with("f", "DB_PASSWORD = hunter2").error();
    assert!(error.starts_with("f:1:1: ") && !error.contains("hunter2"), "{error}");
}

#[test]
fn line_without_a_variable_is_skipped_only_in_the_implicit_dot_env() {
    let mut folder = service("user: $A").with(".env", "source ./other\nA=a");
    assert_eq!(folder.container().user, "a");
    assert_has(&folder.warnings()[0], ".env:1:1: ignored: the line sets no variable");
    folder.options.env_files = vec![".env".into()];
    assert_has(&folder.error(), ".env:1:1: write NAME=value");
}

#[test]
fn secret_of_an_included_file_has_its_variables() {
    let folder = service("^include: [sub/b.yml]")
        .with("sub/b.yml", "secrets: {s: {environment: V}}")
        .with("sub/.env", "V=hunter2");
    let (stack, merged) = folder.load().unwrap();
    assert_eq!(&stack.secrets.own[0].value.data[..], b"hunter2");
    assert!(!merged.contains("hunter2"), "{merged}");
}
