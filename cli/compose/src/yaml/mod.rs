//! Builds a tree from the events of the YAML parser, with aliases and `<<` resolved.

mod continuation;
mod print;

use std::collections::BTreeMap;

use saphyr_parser::{Event, Parser, ScalarStyle, StrInput, Tag};

pub(crate) use self::print::print;
use crate::{
    context::Context,
    diagnostic::{Diagnostic, Place, Result},
    tree::{Extent, Mapping, MergeTag, Node, Value},
};

/// The maximum depth of lists and mappings, after aliases are expanded.
const DEPTH_MAX: usize = 64;

/// Parses the one document of a file.
pub(crate) fn parse(text: &str, file: &Place, context: &mut Context<'_>) -> Result<Node> {
    build(text, file, context).or_else(|error| match continuation::indent(text) {
        Some(indented) => build(&indented, file, context),
        None => Err(error),
    })
}

fn build(text: &str, file: &Place, context: &mut Context<'_>) -> Result<Node> {
    let parser = Parser::new_from_str(text);
    let mut builder = TreeBuilder {
        parser,
        text,
        file,
        context,
        anchors: BTreeMap::new(),
        keys_of_anchors: BTreeMap::new(),
    };
    let mut document = None;
    loop {
        let (event, place) = builder.next()?;
        if event == Event::StreamEnd {
            return document.ok_or_else(|| file.diagnostic("the file is empty: add `services`"));
        }
        if matches!(event, Event::StreamStart | Event::DocumentStart(_) | Event::DocumentEnd) {
            continue;
        }
        let node = builder.node(event, place.clone(), 0)?;
        if !node.is_null() && document.replace(node).is_some() {
            return Err(place.diagnostic("a second document begins: move it to a file of its own"));
        }
    }
}

struct TreeBuilder<'b, 'r> {
    parser: Parser<'b, StrInput<'b>>,
    text: &'b str,
    file: &'b Place,
    context: &'b mut Context<'r>,
    anchors: BTreeMap<usize, (Node, Extent)>,
    /// The places of the keys whose values have anchors. In the tree, a value has the place of its key.
    keys_of_anchors: BTreeMap<usize, Place>,
}

