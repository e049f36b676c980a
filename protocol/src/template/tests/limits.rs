//! Tests of the limits that the templates and files of a task share.

use bytes::Bytes;

use super::context;
use crate::{template::*, wire};

const STEPS: &str = "the templates take more than 1000000 steps together";
const BYTES: &str = "the templates process more than 67108864 bytes together";
const LENGTH: &str = "the result is longer than";

fn golang() -> wire::Driver {
    wire::Driver { name: "golang".into(), ..Default::default() }
}

fn payload(expansion: &mut Expansion, text: &str) -> Result<usize, String> {
    let configs = [("large".to_owned(), Bytes::from(vec![b'x'; 1_000_000]))].into();
    let values = PayloadValues { configs, ..Default::default() };
    let content = expansion.payload(&text.to_owned().into(), Some(&golang()), &values);
    content.map(|content| content.len()).map_err(|error| error.to_string())
}

#[test]
fn every_way_to_waste_time_or_memory_ends_at_a_limit() {
    let joins = format!("{{{{and {}}}}}", r#"(join "" (config "large")) "#.repeat(15_000));
    for (text, expected) in [
        (joins.as_str(), BYTES),
        (r#"{{range 100}}{{if config "large"}}{{end}}{{end}}"#, BYTES),
        (r#"{{$x := config "large"}}{{range 100}}{{if eq $x $x}}{{end}}{{end}}"#, BYTES),
        ("{{range 9223372036854775807}}{{end}}", STEPS),
        ("{{range 1000}}{{range 1000}}{{range 1000}}{{end}}{{end}}{{end}}", STEPS),
        (r#"{{$x := "x"}}{{range 64}}{{$x = print $x $x}}{{end}}"#, LENGTH),
        ("{{range 200000}}0123456789{{end}}", LENGTH),
        (r#"{{printf "%99999999999999999999d" 1}}"#, LENGTH),
        (r#"{{printf "%.*d" 9999999999 1}}"#, LENGTH),
        (r#"{{printf "%09999999999f" 1.0}}"#, LENGTH),
        (r#"{{printf "%.1000g" 1.2345e-300}}"#, LENGTH),
        (
            r#"{{define "a"}}{{if 1}}{{template "a"}}{{end}}{{end}}{{template "a"}}"#,
            "too many blocks",
        ),
    ] {
        let error = payload(&mut Expansion::new(&context()), text).unwrap_err();
        assert!(error.contains(expected), "{text:.80}: {error}");
    }
}

#[test]
fn spec_and_files_of_a_task_share_one_budget() {
    let half = "{{range 600000}}{{end}}";
    let spec = wire::ContainerSpec { env: vec![format!("A={half}")], ..Default::default() };
    let mut expansion = Expansion::new(&context());
    assert_eq!(expansion.container(&spec).unwrap().env, ["A="]);
    assert!(payload(&mut expansion, half).unwrap_err().contains(STEPS));
}

#[test]
fn files_of_a_task_are_limited_together() {
    let mut expansion = Expansion::new(&context());
    let (data, values) = (Bytes::from(vec![0; PAYLOAD_BYTES_MAX - 1]), PayloadValues::default());
    assert!(expansion.payload(&data, None, &values).is_ok());
    assert_eq!(payload(&mut expansion, "{{1}}"), Ok(1));
    assert_eq!(payload(&mut expansion, "{{1}}"), Err(InvalidPayload::TooLarge.to_string()));
}

#[test]
fn host_name_has_a_small_budget() {
    let spec =
        wire::ContainerSpec { hostname: "{{range 10000}}{{end}}".into(), ..Default::default() };
    let error = expand_hostname(&spec.hostname, &context()).unwrap_err();
    assert!(error.to_string().contains("more than 10000 steps"), "{error}");
    assert_eq!(expand_container(&spec, &context()), Err(InvalidSpec::Hostname(error)));
}

#[test]
fn error_shows_only_the_beginning_of_a_long_template() {
    let env = vec![format!("A={{{{{}}}}}", "x".repeat(400_000))];
    let spec = wire::ContainerSpec { env, ..Default::default() };
    assert!(expand_container(&spec, &context()).unwrap_err().to_string().len() < 1000);
}

#[test]
fn long_chain_of_conditions_is_not_nested() {
    let text = format!("{{{{if 0}}}}{}{{{{else}}}}last{{{{end}}}}", "{{else if 0}}".repeat(500));
    assert_eq!(expand(&text, &context()), Ok("last".to_owned()));
}
