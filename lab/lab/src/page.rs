//! The laboratory's web page: its static files, the JSON that it fetches, and exports that work
//! without a server.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use serde::{Deserialize, Serialize};
use tenure_lab_models::raft::Switch;
use tenure_raft_tester::Run;

use crate::beside;
use crate::decide::decide;
use crate::engine::{Engine, group_of};
use crate::order::{RunSpec, RunSpecError, Source};
use crate::play::play;
use crate::recording::Recording;
use crate::scene::Scene;
use crate::scenes::{chapters, counterexample, scenes};
use crate::script::Step;
use crate::settings::{Setting, settings_of};
use crate::tester::{self, Report};

/// A static file of the page, embedded in the binary.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PageFile {
    /// The path relative to the page's URL; empty for the HTML page itself.
    pub name: &'static str,
    /// The value of the `Content-Type` header.
    pub content_type: &'static str,
    /// The text of the file.
    pub content: &'static str,
}

macro_rules! files {
    ($content_type:literal, $($directory:literal: [$($name:literal)*])*) => {
        [$($(PageFile {
            name: $name,
            content_type: $content_type,
            content: include_str!(concat!($directory, $name)),
        },)*)*]
    };
}

const INDEX: &str = include_str!("../page/index.html");
/// The script tag in `index.html`. When the page is exported as a single file, this tag and the
/// links to the stylesheets are replaced with inline content.
const MAIN_SCRIPT: &str = "<script type=\"module\" src=\"main.js\"></script>";
/// The page's stylesheets: the one that it shares with the console, and its own.
const STYLES: [PageFile; 2] =
    files!("text/css; charset=utf-8", "../../../web/": ["base.css"] "../page/": ["lab.css"]);
/// The page's JavaScript modules: those that it shares with the console, and its own.
const MODULES: [PageFile; 33] = files!(
    "text/javascript; charset=utf-8",
    "../../../web/": ["dom.js" "ring.js" "theme.js"]
    "../page/": [
        "address.js" "changes.js" "engine.js" "etcdctl.js" "futures.js" "guide.js" "lanes.js"
        "list.js" "logs.js" "main.js" "now.js" "panel.js" "player.js" "prompt.js" "output.js"
        "report.js" "settings.js" "source.js" "strip.js" "text.js" "switches.js" "timeline.js"
        "tours.js" "twin.js" "verdict.js" "marks.js" "requests.js" "glyphs.js" "recording.js"
        "traffic.js"
    ]
);

/// Returns the static file with this name, if there is one. The empty name is the HTML page.
pub fn page_file(name: &str) -> Option<PageFile> {
    match name {
        "" => Some(PageFile { name: "", content_type: "text/html; charset=utf-8", content: INDEX }),
        _ => STYLES.into_iter().chain(MODULES).find(|file| file.name == name),
    }
}

/// The summary of one scene (a scripted demonstration) in the web page's list of all scenes.
#[derive(Serialize)]
struct Listed {
    name: &'static str,
    /// The title and the subtitle of the group (chapter) under which the web page lists this
    /// scenario.
    chapter: [&'static str; 2],
    title: &'static str,
    claim: &'static str,
    source: &'static str,
    numbers: &'static [&'static str],
    /// The texts that the search covers besides the above: the captions, the facts, and the scene's
    /// own switches.
    texts: Vec<&'static str>,
    /// The heading of the scene's switch, if the scene is the counterexample of one.
    group: Option<&'static str>,
    /// The periods of leadership in the scene's run: machine, term, start and end time.
    reigns: Vec<(usize, u64, u64, u64)>,
    machines: usize,
    length_us: u64,
}

