package main

// SQLite is called directly, with one cgo call for each update, so that the cost of database/sql
// does not count against dragonboat.

/*
#cgo LDFLAGS: -lsqlite3
#include <sqlite3.h>
#include <stdlib.h>

static int run(sqlite3_stmt *statement, sqlite3_int64 number) {
	sqlite3_bind_int64(statement, 1, number);
	sqlite3_step(statement);
	return sqlite3_reset(statement);
}

static int bind_value(sqlite3_stmt *statement, void *bytes, int length) {
	return sqlite3_bind_blob(statement, 2, bytes, length, SQLITE_TRANSIENT);
}
*/
import "C"

import (
	"bufio"
	"encoding/binary"
	"io"
	"log"
	"os"
	"slices"
	"syscall"
	"unsafe"

	sm "github.com/lni/dragonboat/v3/statemachine"
)

// Each table has the columns id and value.
var tables = []struct{ name, valueType string }{
	{"applied", "INTEGER"}, {"counter", "INTEGER"}, {"filler", "BLOB"},
}

type connection struct {
	db         *C.sqlite3
	statements map[string]*C.sqlite3_stmt
}

// connect opens the database with the settings of library/integrations/sqlite.
func connect() *connection {
	c := &connection{statements: map[string]*C.sqlite3_stmt{}}
	path := C.CString("db.sqlite")
	defer C.free(unsafe.Pointer(path))
	const flags = C.SQLITE_OPEN_READWRITE | C.SQLITE_OPEN_CREATE | C.SQLITE_OPEN_NOMUTEX
	c.check(C.sqlite3_open_v2(path, &c.db, flags, nil))
	c.run("PRAGMA busy_timeout = 5000", 0)
	c.run("PRAGMA journal_mode = WAL", 0)
	c.run("PRAGMA synchronous = NORMAL", 0)
	c.run("PRAGMA foreign_keys = ON", 0)
	c.run("PRAGMA journal_size_limit = 67108864", 0)
	return c
}

func (c *connection) check(code C.int) {
	if code != C.SQLITE_OK {
		log.Fatal(C.GoString(C.sqlite3_errmsg(c.db)))
	}
}

func (c *connection) prepare(sql string) *C.sqlite3_stmt {
	if cached := c.statements[sql]; cached != nil {
		return cached
	}
	text := C.CString(sql)
	defer C.free(unsafe.Pointer(text))
	var statement *C.sqlite3_stmt
	c.check(C.sqlite3_prepare_v2(c.db, text, -1, &statement, nil))
	c.statements[sql] = statement
	return statement
}

// run executes a statement, with number as its first parameter if it has one.
func (c *connection) run(sql string, number uint64) {
	c.check(C.run(c.prepare(sql), C.sqlite3_int64(number)))
}

func (c *connection) sum(table string) uint64 {
	statement := c.prepare("SELECT sum(value) FROM " + table)
	C.sqlite3_step(statement)
	sum := C.sqlite3_column_int64(statement, 0)
	c.check(C.sqlite3_reset(statement))
	return uint64(sum)
}

func (c *connection) Close() error {
	for _, statement := range c.statements {
		C.sqlite3_finalize(statement)
	}
	c.check(C.sqlite3_close(c.db))
	return nil
}

// counters is the on-disk state machine.
type counters struct{ *connection }

func (c counters) Open(<-chan struct{}) (uint64, error) {
	for _, table := range tables {
		columns := " (id INTEGER PRIMARY KEY, value " + table.valueType + ")"
		c.run("CREATE TABLE IF NOT EXISTS "+table.name+columns, 0)
	}
	return c.sum("applied"), nil
}

func (c counters) Update(entries []sm.Entry) ([]sm.Entry, error) {
	c.run("BEGIN IMMEDIATE", 0)
	for _, entry := range entries {
		id := binary.BigEndian.Uint16(entry.Cmd)
		c.run("UPDATE counter SET value = value + 1 WHERE id = ?", uint64(id))
	}
	c.run("REPLACE INTO applied VALUES (0, ?)", entries[len(entries)-1].Index)
	c.run("COMMIT", 0)
	return entries, nil
}

func (counters) Lookup(any) (any, error) {
	reader := connect()
	defer reader.Close()
	return reader.sum("counter"), nil
}

func (counters) Sync() error {
	wal, err := os.Open("db.sqlite-wal")
	check(err)
	defer wal.Close()
	return syscall.Fdatasync(int(wal.Fd()))
}

func (counters) PrepareSnapshot() (any, error) {
	reader := connect()
	reader.run("BEGIN", 0)
	reader.sum("applied")
	return reader, nil
}

// rowHeader precedes each value in a snapshot.
type rowHeader struct{ Table, ID, Length uint64 }

func (counters) SaveSnapshot(view any, w io.Writer, _ <-chan struct{}) error {
	reader := view.(*connection)
	defer reader.Close()
	// The buffered writer keeps its first error for Flush.
	out := bufio.NewWriterSize(w, 1<<16)
	for number, table := range tables {
		rows := reader.prepare("SELECT id, value FROM " + table.name)
		for C.sqlite3_step(rows) == C.SQLITE_ROW {
			id := uint64(C.sqlite3_column_int64(rows, 0))
			value := (*byte)(C.sqlite3_column_blob(rows, 1))
			length := uint64(C.sqlite3_column_bytes(rows, 1))
			binary.Write(out, binary.BigEndian, rowHeader{uint64(number), id, length})
			out.Write(unsafe.Slice(value, length))
		}
		reader.check(C.sqlite3_reset(rows))
	}
	return out.Flush()
}

func (c counters) RecoverFromSnapshot(r io.Reader, _ <-chan struct{}) error {
	c.run("BEGIN IMMEDIATE", 0)
	for _, table := range tables {
		c.run("DELETE FROM "+table.name, 0)
	}
	input := bufio.NewReaderSize(r, 1<<16)
	var value []byte
	for {
		var row rowHeader
		err := binary.Read(input, binary.BigEndian, &row)
		if err == io.EOF {
			c.run("COMMIT", 0)
			return c.Sync()
		}
		check(err)
		value = slices.Grow(value[:0], int(row.Length))[:row.Length]
		_, err = io.ReadFull(input, value)
		check(err)
		table := tables[row.Table]
		insert := "INSERT INTO " + table.name + " VALUES (?, CAST(? AS " + table.valueType + "))"
		c.check(C.bind_value(c.prepare(insert), unsafe.Pointer(&value[0]), C.int(len(value))))
		c.run(insert, row.ID)
	}
}
