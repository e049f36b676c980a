//! `--format` with a template, as in Docker: `{{.Name}}`, or `table {{.ID}}\t{{.Name}}`.

use protocol::template;
use serde_json::Value;
use swarm_client::Error;

use crate::{
    text::{
        self, Page,
        table::{Layout, Table},
    },
    value::Invalid,
};

/// A template that is printed once for each object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Template {
    /// The text lives as long as the process, so that a `Format` is `Copy`.
    text: &'static str,
    /// Whether tabs separate aligned columns, which have a header.
    is_table: bool,
}

impl Template {
    /// Checks the syntax of a template. Outside of its actions, `\t` is a tab and `\n` a line end.
    pub(super) fn parse(typed: &str) -> Result<Self, Invalid> {
        let columns = typed.strip_prefix("table").map(str::trim_start);
        let unescaped = |part: &str| {
            let (plain, action) = part.split_at(part.find("{{").unwrap_or(part.len()));
            plain.replace(r"\t", "\t").replace(r"\n", "\n") + action
        };
        let text: String = columns.unwrap_or(typed).split_inclusive("}}").map(unescaped).collect();
        template::Format::parse(&text).map_err(|error| Invalid::new(error.to_string()))?;
        Ok(Self { text: text.leak(), is_table: columns.is_some() })
    }

    /// Writes the expansion for each object to standard output, or nothing if one fails.
    pub(crate) fn print(self, objects: impl IntoIterator<Item = Value>) -> Result<(), Error> {
        text::print(&self.render(objects)?)
    }

    /// The same for an output that may never end, which has no header and no aligned columns. Returns false
    /// if the reader has closed the pipe.
    pub(crate) fn print_part(
        self,
        objects: impl IntoIterator<Item = Value>,
    ) -> Result<bool, Error> {
        let lines = Self { is_table: false, ..self }.render(objects)?;
        text::print_part(&lines)
    }

    fn render(self, objects: impl IntoIterator<Item = Value>) -> Result<Page, Error> {
        let format = template::Format::parse(self.text).expect("the syntax was checked");
        let expand = |mut object: Value| {
            // JSON has escapes of its own.
            if !self.text.contains("json") {
                escape_values(&mut object);
            }
            format.render(&object).map_err(|error| {
                let fields = object.as_object().into_iter().flat_map(|fields| fields.keys());
                let fields = fields.map(|name| format!(".{name}")).collect::<Vec<_>>().join(", ");
                Error::usage(format!("--format: {error}; the object has {fields}"))
            })
        };
        let rows = objects.into_iter().map(expand);
        if !self.is_table {
            let lines: Result<String, Error> = rows.map(|row| Ok(row? + "\n")).collect();
            return lines.map(Page::of_document);
        }
        let header: Vec<_> = self.text.split('\t').map(column_name).collect();
        let mut table = Table::plain(&header.iter().map(String::as_str).collect::<Vec<_>>());
        for row in rows {
            table.row(&row?.split('\t').collect::<Vec<_>>());
        }
        Ok(table.align(Layout::PS))
    }
}

/// Escapes all strings, so that the only line ends and tabs of the output are those of the template.
fn escape_values(value: &mut Value) {
    match value {
        Value::String(string) => *string = text::escaped(string).into_owned(),
        Value::Array(items) => items.iter_mut().for_each(escape_values),
        Value::Object(fields) => {
            fields.values_mut().for_each(escape_values);
            let escaped = |(key, value): (String, _)| (text::escaped(&key).into_owned(), value);
            *fields = std::mem::take(fields).into_iter().map(escaped).collect();
        }
        Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
}

/// The header of a column, from the last field in its template: `DESIRED STATE` for `{{.DesiredState}}`.
fn column_name(column: &str) -> String {
    let mut fields = column.rsplit('.').filter(|field| field.starts_with(char::is_uppercase));
    let mut name = String::new();
    let mut follows_lowercase = false;
    for letter in fields.next().unwrap_or_default().chars().take_while(|one| one.is_alphanumeric())
    {
        if letter.is_uppercase() && follows_lowercase {
            name.push(' ');
        }
        follows_lowercase = letter.is_lowercase();
        name.extend(letter.to_uppercase());
    }
    name
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn render(typed: &str) -> Result<String, String> {
        let objects = ["a", "b"].map(|id| json!({ "ID": id, "DesiredState": "Running" }));
        let template = Template::parse(typed).map_err(|error| error.to_string())?;
        template.render(objects).map(|page| page.to_string()).map_err(|error| error.to_string())
    }

    #[test]
    fn template_gives_a_line_or_a_row_for_each_object() {
        assert_eq!(render(r#"{{.ID}}\t{{printf "%s\n" "-"}}"#).unwrap(), "a\t-\n\nb\t-\n\n");
        assert_eq!(
            render(r"table {{.ID}}\t{{lower .DesiredState}}").unwrap(),
            "ID        DESIRED STATE\na         running\nb         running\n"
        );
    }

    #[test]
    fn unknown_field_is_an_error_that_names_the_known_ones() {
        let error = render("{{.Nmae}}").unwrap_err();
        assert!(error.contains("\"Nmae\"") && error.contains(" .DesiredState"), "{error}");
        Template::parse("{{.ID").unwrap_err();
    }

    #[test]
    fn values_cannot_add_lines_or_command_a_terminal() {
        let render = |typed| {
            let object = serde_json::json!({ "Name": "a\n\x1bb", "Labels": { "a\nb": 1 } });
            Template::parse(typed).unwrap().render([object]).unwrap()
        };
        assert_eq!(render(r"{{.Name}}\t."), "a\\n\\x1bb\t.\n");
        assert_eq!(render("{{.Labels}}"), "map[a\\nb:1]\n");
        assert_eq!(render("{{json .Name}}"), "\"a\\n\\u001bb\"\n");
    }
}
