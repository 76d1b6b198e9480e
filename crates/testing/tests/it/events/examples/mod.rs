//! The examples of the manual. Each page shows parts of the file with the same name.

mod cloudevents;
mod event_sourcing;
mod keys;
mod sagas;
mod views;

pub(super) use self::event_sourcing::{Account, Command};

type Result = std::result::Result<(), Box<dyn std::error::Error>>;

#[test]
fn each_page_shows_its_example() {
    let root = env!("CARGO_MANIFEST_DIR");
    let read = |path: String| std::fs::read_to_string(format!("{root}/{path}")).unwrap();
    let words = |text: &str| Vec::from_iter(text.split_whitespace()).join(" ");
    for name in ["cloudevents", "event_sourcing", "keys", "sagas", "views"] {
        let page = read(format!("../../docs/{}.md", name.replace('_', "-")));
        let source =
            words(&read(format!("tests/it/events/examples/{name}.rs")).replace("pub(crate) ", ""));
        let blocks =
            Vec::from_iter(page.split("```rust\n").skip(1).filter_map(|it| it.split("```").next()));
        assert!(!blocks.is_empty(), "{name} has no example");
        blocks.iter().for_each(|block| assert!(source.contains(&words(block)), "{name}: {block}"));
    }
}
