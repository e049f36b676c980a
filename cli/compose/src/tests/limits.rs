//! Files past the limits are refused, and large ones within them are read.

use super::{Folder, assert_has, service};
use crate::context::FILE_BYTES_MAX;

const TOO_MANY: &str = "expands to more than 500000 values or 64 MiB";

fn lines(count: usize, line: impl Fn(usize) -> String) -> String {
    (1..=count).map(|number| line(number) + "\n").collect()
}

#[test]
fn large_file_is_refused() {
    assert_has(&Folder::of(vec![b'#'; FILE_BYTES_MAX + 1]).error(), "larger than 4 MiB");
}

#[test]
fn deep_values_are_refused() {
    for text in ["[".repeat(100), "- ".repeat(100_000)] {
        assert_has(&Folder::of(text).error(), "nested more than 64 deep");
    }
    let chain = lines(100, |number| format!("x-{number}: &a{number} [*a{}]", number - 1));
    assert_has(&Folder::of(format!("x-0: &a0 []\n{chain}")).error(), "nested more than 64 deep");
    let variables = format!("user: {}{}", "${A:-".repeat(100), "}".repeat(100));
    assert_has(&service(&variables).error(), "nested more than 16 deep");
}

#[test]
fn expansions_are_refused_before_they_fill_the_memory() {
    let aliases = lines(30, |number| {
        format!("x-{number}: &a{number} [{}]", format!("*a{},", number - 1).repeat(9))
    });
    assert_has(&Folder::of(format!("x-0: &a0 a\n{aliases}")).error(), TOO_MANY);
    let long = format!("x-0: &a {}\nx-1: [{}]", "a".repeat(1 << 20), "*a,".repeat(100));
    assert_has(&Folder::of(long).error(), TOO_MANY);
    assert_has(
        &service("").with(".env", format!("A=a\n{}", "A=$A$A\n".repeat(60))).error(),
        TOO_MANY,
    );
    assert_has(&service(&format!("ports: [{}]", "1-65535,".repeat(100))).error(), TOO_MANY);
    let heirs = lines(100, |number| format!("^  s{number}: {{extends: a}}"));
    assert_has(&service(&format!("ports: [1-2000]\n{heirs}")).error(), TOO_MANY);
}

#[test]
fn files_that_include_each_other_many_times_are_refused() {
    let include = |number: usize| format!("include: [{}]", format!("f{},", number + 1).repeat(10));
    let folder = (1..9).fold(Folder::of(include(0)), |folder, number| {
        folder.with(&format!("f{number}"), include(number))
    });
    assert_has(&folder.with("f9", "services: {}").error(), "reads more than 10000 files");
}

#[test]
fn chain_of_five_thousand_services_is_sorted() {
    let chain =
        lines(5000, |number| format!("^  s{number}: {{image: x, depends_on: [s{}]}}", number + 1));
    let stack = service(&format!("{chain}^  s5001: {{image: x}}")).stack();
    assert_eq!(super::name(&stack.services[1].spec), "demo_s5001");
    assert_eq!(stack.services.len(), 5002);
}

#[test]
fn variables_that_are_only_tested_count_with_their_size() {
    let folder = service(&format!("user: a{}", "${A:+}".repeat(100)));
    assert_has(&folder.variable("A", &"a".repeat(1 << 20)).error(), TOO_MANY);
}

#[test]
fn endless_file_is_read_up_to_the_limit() {
    assert_eq!(crate::read_file("/dev/zero".as_ref()).unwrap().len(), FILE_BYTES_MAX + 1);
}
