//! Tests of valid and invalid values of flags.

use std::fmt::Debug;

use protocol::wire::{
    Privileges,
    generic_resource::Resource,
    mount::{Type, bind_options::Propagation},
    port_config::{Protocol, PublishMode},
};

use super::{
    Invalid, List, add_security_option, arguments, attachment, bind, constraints, credential_spec,
    duration, file_systems, generic_resources, host, labels, memory_bytes, mount, nano_cpus, pairs,
    platform, port, preference, published, records, reference, registry, swap_bytes, tmpfs, ulimit,
    words,
};

/// Checks the error of each wrong value.
#[track_caller]
fn refuse<T: Debug>(read: impl Fn(&str) -> Result<T, Invalid>, rows: &[(&str, &str)]) {
    for (text, why) in rows {
        assert_eq!(read(text).unwrap_err().to_string(), *why, "{text}");
    }
}

fn list(text: &str) -> Result<Vec<String>, String> {
    let list = text.parse::<List>().map_err(|invalid| invalid.to_string())?;
    Ok(List::join(Some(&[list])).unwrap_or_default())
}

#[test]
fn lists_are_one_csv_record() {
    let check = |text, items: &[&str]| assert_eq!(list(text).unwrap(), items, "{text}");
    check("", &[]);
    check("a", &["a"]);
    check("a,b", &["a", "b"]);
    check("a,", &["a", ""]);
    check("\"a,b\",c", &["a,b", "c"]);
    check("\"say \"\"hi\"\"\"", &["say \"hi\""]);
    for text in ["a\"b", "\"a", "\"a\"b"] {
        list(text).unwrap_err();
    }
}

#[test]
fn a_comma_separates_pairs_and_belongs_to_values() {
    let read = |parse: fn(&str) -> Result<List, Invalid>, text: &str| {
        parse(text).map(|list| List::join(Some(&[list])).unwrap_or_default())
    };
    let check = |text, items: &[&str]| assert_eq!(read(pairs, text).unwrap(), items, "{text}");
    check("OPTS=-Xms1g,-Xmx2g", &["OPTS=-Xms1g,-Xmx2g"]);
    check("OPTS=-Da=1,-Db=2", &["OPTS=-Da=1,-Db=2"]);
    check("A=1,B=2", &["A=1", "B=2"]);
    check("A=1, B=2", &["A=1", "B=2"]);
    check("A=1,\"B=x,y\"", &["A=1", "B=x,y"]);
    check("\"A=1,B=2\"", &["A=1,B=2"]);
    check("A={\"a\":1,\"b\":2}", &["A={\"a\":1,\"b\":2}"]);
    check("URLS=http://a/?x=1,http://b/?x=2", &["URLS=http://a/?x=1,http://b/?x=2"]);
    check("com.docker/a=1,b-c=2", &["com.docker/a=1", "b-c=2"]);
    check("A,B", &["A", "B"]);
    check("A=", &["A="]);
    check("", &[]);
    read(pairs, "A=1,B=\"2\"").unwrap_err();
    read(pairs, "\"A=1").unwrap_err();
    let check =
        |text, items: &[&str]| assert_eq!(read(file_systems, text).unwrap(), items, "{text}");
    check("/a:size=1m,mode=700", &["/a:size=1m,mode=700"]);
    check("/a:ro,/b", &["/a:ro", "/b"]);
    let check = |text, items: &[&str]| assert_eq!(read(arguments, text).unwrap(), items, "{text}");
    check("", &[""]);
    check("a,b", &["a", "b"]);
}

#[test]
fn labels_are_trimmed_pairs() {
    let read = |item: &str| labels(&[item.to_owned()]);
    assert_eq!(read(" a = b=c ").unwrap()["a"], "b=c");
    assert_eq!(read("plain").unwrap_err().to_string(), "malformed label: plain");
}

