//! The state machine: a table of counters.

use std::io;

use replicated_sqlite::database::Database;
use tenure_runtime::{Context, Receipt, SnapshotReader, SnapshotWriter, StateMachine, View};

pub struct Counters(Database);

impl Counters {
    /// Opens the database, whose tables come from an import or a snapshot.
    pub fn open() -> io::Result<Counters> {
        Database::open("db.sqlite".as_ref(), "").map(Counters)
    }

    pub fn sum(&self) -> u64 {
        let select = "SELECT sum(value) FROM counter";
        self.0.connection().query_row(select, [], |row| row.get(0)).expect("the table can be read")
    }
}

impl StateMachine for Counters {
    type Command = u64;
    type Output = ();
    const HAS_DATABASE: bool = true;

    fn apply(&mut self, _: &mut Context, id: &u64) {
        let sql = "UPDATE counter SET value = value + 1 WHERE id = ?";
        let update = self.0.connection().prepare_cached(sql);
        update.and_then(|mut update| update.execute([id])).expect("the table can be written");
    }

    fn begin(&mut self) -> io::Result<()> {
        self.0.begin()
    }

    fn commit(&mut self, receipt: &Receipt) -> io::Result<()> {
        self.0.commit(receipt)
    }

    fn receipts(&self) -> io::Result<Vec<Vec<u8>>> {
        self.0.receipts()
    }

    fn is_empty(&self) -> io::Result<bool> {
        self.0.is_empty()
    }

    fn sync(&mut self) -> io::Result<()> {
        self.0.sync()
    }

    fn view(&self) -> io::Result<View> {
        self.0.view()
    }

    fn save(&self, out: &mut SnapshotWriter<'_>) -> io::Result<()> {
        self.view()?(out)
    }

    fn load(&mut self, input: &mut SnapshotReader<'_>) -> io::Result<()> {
        self.0.load(input)
    }
}
