//! The modules of the store import each other in one direction, as its documentation lists them.

use std::{
    fs,
    path::{Path, PathBuf},
};

fn files(path: &Path) -> Vec<PathBuf> {
    match fs::read_dir(path) {
        Ok(entries) => entries.flat_map(|entry| files(&entry.unwrap().path())).collect(),
        Err(_) => vec![path.with_extension("rs")],
    }
}

/// Returns a file without its comments and tests.
fn code(file: &Path) -> String {
    let text = if file.ends_with("tests.rs") { String::new() } else { fs::read_to_string(file).unwrap() };
    let lines = text.split("#[cfg(test)]\nmod tests {").next().unwrap().lines();
    lines.filter(|line| !line.trim_start().starts_with("//")).collect::<Vec<_>>().join("\n")
}

#[test]
fn no_layer_names_a_higher_one_or_adds_to_its_types() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
    let overview = fs::read_to_string(root.join("lib.rs")).unwrap();
    let list = overview.split("```").nth(1).unwrap().lines();
    let layers: Vec<_> = list.filter_map(|line| line.split_whitespace().nth(1)).collect();
    assert_eq!(layers.len() + 1, fs::read_dir(&root).unwrap().count(), "{layers:?}");
    for (height, layer) in layers.iter().enumerate() {
        for file in files(&root.join(layer)) {
            let code = code(&file);
            let words: Vec<_> = code.split(|c: char| !c.is_alphanumeric() && !"_:".contains(c)).collect();
            let names =
                |module: &&&str| words.iter().any(|word| word.rsplit("::").skip(1).any(|part| part == **module));
            assert_eq!(layers[height + 1..].iter().find(names), None, "{}", file.display());
            for (owner, name) in [("stripe", "Stripe"), ("node", "Store")] {
                let is_under = layers[height + 1..].contains(&owner);
                assert!(!(is_under && words.contains(&name)), "{} names {name}", file.display());
                assert!(*layer == owner || !code.contains(&format!("impl {name} ")), "{}", file.display());
            }
        }
    }
}
