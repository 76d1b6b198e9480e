//! The difference between two texts, line by line.

use std::collections::HashMap;

/// The largest table of common subsequences, in cells of two bytes.
const CELLS_MAX: usize = 4 << 20;

/// A line of a diff, without its line break.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum DiffLine {
    /// The line is in both texts.
    Same(String),
    /// The line is only in the old text.
    Removed(String),
    /// The line is only in the new text.
    Added(String),
}

/// Returns the lines of both texts in order. The diff is minimal, unless the changes span more than
/// about 2,000 lines: then that whole span is shown as removed and added.
#[must_use]
pub fn diff(old: &str, new: &str) -> Vec<DiffLine> {
    let (old, new): (Vec<_>, Vec<_>) = (old.lines().collect(), new.lines().collect());
    let start = old.iter().zip(&new).take_while(|(a, b)| a == b).count();
    let from_end = old[start..].iter().rev().zip(new[start..].iter().rev());
    let end = from_end.take_while(|(a, b)| a == b).count();
    let same = |line: &&str| DiffLine::Same((*line).to_owned());

    let mut lines: Vec<_> = old[..start].iter().map(same).collect();
    align(&old[start..old.len() - end], &new[start..new.len() - end], &mut lines);
    lines.extend(old[old.len() - end..].iter().map(same));
    lines
}

fn align(old: &[&str], new: &[&str], lines: &mut Vec<DiffLine>) {
    let (mut i, mut j) = (0, 0);
    let width = new.len() + 1;
    if (old.len() + 1).saturating_mul(width) <= CELLS_MAX {
        let common = common_lengths(old, new);
        while i < old.len() && j < new.len() {
            if old[i] == new[j] {
                lines.push(DiffLine::Same(old[i].to_owned()));
                (i, j) = (i + 1, j + 1);
            } else if common[(i + 1) * width + j] >= common[i * width + j + 1] {
                lines.push(DiffLine::Removed(old[i].to_owned()));
                i += 1;
            } else {
                lines.push(DiffLine::Added(new[j].to_owned()));
                j += 1;
            }
        }
    }
    lines.extend(old[i..].iter().map(|&line| DiffLine::Removed(line.to_owned())));
    lines.extend(new[j..].iter().map(|&line| DiffLine::Added(line.to_owned())));
}

/// The length of the longest common subsequence of each `old[i..]` and `new[j..]`, row by row.
fn common_lengths(old: &[&str], new: &[&str]) -> Vec<u16> {
    // Lines are numbered first, so that a cell costs the same however long its lines are.
    let ids: HashMap<&str, usize> = old.iter().copied().zip(0..).collect();
    let new_ids: Vec<_> = new.iter().map(|line| ids.get(line)).collect();
    let width = new.len() + 1;
    let mut common = vec![0; (old.len() + 1) * width];
    for (i, line) in old.iter().enumerate().rev() {
        let id = ids.get(line);
        for j in (0..new.len()).rev() {
            let cell = i * width + j;
            common[cell] = if id == new_ids[j] {
                common[cell + width + 1] + 1
            } else {
                common[cell + width].max(common[cell + 1])
            };
        }
    }
    common
}
