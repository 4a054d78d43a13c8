//! Handles the signals that ask this process to end: Ctrl-C, `kill`, and a terminal that closes.

use std::mem::MaybeUninit;
use std::ptr::null;

use crossbeam::channel::{Receiver, bounded};
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};
use signal_hook::iterator::Signals;

use crate::terminal::exit::{CommandError, Exit, ResultExt};

/// Calls `react` for each SIGINT, SIGTERM and SIGHUP, on a separate thread. If SIGHUP is ignored,
/// as under `nohup`, it stays ignored.
///
/// # Errors
///
/// A thread or a pipe cannot be created.
pub(crate) fn on_termination(mut react: impl FnMut() + Send + 'static) -> Result<(), CommandError> {
    on_signal(move |_| react())
}

fn on_signal(mut react: impl FnMut(i32) + Send + 'static) -> Result<(), CommandError> {
    let hangup = (!is_ignored(SIGHUP)).then_some(SIGHUP);
    let handled = Signals::new([SIGINT, SIGTERM].into_iter().chain(hangup));
    let watched = handled.and_then(|mut signals| {
        let watch = move || {
            for signal in signals.forever() {
                react(signal);
            }
        };
        std::thread::Builder::new().name("signals".into()).spawn(watch).map(drop)
    });
    watched.or_usage("signals cannot be handled")
}

/// Returns a channel that receives a message when somebody asks this process to end.
///
/// # Errors
///
/// See [`on_termination`].
pub(crate) fn interrupt() -> Result<Receiver<()>, CommandError> {
    let (send, interrupt) = bounded(1);
    on_termination(move || _ = send.try_send(()))?;
    Ok(interrupt)
}

/// Like [`interrupt`], for a command that finishes its current piece of work. A second signal ends
/// the process if the first one has not been received yet, because that work may be blocked.
///
/// # Errors
///
/// See [`on_termination`].
pub(crate) fn interrupt_or_exit() -> Result<Receiver<()>, CommandError> {
    let (send, interrupt) = bounded(1);
    on_termination(move || {
        if send.try_send(()).is_err_and(|e| e.is_full()) {
            std::process::exit(Exit::Interrupted as i32);
        }
    })?;
    Ok(interrupt)
}

/// Like [`interrupt_or_exit`], for a service. The channel receives its exit code, which is a
/// success only if somebody has stopped it on purpose, and not after SIGHUP.
///
/// # Errors
///
/// See [`on_termination`].
pub(crate) fn service_stop() -> Result<Receiver<Exit>, CommandError> {
    let (send, stop) = bounded(1);
    on_signal(move |signal| {
        let exit = if signal == SIGHUP { Exit::Interrupted } else { Exit::Success };
        if send.try_send(exit).is_err_and(|e| e.is_full()) {
            std::process::exit(Exit::Interrupted as i32);
        }
    })?;
    Ok(stop)
}

fn is_ignored(signal: i32) -> bool {
    let mut action = MaybeUninit::<libc::sigaction>::uninit();
    // SAFETY: without a new action nothing changes, and the structure is filled when the call
    // returns 0.
    unsafe {
        libc::sigaction(signal, null(), action.as_mut_ptr()) == 0
            && action.assume_init().sa_sigaction == libc::SIG_IGN
    }
}