/// Returns the list of all scenes as JSON. Plays every scene, because the list shows a thumbnail of
/// each run.
pub fn catalogue() -> String {
    let scenes =
        chapters().flat_map(|chapter| chapter.scenes.iter().map(move |scene| (chapter, scene)));
    let listed = scenes.map(|(chapter, scene)| {
        let order = RunSpec::parse([("scene", scene.name)]).expect("a test parses all scenes");
        let run = play(&order);
        let switch = Switch::BASIC.iter().find(|it| counterexample(**it).name == scene.name);
        let mut texts: Vec<_> = scene.captions.iter().map(|(_, text)| *text).collect();
        texts.extend(run.facts.iter().map(|fact| fact.text));
        // Each switch of the paper's Raft is found as a scene of its own.
        if scene.settings.engine != Engine::Paper {
            texts.extend(scene.settings.engine.mistakes().into_iter().map(|(_, label)| label));
        }
        Listed {
            texts,
            group: switch.copied().map(group_of),
            name: scene.name,
            chapter: [chapter.title, chapter.about],
            title: scene.title,
            claim: scene.claim,
            source: scene.source,
            numbers: scene.numbers,
            reigns: run.reigns(),
            machines: run.machines,
            length_us: run.length_us,
        }
    });
    serde_json::to_string(&listed.collect::<Vec<_>>()).expect("text and numbers are JSON")
}

/// Plays `order`, and returns a self-contained HTML page that shows the run without a server.
pub fn page_with(order: &RunSpec) -> String {
    embedded(&shown(order))
}

/// Returns a self-contained HTML page for a run of the Raft tester, with the program's own output
/// and the command that replays the run. Of a very large run, the page has only the end.
pub fn report(title: &str, replay_command: &str, run: &Run) -> String {
    let shown = Shown {
        title: title.to_owned(),
        engine: "program",
        term_name: Engine::Paper.term_name(),
        report: Some(Report::new(replay_command, run)),
        run: tester::recording(&run.trace, run.plan.nodes),
        ..Shown::default()
    };
    embedded(&serde_json::to_string(&shown).expect("text and numbers are JSON"))
}

/// Returns the page with the JSON of one run in it.
fn embedded(json: &str) -> String {
    // Inside a script element, `<` could begin the closing tag.
    let run = json.replace('<', "\\u003c");
    one_file(&format!("<script type=\"application/json\" id=\"recorded\">{run}</script>"))
}

/// Returns the names and contents of the files of a static site with the page and all scenes.
///
/// With an `engine` (the WebAssembly build of `lab/lab/wasm`), the page plays the runs itself, so
/// the user can intervene. Without one, the site contains a recording of each scene.
pub fn exported(engine: Option<&[u8]>) -> Vec<(String, String)> {
    let data = |name: &str, json: &str| {
        (
            format!("data/{name}.js"),
            format!("(globalThis.tenureLab ??= {{}})[\"{name}\"] = {json};\n"),
        )
    };
    let scene = |scene: &Scene| {
        let order = RunSpec::parse([("scene", scene.name)]).expect("a test parses all scenes");
        data(scene.name, &shown(&order))
    };
    let (kind, runs) = match engine {
        Some(engine) => {
            ("engine", vec![data("engine", &format!("\"{}\"", BASE64_STANDARD.encode(engine)))])
        }
        None => ("recordings", scenes().map(scene).collect()),
    };
    let page = (
        "index.html".to_owned(),
        one_file(&format!("<meta name=\"exported\" content=\"{kind}\">")),
    );
    [page, data("scenes", &catalogue())].into_iter().chain(runs).collect()
}

/// Returns the HTML page with its stylesheets and modules inlined, and with the markup `more`
/// inserted before the main script.
///
/// Browsers do not load module files for a page that was opened from disk, so the modules become
/// data URLs. Those cannot use relative imports, so an import map gives each module a name.
fn one_file(more: &str) -> String {
    let in_one_file = |source: &str| source.replace(" from './", " from 'lab/");
    let modules: BTreeMap<String, String> = MODULES
        .iter()
        .map(|file| {
            let content = BASE64_STANDARD.encode(in_one_file(file.content));
            (format!("lab/{}", file.name), format!("data:text/javascript;base64,{content}"))
        })
        .collect();
    let imports = serde_json::json!({ "imports": modules });
    let scripts = format!(
        "<script type=\"importmap\">{imports}</script>\n{more}\n\
         <script type=\"module\">import 'lab/main.js'</script>"
    );
    let mut page = INDEX.to_owned();
    for PageFile { name, content, .. } in STYLES {
        let link = format!("<link rel=\"stylesheet\" href=\"{name}\">");
        page = page.replace(&link, &format!("<style>{content}</style>"));
    }
    page.replace(MAIN_SCRIPT, &scripts)
}

