//! Reads mappings with fixed keys. A key that no code asks for is an error, so none is dropped unseen.

use std::collections::BTreeMap;

use super::Node;
use crate::{
    diagnostic::{Result, suggestion},
    extension::advice_for_key,
};

/// The value of a key that may be absent.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Field<'n>(pub(crate) Option<&'n Node>);

impl<'n> Field<'n> {
    pub(crate) fn read<T>(self, read: impl FnOnce(&'n Node) -> Result<T>) -> Result<Option<T>> {
        self.0.map(read).transpose()
    }

    /// This value if it is present, else the other.
    pub(crate) fn or(self, other: Self) -> Self {
        Self(self.0.or(other.0))
    }

    /// Returns the value of a key that `parent` must have.
    pub(crate) fn required(self, parent: &Node, key: &str) -> Result<&'n Node> {
        self.0.ok_or_else(|| parent.error(format!("add the key `{key}`")))
    }

    pub(crate) fn text(self) -> Result<String> {
        Ok(self.read(Node::text)?.unwrap_or_default().to_owned())
    }

    pub(crate) fn flag(self) -> Result<bool> {
        Ok(self.read(Node::flag)?.unwrap_or_default())
    }

    pub(crate) fn number<T: TryFrom<i128> + Default>(self) -> Result<T> {
        Ok(self.read(Node::number)?.unwrap_or_default())
    }

    /// Returns the meaning of one of several words. The first one is the default.
    pub(crate) fn choice<T: Copy>(self, choices: &[(&str, T)]) -> Result<T> {
        let given = self.0.filter(|node| node.as_text() != Some(""));
        given.map_or(Ok(choices[0].1), |node| node.choice(choices))
    }

    pub(crate) fn list(self) -> Result<&'n [Node]> {
        Ok(self.read(Node::list)?.unwrap_or_default())
    }

    /// Returns the items of a key that takes a list or a single value.
    pub(crate) fn one_or_more(self) -> &'n [Node] {
        self.0.map(Node::one_or_more).unwrap_or_default()
    }

    pub(crate) fn texts(self) -> Result<Vec<String>> {
        self.list()?.iter().map(|item| item.text().map(str::to_owned)).collect()
    }

    pub(crate) fn entries(self) -> Result<impl Iterator<Item = (&'n String, &'n Node)>> {
        Ok(self.read(Node::map)?.into_iter().flatten())
    }

    /// Reads a mapping of strings. A key without a value has an empty one.
    pub(crate) fn pairs(self) -> Result<BTreeMap<String, String>> {
        let pair = |(key, node): (&String, &Node)| {
            let text = Field(Some(node).filter(|node| !node.is_null())).text()?;
            Ok((key.clone(), node.canonical_text().unwrap_or(text)))
        };
        self.entries()?.map(pair).collect()
    }

    /// Returns the values of these keys, which are all that the mapping may have.
    pub(crate) fn fields<const N: usize>(self, names: [&'static str; N]) -> Result<[Self; N]> {
        self.0.map_or(Ok([Self(None); N]), |node| node.fields(names))
    }
}

impl Node {
    /// Returns the values of these keys, which are all that the mapping may have.
    pub(crate) fn fields<const N: usize>(
        &self,
        names: [&'static str; N],
    ) -> Result<[Field<'_>; N]> {
        let mut keys = Keys::of(self)?;
        let fields = names.map(|name| keys.take(name));
        keys.finish()?;
        Ok(fields)
    }

    /// This value as that of a key, where no value means the same as no key.
    pub(crate) fn unless_null(&self) -> Field<'_> {
        Field(Some(self).filter(|node| !node.is_null()))
    }
}

/// A mapping whose keys are read one by one.
pub(crate) struct Keys<'n> {
    node: &'n Node,
    known: Vec<&'static str>,
}

impl<'n> Keys<'n> {
    pub(crate) fn of(node: &'n Node) -> Result<Self> {
        node.map()?;
        Ok(Self { node, known: Vec::new() })
    }

    pub(crate) fn take(&mut self, key: &'static str) -> Field<'n> {
        self.known.push(key);
        Field(self.node.get(key))
    }

    /// Fails if the mapping has a key that was not taken and is no extension.
    pub(crate) fn finish(self) -> Result<()> {
        let is_unknown = |key: &str| !key.starts_with("x-") && !self.known.contains(&key);
        let Some((key, node)) = self.node.map()?.iter().find(|(key, _)| is_unknown(key)) else {
            return Ok(());
        };
        let general_advice = match self.known.len() {
            ..=12 => format!("use one of {}", self.known.join(", ")),
            _ => "check its indentation, or begin it with `x-` to have it ignored".to_owned(),
        };
        let otherwise = advice_for_key(key).unwrap_or(general_advice);
        Err(node.error(format!("unknown key: {}", suggestion(key, self.known, &otherwise))))
    }
}
