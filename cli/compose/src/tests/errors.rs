//! Errors and warnings: their places and their advice.

use super::{Folder, assert_has, service};

#[test]
fn error_names_file_line_column_and_key_and_the_nearest_key() {
    let check = |lines, expected: &str| assert_eq!(service(lines).error(), expected);
    check(
        "enviroment: []",
        "a.yml:4:5: services.a.enviroment: unknown key: did you mean `environment`?",
    );
    check(
        "deploy:\n  replica: 2",
        "a.yml:5:7: services.a.deploy.replica: unknown key: did you mean `replicas`?",
    );
    check(
        "ports: [{targt: 1}]",
        "a.yml:4:14: services.a.ports[0].targt: unknown key: did you mean `target`?",
    );
    check("^volume: {}", "a.yml:4:1: volume: unknown key: did you mean `volumes`?");
    check("tty: maybe", "a.yml:4:5: services.a.tty: must be true or false, not \"maybe\"");
    let typo = Folder::of("services: {a: {imag: x}}").error();
    assert_has(&typo, "did you mean `image`?");
    let later = service("").then("b.yml", "\nservices: {a: {usr: x}}").error();
    assert_has(&later, "b.yml:2:16: services.a.usr: ");
}

#[test]
fn invalid_values_are_refused_with_advice() {
    for (lines, expected) in [
        ("image: y", "a.yml:4:5: the key `image` is already in line 3"),
        ("user: [", "invalid YAML"),
        ("user:\u{a0}x\ntty: true", "replace the no-break space in line 4"),
        ("\u{a0}user: x", r"services.a.\u{a0}user: unknown key"),
        ("user: !secret x", "unknown tag !secret"),
        ("user: &a [*a]", "within its own anchor"),
        ("<<: 3", "`<<` needs a mapping"),
        ("hostname: {{.Node.ID}}", "put the text in quotes"),
        ("^---\n^services: {}", "a second document"),
        ("labels:", "labels: has no value: write a mapping, or remove it"),
        ("environment: [=1]", "a variable has no name"),
        ("environment: [A: 1]", "must be NAME=value, not a mapping"),
        ("command: echo 'a", "quote is never closed"),
        ("stop_grace_period: 10", "a time with a unit"),
        ("restart: allways", "did you mean `always`?"),
        ("scale: -1", "-1 must not be negative"),
        ("mem_limit: 64", "at least 4MiB"),
        ("memswap_limit: 64m", "set a `mem_limit`"),
        ("cpus: 0.0001", "at least 0.001"),
        ("deploy: {mode: global, replicas: 2}", "deploy.replicas: a global service"),
        ("deploy: {mode: global-job, update_config: {}}", "a job has no updates"),
        ("deploy: {update_config: {max_failure_ratio: 2}}", "from 0 to 1"),
        ("deploy: {placement: {constraints: [a=b]}}", "constraints[0]: "),
        ("ports: ['70000:1']", "not a port from 0 to 65535"),
        ("ports: ['1-3:1-2']", "differ in length"),
        ("ports: ['80:0']", "from 1 to 65535"),
        ("ports: ['80:1', '80:2']", "ports[1]: port 80 is published twice"),
        ("ports: ['80:1']\n^  b: {image: x, ports: ['80:2']}", "b.ports: a publishes port 80, too"),
        ("ports: [80]\ndeploy: {endpoint_mode: dnsrr}", "needs `mode: host`"),
        ("volumes: ['a:b:c:d']", "[SOURCE:]TARGET[:OPTIONS]"),
        ("volumes: ['/a:/x', '/b:/x']", "/x is mounted twice"),
        ("volumes: ['~/a:/x']", "needs the variable HOME"),
        ("volumes: [{type: bind, target: /x}]", "add the key `source`"),
        ("volumes: ['dta:/x']\n^volumes: {data: }", "did you mean `data`?"),
        ("networks: [n]", "n is not among the top-level `networks`: add it there"),
        ("networks: [a.b]\n^networks: {a.b: }", "networks.a.b: invalid name"),
        (
            "networks: [m, n]\n^networks: {m: {name: x}, n: {name: X}}",
            "two networks have the name X",
        ),
        ("^networks: {default: {driver: weave}}", "use overlay"),
        ("^networks: {default: {ipam: {driver: x}}}", "use default"),
        (
            "^networks: {default: {ipam: {config: [{subnet: 10.0.0.0/24, gateway: 10.1.0.1}]}}}",
            "within 10.0.0.0/24",
        ),
        ("^secrets: {s: {file: none}}", "secrets.s.file: cannot read /app/none: no such file"),
        ("^secrets: {s: {environment: V}}", "the variable V is not set"),
        ("^secrets: {s: {content: ''}}", "must have 1 to 511999 bytes, not 0"),
        ("^secrets: {s: {driver: vault}}", "drivers are not supported"),
        ("^configs: {c: {}}", "needs exactly one of"),
        ("secrets: [s, s]\n^secrets: {s: {content: x}}", "two secrets have the target s"),
        ("security_opt: ['seccomp=none.json']", "cannot read /app/none.json"),
        ("env_file: none.env", "env_file: cannot read /app/none.env"),
        ("extends: b", "no service is called b"),
        ("extends: a", "services extend each other"),
        ("^include: [a.yml]", "files include each other"),
        ("depends_on: {b: {condition: service_healthy}}", "the stack has no service b"),
        ("depends_on: {a: {condition: service_healthy}}", "a itself waits for a"),
    ] {
        assert_has(&service(lines).error(), expected);
    }
}

