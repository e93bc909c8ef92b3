//! The files and directories at the top of a crate's `src` must not import each other in a circle. Without circles, a
//! reader can start with the modules that import nothing, and code can move to another crate.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

/// Crates that still have circles, with the number of modules in them. These numbers may only shrink; new crates have
/// none.
const ALLOWED: &[(&str, usize, &str)] = &[
    ("pkg/base/cel", 9, "values compare and print themselves with functions of the library"),
    ("pkg/store/mvcc", 2, "the change feed reads the store that feeds it"),
];

/// The top-level modules that each top-level module imports.
type Imports = BTreeMap<String, BTreeSet<String>>;

/// Reads the imports of a crate. A directory and the file of the same name are one module.
fn imports(src: &Path) -> Imports {
    let skipped = ["lib", "main", "bin", "tests"];
    let modules: BTreeSet<String> =
        entries(src).iter().map(|path| stem(path)).filter(|name| !skipped.contains(&name.as_str())).collect();
    let root: String = ["lib.rs", "main.rs"].iter().map(|file| code(&src.join(file))).collect();
    let exported = exported(&root, &modules);
    let mut imports: Imports = modules.iter().map(|module| (module.clone(), BTreeSet::new())).collect();
    for path in entries(src) {
        let Some(found) = imports.get_mut(&stem(&path)) else { continue };
        for text in sources(&path) {
            let names = paths(&text).into_iter().flat_map(first_names);
            let names = names.filter_map(|name| modules.get(&name).or_else(|| exported.get(&name)).cloned());
            found.extend(names.filter(|name| *name != stem(&path)));
        }
    }
    imports
}

/// The modules that import themselves through others.
fn circular(imports: &Imports) -> Vec<&str> {
    let in_circle = |module: &&String| {
        let mut seen = BTreeSet::new();
        let mut left = vec![*module];
        while let Some(next) = left.pop() {
            left.extend(imports[next].iter().filter(|name| seen.insert(*name)));
        }
        seen.contains(*module)
    };
    imports.keys().filter(in_circle).map(String::as_str).collect()
}

fn entries(directory: &Path) -> Vec<PathBuf> {
    fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path()).collect()
}

fn stem(path: &Path) -> String {
    path.file_stem().unwrap_or_default().to_string_lossy().into_owned()
}

/// The code of a file or of all files in a directory, without tests.
fn sources(path: &Path) -> Vec<String> {
    match path {
        path if stem(path) == "tests" => Vec::new(),
        path if path.is_dir() => entries(path).iter().flat_map(|path| sources(path)).collect(),
        path if path.extension().is_some_and(|end| end == "rs") => vec![code(path)],
        _ => Vec::new(),
    }
}

/// The code of a file, without comments and unit tests.
fn code(file: &Path) -> String {
    let text = fs::read_to_string(file).unwrap_or_default();
    let code = text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
    code.lines().map(|line| line.split("//").next().unwrap_or_default()).collect::<Vec<_>>().join("\n")
}

/// What follows each `crate::`. Macros use `$crate::`, which is not an import.
fn paths(code: &str) -> Vec<&str> {
    let found = code.match_indices("crate::").filter(|(at, _)| !code[..*at].ends_with('$'));
    found.map(|(at, prefix)| &code[at + prefix.len()..]).collect()
}

/// The first name of `a::b`, or those of `{a::b, c}`.
fn first_names(path: &str) -> Vec<String> {
    let name = |text: &str| -> String { text.trim_start().chars().take_while(|c| is_name(*c)).collect() };
    let Some(group) = path.strip_prefix('{') else { return vec![name(path)] };
    let mut depth = 1;
    let mut names = vec![name(group)];
    for (at, c) in group.char_indices() {
        match c {
            '{' => depth += 1,
            '}' => depth -= 1,
            ',' if depth == 1 => names.push(name(&group[at + 1..])),
            _ => {}
        }
        if depth == 0 {
            break;
        }
    }
    names
}

fn is_name(c: char) -> bool {
    c.is_alphanumeric() || c == '_'
}

/// The module of each name that the crate's root re-exports.
fn exported(root: &str, modules: &BTreeSet<String>) -> BTreeMap<String, String> {
    let uses = root.split(';').filter_map(|statement| statement.split_once("use "));
    let paths = uses.filter_map(|(_, path)| path.trim_start_matches("crate::").split_once("::"));
    let of_modules = paths.filter(|(module, _)| modules.contains(*module));
    let names = of_modules.flat_map(|(module, names)| names.split(|c| !is_name(c)).map(move |name| (name, module)));
    names.filter(|(name, _)| !name.is_empty()).map(|(name, module)| (name.to_owned(), module.to_owned())).collect()
}

#[test]
fn modules_do_not_import_each_other_in_circles() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../..");
    let mut wrong = Vec::new();
    let subjects = entries(&root.join("pkg")).into_iter().map(|subject| format!("pkg/{}", stem(&subject)));
    for directory in ["cmd", "hack", "test"].map(String::from).into_iter().chain(subjects) {
        for package in entries(&root.join(&directory)) {
            let name = format!("{directory}/{}", stem(&package));
            let imports = imports(&package.join("src"));
            let circular = circular(&imports);
            let allowed = ALLOWED.iter().find(|(package, ..)| *package == name).map_or(0, |(_, count, _)| *count);
            if circular.len() > allowed {
                wrong.push(format!("{name}: {} ({allowed} are allowed)", circular.join(", ")));
            }
        }
    }
    assert!(wrong.is_empty(), "modules that import each other: {wrong:#?}");
}

#[test]
fn circles_are_found_through_groups_directories_and_exports() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let write = |file: &str, text: &str| {
        let path = directory.path().join(file);
        fs::create_dir_all(path.parent().expect("a parent")).expect("created");
        fs::write(path, text).expect("written");
    };
    write("lib.rs", "mod a;\nmod b;\nmod c;\nmod d;\nmod e;\npub use c::{C, Other};\n");
    write("a.rs", "use crate::{b::{X, Y}, d};\n");
    write("b/mod.rs", "mod inner;\n");
    write("b/inner.rs", "fn f() -> crate::C {}\n");
    write("c.rs", "// crate::e\n#[cfg(test)]\nmod tests {\n    use crate::a;\n}\n");
    write("d.rs", "macro_rules! m { () => { $crate::a } }\n");
    write("e.rs", "use crate::a::Z;\n");
    let found = imports(directory.path());
    let of = |module: &str| found[module].iter().map(String::as_str).collect::<Vec<_>>().join(" ");
    assert_eq!(["a", "b", "c", "d", "e"].map(of), ["b d", "c", "", "", "a"]);
    assert_eq!(circular(&found), Vec::<&str>::new());
    write("c.rs", "use crate::a;\n");
    assert_eq!(circular(&imports(directory.path())), ["a", "b", "c"]);
}
