//! The files of the console: the page of a living cluster, which `tenure console` serves.
//!
//! It is here because it is drawn by the same modules as the laboratory. Nothing in it is simulated.

use crate::page::{PageFile, files, page_file};

const INDEX: PageFile = PageFile {
    name: "",
    content_type: "text/html; charset=utf-8",
    content: include_str!("../page/console/index.html"),
};
const STYLE: [PageFile; 1] = files!("text/css; charset=utf-8": "console/console.css");
const MODULES: [PageFile; 18] = files!(
    "text/javascript; charset=utf-8":
    "console/api.js" "console/bytes.js" "console/changes.js" "console/claims.js" "console/cluster.js" "console/dialog.js"
    "console/diff.js" "console/history.js" "console/keys.js" "console/live.js" "console/main.js" "console/members.js"
    "console/metrics.js" "console/overview.js" "console/rights.js" "console/rows.js" "console/tree.js" "console/value.js"
);

/// The console's file with this name; the page itself has none. Modules outside `console/` are the laboratory's.
pub fn console_file(name: &str) -> Option<PageFile> {
    let own = [INDEX].into_iter().chain(STYLE).chain(MODULES);
    own.into_iter().find(|file| file.name == name).or_else(|| page_file(name))
}
