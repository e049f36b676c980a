//! Columns of text. A cell ends with a tab. A column is as wide as its widest cell in consecutive lines that
//! have this column.

use std::io::Write;

use tabwriter::TabWriter;

use super::Page;

/// The minimum width of a column, and its distance from the next.
#[derive(Clone, Copy)]
pub(crate) struct Layout {
    width_min: usize,
    padding: usize,
}

impl Layout {
    /// Listings of nodes, services, tasks and clusters.
    pub(crate) const LIST: Self = Self { width_min: 0, padding: 2 };
    /// The table of tasks below a page, and listings of secrets and configs.
    pub(crate) const TASKS: Self = Self { width_min: 4, padding: 4 };
    /// The tables of `ps`, as in Docker's command line.
    pub(crate) const PS: Self = Self { width_min: 10, padding: 3 };
    /// The pages of `inspect`.
    pub(crate) const PAGE: Self = Self { width_min: 8, padding: 8 };

    /// Aligns the cells of a page. The last cell of a line belongs to no column.
    pub(crate) fn align(self, page: &Page) -> Page {
        let width_min = self.width_min.saturating_sub(self.padding);
        let mut writer = TabWriter::new(Vec::new()).minwidth(width_min).padding(self.padding);
        writer.write_all(page.as_bytes()).expect("writing to memory cannot fail");

        let aligned = writer.into_inner().expect("writing to memory cannot fail");
        Page::aligned(String::from_utf8(aligned).expect("only spaces were added"))
    }
}

/// A table whose header consists of the column names and, by default, a line under each.
pub(crate) struct Table {
    page: Page,
}

impl Table {
    pub(crate) fn new(names: &[&str]) -> Self {
        let rules: Vec<_> = names.iter().map(|name| "-".repeat(name.len())).collect();
        let mut table = Self::plain(names);
        table.row(&rules.iter().map(String::as_str).collect::<Vec<_>>());
        table
    }

    /// A table with nothing under the column names.
    pub(crate) fn plain(names: &[&str]) -> Self {
        let mut table = Self { page: Page::default() };
        table.row(names);
        table
    }

    pub(crate) fn row(&mut self, cells: &[&str]) {
        self.page.cells(cells);
    }

    pub(crate) fn align(&self, layout: Layout) -> Page {
        layout.align(&self.page)
    }
}
