//! Tests of templates over JSON values.

use serde_json::json;

use crate::template::Format;

fn render(text: &str) -> Result<String, String> {
    let data = json!({
        "Name": "web app", "Replicas": 3, "Share": 0.5, "Ready": true, "Status": null,
        "Large": u64::MAX, "Args": ["a", "b"], "Labels": {"x.y": "<z>"},
        "Ports": [{"Port": 80}, {"Port": 443}],
    });
    Format::parse(text).and_then(|format| format.render(&data)).map_err(|error| error.to_string())
}

#[test]
fn format_has_the_functions_of_docker() {
    for (text, expected) in [
        ("{{.Name}} {{.Replicas}} {{.Share}} {{.Ready}} {{.Status}}", "web app 3 0.5 true <nil>"),
        ("{{.Args}} {{.Ports}}", "[a b] [map[Port:80] map[Port:443]]"),
        ("{{json .UpdateStatus}}", "null"),
        ("{{.Large}}", "18446744073709551615"),
        ("{{json .Labels}} {{json .Args}} {{json .Status}}", r#"{"x.y":"<z>"} ["a","b"] null"#),
        (r#"{{join .Args ", "}} {{join (split .Name " ") "+"}}"#, "a, b web+app"),
        (r#"{{upper .Name}} {{lower "AB"}} {{title .Name}}"#, "WEB APP ab Web App"),
        (r#"{{pad "a" 1 2}}{{truncate .Name 3}}{{truncate "é" 9}}"#, " a  webé"),
        ("{{range $i, $p := .Ports}}{{println $i $p.Port}}{{end}}", "0 80\n1 443\n"),
        (r#"{{index .Ports 1 "Port"}} {{slice .Args 1}} {{len .Args}}"#, "443 [b] 2"),
    ] {
        assert_eq!(render(text), Ok(expected.to_owned()), "{text}");
    }
}

#[test]
fn missing_key_is_false_but_cannot_be_printed() {
    let tolerant = r#"{{if .No.Key}}a{{end}}{{range .No}}b{{end}}{{index .No "c"}}{{or .No "d"}}"#;
    assert_eq!(render(tolerant), Ok("d".to_owned()));
    for text in ["{{.Nmae}}", "{{.Nmae.X}}", "{{print .Nmae}}", "{{upper .Nmae}}"] {
        let error = render(text).unwrap_err();
        assert!(error.ends_with(r#"map has no entry for key "Nmae""#), "{error}");
    }
}

proptest::proptest! {
    #[test]
    fn json_can_be_read_again(text in "(?s).{0,8}[\\x00-\\x22\\\\]{0,4}", number: i64) {
        let data = json!({ &text: [&text, number, 0.25, null, true, {}, []] });
        let written = Format::parse("{{json .}}").unwrap().render(&data).unwrap();
        proptest::prop_assert_eq!(serde_json::from_str::<serde_json::Value>(&written).unwrap(), data);
    }
}
