// Migration migrates real etcd clusters to Tenure and back, under the load of etcd's Go client.
// test_scenarios.py describes the scenarios, and runs them.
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

var scenarios = map[string]func(*Cluster){
	"take-over":      takeOver,
	"wal-dir":        takeOverWithWalDir,
	"restored":       restored,
	"bumped":         bumped,
	"diverged":       diverged,
	"witness":        witness,
	"auth-revisions": authRevisions,
	"short-leases":   shortLeases,
	"unusual":        unusual,
	"unchecked-txn":  uncheckedTransaction,
	"v2-keys":        v2Keys,
	"random":         random,
	"absent-founder": absentFounder,
	"no-snap-files":  withoutSnapFiles,
	"flags":          oldFlags,
	"cleanup":        cleanup,
	"interrupted":    interrupted,
	"rolling":        rolling,
	"pause":          pause,
	"following":      following,
	"learner":        learner,
	"retreat":        retreat,
	"longest-log":    longestLog,
	"kills":          kills,
	"export":         export,
}

var (
	tenureBinary = flag.String("tenure", "", "the path of tenure")
	etcdBinary   = flag.String("etcd", "", "the path of etcd")
	restoreTool  = flag.String("restore-tool", "", "the path of etcdutl, or of etcdctl for etcd 3.4")
	addresses    = flag.String("addresses", "", "free addresses, separated by commas: two for each member that is ever added")
)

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
	flag.Parse()
	check(flag.NArg() == 2, "a version of etcd and a scenario are needed")
	version, name := flag.Arg(0), flag.Arg(1)
	check(scenarios[name] != nil, "there is no scenario %s", name)
	for number := range uint64(*runs) {
		title := fmt.Sprintf("%s, etcd %s, %d members, secure %t, seed %d", name, version, *members, *secure, *seed+number)
		play(title, newCluster(version, *members, *secure, *seed+number), scenarios[name])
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
