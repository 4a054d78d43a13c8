//! Reads the records of the planted bugs, and puts all of them into the sources behind a switch.
//! `docs/internals/testing.md` has the format.
//!
//! A function that a bug edits gets a second, edited body, which runs if that bug is switched on.
//!
//! The tests include this file. `run.sh` compiles it alone, so it uses only the standard library.

use std::ffi::c_void;
use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};

/// A text to find, and its replacement.
pub type Edit<'a> = (&'a str, &'a str);

/// The text before the first edit, and the edits.
pub fn parse(record: &str) -> Result<(&str, Vec<Edit<'_>>), String> {
    let mut parts = record.split("\n--- find\n");
    let head = parts.next().unwrap_or_default();
    let edits =
        parts.map(|edit| edit.split_once("\n--- replace\n").ok_or("a `--- find` without a `--- replace`"));
    Ok((head, edits.collect::<Result<_, _>>()?))
}

/// Code without its comments, spaces and commas, which formatting changes.
struct Bare {
    bytes: Vec<u8>,
    /// The offset of each byte in the original.
    offsets: Vec<usize>,
}

impl Bare {
    fn of(code: &str) -> Bare {
        let mut bare = Bare { bytes: Vec::new(), offsets: Vec::new() };
        let mut in_string = false;
        let mut in_comment = false;
        for (at, byte) in code.bytes().enumerate() {
            match byte {
                b'\n' => {
                    in_string = false;
                    in_comment = false;
                }
                b' ' | b',' => {}
                _ if in_comment => {}
                b'/' if !in_string && code[at..].starts_with("//") => in_comment = true,
                _ => {
                    in_string ^= byte == b'"';
                    bare.bytes.push(byte);
                    bare.offsets.push(at);
                }
            }
        }
        bare
    }

    /// The places in the original at which `part` stands.
    fn find<'a>(&'a self, part: &'a [u8]) -> impl Iterator<Item = Range<usize>> + 'a {
        let next = move |from: usize| search(&self.bytes[from..], part).map(|at| from + at);
        let starts = std::iter::successors(next(0), move |at| next(at + 1));
        starts.map(|at| self.offsets[at]..self.offsets[at + part.len() - 1] + 1)
    }
}

/// Without optimisation, `str::find` is too slow for hundreds of searches through all sources.
fn search(text: &[u8], part: &[u8]) -> Option<usize> {
    unsafe extern "C" {
        fn memmem(
            text: *const c_void,
            text_len: usize,
            part: *const c_void,
            part_len: usize,
        ) -> *const c_void;
    }
    // SAFETY: each pointer comes with the length of its slice.
    let found = unsafe { memmem(text.as_ptr().cast(), text.len(), part.as_ptr().cast(), part.len()) };
    (!found.is_null()).then(|| found.addr() - text.as_ptr().addr())
}

/// The files of the product. Tests and the simulator are none, because they must detect the bug.
#[derive(Default)]
pub struct Product(Vec<(PathBuf, String, Bare)>);

impl Product {
    pub fn read(folder: &Path) -> Product {
        let mut product = Product::default();
        for entry in fs::read_dir(folder).expect("a folder of sources") {
            let path = entry.expect("a readable folder").path();
            if path.file_stem().is_some_and(|name| name == "sim" || name == "bench" || name == "tests") {
                continue;
            }
            if path.is_dir() {
                product.0.extend(Product::read(&path).0);
            } else if path.extension().is_some_and(|extension| extension == "rs") {
                let text = fs::read_to_string(&path).expect("UTF-8");
                product.add(path, text);
            }
        }
        product
    }

    pub fn add(&mut self, path: PathBuf, text: String) {
        let bare = Bare::of(&text[..search(text.as_bytes(), b"mod tests {").unwrap_or(text.len())]);
        self.0.push((path, text, bare));
    }

