//! Other programs, for the tests of `make test-interop`.

use std::path::Path;
use std::process::{Command, Stdio};

/// Runs another program, and returns its output.
pub fn tool(program: &str, arguments: &[&str]) -> String {
    let ran = Command::new(program).args(arguments).output();
    let ran = ran.unwrap_or_else(|e| panic!("{program}: {e}; `make test-interop` installs it"));
    assert!(ran.status.success(), "{program} {arguments:?}: {ran:?}");
    String::from_utf8(ran.stdout).expect("text").replace('\r', "\n")
}

/// Wraps a command in strace, which writes its output to a file. The tracer runs beside the
/// process, so that the caller has the traced process as its child and can kill it and wait for it.
pub fn traced(plain: &Command, trace: &Path, options: &[&str]) -> Command {
    let found = Command::new("strace").arg("-V").stdout(Stdio::null()).stderr(Stdio::null()).status();
    assert!(
        found.is_ok_and(|status| status.success()),
        "strace cannot be run, and this test looks at system calls with it: `make test-interop` installs it"
    );
    let mut command = Command::new("strace");
    command.args(["-D", "-f", "-o"]).arg(trace).args(options).arg(plain.get_program()).args(plain.get_args());
    for (name, value) in plain.get_envs() {
        match value {
            Some(value) => command.env(name, value),
            None => command.env_remove(name),
        };
    }
    command.stdin(Stdio::null());
    command
}

/// Returns the trace if it is complete. The tracer may outlive the traced process by a moment.
pub fn whole_trace(trace: &Path) -> Option<String> {
    let text = std::fs::read_to_string(trace).ok()?;
    let ends = |line: &str| line.contains("+++ exited with") || line.contains("+++ killed by");
    text.lines().last().is_some_and(ends).then_some(text)
}
