//! Selects the columns of the terminal tables: all with `--wide`, otherwise at most 120 characters.

use std::fmt;

use crate::lab::report::rows::write_rows;

const WIDTH_MAX: usize = 120;

/// Columns that only `--wide` shows, in addition to the ranges over rounds.
const DETAILS: &str = "stolen write-outs bytes padding x-hand-p99 x-hand-std x-first strategy \
                       compared rounds young-descriptors young-files";

/// Columns that are dropped, in this order, while a table is too wide. The columns that identify a
/// case, its throughput, p50, p99 and the warning flags always fit.
const EXPENDABLE: &str = "max cpu-us batch p99.9 x-ideal x-floor mean x-prepared x-hand-mean x-std \
                          x-hand x-recovery-part x-open-part first-s last-s files descriptors";

/// The cells of a row, each with the name of its column.
pub(super) type Named = Vec<(&'static str, String)>;

/// Writes rows that share the same columns, under a heading.
pub(super) fn write_named(f: &mut fmt::Formatter<'_>, rows: Vec<Named>, wide: bool) -> fmt::Result {
    let heading: Vec<_> = rows.first().into_iter().flatten().map(|cell| cell.0).collect();
    let cells = |row: Named| row.into_iter().map(|cell| cell.1).collect();
    write_table(f, &heading, rows.into_iter().map(cells).collect(), wide)
}

/// Writes a table with all columns if `wide`, and otherwise with the most useful ones.
pub(super) fn write_table(
    f: &mut fmt::Formatter<'_>,
    heading: &[impl AsRef<str>],
    rows: Vec<Vec<String>>,
    wide: bool,
) -> fmt::Result {
    if wide {
        return write_rows(f, heading, rows);
    }
    let name = |at: usize| heading[at].as_ref();
    let is_useful = |&at: &usize| {
        let is_detail = name(at).ends_with("-range") || DETAILS.split(' ').any(|it| it == name(at));
        !is_detail && rows.iter().any(|row| !is_default(name(at), &row[at]))
    };
    let mut kept: Vec<usize> = (0..heading.len()).filter(is_useful).collect();
    let width = |&at: &usize| rows.iter().map(|row| row[at].len()).fold(name(at).len(), usize::max);
    for expendable in EXPENDABLE.split(' ') {
        if kept.iter().map(|at| width(at) + 2).sum::<usize>() > WIDTH_MAX + 2 {
            kept.retain(|&at| name(at) != expendable);
        }
    }
    let heading: Vec<&str> = kept.iter().map(|&at| name(at)).collect();
    let cells = |row: &Vec<String>| kept.iter().map(|&at| row[at].clone()).collect();
    write_rows(f, &heading, rows.iter().map(cells).collect())
}

/// Whether a cell is unavailable, or has the value that a reader would assume without its column.
fn is_default(column: &str, cell: &str) -> bool {
    matches!(
        (column, cell),
        (_, "-")
            | ("window" | "burst", "1")
            | ("think", "0")
            | ("segments", "prepared")
            | ("outgrown", "no")
            | ("explained", "yes")
    )
}
