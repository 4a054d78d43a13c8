//! The line editor of the prompt: reads one command per line, with hints, completion, and a history
//! that persists across runs.
//!
//! The editor runs on its own thread, so that a signal can end the prompt while the editor waits
//! for a line.

use std::borrow::Cow;
use std::collections::VecDeque;
use std::env;
use std::fs::File;
use std::io::{self, ErrorKind};
use std::os::unix::fs::OpenOptionsExt;
use std::path::PathBuf;

use crossbeam::channel::{Receiver, Sender, unbounded};
use crossbeam::select;
use rustix::termios::{OptionalActions, Termios, tcgetattr, tcsetattr};
use rustyline::completion::{Completer, FilenameCompleter, Pair};
use rustyline::error::ReadlineError;
use rustyline::highlight::Highlighter;
use rustyline::hint::{Hint, Hinter};
use rustyline::history::FileHistory;
use rustyline::validate::Validator;
use rustyline::{
    Cmd, CompletionType, ConditionalEventHandler, Config, Context, Editor, Event, EventContext, EventHandler,
    Helper, KeyEvent, Movement, RepeatCount,
};

use super::language::{Language, PromptCommand, takes_file};
use crate::base::os::durable;
use crate::set_file::Letters;
use crate::terminal::print;
use crate::terminal::print::layout::Tone;

/// The maximum number of commands in the history.
const MAX_HISTORY: usize = 1000;

/// Reads lines. If standard input is not a terminal, it reads plain lines and shows no prompt.
pub(crate) struct LineReader {
    /// Asks the editor's thread to read one line. Each message is the prompt text to show.
    read_requests: Sender<String>,
    lines: Receiver<Result<String, ReadlineError>>,
    /// Pasted lines that wait until the current command has finished.
    pasted: VecDeque<String>,
    /// The original settings of the terminal, for restoring them after a signal: the editor changes
    /// them while it reads a line.
    terminal: Option<Termios>,
}

impl LineReader {
    /// Starts the editor's thread, which completes the words of `language`. If `persists_history`
    /// is set, the history is loaded from a file, and new lines are appended to that file.
    pub(crate) fn new(language: Option<Language>, persists_history: bool) -> io::Result<LineReader> {
        let (read_requests, prompts) = unbounded::<String>();
        let (send, lines) = unbounded();
        let terminal = tcgetattr(io::stdin()).ok();
        let edit = move || {
            let mut lines = match LineEditor::new(language, persists_history) {
                Ok(lines) => lines,
                Err(error) => {
                    let _ = send.send(Err(ReadlineError::Io(error)));
                    return;
                }
            };
            while let Ok(prompt) = prompts.recv() {
                if send.send(lines.read(&prompt)).is_err() {
                    break;
                }
            }
        };
        std::thread::Builder::new().name("prompt".into()).spawn(edit)?;
        Ok(LineReader { read_requests, lines, pasted: VecDeque::new(), terminal })
    }

    /// Reads a line. Returns `None` at the end of the input, and for Ctrl-C on an empty line.
    ///
    /// # Errors
    ///
    /// The error has the kind `Interrupted` if `interrupt` receives a message.
    pub(crate) fn read(&mut self, prompt: &str, interrupt: &Receiver<()>) -> io::Result<Option<String>> {
        loop {
            if let Some(line) = self.pasted.pop_front() {
                return Ok(Some(line));
            }
            // If the editor's thread has exited, its last message on `lines` says why.
            let _ = self.read_requests.send(prompt.to_string());
            let line = select! {
                recv(self.lines) -> line => line.unwrap_or(Err(ReadlineError::Eof)),
                recv(interrupt) -> _ => {
                    if let Some(settings) = &self.terminal {
                        let _ = tcsetattr(io::stdin(), OptionalActions::Now, settings);
                    }
                    return Err(ErrorKind::Interrupted.into());
                }
            };
            match line {
                Ok(text) if text.trim().is_empty() => return Ok(Some(String::new())),
                // Some terminals always use bracketed paste, so several lines may arrive as one
                // text.
                Ok(text) => {
                    self.pasted.extend(text.lines().filter(|line| !line.trim().is_empty()).map(String::from))
                }
                Err(ReadlineError::Eof | ReadlineError::Interrupted) => return Ok(None),
                // The size of the window changed. Ask for the line again.
                Err(ReadlineError::Signal(_)) => {}
                Err(error) => return Err(into_io(error)),
            }
        }
    }
}

/// Reads the commands of a [`Language`].
pub(crate) struct Prompt {
    language: Language,
    lines: LineReader,
    /// The accounts that the user's commands have written as letters.
    pub letters: Letters,
}

impl Prompt {
    /// See [`LineReader::new`].
    pub(crate) fn new(language: Language, persists_history: bool) -> io::Result<Prompt> {
        let lines = LineReader::new(Some(language.clone()), persists_history)?;
        Ok(Prompt { language, lines, letters: Letters::default() })
    }

