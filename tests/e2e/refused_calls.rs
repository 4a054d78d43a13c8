//! The bank on a kernel that refuses every optional system call, as WSL1 and sandboxes refuse some.

use std::os::unix::process::CommandExt;

use libc::{BPF_ABS, BPF_JEQ, BPF_JMP, BPF_LD, BPF_RET, c_int, c_long, sock_filter};

use crate::support::local::Stops;
use crate::support::ports::base_port;
use crate::support::{Running, bank, data, temp};

/// The optional calls, each with the values of its arguments from the second one on. The tests of
/// the feature `portable` cover a missing `O_DIRECT` and a missing boot clock.
const OPTIONAL: &[(c_long, &[c_int])] = &[
    (libc::SYS_fadvise64, &[]),
    (libc::SYS_fallocate, &[]),
    (libc::SYS_getsockopt, &[libc::IPPROTO_TCP]),
    (libc::SYS_madvise, &[]),
    (libc::SYS_pidfd_open, &[]),
    (libc::SYS_prctl, &[]),
    (libc::SYS_sched_setaffinity, &[]),
    (libc::SYS_setsockopt, &[libc::IPPROTO_TCP]),
    (libc::SYS_setsockopt, &[libc::SOL_SOCKET, libc::SO_KEEPALIVE]),
    (libc::SYS_setsockopt, &[libc::SOL_SOCKET, libc::SO_LINGER]),
    (libc::SYS_statfs, &[]),
    (libc::SYS_sync_file_range, &[]),
    (libc::SYS_syncfs, &[]),
    (libc::SYS_timerfd_create, &[]),
];

/// A program for seccomp(2) that answers the optional calls with `ENOSYS`.
fn filter() -> Vec<sock_filter> {
    let step = |code: u32, k: u32, skip: usize| sock_filter { code: code as u16, jt: 0, jf: skip as u8, k };
    let mut program = Vec::new();
    for (call, arguments) in OPTIONAL {
        // The offsets are those of `seccomp_data`.
        let mut conditions = vec![(0, *call as c_int)];
        conditions.extend((24..).step_by(8).zip(arguments.iter().copied()));
        while let Some((offset, value)) = conditions.pop() {
            program.push(step(BPF_LD | BPF_ABS, offset, 0));
            program.push(step(BPF_JMP | BPF_JEQ, value as u32, 2 * conditions.len() + 1));
        }
        program.push(step(BPF_RET, libc::SECCOMP_RET_ERRNO | libc::ENOSYS as u32, 0));
    }
    program.push(step(BPF_RET, libc::SECCOMP_RET_ALLOW, 0));
    program
}

/// Returns the output of a command that succeeds under the filter, which its servers inherit.
fn output(arguments: &[&str]) -> String {
    let mut steps = filter();
    let mut command = bank(arguments);
    // SAFETY: these are plain system calls between fork and exec, and the kernel copies the
    // program.
    unsafe {
        command.pre_exec(move || {
            let program = libc::sock_fprog { len: steps.len() as u16, filter: steps.as_mut_ptr() };
            libc::prctl(libc::PR_SET_NO_NEW_PRIVS, 1_usize, 0_usize, 0_usize, 0_usize);
            match libc::prctl(libc::PR_SET_SECCOMP, libc::SECCOMP_MODE_FILTER as usize, &raw const program) {
                0 => Ok(()),
                _ => Err(std::io::Error::last_os_error()),
            }
        });
    }
    Running::start(command).finish().with_code(0).out
}

#[test]
fn a_set_file_and_a_benchmark_run() {
    let out = output(&["run", &data("first.csv").display().to_string()]);
    assert!(out.contains("set 1: 2 committed, 1 aborted") && out.contains("balance 25"), "{out}");
    output(&["bench", "--transfers", "100", "--warm-up", "0", "--batch", "10", "--rate", "1000"]);
}

#[test]
fn processes_start_serve_and_stop() {
    let dir = temp();
    let place = dir.path().join("Zoë's bank").display().to_string();
    output(&["init", &place, "--clusters", "1", "--base-port", &base_port(3).to_string()]);
    let _stops = Stops(format!("{place}/cluster.toml"));
    output(&["up", &place]);
    output(&["client", "--config", &place, "transfer", "1", "2", "3"]);
    assert!(output(&["down", &place]).contains("3 servers have stopped"));
    output(&["up", &place]);
    assert_eq!(output(&["client", "--config", &place, "balance", "2"]).trim(), "13");
}
