//! A real browser: Debian's chromium, driven by chromedriver over the WebDriver protocol.

use std::{os::unix::fs::MetadataExt as _, path::Path};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use mainstay_world::test_support::temporary_directory;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::{
    client::Client, free_ports::free_port, process::Process, skip::find_program, wait::until,
};

/// A browser with one tab. It exits when this value is dropped, because the pipe to it closes.
#[derive(Debug)]
pub struct Browser {
    driver: Client,
    session: String,
    _process: Process,
    _directory: TempDir,
}

impl Browser {
    /// Opens a headless browser.
    ///
    /// # Errors
    /// The reason to skip, if chromedriver is not installed.
    ///
    /// # Panics
    /// If the browser does not start.
    pub async fn open() -> Result<Self, String> {
        let program = find_program("CHROMEDRIVER", "chromedriver")?;
        let directory = temporary_directory();
        let (log, port) = (directory.path().join("driver.log"), free_port());
        let process = Process::start(&program, [format!("--port={port}")], &log, &log);
        let driver = Client::new(&format!("http://127.0.0.1:{port}"));
        let mut arguments = vec![
            "--headless=new",
            "--disable-dev-shm-usage",
            "--disable-background-networking",
            "--disable-component-update",
            "--disable-quic",
            "--disable-sync",
            "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
            "--remote-debugging-pipe",
            "--window-size=1200,1600",
        ];
        // Chromium does not start as root with its sandbox. A new directory belongs to this user.
        if directory.path().metadata().is_ok_and(|metadata| metadata.uid() == 0) {
            arguments.push("--no-sandbox");
        }
        let wanted = json!({"capabilities": {"alwaysMatch": {
            "browserName": "chrome",
            "goog:chromeOptions": {"args": arguments},
            "goog:loggingPrefs": {"browser": "ALL"},
        }}});
        let response = until("a browser", async || {
            let request = driver.post("/session", &wanted);
            let response = request.send().await.map_err(|error| error.to_string())?;
            if response.status == 200 { Ok(response) } else { Err(response.text()) }
        })
        .await;
        let session = response.json()["value"]["sessionId"].as_str().expect("has an id").to_owned();
        Ok(Self { driver, session, _process: process, _directory: directory })
    }

    async fn command(&self, name: &str, parameters: &Value) -> Value {
        let path = format!("/session/{}/{name}", self.session);
        let request = match parameters {
            Value::Null => self.driver.request("GET", &path),
            parameters => self.driver.post(&path, parameters),
        };
        let response = request.response().await;
        response.expect_status(200).json()["value"].take()
    }

    /// Opens a page and waits until it is loaded.
    ///
    /// # Panics
    /// If the browser refuses.
    pub async fn go(&self, url: &str) {
        self.command("url", &json!({ "url": url })).await;
    }

    /// The value of a JavaScript expression.
    ///
    /// # Panics
    /// If it throws.
    pub async fn value(&self, expression: &str) -> Value {
        let script = format!("return {expression}");
        self.command("execute/sync", &json!({ "script": script, "args": [] })).await
    }

    /// Presses Tab until the element of a CSS selector has the focus, and then Enter.
    ///
    /// # Panics
    /// If the keyboard does not reach it.
    pub async fn activate_by_keyboard(&self, selector: &str) {
        const TAB: &str = "\u{e004}";
        const ENTER: &str = "\u{e007}";
        let has_focus = format!("document.activeElement.matches({})", json!(selector));
        for _ in 0..50 {
            self.press(TAB).await;
            if self.value(&has_focus).await == true {
                return self.press(ENTER).await;
            }
        }
        panic!("the keyboard does not reach {selector}");
    }

    async fn press(&self, key: &str) {
        let strokes = ["keyDown", "keyUp"].map(|kind| json!({ "type": kind, "value": key }));
        let keyboard = json!({ "type": "key", "id": "keyboard", "actions": strokes });
        self.command("actions", &json!({ "actions": [keyboard] })).await;
    }

    /// The visible text of the first element that a CSS selector finds; empty without one.
    ///
    /// # Panics
    /// If the selector is invalid.
    pub async fn text(&self, selector: &str) -> String {
        let found = format!("document.querySelector({})?.innerText ?? ''", json!(selector));
        self.value(&found).await.as_str().unwrap_or_default().to_owned()
    }

    /// What the browser has logged since the last call: errors, and violations of the content
    /// security policy.
    ///
    /// # Panics
    /// If there is no log.
    pub async fn logged_errors(&self) -> Vec<String> {
        let log = self.command("se/log", &json!({"type": "browser"})).await;
        let entries = log.as_array().expect("a list").iter();
        entries.map(|entry| entry["message"].as_str().unwrap_or_default().to_owned()).collect()
    }

    /// Saves a screenshot of the window as PNG.
    ///
    /// # Panics
    /// If it cannot be written.
    pub async fn save_screenshot(&self, file: &Path) {
        let picture = self.command("screenshot", &Value::Null).await;
        let bytes = STANDARD.decode(picture.as_str().expect("is text")).expect("is base64");
        std::fs::write(file, bytes).expect("can be written");
    }
}
