//! The modules of the store and of the server import each other in one direction, as their documentation lists them.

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
    let is_test = file.ends_with("tests.rs") || file.ends_with("testing.rs");
    let text = if is_test { String::new() } else { fs::read_to_string(file).unwrap() };
    let lines = text.split("#[cfg(test)]\nmod tests {").next().unwrap().lines();
    lines.filter(|line| !line.trim_start().starts_with("//")).collect::<Vec<_>>().join("\n")
}

#[test]
fn no_layer_of_the_store_names_a_higher_one_or_adds_to_its_types() {
    check("node/core/store/src", &[("stripe", "Stripe"), ("node", "Store")]);
}

#[test]
fn no_layer_of_the_server_names_a_higher_one() {
    check("node/src", &[]);
}

/// Checks the layers in a folder. Each of the `types` has methods only in its own layer, and is unknown below it.
fn check(folder: &str, types: &[(&str, &str)]) {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(folder);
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
            for &(owner, name) in types {
                let is_under = layers[height + 1..].contains(&owner);
                assert!(!(is_under && words.contains(&name)), "{} names {name}", file.display());
                assert!(*layer == owner || !code.contains(&format!("impl {name} ")), "{}", file.display());
            }
        }
    }
}
