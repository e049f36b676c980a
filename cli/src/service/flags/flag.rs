//! One flag of `service create` and `service update`: how it is written, and what it changes.

use std::ffi::OsStr;

use clap::{Arg, ArgAction, ArgMatches, builder::ValueParser, value_parser};
use prost_types::Duration;
use protocol::{
    settings::{SERVICE, Setting},
    wire::ServiceSpec,
    workload::{OptionGroup, SettingOption},
};
use swarm_client::Error;

use super::edit::{Edit, ListKeys};
use crate::{
    input::FileCache,
    value::{self, Invalid, List},
};

/// The ends of the flags with which an update changes a part of a list.
const REMOVE: &str = "-rm";
const ADD: &str = "-add";

/// Parses one occurrence of a flag into its items.
type ItemParser = fn(&str) -> Result<List, Invalid>;

/// Returns the keys of the items of a list in a spec.
type KeyReader = fn(&ServiceSpec) -> Vec<String>;

/// What a flag accepts, and what its value changes in a spec.
#[derive(Clone)]
pub(super) enum Setter {
    /// The text of a setting that SwarmKit does not have.
    Declared(&'static Setting<ServiceSpec>),
    /// One option of a declared setting, such as `--schedule-timeout`.
    Option(&'static OptionGroup, &'static SettingOption),
    /// A text, which is the new value of a field.
    Field(fn(&mut ServiceSpec) -> Result<&mut String, Error>),
    /// A text.
    Text(fn(&mut ServiceSpec, &str) -> Result<(), Error>),
    /// A number that is not negative.
    Number(fn(&mut ServiceSpec, u64) -> Result<(), Error>),
    /// A number.
    Signed(fn(&mut ServiceSpec, i64) -> Result<(), Error>),
    /// A duration that is not negative, which is the new value of a field.
    Time(fn(&mut ServiceSpec) -> Result<&mut Option<Duration>, Error>),
    /// Nothing or a truth value.
    Switch(fn(&mut ServiceSpec, bool) -> Result<(), Error>),
    /// Several items, which are set or added together.
    Items(ItemParser, fn(&mut ServiceSpec, &[String]) -> Result<(), Error>),
    /// The same for items that name files.
    Files(ItemParser, fn(&mut ServiceSpec, &[String], &FileCache) -> Result<(), Error>),
    /// The items of a list. An update can also add and remove some.
    List(ItemParser, fn(&mut ServiceSpec, &Edit) -> ListKeys),
}

/// A flag.
#[derive(Clone)]
pub(super) struct Flag {
    pub(super) name: &'static str,
    help: &'static str,
    setter: Setter,
    letter: Option<char>,
    aliases: &'static [&'static str],
    /// The flags that cannot be given together with this one.
    against: &'static [&'static str],
    /// The list that a flag other than a `Setter::List` replaces, and the flag that adds to it.
    replaces: Option<(KeyReader, Option<&'static str>)>,
    /// Whether an update is refused if this `Setter::List` would drop items.
    refuses_drops: bool,
}

impl Flag {
    pub(super) const fn new(name: &'static str, help: &'static str, setter: Setter) -> Self {
        Self {
            name,
            help,
            setter,
            letter: None,
            aliases: &[],
            against: &[],
            replaces: None,
            refuses_drops: false,
        }
    }

    pub(super) const fn letter(mut self, letter: char) -> Self {
        self.letter = Some(letter);
        self
    }