/// The JSON document that the page receives for a run: the scene's texts, the settings, the
/// interventions and the recording.
#[derive(Default, Serialize)]
struct Shown<'a> {
    /// The implementation that ran: `server`, `paper`, `model` or `program`.
    engine: &'a str,
    title: String,
    claim: &'a str,
    source: &'a str,
    numbers: &'a [&'a str],
    captions: &'a [(u64, &'a str)],
    settings: Vec<ShownSetting>,
    /// The name and title of each other scene that has the same faults and requests, and so can be
    /// shown side by side with this one.
    beside: Vec<(&'a str, &'a str)>,
    /// The word that is displayed before a term number, such as `term` or `view`.
    term_name: &'a str,
    /// The verbs that the engine supports; `None` for all.
    verbs: Option<&'a [&'a str]>,
    switches: Vec<ShownSwitch>,
    script: &'a [Step],
    added: &'a [Step],
    report: Option<Report>,
    run: Recording,
}

/// The description of a setting that is a switch of the paper's Raft.
#[derive(Serialize)]
struct ShownSwitch {
    name: &'static str,
    group: &'static str,
    reason: &'static str,
    /// The name of the scene with the switch's counterexample.
    scene: &'static str,
    /// The claim of that scene, which names the violated property.
    claim: &'static str,
}

impl ShownSwitch {
    fn new(switch: Switch) -> ShownSwitch {
        let Scene { name: scene, claim, .. } = *counterexample(switch);
        ShownSwitch {
            name: switch.name(),
            group: group_of(switch),
            reason: switch.reason(),
            scene,
            claim,
        }
    }
}

#[derive(Serialize)]
struct ShownSetting {
    name: &'static str,
    about: &'static str,
    least: u64,
    most: u64,
    usual: u64,
    value: u64,
}

impl ShownSetting {
    fn new(setting: &Setting, scene: &Scene, order: &RunSpec) -> ShownSetting {
        let Setting { name, about, min: least, max: most, .. } = *setting;
        ShownSetting {
            name,
            about,
            least,
            most,
            usual: setting.get(scene.settings),
            value: setting.get(order.settings),
        }
    }
}

/// The kind of a query that the web page sends about a run. Either the HTTP server or the
/// WebAssembly module in the browser responds to it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum PageQuery {
    /// Requests the recording of the run; see [`shown`].
    Run,
    /// Requests replays of a failing run with different random numbers, which show when the failure
    /// became inevitable; see [`decide`]. The parameter `round` selects their seeds. The response
    /// is `null` if the run violates no rule.
    Decide,
}

impl PageQuery {
    /// Returns the JSON response to this query, for the run that the URL parameters `fields`
    /// specify.
    ///
    /// # Errors
    ///
    /// Fails if [`RunSpec::parse`] rejects `fields`.
    pub fn respond(self, fields: &[(String, String)]) -> Result<String, RunSpecError> {
        let order =
            RunSpec::parse(fields.iter().map(|(name, value)| (name.as_str(), value.as_str())))?;
        let round = fields
            .iter()
            .find(|(name, _)| name == "round")
            .and_then(|(_, value)| value.parse().ok());
        Ok(match self {
            PageQuery::Run => shown(&order),
            PageQuery::Decide => serde_json::to_string(&decide(&order, round.unwrap_or(0)))
                .expect("numbers are JSON"),
        })
    }
}

/// Plays `order`, and returns the JSON from which the page displays the run.
pub fn shown(order: &RunSpec) -> String {
    let engine = order.settings.engine;
    let switches = if engine == Engine::Paper { Switch::BASIC } else { &[] };
    let common = Shown {
        engine: engine.name(),
        term_name: engine.term_name(),
        verbs: engine.verbs(),
        switches: switches.iter().copied().map(ShownSwitch::new).collect(),
        script: &order.script,
        added: &order.added,
        run: play(order),
        ..Shown::default()
    };
    let shown = match order.source {
        Source::Scene(scene) => Shown {
            title: scene.title.to_owned(),
            claim: scene.claim,
            source: scene.source,
            numbers: scene.numbers,
            captions: scene.captions,
            settings: settings_of(engine)
                .iter()
                .map(|setting| ShownSetting::new(setting, scene, order))
                .collect(),
            beside: beside::same_faults(scene),
            ..common
        },
        Source::Seed(seed) => Shown { title: format!("Seed {seed}"), ..common },
    };
    serde_json::to_string(&shown).expect("text and numbers are JSON")
}