    /// Reads lines until one is a valid command, and reports errors on standard error. Returns
    /// `None` for an empty line. The end of the input means [`PromptCommand::Quit`].
    ///
    /// # Errors
    ///
    /// Those of [`LineReader::read`].
    pub(crate) fn read(
        &mut self,
        prompt: &str,
        interrupt: &Receiver<()>,
    ) -> io::Result<Option<PromptCommand>> {
        while let Some(line) = self.lines.read(prompt, interrupt)? {
            match self.language.parse(&line) {
                Ok(command) => {
                    if let Some(command) = &command {
                        self.letters.extend(command.letters(&line));
                    }
                    return Ok(command);
                }
                Err(why) => print::note(why),
            }
        }
        Ok(Some(PromptCommand::Quit))
    }
}

/// The `rustyline` editor, and the file of its history.
struct LineEditor {
    editor: Editor<EditorHelper, FileHistory>,
    /// The history file, if the history is persisted.
    history: Option<PathBuf>,
}

impl LineEditor {
    fn new(language: Option<Language>, persists_history: bool) -> io::Result<LineEditor> {
        // Without bracketed paste, each pasted line runs when its end arrives, like a typed one.
        let config = Config::builder()
            .completion_type(CompletionType::List)
            .auto_add_history(true)
            .bracketed_paste(false)
            .max_history_size(MAX_HISTORY)
            .map_err(into_io)?
            .build();
        let mut editor = Editor::with_config(config).map_err(into_io)?;
        let has_colours = print::has_colours();
        editor.set_helper(Some(EditorHelper { language, files: FilenameCompleter::new(), has_colours }));
        editor.bind_sequence(KeyEvent::ctrl('C'), EventHandler::Conditional(Box::new(ClearFirst)));
        let history = history_file().filter(|_| persists_history);
        // A history file that cannot be read or written is not an error.
        let history = history.filter(|path| editor.load_history(path).is_ok());
        Ok(LineEditor { editor, history })
    }

    fn read(&mut self, prompt: &str) -> Result<String, ReadlineError> {
        let line = self.editor.readline(prompt)?;
        if let Some(path) = &self.history {
            let _ = self.editor.append_history(path);
        }
        Ok(line)
    }
}

/// Returns the path of the history file, and creates the file if it does not exist. Only its owner
/// can read it.
fn history_file() -> Option<PathBuf> {
    let absolute = |name| env::var_os(name).map(PathBuf::from).filter(|path| path.is_absolute());
    let state = absolute("XDG_STATE_HOME").or_else(|| Some(absolute("HOME")?.join(".local/state")))?;
    let dir = state.join("shardpaxosbank");
    durable::create_private_dirs(&dir).ok()?;
    let path = dir.join("history");
    let file = File::options().append(true).create(true).mode(0o600).open(&path).ok()?;
    file.metadata().ok()?.is_file().then_some(path)
}

fn into_io(error: ReadlineError) -> io::Error {
    match error {
        ReadlineError::Io(error) => error,
        other => io::Error::other(other),
    }
}

/// The handler for Ctrl-C: it clears a line that is not empty, and otherwise ends the prompt.
struct ClearFirst;

impl ConditionalEventHandler for ClearFirst {
    fn handle(&self, _: &Event, _: RepeatCount, _: bool, context: &EventContext<'_>) -> Option<Cmd> {
        (!context.line().is_empty()).then_some(Cmd::Kill(Movement::WholeBuffer))
    }
}

/// Provides the editor with hints, completion and highlighting.
struct EditorHelper {
    language: Option<Language>,
    files: FilenameCompleter,
    has_colours: bool,
}

impl Helper for EditorHelper {}
impl Validator for EditorHelper {}

/// The suggested rest of a command. The right arrow key accepts its first `accepted_len` bytes,
/// which exclude the placeholders.
struct CommandHint {
    shown: String,
    accepted_len: usize,
}

impl Hint for CommandHint {
    fn display(&self) -> &str {
        &self.shown
    }

    fn completion(&self) -> Option<&str> {
        (self.accepted_len > 0).then(|| &self.shown[..self.accepted_len])
    }
}

impl Hinter for EditorHelper {
    type Hint = CommandHint;

    fn hint(&self, line: &str, at: usize, _: &Context<'_>) -> Option<CommandHint> {
        // Without colours, a hint would look like typed text.
        if !self.has_colours || at != line.len() {
            return None;
        }
        let (shown, accepted_len) = self.language.as_ref()?.hint(line)?;
        Some(CommandHint { shown, accepted_len })
    }
}

impl Highlighter for EditorHelper {
    fn highlight_prompt<'b, 's: 'b, 'p: 'b>(&'s self, prompt: &'p str, _: bool) -> Cow<'b, str> {
        match self.has_colours {
            true => Cow::Owned(Tone::Leader.paint(prompt)),
            false => Cow::Borrowed(prompt),
        }
    }

    fn highlight_hint<'h>(&self, hint: &'h str) -> Cow<'h, str> {
        Cow::Owned(Tone::Down.paint(hint))
    }
}

impl Completer for EditorHelper {
    type Candidate = Pair;

    fn complete(
        &self,
        line: &str,
        at: usize,
        context: &Context<'_>,
    ) -> Result<(usize, Vec<Pair>), ReadlineError> {
        let typed = &line[..at];
        if takes_file(typed) {
            return self.files.complete(line, at, context);
        }
        let (start, words) =
            self.language.as_ref().map_or((at, Vec::new()), |language| language.completions(typed));
        Ok((start, words.into_iter().map(|word| Pair { display: word.clone(), replacement: word }).collect()))
    }
}
