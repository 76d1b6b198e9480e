//! Generates `docs/inventory.md`.

use tidelog_types::inventory::{Kind, Path, Treatment};

const INTRODUCTION: &str = "\
# What a move carries

<!-- Generated from crates/base/types/src/inventory.rs. Run the tests with UPDATE=1 after changing it. -->

After a restore, an import, a copy, a [mirror](mirrors.md)'s promotion or an export of [cluster files](cluster-files.md) succeeds, the target behaves like the source, except for the kinds of state that this table marks as *reset*. Each command names those. See [backup and restore](backup.md) for the procedures.

";

fn cell(treatment: Treatment) -> String {
    let (word, detail) = match treatment {
        Treatment::Carried(limit) => ("carried", limit),
        Treatment::Reset(effect) => ("reset", effect),
        Treatment::Refused(condition) => ("refused", condition),
        other => panic!("the page lacks a word for {other:?}"),
    };
    if detail.is_empty() { format!(" {word} |") } else { format!(" {word} ({detail}) |") }
}

#[test]
fn the_generated_page_is_current() {
    let commands =
        String::from_iter(Path::ALL.iter().map(|(_, command)| format!(" `{command}` |")));
    let mut page = format!(
        "{INTRODUCTION}| Kind | State |{commands}\n|{}\n",
        "---|".repeat(2 + Path::ALL.len())
    );
    for (kind, name, description) in Kind::ALL {
        let cells =
            String::from_iter(Path::ALL.iter().map(|(path, _)| cell(kind.treatment(*path))));
        page += &format!("| `{name}` | {description} |{cells}\n");
    }
    super::assert_page("docs/inventory.md", &page);
}
