//! The results as JUnit XML, with one test case for each stage or script.

use std::time::Duration;

use tenure_raft_tester::Violation;

use crate::terminal::printable;

/// The outcome of one stage.
pub(crate) enum Outcome {
    /// The stage has not ended. This is an error, so that a test that is killed does not pass.
    Unfinished,
    Skipped,
    Passed {
        elapsed: Duration,
        description: String,
    },
    Failed {
        elapsed: Duration,
        violation: Violation,
        description: String,
    },
}

pub(crate) fn document(outcomes: &[(String, Outcome)]) -> String {
    let count = |is_counted: fn(&Outcome) -> bool| {
        outcomes.iter().filter(|(_, outcome)| is_counted(outcome)).count()
    };
    format!(
        "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n<testsuites>\n  \
         <testsuite name=\"raft\" tests=\"{}\" failures=\"{}\" errors=\"{}\" skipped=\"{}\">\n\
         {}  </testsuite>\n</testsuites>\n",
        outcomes.len(),
        count(|outcome| matches!(outcome, Outcome::Failed { .. })),
        count(|outcome| matches!(outcome, Outcome::Unfinished)),
        count(|outcome| matches!(outcome, Outcome::Skipped)),
        outcomes.iter().map(test_case).collect::<String>()
    )
}

fn test_case((name, outcome): &(String, Outcome)) -> String {
    let escape = |text: &str| quick_xml::escape::escape(printable(text)).into_owned();
    let (elapsed, content) = match outcome {
        Outcome::Unfinished => {
            (Duration::ZERO, r#"<error message="the test was stopped"/>"#.into())
        }
        Outcome::Skipped => {
            (Duration::ZERO, r#"<skipped message="an earlier stage failed"/>"#.into())
        }
        Outcome::Passed { elapsed, description } => {
            (*elapsed, format!("<system-out>{}</system-out>", escape(description)))
        }
        Outcome::Failed { elapsed, violation, description } => {
            let rule = violation.rule.name();
            let cause = escape(&violation.cause);
            let text = escape(description);
            (*elapsed, format!(r#"<failure type="{rule}" message="{cause}">{text}</failure>"#))
        }
    };
    format!(
        "    <testcase classname=\"raft\" name=\"{}\" time=\"{:.3}\">{content}</testcase>\n",
        escape(name),
        elapsed.as_secs_f64()
    )
}