#[test]
fn seccomp_profile_that_is_no_json_object_is_refused() {
    for (profile, why) in
        [("\n", "is empty"), ("a: b", "is not JSON"), ("[]", "is not a JSON object")]
    {
        let error = service("security_opt: ['seccomp=p.json']").with("p.json", profile).error();
        assert_has(&error, &format!("security_opt[0]: seccomp profile /app/p.json: it {why}"));
    }
}

#[test]
fn files_without_valid_services_are_refused() {
    for (text, expected) in [
        ("", "a.yml: the file is empty"),
        ("[a]", "this is not a compose file"),
        ("name: x", "add the key `services`"),
        ("services: {a: {}}", "services.a: add the key `image`"),
        ("services: {a: {image: $NONE}}", "the image is empty"),
        ("services: {a.b: {image: x}}", "invalid name"),
    ] {
        assert_has(&Folder::of(text).error(), expected);
    }
}

#[test]
fn ignored_key_gets_one_warning_that_says_what_happens() {
    for (lines, expected) in [
        (
            "privileged: true",
            "a.yml:4:5: services.a.privileged: ignored: the container runs without privileges",
        ),
        ("devices: [/dev/fuse]", "gets no devices"),
        ("network_mode: bridge", "a network stack of its own, on demo_default"),
        ("network_mode: host\nports: [80]", "listens on its node itself"),
        ("build: .", "nodes must have or pull the image x"),
        ("entrypoint: []", "the entry point of the image runs"),
        ("extra_hosts: [h]", "it has no address"),
        ("security_opt: [systempaths=unconfined]", "keeps the default"),
        ("volumes: ['/a:/a:z']", "keep their SELinux labels"),
        ("volumes: ['/a:/a:cached']", "`cached` is ignored"),
        ("volumes: [{type: volume, target: /a, bind: {}}]", "another kind of mount"),
        ("tmpfs: /a:uid=1,nosuid", "these options are ignored: uid=1"),
        ("networks: {default: {ipv4_address: 10.0.0.1}}", "each task gets a free address"),
        (
            "restart: always\ndeploy: {restart_policy: {}}",
            "services.a.deploy.restart_policy applies",
        ),
        ("healthcheck: {disable: true, retries: 1}", "the health check is disabled"),
        ("healthcheck: {test: [curl]}", "never runs"),
        ("deploy: {resources: {reservations: {devices: []}}}", "no devices or GPUs"),
        ("environment: {V: 1.10}", "YAML reads 1.10 as 1.1"),
        ("user: $NONE", "the variable NONE is not set"),
        ("depends_on: [b]", "the stack has no service b"),
        ("depends_on: [a]", "a itself waits for a"),
        ("^name: other", "the command line calls the stack demo"),
        ("^networks: {n: }", "no service joins it"),
        ("^networks: {default: {enable_ipv6: true}}", "only IPv4 addresses"),
        ("^networks: {default: {driver: bridge}}", "does not resolve service names"),
        ("^networks: {default: {external: true, internal: true}}", "used as it is"),
        ("^volumes: {v: }", "no service mounts it"),
        ("^secrets: {s: {external: true}}", "no service uses it"),
    ] {
        let warnings = service(lines).warnings();
        assert_eq!(warnings.len(), 1, "{lines}: {warnings:?}");
        assert_has(&warnings[0], expected);
    }
    assert_eq!(service("x-note: 1\n^version: '3.3'\n^x-note: $NONE").warnings(), [""; 0]);
}

