package main

import (
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	etcd "go.etcd.io/etcd/client/v3"
)

func (m *Member) migrate(command string, words ...string) string {
	return output(*tenureBinary, append(append([]string{"migrate", command, m.dataDir}, m.walFlags()...), words...)...)
}

// refusesEtcd checks that etcd exits with an error when it is started on the member's directory.
func (m *Member) refusesEtcd() {
	m.start(false)
	m.wait()
	check(!m.process.ProcessState.Success(), "etcd has exited without an error")
}

func takeOver(c *Cluster) {
	// Vary the snapshot count, so that the membership comes from a snapshot file in some runs, and
	// from the WAL in others.
	c.flags = append(c.flags, "--snapshot-count", []string{"100", "100000"}[c.random.IntN(2)])
	c.begin()
	c.mix(300, true)
	load, first := c.startLoad(60), c.members[0]
	load.awaitWrites(100)
	revision := first.revision()
	hash, rest := first.hashAt(revision), first.rest()

	// Tenure refuses to start on the directory while etcd has it locked.
	locked, _ := exec.Command(*tenureBinary, append([]string{"serve", "--data-dir", first.dataDir}, first.walFlags()...)...).CombinedOutput()
	check(strings.Contains(string(locked), "an etcd is running on this data directory"), "beside etcd: %s", locked)

	load.awaitWrites(30)
	if c.isOld() {
		c.signalAll(syscall.SIGTERM)
	} else {
		c.signalAll(syscall.SIGKILL)
	}
	check(strings.Contains(first.migrate("check"), "It can be taken over"), "the check fails")
	c.startAll(true)
	load.finish()
	for _, member := range c.members {
		same("the keys of "+member.name, hash, member.hashAt(revision))
		same("the rest of "+member.name, rest, member.rest())
	}
	c.mix(50, true)
	state := c.agree()
	first.migrate("cleanup")
	check(len(must(filepath.Glob(first.dataDir+"*/*/*/etcd-backup"))) == 0, "etcd's files are still there")
	first.stop(syscall.SIGKILL)
	first.refusesEtcd()
	first.start(true)
	first.awaitReady()
	same("after a restart", state, c.agree())
}

func takeOverWithWalDir(c *Cluster) {
	c.hasWalDir = true
	takeOver(c)
}

func (c *Cluster) saveSnapshot(name string) string {
	stream, file := must(c.connect(c.members[0]).Snapshot(soon())), must(os.Create(c.path(name)))
	defer file.Close()
	must(io.Copy(file, stream))
	return file.Name()
}

func restored(c *Cluster) {
	c.begin()
	c.mix(100, true)
	c.agree()
	older := c.saveSnapshot("older.db")
	must(c.connect().Put(soon(), "later", "value"))
	raise(c.connect())
	c.agree()
	hash, snapshot := c.members[0].hashAt(0), c.saveSnapshot("snapshot.db")
	c.killAll()
	// The new cluster has other addresses, while its databases may still list the old members.
	size := len(c.members)
	for range size {
		c.addMember()
	}
	c.members = c.members[size:]
	odd := c.members[size-1]
	for _, member := range c.members {
		file := snapshot
		if member == odd && size >= 3 {
			file = older
		}
		output(*restoreTool, "snapshot", "restore", file, "--name", member.name, "--data-dir", member.dataDir,
			"--initial-cluster", c.initialCluster(), "--initial-advertise-peer-urls", member.peer)
		member.start(true)
	}
	if size >= 3 {
		odd.awaitLog("keys differ from those of a quorum")
	}
	for _, member := range c.members {
		member.awaitReady()
		same("the keys of "+member.name, hash, member.hashAt(0))
		rest := member.rest()
		check(strings.Count(rest, "member ") == size && strings.Contains(rest, "alarm 7 NOSPACE"), "%s", rest)
	}
}

// interrupted kills Tenure at random times while it converts a directory. Afterwards etcd must
// either start with all its data or refuse to start, and Tenure must start with all the data.
func interrupted(c *Cluster) {
	c.members = c.members[:1]
	c.begin()
	c.mix(100, true)
	member, client := c.members[0], c.connect()
	for number := range 20 {
		must(client.Put(soon(), fmt.Sprint("large", number), strings.Repeat("x", 200_000)))
	}
	state := c.agree()
	member.stop(syscall.SIGTERM)
	// The appearance of each of these files marks a step of the conversion.
	steps := []string{"member/lock", "member/snap/*.manifest", "member/wal/segment-*", "proxy", "member/snap/etcd-backup/db", "member/identity"}
	output("cp", "-a", member.dataDir, c.path("original"))
	for _, step := range steps {
		must(0, os.RemoveAll(member.dataDir))
		output("cp", "-a", c.path("original"), member.dataDir)
		member.start(true)
		for member.isRunning() && len(must(filepath.Glob(filepath.Join(member.dataDir, step)))) == 0 {
		}
		time.Sleep(time.Duration(c.random.IntN(3)*c.random.IntN(1000)) * time.Microsecond)
		member.stop(syscall.SIGKILL)
		member.start(false)
		if _, err := os.Stat(filepath.Join(member.dataDir, "proxy")); err == nil {
			member.wait()
		} else {
			member.awaitReady()
			same("etcd after a kill at "+step, state, c.agree())
			member.stop(syscall.SIGKILL)
		}
		c.startAll(true)
		same("Tenure after a kill at "+step, state, c.agree())
		member.stop(syscall.SIGKILL)
	}
}

// exportAll stops all Tenure members, exports their directories, and starts etcd on the exports. It
// checks that the state is unchanged.
func (c *Cluster) exportAll() {
	state := c.agree()
	for _, member := range c.members {
		member.stop(syscall.SIGTERM)
	}
	for _, member := range c.members {
		member.migrate("export", "--output", member.dataDir+".etcd")
		member.dataDir += ".etcd"
	}
	c.startAll(false)
	same("etcd", state, c.agree())
}

func export(c *Cluster) {
	c.begin()
	c.mix(100, true)
	if c.hasUsers && c.version < "3.7" {
		// A take-over is refused while the database lacks a transaction whose outcome depends on the
		// patch release. etcd writes its database every 100 ms.
		must(c.connect().Put(soon(), "key", "value"))
		time.Sleep(time.Second)
	}
	c.signalAll(syscall.SIGKILL)
	c.startAll(true)
	c.mix(200, true)
	raise(c.connect())
	c.exportAll()
	must(c.connect().AlarmDisarm(soon(), &etcd.AlarmMember{}))
	c.mix(50, true)
	state := c.agree()
	// etcd can restart after it has written to an export, and Tenure can take that over again.
	for _, isTenure := range []bool{false, true} {
		c.signalAll(syscall.SIGKILL)
		c.startAll(isTenure)
		same("after a restart", state, c.agree())
	}
}

func bumped(c *Cluster) {
	c.begin()
	c.mix(100, true)
	c.agree()
	snapshot := c.saveSnapshot("snapshot.db")
	c.killAll()
	for _, member := range c.members {
		must(0, os.RemoveAll(member.dataDir))
		output(*restoreTool, "snapshot", "restore", snapshot, "--name", member.name, "--data-dir", member.dataDir,
			"--initial-cluster", c.initialCluster(), "--initial-advertise-peer-urls", member.peer,
			"--bump-revision", "1000", "--mark-compacted")
	}
	c.startAll(false)
	for _, member := range c.members {
		member.replace(true)
		c.agree()
		c.mix(50, true)
		c.agree()
	}
	c.exportAll()
}
