//! Templates and sizes of secrets and configs: what would fail on every node is refused.

use bytes::Bytes;
use protocol::wire::{
    ConfigReference, ConfigSpec, Driver, FileTarget, SecretSpec, ServiceSpec, config_reference,
    service_spec::Mode,
};

use super::{NOW, View, container, named, refusal, write};
use crate::control::{
    logic::{config, service, task_payloads},
    validate::{ValidConfig, ValidSecret, ValidService},
};

fn driver(name: &str) -> Driver {
    Driver { name: name.to_owned(), ..Driver::default() }
}

/// The configs `large` and `template`, with their names as IDs.
fn configs(template: &str) -> View {
    let large = ("large", vec![b'x'; 1_000_000].into(), None);
    let template = ("template", template.to_owned().into(), Some(driver("golang")));
    [large, template].into_iter().fold(View::default(), |view, (name, data, templating)| {
        let spec = ConfigSpec { annotations: Some(named(name)), data, templating };
        let valid = ValidConfig::try_from(Some(spec)).unwrap();
        write(&view, |transaction| config::create(transaction, &name.into(), valid)).unwrap()
    })
}

/// A service that has the configs as files with the names `0`, `1` and so on.
fn user(configs: &[&str]) -> ServiceSpec {
    let reference = |(at, name): (usize, &&str)| ConfigReference {
        config_id: (*name).to_owned(),
        config_name: (*name).to_owned(),
        target: Some(config_reference::Target::File(FileTarget {
            name: at.to_string(),
            ..FileTarget::default()
        })),
    };
    container(|container| container.configs = configs.iter().enumerate().map(reference).collect())
}

fn create(view: &View, spec: ServiceSpec) -> Result<View, String> {
    let valid = ValidService::try_from(Some(spec)).map_err(|error| refusal(&error))?;
    task_payloads::check(view, "s1", &valid).map_err(|error| refusal(&error))?;
    write(view, |transaction| service::create(transaction, "s1".into(), &valid, NOW))
        .map_err(|error| refusal(&error))
}

#[test]
fn template_that_cannot_be_parsed_is_refused() {
    for (data, name, expected) in [
        (&b"a\n{{if 1}}"[..], "golang", "template: expansion:2: unexpected EOF"),
        (b"{{upper 1}}", "golang", "template: expansion:1: function \"upper\" not defined"),
        (b"\xff", "golang", "invalid utf-8 sequence of 1 bytes from index 0"),
        (b"a", "jinja", "unrecognized template type: use the template driver golang"),
    ] {
        let (annotations, data) = (Some(named("a")), Bytes::from(data));
        let config = ConfigSpec { annotations, data, templating: Some(driver(name)) };
        let ConfigSpec { annotations, data, templating } = config.clone();
        let secret = SecretSpec { annotations, data, templating, ..SecretSpec::default() };
        let found = ValidConfig::try_from(Some(config.clone())).err().unwrap();
        assert_eq!(refusal(&found), format!("IA: invalid template in config a: {expected}"));
        let found = ValidSecret::try_from(Some(secret)).err().unwrap();
        assert_eq!(refusal(&found), format!("IA: invalid template in secret a: {expected}"));
        assert!(ValidConfig::try_from(Some(ConfigSpec { templating: None, ..config })).is_ok());
    }
}

#[test]
fn service_is_refused_if_no_node_could_expand_its_configs() {
    let joins = format!("{{{{and {}}}}}", r#"(join "" (config "0")) "#.repeat(15_000));
    for (template, expected) in [
        (joins.as_str(), Some("process more than 67108864 bytes together")),
        // Each of the two files is within the budget.
        ("{{range 600000}}{{end}}", Some("more than 1000000 steps together")),
        (r#"{{secret "typo"}}"#, Some("secret target typo not found")),
        ("{{.Task.Bad}}", Some("can't evaluate field Bad")),
        ("{{.Service.Labels.tier}}", None),
        ("{{config .Node.Hostname}}", None),
        (r#"{{if eq .Node.Platform.OS "linux"}}{{else}}{{secret "other"}}{{end}}"#, None),
    ] {
        let mut spec = user(&["large", "template", "template"]);
        spec.annotations.as_mut().unwrap().labels.insert("tier".into(), "front".into());
        let found = create(&configs(template), spec).err();
        assert_eq!(found.is_some(), expected.is_some(), "{template:.40}: {found:?}");
        if let Some((found, expected)) = found.zip(expected) {
            assert!(
                found.starts_with("IA: failed to expand templated config template: "),
                "{found}"
            );
            assert!(found.contains(expected), "{found}");
        }
    }
}

#[test]
fn files_of_a_task_have_a_total_size() {
    let expected = "IA: the secrets and configs of a task are larger than 33554432 bytes together. \
                    Put large files into an image or a volume";
    let view = configs("a");
    assert_eq!(create(&view, user(&["large"; 34])).err().unwrap(), expected);
    let view = create(&view, user(&["large"; 33])).unwrap();
    let valid = ValidService::try_from(Some(user(&["large"; 34]))).unwrap();
    let updated = task_payloads::check(&view, "s1", &valid);
    assert_eq!(refusal(&updated.err().unwrap()), expected);
}

#[test]
fn sample_values_are_as_long_as_real_ones() {
    let with = |value: &str| container(|container| container.env = vec![format!("A={value}")]);
    let is_accepted = |spec| create(&View::default(), spec).is_ok();
    assert!(is_accepted(with("{{slice .Task.ID 0 25}}{{slice .Node.Hostname 0 40}}")));
    assert!(!is_accepted(with("{{slice .Task.ID 0 26}}")));
    let by_node = with("{{slice .Task.Slot 0 8}}");
    assert!(!is_accepted(by_node.clone()));
    assert!(is_accepted(ServiceSpec { mode: Some(Mode::Global(Default::default())), ..by_node }));
}