    pub(super) const fn aliases(mut self, aliases: &'static [&'static str]) -> Self {
        self.aliases = aliases;
        self
    }

    pub(super) const fn against(mut self, flags: &'static [&'static str]) -> Self {
        self.against = flags;
        self
    }

    pub(super) const fn replaces(mut self, keys: KeyReader, adder: Option<&'static str>) -> Self {
        self.replaces = Some((keys, adder));
        self
    }

    /// For a list whose items are unrelated settings, so that a user who names one rarely means to drop the others.
    pub(super) const fn refusing_drops(mut self) -> Self {
        self.refuses_drops = true;
        self
    }

    /// Describes the flag to the parser of the command line.
    pub(super) fn arg(&self) -> Arg {
        let arg = Arg::new(self.name)
            .long(self.name)
            .short(self.letter)
            .visible_aliases(self.aliases)
            .conflicts_with_all(self.against)
            .value_name(self.name.to_uppercase().replace('-', "_"))
            .help(self.help);
        match self.setter {
            _ if self.is_declared_switch() => {
                arg.num_args(0..=1).require_equals(true).default_missing_value("true")
            }
            Setter::Declared(_)
            | Setter::Option(..)
            | Setter::Field(_)
            | Setter::Text(_)
            | Setter::Time(_) => arg.allow_hyphen_values(true),
            Setter::Number(_) => arg.value_parser(value_parser!(u64)),
            Setter::Signed(_) => arg.value_parser(value_parser!(i64)).allow_hyphen_values(true),
            Setter::Switch(_) => arg
                .value_parser(value_parser!(bool))
                .num_args(0..=1)
                .require_equals(true)
                .default_missing_value("true"),
            Setter::Items(parser, _) | Setter::Files(parser, _) | Setter::List(parser, _) => {
                with_items(arg, parser)
            }
        }
    }

    /// Whether this flag is generated for a setting or option that is true or false, and so needs no value.
    fn is_declared_switch(&self) -> bool {
        if let Setter::Option(group, option) = self.setter {
            // Options declare no type, so a switch is one that accepts `true`.
            return group.set_option(&mut ServiceSpec::default(), option, "true").is_ok();
        }
        matches!(self.setter, Setter::Declared(setting) if setting.is_switch())
    }

    /// Describes the flags that add and remove items of a list.
    pub(super) fn edits(&self) -> Vec<Arg> {
        let Setter::List(parser, _) = self.setter else { return Vec::new() };
        let edit = |end: &str, help: &str| {
            let name = format!("{}{end}", self.name);
            let arg = Arg::new(name.clone())
                .long(name)
                .visible_aliases(self.aliases.iter().map(|alias| format!("{alias}{end}")))
                .value_name("ITEM")
                .help(format!("{help} --{}", self.name));
            with_items(arg, parser)
        };
        vec![edit(ADD, "Add or update items of"), edit(REMOVE, "Remove items of")]
    }

    /// Whether the flag, or one that changes a part of its list, was given.
    pub(super) fn is_given(&self, given: &ArgMatches) -> bool {
        ["", REMOVE, ADD].iter().any(|end| contains(given, &format!("{}{end}", self.name)))
    }

    /// Empties the list that the flag replaces. This precedes all other changes, because several
    /// flags can fill the same list.
    pub(super) fn clear(&self, given: &ArgMatches, spec: &mut ServiceSpec) -> Result<(), Error> {
        if let Setter::List(_, edit) = self.setter
            && contains(given, self.name)
        {
            edit(spec, &Edit::Clear)?;
        }
        Ok(())
    }

    /// Fails if this flag has dropped items that the user may want to keep. The error has the flags for both meanings.
    pub(super) fn check_drops(
        &self,
        given: &ArgMatches,
        before: &ServiceSpec,
        after: &ServiceSpec,
    ) -> Result<(), Error> {
        let Setter::List(_, edit) = self.setter else { return Ok(()) };
        // An empty list can only be meant to drop all items.
        let has_items = items(given, self.name).is_some_and(|items| !items.is_empty());
        if !self.refuses_drops || !has_items {
            return Ok(());
        }

        let kept = edit(&mut after.clone(), &Edit::Keep)?;
        let mut dropped = edit(&mut before.clone(), &Edit::Keep)?;
        dropped.retain(|key| !kept.contains(key));
        if dropped.is_empty() {
            return Ok(());
        }

        let name = self.name;
        let values = given.get_raw(name).into_iter().flatten().map(OsStr::to_string_lossy);
        let addition = value::spelling(&format!("{name}{ADD}"), values);
        let removal = value::spelling(&format!("{name}{REMOVE}"), &dropped);
        Err(Error::usage(format!(
            "--{name} replaces the whole list and would drop {}: to keep the other items write \
             {addition}, to drop them write {addition} {removal}",
            dropped.join(", ")
        )))
    }

    /// Returns the warning about the items that are lost if this flag has replaced their list.
    pub(super) fn dropped_warning(
        &self,
        before: &ServiceSpec,
        after: &ServiceSpec,
    ) -> Option<String> {
        if let Setter::List(_, edit) = self.setter {
            let keys =
                |spec: &ServiceSpec| edit(&mut spec.clone(), &Edit::Keep).unwrap_or_default();
            let adder = format!("{}{ADD}", self.name);
            return value::dropped_warning(self.name, Some(&adder), keys(before), keys(after));
        }
        let (keys, adder) = self.replaces?;
        value::dropped_warning(self.name, adder, keys(before), keys(after))
    }

    /// Applies the flag to a spec, if it was given. Only a spec that `is_stored` has the items that
    /// the flag removes.
    pub(super) fn apply(
        &self,
        given: &ArgMatches,
        spec: &mut ServiceSpec,
        files: &FileCache,
        is_stored: bool,
    ) -> Result<(), Error> {
        let text = || given.get_one::<String>(self.name);
        match self.setter {
            Setter::Field(field) => {
                if let Some(text) = text() {
                    field(spec)?.clone_from(text);
                }
            }
            Setter::Declared(setting) => {
                if let Some(text) = text() {
                    let refused = |why| Error::usage(format!("--{} value {why}", self.name));
                    setting.set_with_label(spec, text).map_err(refused)?;
                }
            }
            Setter::Option(group, option) => {
                if let Some(text) = text() {
                    set_option(spec, group, option, text, is_stored)?;
                }
            }
            Setter::Text(set) => text().map_or(Ok(()), |text| set(spec, text))?,
            Setter::Number(set) => {
                given.get_one::<u64>(self.name).map_or(Ok(()), |number| set(spec, *number))?;
            }
            Setter::Signed(set) => {
                given.get_one::<i64>(self.name).map_or(Ok(()), |number| set(spec, *number))?;
            }
            Setter::Time(field) => {
                if let Some(text) = text() {
                    *field(spec)? = Some(self.duration(text)?);
                }
            }
            Setter::Switch(set) => {
                given.get_one::<bool>(self.name).map_or(Ok(()), |is_on| set(spec, *is_on))?;
            }
            Setter::Items(_, set) => {
                items(given, self.name).map_or(Ok(()), |items| set(spec, &items))?;
            }
            Setter::Files(_, set) => {
                items(given, self.name).map_or(Ok(()), |items| set(spec, &items, files))?;
            }
            Setter::List(_, edit) => {
                for end in ["", REMOVE, ADD] {
                    let flag = format!("{}{end}", self.name);
                    let Some(texts) = items(given, &flag) else { continue };
                    if end != REMOVE {
                        edit(spec, &Edit::Add(texts))?;
                    } else if is_stored {
                        edit(spec, &Edit::Remove { flag, texts })?;
                    }
                }
            }
        }
        Ok(())
    }

    fn duration(&self, text: &str) -> Result<Duration, Error> {
        let duration = value::duration(text)?;
        if duration.seconds < 0 || duration.nanos < 0 {
            // The text with which managers refuse it.
            return Err(Error::usage(format!("TaskSpec: {} cannot be negative", self.name)));
        }
        Ok(duration)
    }
}