    /// The code that these edits add.
    pub fn edited(&self, edits: &[(&str, &str)]) -> Result<Vec<Addition<'_>>, String> {
        let mut places = Vec::new();
        for (find, replace) in edits {
            let part = Bare::of(find).bytes;
            if part.is_empty() || part == Bare::of(replace).bytes {
                return Err(format!("an edit changes nothing:\n{find}"));
            }
            let files = self.0.iter().enumerate();
            let found: Vec<_> =
                files.flat_map(|(file, (.., bare))| bare.find(&part).map(move |at| (file, at))).collect();
            let [(file, at)] = &found[..] else {
                return Err(format!("the product has this text {} times, not once:\n{find}", found.len()));
            };
            let comma = usize::from(find.ends_with(',') && self.0[*file].1[at.end..].starts_with(','));
            places.push((*file, at.start, at.end + comma, replace.trim()));
        }
        places.sort_unstable();
        if places.windows(2).any(|pair| pair[0].0 == pair[1].0 && pair[0].2 > pair[1].1) {
            return Err("two edits overlap".into());
        }
        let mut additions = Vec::new();
        let mut in_bodies = Vec::new();
        for (file, start, end, new) in places {
            let (path, text, _) = &self.0[file];
            match function_bodies(text).find(|body| body.start <= start && end <= body.end) {
                Some(body) => in_bodies.push((file, body, start..end, new)),
                None if let Some(items) = new.strip_suffix(&text[start..end]) => {
                    additions.push(Addition { path, start, code: items.into(), is_body: false })
                }
                None => {
                    return Err(format!(
                        "this text is not inside the body of a function:\n{}",
                        &text[start..end]
                    ));
                }
            }
        }
        let functions = in_bodies.chunk_by(|one, other| one.0 == other.0 && one.1 == other.1).map(|edits| {
            let (file, original, ..) = &edits[0];
            let (path, text, _) = &self.0[*file];
            let mut body = text[original.clone()].to_string();
            for (.., at, new) in edits.iter().rev() {
                body.replace_range(at.start - original.start..at.end - original.start, new);
            }
            Addition { path, start: original.start, code: body, is_body: true }
        });
        additions.extend(functions);
        Ok(additions)
    }
}

pub struct Addition<'a> {
    pub path: &'a Path,
    /// The offset in the file.
    pub start: usize,
    pub code: String,
    /// Whether the code is the second body of a function. Otherwise it has new items, which only
    /// such bodies use.
    pub is_body: bool,
}

/// Returns the places of the outermost function bodies, without their braces. rustfmt gives the
/// lines of both braces the indentation of the `fn`.
fn function_bodies(text: &str) -> impl Iterator<Item = Range<usize>> {
    let mut lines = text
        .split_inclusive('\n')
        .scan(0, |end, line| {
            *end += line.len();
            Some((*end - line.len()..*end, line.len() - line.trim_start().len(), line.trim()))
        })
        .peekable();
    let is_header = |line: &str| line.starts_with("fn ") || line.starts_with("pub") && line.contains(" fn ");
    std::iter::from_fn(move || {
        loop {
            while lines.next_if(|(.., line)| !is_header(line)).is_some() {}
            let (_, own, _) = *lines.peek()?;
            let (opening, _, line) = lines.find(|(_, indent, line)| {
                line.ends_with(';') || *indent == own && line.ends_with(['{', '}'])
            })?;
            if line.ends_with('{') {
                let (closing, ..) = lines.find(|(_, indent, line)| *indent == own && *line == "}")?;
                return Some(opening.end..closing.start);
            }
        }
    })
}

/// Plants all bugs in `src` below the current directory.
#[cfg(not(test))]
fn main() -> Result<(), Box<dyn std::error::Error>> {
    let product = Product::read(Path::new("src"));
    let mut planted = Vec::new();
    for entry in fs::read_dir("tests/mutants")? {
        let entry = entry?;
        let Some(bug) = entry.file_name().to_string_lossy().strip_suffix(".bug").map(String::from) else {
            continue;
        };
        let record = fs::read_to_string(entry.path())?;
        let additions = product.edited(&parse(&record)?.1).map_err(|why| format!("{bug}: {why}"))?;
        for Addition { path, start, code, is_body } in additions {
            if !is_body {
                planted.push((path, start, code));
                continue;
            }
            let switch = format!(
                "static ON: std::sync::LazyLock<bool> = std::sync::LazyLock::new(|| crate::switch::is_on({bug:?}));"
            );
            planted.push((path, start, format!("{{ {switch}\nif *ON {{ return {{\n{code}}}; }} }}\n")));
        }
    }
    planted.sort();
    for (path, start, code) in planted.into_iter().rev() {
        let mut text = fs::read_to_string(path)?;
        text.insert_str(start, &code);
        fs::write(path, text)?;
    }
    // Each copy of a body would inline all copies of the bodies that it calls, and overflow the
    // stack.
    for (path, ..) in &product.0 {
        fs::write(path, fs::read_to_string(path)?.replace("#[inline(always)]", "#[inline]"))?;
    }
    fs::copy("tests/mutants/switch.rs", "src/switch.rs")?;
    fs::write(
        "src/lib.rs",
        format!("#![allow(warnings)]\n{}mod switch;\n", fs::read_to_string("src/lib.rs")?),
    )?;
    Ok(())
}
