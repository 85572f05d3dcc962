// Migration migrates real etcd clusters to Tenure and back. See the script `run` for its usage.
package main

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"os/signal"
	"path/filepath"
	"syscall"
	"time"
)

var scenarios = []struct {
	name, what string
	run        func(*Cluster)
}{
	{"take-over", "all members are killed under load, and Tenure starts on their directories", takeOver},
	{"wal-dir", "the same with --wal-dir", takeOverWithWalDir},
	{"restored", "Tenure starts on directories made by etcd's restore, and repairs a member with other data", restored},
	{"bumped", "a cluster that was restored with --bump-revision is replaced member by member, and exported", bumped},
	{"diverged", "one etcd has a wrong value, which Tenure never serves or copies", diverged},
	{"witness", "a member with a wrong value is elected beside one that is behind, and the healthy one starts last", witness},
	{"auth-revisions", "each etcd has another auth revision", authRevisions},
	{"short-leases", "etcd raises the TTL of leases, by an election timeout that is not the default", shortLeases},
	{"unusual", "the last etcd executes requests that Tenure's own port refuses", unusual},
	{"random", "a rolling migration with random flags, short leases and unusual random requests", random},
	{"absent-founder", "one of the founders has never started", absentFounder},
	{"no-snap-files", "there are no .snap files, and the first WAL segment is purged", withoutSnapFiles},
	{"flags", "Tenure takes the flags of this version", oldFlags},
	{"cleanup", "removes etcd's temporary files, and not another member's backup", cleanup},
	{"interrupted", "Tenure is killed while it converts a directory, and etcd is tried on it", interrupted},
	{"rolling", "one member after the other is replaced under load", rolling},
	{"pause", "the same after a rolling restart of etcd, whose longest write pause is the reference", pause},
	{"following", "both execute the same random requests, and Tenure catches up by a snapshot", following},
	{"learner", "Tenure joins as a learner, is promoted, and is replaced by an etcd again", learner},
	{"retreat", "two of three members are replaced, and then replaced by etcd again", retreat},
	{"longest-log", "the leader dies, and only Tenure has its last entries", longestLog},
	{"kills", "a rolling migration in random order, with kills at random times", kills},
	{"export", "a cluster goes back to etcd after the switch", export},
}

// A failure is the panic value of a failed check in a scenario.
type failure string

func check(holds bool, format string, arguments ...any) {
	if !holds {
		panic(failure(fmt.Sprintf(format, arguments...)))
	}
}

func must[T any](value T, err error) T {
	check(err == nil, "%v", err)
	return value
}

// eventually repeats an attempt until it succeeds, and fails the scenario after a minute.
func eventually(what string, attempt func() error) {
	for end := time.Now().Add(time.Minute); ; time.Sleep(50 * time.Millisecond) {
		err := attempt()
		if err == nil {
			return
		}
		check(time.Now().Before(end), "%s: %v", what, err)
	}
}

func main() {
	members := flag.Int("members", 3, "the size of the cluster")
	secure := flag.Bool("secure", false, "with peer TLS and users")
	runs := flag.Int("runs", 1, "how often each scenario is run")
	seed := flag.Uint64("seed", rand.Uint64N(1<<32), "of the first run; the timing is not reproduced")
	flag.Usage = func() {
		flag.PrintDefaults()
		for _, scenario := range scenarios {
			fmt.Printf("  %-15s %s\n", scenario.name, scenario.what)
		}
	}
	flag.Parse()
	check(flag.NArg() >= 2, "a version of etcd and a scenario are needed")
	for _, name := range flag.Args()[1:] {
		var run func(*Cluster)
		for _, scenario := range scenarios {
			if scenario.name == name {
				run = scenario.run
			}
		}
		check(run != nil, "there is no scenario %s", name)
		for number := range uint64(*runs) {
			title := fmt.Sprintf("%s, etcd %s, %d members, secure %t, seed %d", name, flag.Arg(0), *members, *secure, *seed+number)
			play(title, newCluster(flag.Arg(0), *members, *secure, *seed+number), run)
		}
	}
}

// play runs a scenario and removes its files. If the scenario fails, play keeps the files, prints
// the end of each log, and exits the program.
func play(title string, cluster *Cluster, run func(*Cluster)) {
	started, signals := time.Now(), make(chan os.Signal, 1)
	signal.Notify(signals, syscall.SIGINT, syscall.SIGTERM)
	defer signal.Stop(signals)
	go func() {
		<-signals
		cluster.killAll()
		os.Exit(1)
	}()
	defer func() {
		problem := recover()
		cluster.killAll()
		if problem == nil {
			os.RemoveAll(cluster.directory)
			fmt.Printf("ok: %s (%.0f s)\n", title, time.Since(started).Seconds())
			return
		}
		for _, member := range cluster.members {
			log := member.log()
			fmt.Printf("---- %s\n%s\n", member.name, log[max(0, len(log)-1500):])
		}
		fmt.Printf("FAILED: %s: %v\nlogs: %s\n", title, problem, filepath.Join(cluster.directory, "*.log"))
		if _, isCheck := problem.(failure); !isCheck {
			panic(problem)
		}
		os.Exit(1)
	}()
	run(cluster)
}