/// Applies the flag for one option of a setting, such as `--schedule-timeout`, and fails if the service lacks the
/// setting itself (`--schedule`). Without `is_stored`, the spec is only a placeholder for checking values, so the
/// setting may be missing.
fn set_option(
    spec: &mut ServiceSpec,
    group: &OptionGroup,
    option: &SettingOption,
    text: &str,
    is_stored: bool,
) -> Result<(), Error> {
    let refused = |why: &str| Error::usage(format!("--{} {why}", option.flag));
    group.set_option(spec, option, text).map_err(refused)?;
    if is_stored && group.check(spec).is_err() {
        return Err(refused(&format!("needs --{}", group.name())));
    }

    // The whole setting is written again, so that a label such as `swarm.schedule` gets the new value too. The text
    // `none` removes a setting.
    let setting = declared_setting(group.name());
    let whole = group.text(spec);
    setting.set_with_label(spec, whole.as_deref().unwrap_or("none")).map_err(refused)
}

/// Looks up one of swarmd's own service settings. Panics for an unknown name, so `name` must not be user input.
pub(super) fn declared_setting(name: &str) -> &'static Setting<ServiceSpec> {
    SERVICE.iter().find(|setting| setting.name == name).expect("the setting is declared")
}

fn with_items(arg: Arg, parser: ItemParser) -> Arg {
    let parser = ValueParser::new(parser);
    arg.action(ArgAction::Append).value_parser(parser).allow_hyphen_values(true)
}

/// Whether a flag was given. `service create` does not have all flags.
pub(super) fn contains(given: &ArgMatches, flag: &str) -> bool {
    given.try_contains_id(flag).unwrap_or_default()
}

/// The items of all occurrences of a flag; none if it was not given.
pub(super) fn items(given: &ArgMatches, flag: &str) -> Option<Vec<String>> {
    let lists: Vec<_> = given.try_get_many::<List>(flag).ok().flatten()?.cloned().collect();
    List::join(Some(&lists))
}
