//! The static files of the console's page: its own, in `page`, and those that it shares with the
//! laboratory, in the repository's directory `web`. Both directories are served at the same URL.

macro_rules! files {
    ($($directory:literal: [$($name:literal)*])*) => {
        &[$($(($name, include_str!(concat!($directory, $name))),)*)*]
    };
}

const FILES: &[(&str, &str)] = files!(
    "../../../web/": ["base.css" "dom.js" "ring.js" "theme.js"]
    "../page/": [
        "console/index.html" "console/console.css" "console/api.js" "console/bytes.js"
        "console/changes.js" "console/claims.js" "console/cluster.js" "console/dialog.js"
        "console/diff.js" "console/history.js" "console/keys.js" "console/links.js"
        "console/live.js" "console/main.js" "console/members.js" "console/metrics.js"
        "console/overview.js" "console/rights.js" "console/rows.js" "console/tree.js"
        "console/value.js" "console/znodes.js" "console/bars.js" "console/space.js"
        "console/top.js" "console/holders.js"
    ]
);

/// Returns the content type and the content of the file `name`. The empty name selects
/// `index.html`.
pub(crate) fn find(name: &str) -> Option<(&'static str, &'static str)> {
    let name = if name.is_empty() { "console/index.html" } else { name };
    let (_, content) = FILES.iter().find(|(known, _)| *known == name)?;
    let content_type = match name.rsplit('.').next() {
        Some("html") => "text/html; charset=utf-8",
        Some("css") => "text/css; charset=utf-8",
        _ => "text/javascript; charset=utf-8",
    };
    Some((content_type, content))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_module_that_is_imported_is_served() {
        for (name, content) in FILES {
            for import in
                content.split(" from '").skip(1).filter_map(|rest| rest.split('\'').next())
            {
                let directory = if name.starts_with("console/") { "console/" } else { "" };
                let beside = import.strip_prefix("./").map(|file| format!("{directory}{file}"));
                let file = beside.or_else(|| import.strip_prefix("../").map(str::to_owned));
                assert!(file.is_none_or(|file| find(&file).is_some()), "{name} imports {import}");
            }
        }
    }

    #[test]
    fn every_stylesheet_is_served() {
        let (_, page) = find("").expect("the page");
        let links = page.split("rel=\"stylesheet\" href=\"").skip(1);
        for name in links.filter_map(|rest| rest.split('"').next()) {
            assert!(find(name).is_some(), "{name}");
        }
    }
}