#[test]
fn messages_contain_no_control_characters_and_are_short() {
    let error = service(r#""\e[2J\n": 1"#).error();
    assert_has(&error, r"services.a.\u{1b}[2J\n: unknown key");
    assert!(service(&format!("tty: {}", "x".repeat(100_000))).error().len() < 1000);
}

#[test]
fn process_has_no_network_and_is_refused_what_only_containers_have() {
    let process =
        |keys: &str| Folder::of(format!("services: {{a: {{image: host, command: x, {keys}}}}}"));
    let plain = process("ports: ['80:80']");
    assert!(plain.task().networks.is_empty() && plain.stack().networks.is_empty());
    assert_eq!(plain.warnings(), [""; 0]);
    assert_has(&process("networks: [default]").warnings()[0], "on the network of its machine");
    assert_has(&process("init: true").warnings()[0], "no effect on a process");
    assert_has(&process("ports: [53/udp]").warnings()[0], "only TCP");
    assert_has(&process("x-swarm: {unhealthy: keep}").error(), "cannot have `unhealthy: keep`");
    assert_has(&process("read_only: true").error(), "read_only: a process (`image: host`) cannot");
    assert_has(&process("volumes: ['/a:/a']").error(), "only named volumes");
    assert_has(&Folder::of("services: {a: {image: host}}").error(), "needs a `command`");
}

#[test]
fn invalid_stack_name_is_refused() {
    let options = crate::Options { files: vec!["a.yml".into()], ..Default::default() };
    let read = |path: &std::path::Path| {
        Ok(if path.ends_with(".env") { Vec::new() } else { b"name: $APP\nservices: {}".to_vec() })
    };
    let convert = |name: &str| crate::convert(crate::load(&options, &read).unwrap(), name);
    assert_has(&convert("").unwrap_err().to_string(), "a.yml:1:1: name: invalid stack name");
    for name in ["a b", "a.b", "_a", &"a".repeat(62)] {
        assert_has(&convert(name).unwrap_err().to_string(), "a.yml: invalid stack name");
    }
    assert!(convert("My-app_1").is_ok() && convert(&"a".repeat(61)).is_ok());
}

#[test]
fn payload_that_no_node_can_write_is_refused() {
    let error = service("^configs: {c: {content: x, template_driver: jinja}}").error();
    assert_has(&error, "configs.c.template_driver: unknown template driver");
    for key in ["uid", "gid"] {
        let lines =
            format!("secrets: [{{source: s, {key}: www}}]\n^secrets: {{s: {{content: x}}}}");
        assert_has(&service(&lines).error(), &format!("{key}: must be a numeric ID"));
    }
}

#[test]
fn overlapping_subnets_of_overlays_are_refused() {
    let folder = |driver: &str, subnet: &str| {
        service(&format!(
            "networks: [m, n]\n^networks:\n^  m: {{ipam: {{config: [{{subnet: 10.9.1.0/24}}]}}}}\n\
             ^  n: {{driver: {driver}, ipam: {{config: [{{subnet: {subnet}}}]}}}}"
        ))
    };
    let error = folder("overlay", "10.9.0.0/16").error();
    assert_has(
        &error,
        "networks.m: the subnet 10.9.1.0/24 overlaps with 10.9.0.0/16 of networks.n",
    );
    folder("overlay", "10.9.0.0/24").stack();
    folder("bridge", "10.9.0.0/16").stack();
}

#[test]
fn optional_dependency_that_exists_gets_a_warning() {
    let warnings = service("depends_on: {b: {required: false}}\n^  b: {image: x}").warnings();
    assert_has(&warnings.concat(), "depends_on.b.required: ignored: the deployment waits for b");
}
