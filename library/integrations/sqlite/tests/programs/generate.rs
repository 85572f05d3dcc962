//! Draws schemas and commands. All ordinary tables have the same columns, and values come from a
//! small set, so that statements collide often.

use tenure_testkit::Random;

use crate::Script;

const TABLES: u64 = 3;

/// An entry of a program's log.
#[derive(Debug)]
pub(crate) enum Step {
    Command(Script),
    /// The migration that rebuilds the table with this name.
    Rebuild(String),
}

pub(crate) struct Generator {
    pub(crate) random: Random,
    /// Whether plain SQLite would give the same results.
    pub(crate) is_deterministic: bool,
    names: u64,
}

impl Generator {
    pub(crate) fn new(seed: u64) -> Generator {
        let mut random = Random::new(seed);
        Generator { is_deterministic: random.percent(60), random, names: 0 }
    }

    pub(crate) fn program(&mut self) -> Vec<Step> {
        let mut schema = vec!["CREATE TABLE fuel AS SELECT 0 AS n".to_owned()];
        for number in 0..TABLES {
            let definition = self.table_definition();
            schema.push(format!("CREATE TABLE t{number} {definition}"));
        }
        let module = self.random.pick(&["fts5", "fts5", "fts4"]);
        if self.random.percent(40) {
            schema.push(format!("CREATE VIRTUAL TABLE words USING {module} (k, v)"));
        } else {
            schema.push("CREATE TABLE words (k, v)".to_owned());
        }
        if self.random.percent(15) {
            schema.push("CREATE VIRTUAL TABLE boxes USING rtree (id, low, high)".to_owned());
        }
        schema.extend((0..self.random.below(5)).map(|_| self.definition()));
        let mut steps = vec![Step::Command(Script { statements: schema, goes_on: true })];
        steps.extend((0..self.random.between(10, 30)).map(|_| self.step()));
        steps
    }

    fn step(&mut self) -> Step {
        if self.random.percent(1) {
            return Step::Rebuild(self.table());
        }
        let mut statements = vec!["UPDATE fuel SET n = 12".to_owned()];
        statements.extend((0..self.random.between(1, 3)).map(|_| self.statement()));
        Step::Command(Script { statements, goes_on: self.random.percent(40) })
    }

    fn table(&mut self) -> String {
        format!("t{}", self.random.below(TABLES))
    }

    fn name(&mut self) -> String {
        self.names += 1;
        format!("x{}", self.names)
    }

    fn table_definition(&mut self) -> String {
        let (id, suffix) = self.random.pick(&[
            ("INTEGER PRIMARY KEY", ""),
            ("INTEGER PRIMARY KEY", ""),
            ("INTEGER PRIMARY KEY AUTOINCREMENT", ""),
            ("UNIQUE", ""),
            ("PRIMARY KEY", "WITHOUT ROWID"),
            ("TEXT COLLATE NOCASE PRIMARY KEY", "WITHOUT ROWID"),
            ("REAL PRIMARY KEY ON CONFLICT REPLACE", "WITHOUT ROWID"),
        ]);
        let k = self.random.pick(&[
            "",
            "",
            "UNIQUE",
            "UNIQUE ON CONFLICT ROLLBACK",
            "UNIQUE ON CONFLICT REPLACE",
            "NOT NULL ON CONFLICT REPLACE DEFAULT 2",
        ]);
        let mut v = self.random.pick(&["", "REAL", "TEXT", "CHECK (v IS NOT 3)", "DEFAULT 1"]);
        if !self.is_deterministic && self.random.percent(50) {
            v = self.random.pick(&["DEFAULT CURRENT_TIMESTAMP", "DEFAULT (random() % 4)"]);
        }
        let actions = ["NO ACTION", "CASCADE", "CASCADE", "SET NULL", "RESTRICT"];
        let parent = format!(
            "REFERENCES {} (id) ON DELETE {} ON UPDATE {} {}",
            self.table(),
            self.random.pick(&actions),
            self.random.pick(&actions),
            self.random.pick(&["", "DEFERRABLE INITIALLY DEFERRED"]),
        );
        let generated = self.random.pick(&["", "", ", g AS (k + 1)", ", g AS (time(v)) STORED"]);
        format!("(id {id}, k {k}, v {v}, p {parent}{generated}) {suffix}")
    }

    /// Returns a statement that changes the schema.
    fn definition(&mut self) -> String {
        let name = self.name();
        let table = self.table();
        if self.random.percent(20) {
            let on = self.random.pick(&["(p)", "(date(v))", "(k) WHERE v > 1", "(v DESC, k)"]);
            return format!("CREATE INDEX {name} ON {table} {on}");
        }
        let timing = self.random.pick(&["BEFORE", "AFTER"]);
        let (event, row) = self.random.pick(&[
            ("INSERT", "NEW"),
            ("UPDATE", "NEW"),
            ("UPDATE", "OLD"),
            ("DELETE", "OLD"),
        ]);
        let other = self.table();
        let value = self.value();
        let body = match self.random.below(8) {
            0 | 1 => format!("UPDATE {other} SET v = {value} WHERE id IN ({row}.id, {row}.p)"),
            2 => format!("DELETE FROM {other} WHERE {row}.id IN (id, p)"),
            3 => format!("UPDATE {other} SET id = {} WHERE id = {row}.id", self.key()),
            4 => format!("INSERT INTO {other} (id, k, p) VALUES ({}, {value}, NULL)", self.key()),
            5 => format!("INSERT INTO words VALUES ({row}.k, {value})"),
            _ => {
                let how = self.random.pick(&["IGNORE", "FAIL, 'a'", "ABORT, 'b'", "ROLLBACK, 'c'"]);
                format!("SELECT RAISE({how}) WHERE {row}.k = {}", self.key())
            }
        };
        format!(
            "CREATE TRIGGER {name} {timing} {event} ON {table} WHEN (SELECT n FROM fuel) > 0
             BEGIN UPDATE fuel SET n = n - 1; {body}; END"
        )
    }

