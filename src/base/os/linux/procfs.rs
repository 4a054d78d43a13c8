//! Reads what `/proc` says about processes and the machine.
//!
//! The `procfs` crate is not used because of a measurement: it takes 4 seconds of CPU time to
//! compile, and would add 2 to 3 % to the first `make run` for these few fields.

use std::ffi::{OsStr, OsString};
use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use crate::base::os::Memory;

fn read(name: &str) -> String {
    fs::read_to_string(Path::new("/proc").join(name)).unwrap_or_default()
}

/// The entries of a directory whose names are numbers.
fn numbers_in(name: &str) -> impl Iterator<Item = u32> + use<> {
    let entries = fs::read_dir(Path::new("/proc").join(name)).into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok())
}

/// The value of a line such as `name : value`.
fn field<'a>(text: &'a str, name: &str) -> Option<&'a str> {
    let mut fields = text.lines().filter_map(|line| line.split_once(':'));
    fields.find(|(key, _)| key.trim() == name).map(|(_, value)| value.trim())
}

fn bytes(text: &str, name: &str) -> Option<u64> {
    Some(field(text, name)?.strip_suffix(" kB")?.parse::<u64>().ok()? << 10)
}

// ---- the machine ----

pub(crate) fn cpu_model() -> Option<String> {
    field(&read("cpuinfo"), "model name").map(String::from)
}

/// The memory of the machine, or the limit of this process's container if that is lower.
pub(crate) fn total_memory() -> Option<u64> {
    within_container("MemTotal")
}

pub(crate) fn available_memory() -> Option<u64> {
    within_container("MemAvailable")
}

fn within_container(name: &str) -> Option<u64> {
    let limit = cgroup_limit(&read("self/cgroup"), Path::new("/sys/fs/cgroup"));
    bytes(&read("meminfo"), name).into_iter().chain(limit).min()
}

/// Returns the lowest limit on the memory of the control groups that `groups` lists, and of their
/// ancestors. The groups are mounted at `root`, and a container may see only its own there.
fn cgroup_limit(groups: &str, root: &Path) -> Option<u64> {
    let mut files = Vec::new();
    for line in groups.lines() {
        let (mount, path, names): (_, _, &[&str]) = match line.splitn(3, ':').collect::<Vec<_>>()[..] {
            [_, "", path] => ("", path, &["memory.max", "memory.high"]),
            [_, "memory", path] => ("memory", path, &["memory.limit_in_bytes"]),
            _ => continue,
        };
        for group in Path::new(path).trim_prefix("/").ancestors() {
            files.extend(names.iter().map(|name| root.join(mount).join(group).join(name)));
        }
    }
    files.iter().filter_map(|file| fs::read_to_string(file).ok()?.trim().parse().ok()).min()
}

// ---- processes ----

pub(crate) fn memory_of(pid: u32) -> Option<Memory> {
    let status = read(&format!("{pid}/status"));
    let size = |name| bytes(&status, name);
    Some(Memory { mapped: size("VmSize")?, resident: size("VmRSS")?, peak: size("VmHWM")? })
}

/// The number of this process's open file descriptors.
pub(crate) fn open_descriptors() -> Option<u64> {
    // Reading the directory opens one itself.
    (numbers_in("self/fd").count() as u64).checked_sub(1)
}

/// The name and the CPU time in nanoseconds of each living thread of a process.
pub(crate) fn threads_of(pid: u32) -> Vec<(String, u64)> {
    let describe = |thread| {
        let name = read(&format!("{pid}/task/{thread}/comm"));
        Some((name.trim_end().to_string(), cpu_ns(&format!("{pid}/task/{thread}"))?))
    };
    numbers_in(&format!("{pid}/task")).filter_map(describe).collect()
}

/// The CPU time of the calling thread in nanoseconds.
pub(crate) fn thread_cpu_ns() -> Option<u64> {
    cpu_ns("thread-self")
}

fn cpu_ns(task: &str) -> Option<u64> {
    read(&format!("{task}/schedstat")).split_whitespace().next()?.parse().ok()
}

/// The id and the command line of each process.
pub(crate) fn command_lines() -> Vec<(u32, Vec<OsString>)> {
    let describe = |pid| {
        let line = fs::read(format!("/proc/{pid}/cmdline")).ok()?;
        Some((pid, line.split(|byte| *byte == 0).map(|word| OsStr::from_bytes(word).into()).collect()))
    };
    numbers_in("").filter_map(describe).collect()
}

/// Returns a path to the file that another process calls `path`.
pub(crate) fn path_in_process(pid: u32, path: &Path) -> Option<PathBuf> {
    let from = if path.is_absolute() { "root" } else { "cwd" };
    Some(Path::new(&format!("/proc/{pid}/{from}")).join(path.trim_prefix("/")))
}

#[cfg(test)]
mod tests {
    use std::hint::black_box;

    use super::*;

    #[test]
    fn the_lowest_limit_of_a_group_and_its_ancestors_applies() {
        let root = tempfile::tempdir().expect("a directory");
        for (file, limit) in [
            ("pods/memory.max", "4096\n"),
            ("pods/bank/memory.max", "max\n"),
            ("pods/small/memory.max", "2048\n"),
            ("pods/throttled/memory.high", "1024\n"),
            ("memory/memory.limit_in_bytes", "512\n"),
        ] {
            let path = root.path().join(file);
            fs::create_dir_all(path.parent().expect("it has one")).expect("space");
            fs::write(path, limit).expect("space");
        }

        for (groups, limit) in [
            ("0::/pods/bank\n", Some(4096)),
            ("0::/pods/small\n", Some(2048)),
            ("0::/pods/throttled\n", Some(1024)),
            ("0::/\n", None),
            ("5:cpu,cpuacct:/pods/small\n4:memory:/docker/not-mounted\n0::/\n", Some(512)),
        ] {
            assert_eq!(cgroup_limit(groups, root.path()), limit, "{groups}");
        }
    }

    #[test]
    fn memory_is_counted_in_bytes() {
        assert_eq!(bytes("MemFree:    7 kB\nMemAvailable:    2048 kB\n", "MemAvailable"), Some(2 << 20));
        let filled = black_box(vec![1_u8; 16 << 20]);
        let Memory { mapped, resident, peak } = memory_of(std::process::id()).expect("this process");
        assert!(mapped >= resident && peak >= resident && resident > filled.len() as u64);
    }
}
