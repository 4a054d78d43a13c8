//! A headless browser, which tests and `make pictures` control through its debugging pipe. The pipe
//! carries JSON messages that end with a zero byte.

use std::io::{BufRead, BufReader, Write};
use std::process::{Child, ChildStdin, Command, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;

use serde_json::{Value, json};
use tempfile::TempDir;

/// The limit for anything that must happen. Only a hang reaches it, even on slow machines.
const LIMIT: Duration = Duration::from_secs(180);

/// One page in a browser of its own. Dropping it ends the browser.
pub struct Browser {
    child: Child,
    orders: ChildStdin,
    messages: Receiver<Value>,
    session: Value,
    last_id: u64,
    /// The loaders of the documents that are loaded.
    loaded: Vec<Value>,
    _profile: TempDir,
}

impl Browser {
    /// Opens a page, and waits until it is loaded.
    pub fn open(url: &str) -> Browser {
        let profile = TempDir::new().expect("a temporary directory");
        // The browser reads from descriptor 3 and writes to descriptor 4.
        let mut command = Command::new("sh");
        command.args(["-c", "exec chromium \"$@\" 3<&0 4>&1 >&2", "sh"]);
        command.args(["--headless", "--no-sandbox", "--disable-gpu", "--remote-debugging-pipe"]);
        // Text without coloured edges makes smaller pictures.
        command.arg("--disable-lcd-text");
        // It does not know the authority of a bank.
        command.arg("--ignore-certificate-errors");
        command.arg(format!("--user-data-dir={}", profile.path().display()));
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null());
        let mut child = command.spawn().expect("a shell");
        let orders = child.stdin.take().expect("a pipe");
        let out = child.stdout.take().expect("a pipe");
        let (send, messages) = channel();
        std::thread::spawn(move || {
            for message in BufReader::new(out).split(0).map_while(Result::ok) {
                let message = serde_json::from_slice(&message).expect("JSON");
                if send.send(message).is_err() {
                    return;
                }
            }
        });
        let mut browser = Browser {
            child,
            orders,
            messages,
            session: Value::Null,
            last_id: 0,
            loaded: Vec::new(),
            _profile: profile,
        };
        let target = browser.call("Target.createTarget", json!({"url": "about:blank"}))["targetId"].clone();
        let attach = json!({"targetId": target, "flatten": true});
        browser.session = browser.call("Target.attachToTarget", attach)["sessionId"].clone();
        browser.call("Page.enable", json!({}));
        browser.call("Page.setLifecycleEventsEnabled", json!({"enabled": true}));
        // The blank page may finish loading only now, and must not pass for this one.
        let loader = browser.call("Page.navigate", json!({"url": url}))["loaderId"].take();
        while !browser.loaded.contains(&loader) {
            browser.message();
        }
        browser
    }

    fn message(&mut self) -> Value {
        let message = self.messages.recv_timeout(LIMIT);
        let message =
            message.unwrap_or_else(|e| panic!("the browser says nothing: {e}; is chromium installed?"));
        if message["method"] == "Page.lifecycleEvent" && message["params"]["name"] == "load" {
            self.loaded.push(message["params"]["loaderId"].clone());
        }
        message
    }

    /// Calls a method of the DevTools protocol, and returns its result.
    pub fn call(&mut self, method: &str, params: Value) -> Value {
        self.last_id += 1;
        let mut call = json!({"id": self.last_id, "method": method, "params": params});
        if !self.session.is_null() {
            call["sessionId"] = self.session.clone();
        }
        self.orders.write_all(format!("{call}\0").as_bytes()).expect("a browser");
        loop {
            let mut message = self.message();
            if message["id"] == self.last_id {
                assert!(message["error"].is_null(), "{call}: {message}");
                return message["result"].take();
            }
        }
    }

    /// Waits until a JavaScript expression is neither false nor empty, and returns its value.
    pub fn until(&mut self, expression: &str) -> Value {
        let script = format!(
            "new Promise((done, fail) => {{ const look = () => {{ try {{ const seen = {expression}; \
             if (seen) done(seen); else setTimeout(look, 20); }} catch (e) {{ fail(e); }} }}; look(); }})"
        );
        let params = json!({"expression": script, "awaitPromise": true, "returnByValue": true});
        let mut seen = self.call("Runtime.evaluate", params);
        assert!(seen["exceptionDetails"].is_null(), "{expression}: {seen}");
        seen["result"]["value"].take()
    }
}

impl Drop for Browser {
    fn drop(&mut self) {
        // This fails only if the browser has already ended.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