#[test]
fn sizes_are_binary() {
    let check = |text, bytes| assert_eq!(memory_bytes(text).unwrap(), bytes, "{text}");
    check("4194304", 4 << 20);
    check("64m", 64 << 20);
    check("64MiB", 64 << 20);
    check("1.5 gb", 3 << 29);
    check("8192k", 8 << 20);
    check("0", 0);
    check("0m", 0);
    for text in ["abc", "", "-1m", "5x", "1e3", "1..2k", "9999999p"] {
        assert_eq!(memory_bytes(text).unwrap_err().to_string(), format!("invalid size: '{text}'"));
    }
}

#[test]
fn memory_below_the_minimum_is_refused() {
    for (text, bytes) in [("0.5", "0.5"), ("512", "512"), ("1m", "1048576"), ("0.001k", "1.024")] {
        let expected = format!("invalid memory value {bytes}: Must be at least 4MiB, as in 64m");
        assert_eq!(memory_bytes(text).unwrap_err().to_string(), expected);
    }
}

#[test]
fn constraints_that_no_node_can_satisfy_are_refused() {
    let read = |text: &str| constraints(&["node.id == a".to_owned(), text.to_owned()]);
    let refuse = |text, why: &str| assert_eq!(read(text).unwrap_err().to_string(), why);
    refuse(
        "rack==large",
        "constraint rack==large can never match: nodes have no attribute rack, use node.labels.rack",
    );
    refuse("x", "constraint expected one operator from ==, !=");
    assert_eq!(read("node.labels.rack==large").unwrap().len(), 2);
}

#[test]
fn cpus_are_exact() {
    let check = |text, nanos| assert_eq!(nano_cpus(text).unwrap(), nanos, "{text}");
    check("1", 1_000_000_000);
    check("0.25", 250_000_000);
    check(".5", 500_000_000);
    check("1/2", 500_000_000);
    check("0.000000001", 1);
    let refuse = |text, why: &str| assert_eq!(nano_cpus(text).unwrap_err().to_string(), why);
    refuse("1/3", "CPU value cannot have more than 9 decimal places: 1/3");
    refuse("0.0000000001", "CPU value cannot have more than 9 decimal places: 0.0000000001");
    refuse("1/0", "invalid cpu: 1/0");
    refuse("x", "invalid cpu: x");
    refuse("1.-5", "invalid cpu: 1.-5");
}

#[test]
fn durations_have_units() {
    let check = |text, seconds, nanos| {
        let read = duration(text).unwrap();
        assert_eq!((read.seconds, read.nanos), (seconds, nanos), "{text}");
    };
    check("10s", 10, 0);
    check("1h30m", 5400, 0);
    check("1.5s", 1, 500_000_000);
    check("300ms", 0, 300_000_000);
    check("-2s", -2, 0);
    check("0", 0, 0);
    check("1h0.000000001s", 3600, 1);
    check("7d", 604_800, 0);
    for text in ["", "5", "s", "1x", "1.2.3s", "99999999999h", "-"] {
        let units = "use a number and a unit (ns, us, ms, s, m, h or d)";
        let why = format!("time: invalid duration \"{text}\": {units}");
        assert_eq!(duration(text).unwrap_err().to_string(), why);
    }
}

#[test]
fn ports_name_a_target() {
    let read = port("http:80:8080").unwrap();
    assert_eq!((&*read.name, read.target_port, read.published_port), ("http", 80, 8080));
    let read = port("dns:53/UDP").unwrap();
    assert_eq!((read.protocol(), read.published_port), (Protocol::Udp, 0));
    let refuse = |text, why: &str| assert_eq!(port(text).unwrap_err().to_string(), why);
    refuse("http", "insufficient parameters in port configuration");
    refuse("a:80:81/udp", "protocol mismatch");
    refuse("a:x", "failed to parse port: x is not a port from 0 to 65535");
    refuse("a:80:99999", "failed to parse node port: 99999 is not a port from 0 to 65535");
    refuse("a:80/icmp", "failed to parse port: invalid protocol string: icmp");
}

