//! Columns of text. A cell ends with a tab. A column is as wide as its widest cell in consecutive lines that
//! have this column.

use std::iter::repeat_n;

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
        let cells = cells(page);
        let widths = widths(&cells);
        let mut aligned = String::with_capacity(page.len());
        for (cell, block) in cells {
            let Some(block) = block else {
                aligned.push_str(cell);
                aligned.push('\n');
                continue;
            };
            let width = (widths[block] + self.padding).max(self.width_min);
            // A width in a format string may not exceed 65,535.
            aligned.push_str(cell);
            aligned.extend(repeat_n(' ', width - cell.chars().count()));
        }
        Page::aligned(aligned)
    }
}

/// The cells of a text in order, each with its block: the cells of one column in consecutive lines.
/// The last cell of a line has none.
fn cells(text: &str) -> Vec<(&str, Option<usize>)> {
    let mut cells = Vec::new();
    let mut count = 0;
    // The blocks of the current line by column. A line that has a column has all columns before it,
    // so a shorter line ends the blocks on the right.
    let mut blocks = Vec::new();
    for line in text.lines() {
        let mut columns = 0;
        let mut rest = line;
        while let Some((cell, after)) = rest.split_once('\t') {
            if columns == blocks.len() {
                blocks.push(count);
                count += 1;
            }
            cells.push((cell, Some(blocks[columns])));
            columns += 1;
            rest = after;
        }
        cells.push((rest, None));
        blocks.truncate(columns);
    }
    cells
}

/// The number of characters in the widest cell of each block.
fn widths(cells: &[(&str, Option<usize>)]) -> Vec<usize> {
    let mut widths = Vec::new();
    for (cell, block) in cells {
        let Some(block) = *block else { continue };
        if block == widths.len() {
            widths.push(0);
        }
        widths[block] = widths[block].max(cell.chars().count());
    }
    widths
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