impl<'b> TreeBuilder<'b, '_> {
    fn next(&mut self) -> Result<(Event<'b>, Place)> {
        match self.parser.next_event() {
            None => Ok((Event::StreamEnd, self.file.clone())),
            Some(Ok((event, span))) => {
                Ok((event, self.file.at(span.start.line(), span.start.col() + 1)))
            }
            Some(Err(error)) => {
                let place = self.file.at(error.marker().line(), error.marker().col() + 1);
                // It looks like a space, and the parser notices it up to one line later.
                let mut near =
                    (1..).zip(self.text.lines()).skip(place.line.saturating_sub(2)).take(2);
                let advice = near.find(|(_, line)| line.contains('\u{a0}')).map(
                    |(number, _): (usize, _)| {
                        format!("; replace the no-break space in line {number} with a space")
                    },
                );
                Err(place.diagnostic(format!(
                    "invalid YAML: {}{}",
                    error.info(),
                    advice.unwrap_or_default()
                )))
            }
        }
    }

    /// Builds the value that begins with `event`.
    fn node(&mut self, event: Event<'b>, place: Place, depth: usize) -> Result<Node> {
        if depth > DEPTH_MAX {
            return Err(too_deep(&place));
        }
        self.context.count(&place, 1, 0)?;
        let (value, anchor, tag) = match event {
            Event::Alias(anchor) => return self.alias(anchor, place, depth),
            Event::Scalar(text, style, anchor, tag) => {
                let is_string = tag.as_ref().is_some_and(|tag| tag.suffix == "str");
                let is_plain = style == ScalarStyle::Plain && !is_string;
                let value = match is_plain && matches!(&*text, "" | "~" | "null" | "Null" | "NULL")
                {
                    true => Value::Null,
                    false => Value::Scalar { text: text.into_owned(), is_plain },
                };
                (value, anchor, tag)
            }
            Event::SequenceStart(anchor, tag) => (Value::List(self.items(depth)?), anchor, tag),
            Event::MappingStart(anchor, tag) => (Value::Map(self.entries(depth)?), anchor, tag),
            Event::Nothing
            | Event::StreamStart
            | Event::StreamEnd
            | Event::DocumentStart(_)
            | Event::DocumentEnd
            | Event::SequenceEnd
            | Event::MappingEnd => return Err(place.diagnostic("invalid YAML: a value is missing")),
        };
        let tag = tag.map_or(Ok(MergeTag::Merge), |tag| merge_tag(&tag, &place))?;
        let node =
            Node { value: if tag == MergeTag::Reset { Value::Null } else { value }, place, tag };
        if anchor != 0 {
            let extent = node.extent();
            self.context.count(&node.place, extent.values, extent.bytes)?;
            self.anchors.insert(anchor, (node.clone(), extent));
        }
        Ok(node)
    }

    fn alias(&mut self, anchor: usize, place: Place, depth: usize) -> Result<Node> {
        let Some((node, extent)) = self.anchors.get(&anchor) else {
            return Err(place.diagnostic("an alias cannot be used within its own anchor"));
        };
        if depth + extent.depth > DEPTH_MAX {
            return Err(too_deep(&place));
        }
        self.context.count(&place, extent.values, extent.bytes)?;
        self.context.note_alias_of(self.keys_of_anchors.get(&anchor).unwrap_or(&node.place));
        Ok(Node { place, ..node.clone() })
    }

    fn items(&mut self, depth: usize) -> Result<Vec<Node>> {
        let mut items = Vec::new();
        loop {
            match self.next()? {
                (Event::SequenceEnd, _) => return Ok(items),
                (event, place) => items.push(self.node(event, place, depth + 1)?),
            }
        }
    }

    /// Own keys win over merged ones, and earlier merged mappings over later ones.
    fn entries(&mut self, depth: usize) -> Result<Mapping> {
        let (mut entries, mut merged) = (Mapping::new(), Vec::new());
        loop {
            let (event, place) = self.next()?;
            if event == Event::MappingEnd {
                break;
            }
            let is_merge =
                matches!(&event, Event::Scalar(key, ScalarStyle::Plain, ..) if key == "<<");
            let key = self.node(event, place.clone(), depth + 1)?;
            let Some(key) = key.as_text() else {
                return Err(place.diagnostic("a key must be a string: put the text in quotes"));
            };
            let (event, value_place) = self.next()?;
            if let Some(anchor) = anchor_of(&event) {
                self.keys_of_anchors.insert(anchor, place.clone());
            }
            let value = Node { place, ..self.node(event, value_place, depth + 1)? };
            if is_merge {
                merged.push(value);
            } else if let Some(first) = entries.get(key) {
                let line = first.place.line;
                return Err(value.error(format!("the key `{key}` is already in line {line}")));
            } else {
                entries.insert(key.to_owned(), value);
            }
        }
        for source in merged.iter().flat_map(Node::one_or_more) {
            let source = source.as_map().ok_or_else(|| source.error("`<<` needs a mapping"))?;
            for (key, value) in source {
                entries.entry(key.clone()).or_insert_with(|| value.clone());
            }
        }
        Ok(entries)
    }
}

/// Returns the anchor of the value that begins with an event, if it has one.
fn anchor_of(event: &Event<'_>) -> Option<usize> {
    let (Event::Scalar(_, _, anchor, _)
    | Event::SequenceStart(anchor, _)
    | Event::MappingStart(anchor, _)) = event
    else {
        return None;
    };
    (*anchor != 0).then_some(*anchor)
}

fn too_deep(place: &Place) -> Diagnostic {
    place.diagnostic(format!("values are nested more than {DEPTH_MAX} deep"))
}

fn merge_tag(tag: &Tag, place: &Place) -> Result<MergeTag> {
    match (tag.is_yaml_core_schema(), &*tag.suffix) {
        (true, "str" | "int" | "float" | "bool" | "null" | "seq" | "map" | "merge") => {
            Ok(MergeTag::Merge)
        }
        (false, "reset") => Ok(MergeTag::Reset),
        (false, "override") => Ok(MergeTag::Override),
        (_, other) => Err(place.diagnostic(format!(
            "unknown tag !{other}: use !reset or !override, or put the value in quotes"
        ))),
    }
}
