//! Reads the record of a planted bug, and applies it to the sources. `docs/internals/testing.md`
//! has the format.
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

    /// The files that these edits change, with their new texts.
    pub fn edited(&self, edits: &[(&str, &str)]) -> Result<Vec<(&Path, String)>, String> {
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
        let files = places.chunk_by(|one, other| one.0 == other.0).map(|places| {
            let (path, text, _) = &self.0[places[0].0];
            let mut text = text.clone();
            for (_, start, end, new) in places.iter().rev() {
                text.replace_range(start..end, new);
            }
            (path.as_path(), text)
        });
        Ok(files.collect())
    }
}

/// Plants the bug on standard input in `src`, and prints the paths of the changed files.
#[cfg(not(test))]
fn main() -> Result<(), Box<dyn std::error::Error>> {
    let record = std::io::read_to_string(std::io::stdin())?;
    for (path, text) in Product::read(Path::new("src")).edited(&parse(&record)?.1)? {
        fs::write(path, text)?;
        println!("{}", path.display());
    }
    Ok(())
}