#[test]
fn generic_resources_are_counted() {
    let read = generic_resources("gpu=2,fpga=1").unwrap();
    let counts: Vec<_> = read
        .iter()
        .map(|generic| match generic.resource.as_ref().unwrap() {
            Resource::DiscreteResourceSpec(counted) => (&*counted.kind, counted.value),
            Resource::NamedResourceSpec(_) => panic!("named"),
        })
        .collect();
    assert_eq!(counts, [("fpga", 1), ("gpu", 2)]);
    let refuse =
        |text, why: &str| assert_eq!(generic_resources(text).unwrap_err().to_string(), why);
    let prefix = "could not parse GenericResource: ";
    let incorrect = "incorrect term gpu, missing '=' or malformed expression";
    refuse("gpu", &format!("{prefix}{incorrect}"));
    refuse("gpu=-1", &format!("{prefix}cannot ask for negative resource gpu"));
    let mixed = "mixed discrete and named resources in expression 'gpu=[1, a]'";
    refuse("gpu=1,gpu=a", &format!("{prefix}{mixed}"));
    refuse("gpu=1\n", &format!("{prefix}unexpected '\\n' character"));
    refuse("gpu=a,gpu=b", "invalid argument for resource gpu");
}

#[test]
fn limits_of_processes_are_soft_and_hard() {
    let read = |text| ulimit(text).map(|limit| (limit.name, limit.soft, limit.hard));
    let is = |name: &str, soft, hard| Ok((name.to_owned(), soft, hard));
    assert_eq!(read("nofile=5"), is("nofile", 5, 5));
    assert_eq!(read("core=0:-1"), is("core", 0, -1));
    assert_eq!(read("core=-1"), is("core", -1, -1));
    let refuse = |text, why: &str| assert_eq!(ulimit(text).unwrap_err().to_string(), why);
    refuse("nofile", "invalid ulimit argument: nofile");
    refuse("nofile=x", "invalid ulimit argument: nofile=x");
    refuse("nofile=-2", "invalid ulimit argument: nofile=-2");
    refuse("files=1", "invalid ulimit type: files");
    let order = "ulimit soft limit must be less than or equal to hard limit: ";
    refuse("cpu=9:8", &format!("{order}9 > 8"));
    refuse("cpu=-1:8", &format!("{order}-1 > 8"));
}

