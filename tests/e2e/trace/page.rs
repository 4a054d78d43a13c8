//! Traced runs, and a browser that shows their pages one after the other.

use std::io::Write;
use std::process::Stdio;

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::support::browser::Browser;
use crate::support::{bank, put, temp};

/// Defines the helpers of the scripts. `row` opens a link, and describes what the page then shows.
/// It does not set the address, because the browser ignores changes that follow each other quickly.
const HELPERS: &str = "const all = (query) => [...document.querySelectorAll(query)];
    const texts = (query) => all(query).map((node) => node.textContent);
    const row = (link) => { open(link, true); return {
      title: texts('#story h2')[0], text: $('story').textContent,
      heads: all('.names small').map((word) => word.parentNode.firstChild.textContent + word.textContent),
      elections: texts('.notes span span').flatMap((note) => note.split('leader, ballot ').slice(1)),
      explanations: all('.step').map((step) => { step.click(); return $('dock').textContent; }).join(' ') }; };";

/// A run that has ended, and has left a page.
pub struct Traced {
    dir: TempDir,
    pub said: String,
}

impl Traced {
    /// Runs the set file `sets` with `flags`, and types `commands` at its prompt.
    pub fn run(sets: &str, flags: &[&str], commands: &str) -> Traced {
        let dir = temp();
        let file = put(dir.path(), "sets.csv", sets);
        let mut command = bank(&[&["run", &file, "--interactive"], flags].concat());
        command.arg("--trace").arg(dir.path()).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = command.stderr(Stdio::piped()).spawn().expect("bank starts");
        child.stdin.take().expect("it is piped").write_all(commands.as_bytes()).expect("it reads");

        let ran = child.wait_with_output().expect("it ends");
        let said = String::from_utf8(ran.stdout).expect("text");
        // The exit code 3 reports a row that is still unknown.
        assert!(matches!(ran.status.code(), Some(0 | 3)), "{said}{}", String::from_utf8_lossy(&ran.stderr));
        Traced { dir, said }
    }

    /// The data that the page draws.
    pub fn data(&self) -> Value {
        data_of(&std::fs::read_to_string(self.dir.path().join("index.html")).expect("the page"))
    }
}

pub fn data_of(page: &str) -> Value {
    let (_, rest) = page.split_once("type=\"application/json\">").expect("the data");
    serde_json::from_str(rest.split_once("</script>").expect("its end").0).expect("JSON")
}

/// A browser with a window of 1280 × 720 pixels.
pub struct Viewer(Browser);

impl Viewer {
    pub fn start() -> Viewer {
        let mut viewer = Viewer(Browser::open("data:text/html,"));
        viewer.set_width(1280);
        viewer
    }

    pub fn set_width(&mut self, width: u32) {
        let window = json!({"width": width, "height": 720, "deviceScaleFactor": 1, "mobile": false});
        self.0.call("Emulation.setDeviceMetricsOverride", window);
        self.0.until(&format!("innerWidth === {width}"));
    }

    /// Loads the page of `run` anew, with `link` at the end of its address.
    pub fn load(&mut self, run: &Traced, link: &str) {
        for url in ["data:text/html,".into(), format!("file://{}/index.html{link}", run.dir.path().display())]
        {
            self.0.call("Page.navigate", json!({"url": url}));
            self.0.until("document.readyState === 'complete'");
        }
    }

    /// Returns the value of a JavaScript expression, which may use the [`HELPERS`].
    pub fn value(&mut self, expression: &str) -> Value {
        self.0.until(&format!("(() => {{ {HELPERS} return [{expression}]; }})()"))[0].take()
    }

    pub fn row(&mut self, link: &str) -> Value {
        self.value(&format!("row('{link}')"))
    }

    /// Presses a key, such as `PageDown` or `Shift+ArrowRight`.
    pub fn press(&mut self, key: &str) {
        const SHIFT: u32 = 8;
        let (modifiers, key) = key.strip_prefix("Shift+").map_or((0, key), |key| (SHIFT, key));
        for kind in ["keyDown", "keyUp"] {
            self.0.call("Input.dispatchKeyEvent", json!({"type": kind, "key": key, "modifiers": modifiers}));
        }
    }
}
