//! Renders a page in Chromium, if it is installed, and inspects the DOM after the script has run.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::sync::LazyLock;

/// Runs first, and counts script errors.
const BEFORE: &str = "<script>let failed=0;addEventListener('error',()=>failed++)</script>";

/// Runs last, and reports network requests, errors, horizontal overflow and overlapping labels.
const AFTER: &str = r"<script>
const shown = [...document.querySelectorAll('svg')].filter((svg) => svg.getClientRects().length);
let touching = '';
for (const svg of shown) {
  const texts = [...svg.querySelectorAll('text')].map((it) => [it, it.getBoundingClientRect()]);
  texts.forEach(([one, a], at) => texts.slice(at + 1).forEach(([other, b]) => {
    const across = Math.min(a.right, b.right) - Math.max(a.left, b.left);
    const down = Math.min(a.bottom, b.bottom) - Math.max(a.top, b.top);
    if (across > 1 && down > 4) touching += [one, other].map((it) => it.textContent.trim()) + ';';
  }));
}
const found = document.createElement('p');
found.id = 'found';
found.textContent = `asked ${performance.getEntriesByType('resource').length}, failed ${failed}, `
  + `wider ${document.documentElement.scrollWidth > innerWidth}, charts ${shown.length > 0}, `
  + `tips ${document.querySelectorAll('#tip').length}, touching [${touching}]`;
document.body.append(found);
</script>";

/// The browser, from the path.
fn chromium() -> Option<PathBuf> {
    const NAMES: [&str; 4] = ["chromium", "chromium-browser", "google-chrome", "chrome"];
    let path = std::env::var_os("PATH")?;
    let dirs: Vec<PathBuf> = std::env::split_paths(&path).collect();
    NAMES.iter().flat_map(|name| dirs.iter().map(move |dir| dir.join(name))).find(|it| it.is_file())
}

/// As root, Chromium runs only without its sandbox.
fn is_root() -> bool {
    #[cfg(unix)]
    return Command::new("id").arg("-u").output().unwrap().stdout == b"0\n";
    #[cfg(not(unix))]
    false
}

/// Has the browser print the DOM of `html` in a window of `size`.
fn render(chromium: &Path, html: &str, size: &str) -> std::io::Result<Output> {
    let dir = tempfile::tempdir().unwrap();
    let page = dir.path().join("page.html");
    fs::write(&page, html).unwrap();
    let mut command = Command::new(chromium);
    command.args(["--headless", "--disable-gpu", "--disable-quic", "--no-first-run"]);
    command.args(["--disable-background-networking", "--disable-component-update"]);
    command.args(["--disable-sync", "--dump-dom", &format!("--window-size={size}")]);
    command.arg(format!("--user-data-dir={}", dir.path().join("profile").display()));
    // Chromium creates a socket there, whose path must be short.
    command.env_remove("TMPDIR");
    if is_root() {
        command.arg("--no-sandbox");
    }
    command.arg(format!("file://{}", page.display())).output()
}

/// The browser, or why there is none. An installed one cannot start where its sandbox is denied.
static BROWSER: LazyLock<Result<PathBuf, String>> = LazyLock::new(|| {
    const TRIVIAL: &str = "<p>shown</p>";
    let chromium = chromium().ok_or("no Chromium on the PATH")?;
    let said = match render(&chromium, TRIVIAL, "500,900") {
        Ok(shown) if String::from_utf8_lossy(&shown.stdout).contains(TRIVIAL) => {
            return Ok(chromium);
        }
        Ok(failed) => String::from_utf8_lossy(&failed.stderr).into_owned(),
        Err(error) => error.to_string(),
    };
    Err(format!("Chromium shows no page: {}", said.lines().next().unwrap_or("no message")))
});

/// Asserts that the page works in a wide and in a narrow window.
#[track_caller]
pub(crate) fn assert_shown(test: &str, page: &str) {
    let chromium = match &*BROWSER {
        Ok(chromium) => chromium,
        Err(why) => return support::skipped!("{test} in a browser: {why}"),
    };
    let html = page.replacen("<head>", &format!("<head>{BEFORE}"), 1);
    let html = html.replacen("</body>", &format!("{AFTER}</body>"), 1);
    for size in ["1400,900", "500,900"] {
        let output = render(chromium, &html, size).unwrap();
        let dom = String::from_utf8_lossy(&output.stdout);
        let found =
            dom.split_once("<p id=\"found\">").and_then(|(_, rest)| rest.split_once("</p>"));
        let found = found.map(|it| it.0);
        let expected = "asked 0, failed 0, wider false, charts true, tips 1, touching []";
        assert_eq!(found, Some(expected), "{size}: {}", String::from_utf8_lossy(&output.stderr));
    }
}