#[test]
fn mounts_have_a_source_or_options() {
    let read = bind("/a:/b:ro").unwrap();
    assert_eq!((read.r#type(), &*read.source, &*read.target), (Type::Bind, "/a", "/b"));
    assert!(read.readonly);
    for text in ["/a:/b:c", "/a:/b:", "/a:/b:ro,rw", "/a:/b:ro:z"] {
        assert!(bind(text).unwrap_err().to_string().starts_with("invalid option"), "{text}");
    }
    let read = tmpfs("/t:size=10m,mode=700,ro,noexec").unwrap();
    let options = read.tmpfs_options.unwrap();
    assert!(read.readonly);
    assert_eq!((options.size_bytes, options.mode, &*options.options), (10 << 20, 0o700, "noexec"));
    assert_eq!(tmpfs("/t:size=7").unwrap().tmpfs_options.unwrap().size_bytes, 7);
    let refuse = |text: &str, why: &str| assert_eq!(tmpfs(text).unwrap_err().to_string(), why);
    refuse("t", "invalid mount spec: t");
    refuse("/t:ro:rw", "invalid mount spec: /t:ro:rw");
    refuse("/t:mode=9", "invalid mount spec: /t:mode=9");
    refuse("/t:suid", "unsupported flag suid");
    refuse("/t:uid=1", "unsupported flag uid=1");
    for size in ["x", "", "1x", "-1", "9999999999999g", "1.5m"] {
        refuse(&format!("/t:size={size}"), &format!("invalid size format: {size}"));
    }
}

#[test]
fn references_name_a_file() {
    let read = |text| reference("secret", text).map(|read| (read.name, read.file.name));
    assert_eq!(read("a"), Ok(("a".to_owned(), "a".to_owned())));
    assert_eq!(read("a:b:c"), Ok(("a".to_owned(), "b:c".to_owned())));
    read(":b").unwrap_err();
    read("a:").unwrap_err();
    let read = reference("secret", "source=a,target=b,uid=7,gid=8,mode=0400").unwrap();
    let file = (&*read.file.name, &*read.file.uid, &*read.file.gid, read.file.mode);
    assert_eq!((&*read.name, file), ("a", ("b", "7", "8", 0o400)));
    refuse(
        |text| reference("secret", text),
        &[
            ("target=b", "invalid secret name provided"),
            ("source=a,mode=9", "invalid value for mode: 9"),
            ("source=a,file=b", "unexpected key 'file' in 'source=a,file=b'"),
        ],
    );
}

#[test]
fn commands_are_split_like_in_a_shell() {
    let check = |text, items: &[&str]| {
        assert_eq!(List::join(Some(&[words(text).unwrap()])).unwrap(), items, "{text}");
    };
    check("", &[]);
    check(" sh  -c ", &["sh", "-c"]);
    check("sh -c 'a \"b\" c'", &["sh", "-c", "a \"b\" c"]);
    check("a\\ b \"c \\\" d\" ''", &["a b", "c \" d", ""]);
    refuse(words, &[("a 'b", "an opened quote is never closed")]);
}

#[test]
fn records_keep_their_commas() {
    let read = |text| List::join(Some(&[records(text).unwrap()])).unwrap();
    assert_eq!(read("a,b"), ["a", "b"]);
    assert_eq!(read("name=a,alias=b"), ["name=a,alias=b"]);
}

#[test]
fn mounts_have_the_fields_of_docker() {
    let read = mount("type=bind,src=/a,dst=/b,ro,bind-propagation=rslave").unwrap();
    assert_eq!((read.r#type(), &*read.source, &*read.target), (Type::Bind, "/a", "/b"));
    assert!(read.readonly);
    assert_eq!(read.bind_options.unwrap().propagation(), Propagation::Rslave);
    let text = "source=data,target=/b,volume-nocopy,volume-label=a=b,volume-driver=nfs,\
                volume-opt=device=:/x,volume-subpath=c";
    let read = mount(text).unwrap();
    assert_eq!(read.r#type(), Type::Volume);
    let options = read.volume_options.unwrap();
    let driver = options.driver_config.unwrap();
    assert!(options.nocopy);
    assert_eq!((&*options.labels["a"], &*options.subpath), ("b", "c"));
    assert_eq!((&*driver.name, &*driver.options["device"]), ("nfs", ":/x"));
    let read = mount("type=tmpfs,target=/t,tmpfs-size=64m,tmpfs-mode=0700").unwrap();
    let options = read.tmpfs_options.unwrap();
    assert_eq!((options.size_bytes, options.mode), (64 << 20, 0o700));
    refuse(
        mount,
        &[
            ("/a", "invalid field '/a' must be a key=value pair"),
            ("type=bind,source=/a", "no target in mount type=bind,source=/a"),
            ("type=disk,target=/a", "invalid value for type: disk"),
            ("target=/a,ro=x", "invalid value for ro: x"),
            ("target=/a,size=1", "unexpected key 'size' in 'size=1'"),
            ("target=/a,volume-size=1", "unexpected key 'volume-size' in 'volume-size=1'"),
            ("target=/a,tmpfs-size=x", "invalid value for tmpfs-size: x"),
            ("target=/a,bind-recursive=x", "invalid value for bind-recursive: x"),
            ("target=/a,tmpfs-size=1m", "cannot mix 'tmpfs-*' options with mount type 'volume'"),
        ],
    );
}

#[test]
fn ports_are_published_as_in_docker() {
    let read = |text| {
        let port = published(text).unwrap().remove(0);
        (port.published_port, port.target_port, port.protocol(), port.publish_mode())
    };
    assert_eq!(read("80"), (0, 80, Protocol::Tcp, PublishMode::Ingress));
    assert_eq!(read("8080:80/udp"), (8080, 80, Protocol::Udp, PublishMode::Ingress));
    let text = "published=8080,target=80,protocol=sctp,mode=host";
    assert_eq!(read(text), (8080, 80, Protocol::Sctp, PublishMode::Host));
    let read = |text| {
        let ports = published(text).unwrap().into_iter();
        ports.map(|port| (port.published_port, port.target_port)).collect::<Vec<_>>()
    };
    assert_eq!(read("8080-8081:80-81"), [(8080, 80), (8081, 81)]);
    assert_eq!(read("80-81/udp"), [(0, 80), (0, 81)]);
    assert_eq!(read("8080-8081:80"), [(8080, 80), (8081, 80)], "each leads to the target");
    refuse(
        published,
        &[
            ("http", "http is not a port from 0 to 65535"),
            ("127.0.0.1:80:80", "127.0.0.1:80 is not a port from 0 to 65535"),
            ("published=80", "no target port in published=80"),
            ("80:80-81", "the ranges in 80:80-81 differ in length"),
            ("81-80", "81-80 is not a range of ports"),
            ("target=80,mode=x", "invalid publish mode x: use ingress or host"),
            ("target=80,port=1", "unexpected key 'port' in 'target=80,port=1'"),
        ],
    );
}

#[test]
fn networks_hosts_and_platforms_are_checked() {
    let read = attachment("name=a,alias=b,alias=c,ip=10.0.0.1,driver-opt=d=e").unwrap();
    assert_eq!((&*read.target, &*read.aliases.join(" ")), ("a", "b c"));
    assert_eq!((&*read.addresses[0], &*read.driver_attachment_opts["d"]), ("10.0.0.1", "e"));
    assert_eq!(host("db:::1").unwrap(), "::1 db");
    let read = platform("linux/amd64").unwrap();
    assert_eq!((&*read.os, &*read.architecture), ("linux", "amd64"));
    refuse(attachment, &[("alias=b", "no name of a network in alias=b")]);
    refuse(attachment, &[("name=a,ip=b", "b is not an IP address")]);
    refuse(host, &[("db", "invalid host db: use NAME:ADDRESS")]);
    refuse(platform, &[("a/b/c", "invalid platform a/b/c: use OS/ARCHITECTURE")]);
    let why = "invalid placement preference pack=a: use spread=node.labels.NAME";
    refuse(preference, &[("pack=a", why)]);
}

#[test]
fn swap_can_be_unlimited() {
    assert_eq!(swap_bytes("-1"), Ok(-1));
    assert_eq!(swap_bytes("1m"), Ok(1 << 20));
    refuse(swap_bytes, &[("x", "invalid size: 'x'")]);
}

#[test]
fn env_files_have_one_variable_per_line() {
    let own = |name: &str| (name == "HOME").then(|| "/h".to_owned());
    let read = compose::notation::variables("# no\n\nA=1 = 2\r\n B=\nHOME\nNONE\n", own).unwrap();
    assert_eq!(read, ["A=1 = 2", "B=", "HOME=/h"]);
    let why = "'A B=1' has no valid name of a variable";
    refuse(|text| compose::notation::variables(text, own), &[("A B=1", why)]);
}

#[test]
fn security_options_restrict_containers() {
    let read = |text: &str| {
        let mut privileges = Privileges::default();
        add_security_option(&mut privileges, text, &Default::default()).map(|()| privileges)
    };
    assert!(read("no-new-privileges").unwrap().no_new_privileges);
    assert!(read("label=disable").unwrap().selinux_context.unwrap().disable);
    assert_eq!(read("label=type:t").unwrap().selinux_context.unwrap().r#type, "t");
    assert_eq!(read("apparmor=unconfined").unwrap().apparmor.unwrap().mode, 1);
    assert_eq!(read("seccomp=unconfined").unwrap().seccomp.unwrap().mode, 1);
    refuse(read, &[("x", "invalid security option: x")]);
    refuse(read, &[("label=a:b", "invalid security option: label=a:b")]);
    let why = "invalid credential spec a: use file://NAME, registry://NAME or config://NAME";
    refuse(credential_spec, &[("a", why)]);
}

#[test]
fn registry_is_named_as_in_the_configuration_of_docker() {
    for image in ["nginx", "acme/app", "docker.io/acme/app", "index.docker.io/acme/app"] {
        assert_eq!(registry::registry(image), Some("https://index.docker.io/v1/"), "{image}");
    }
    assert_eq!(registry::registry("example.com/team/web:1"), Some("example.com"));
    assert_eq!(registry::registry(""), None, "an update checks its flags before it has the image");
}