    fn key(&mut self) -> &'static str {
        self.random.pick(&["1", "1", "2", "2", "3", "4", "5", "2.0", "2.5", "'a'", "'A'", "NULL"])
    }

    fn value(&mut self) -> &'static str {
        if !self.is_deterministic && self.random.percent(30) {
            return self.random.pick(&[
                "random()",
                "hex(randomblob(3))",
                "CURRENT_TIMESTAMP",
                "unixepoch('subsec')",
                "date('now', '+1 day')",
                "'now'",
                "datetime('now', 'localtime')",
                "changes()",
                "last_insert_rowid()",
                "total_changes()",
            ]);
        }
        let others = ["x'00ff'", "'one two'", "'2027-01-10'", "date('2027-01-31', '+1 month')"];
        if self.random.percent(30) { self.random.pick(&others) } else { self.key() }
    }

    fn statement(&mut self) -> String {
        let table = self.table();
        let conflicts = ["", "", "", "OR REPLACE", "OR IGNORE", "OR FAIL", "OR ROLLBACK"];
        let conflict = self.random.pick(&conflicts);
        let [id, other] = [self.key(), self.key()];
        let [k, v] = [self.value(), self.value()];
        let p = self.random.pick(&["NULL", "NULL", id, other]);
        match self.random.below(100) {
            0..22 => format!("INSERT {conflict} INTO {table} (id, k, p) VALUES ({id}, {k}, {p})"),
            22..36 => format!(
                "INSERT {conflict} INTO {table} (id, k, v) VALUES ({id}, {k}, {v}), ({other}, {v}, 1)
                 RETURNING *"
            ),
            36..42 => format!(
                "INSERT INTO {table} (id, k) VALUES ({id}, {k})
                 ON CONFLICT (id) DO UPDATE SET v = {v}, id = {other}"
            ),
            42..50 => format!("UPDATE {conflict} {table} SET v = {v}, p = {p} WHERE id >= {id}"),
            50..58 => format!("UPDATE {conflict} {table} SET id = {other} WHERE id = {id}"),
            58..62 => format!("UPDATE {conflict} {table} SET k = {k}"),
            62..70 => format!("DELETE FROM {table} WHERE id = {id}"),
            70..72 => format!("DELETE FROM {table}"),
            72..76 => format!("REPLACE INTO words (rowid, k, v) VALUES ({id}, {k}, 'one ' || {v})"),
            76 => format!("DELETE FROM words WHERE rowid <= {id}"),
            77 => format!(
                "INSERT OR IGNORE INTO words (rowid, k) VALUES ({id}, 'one'), ({other}, 'one')"
            ),
            78..80 => "SELECT rowid, k FROM words WHERE words MATCH 'one'".to_owned(),
            80..82 => format!("REPLACE INTO boxes VALUES ({id}, {other}, 4)"),
            82..86 => format!("SELECT *, {v} FROM {table}"),
            86..89 => self.definition(),
            _ => self.odd_statement(&table),
        }
    }

    fn odd_statement(&mut self, table: &str) -> String {
        if !self.is_deterministic && self.random.percent(50) {
            return match self.random.below(8) {
                0 => {
                    format!("INSERT OR IGNORE INTO {table} (id, k) VALUES (9223372036854775807, 1)")
                }
                1 => format!("CREATE TEMP TABLE scratch AS SELECT * FROM {table}"),
                2 => "INSERT INTO words SELECT k, v FROM scratch".to_owned(),
                3 => "INSERT INTO words SELECT 1, count(*) FROM tenure_receipt".to_owned(),
                4 => "INSERT INTO words SELECT 1, * FROM pragma_page_count".to_owned(),
                5 => "PRAGMA recursive_triggers = OFF".to_owned(),
                6 => "COMMIT".to_owned(),
                _ => "ROLLBACK".to_owned(),
            };
        }
        match self.random.below(11) {
            0 => "SELECT json('{')".to_owned(),
            1 => "SELECT * FROM words WHERE words MATCH 'o''brien'".to_owned(),
            2 => "SELECT abs(-9223372036854775808)".to_owned(),
            3 => "PRAGMA defer_foreign_keys = ON".to_owned(),
            4 | 5 => "SAVEPOINT own".to_owned(),
            6 => "ROLLBACK TO own".to_owned(),
            7 => format!("ANALYZE {table}"),
            8 => format!("ALTER TABLE {table} ADD COLUMN {} DEFAULT 7", self.name()),
            9 => format!("{}{table} {}", crate::BLOB_WRITE, self.random.between(1, 3)),
            _ => "VACUUM".to_owned(),
        }
    }
}
