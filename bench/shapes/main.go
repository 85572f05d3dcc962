// Shapes measures the servers' CPU time for many shapes of requests, with the stock Go clients.
//
//	shapes list etcd|zookeeper             prints each name, its sizes, target and description
//	shapes run NAME SIZE ENDPOINTS PIDS    prints the CPU time in ms, and the kB written to disk
package main

import (
	"fmt"
	"log"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

// The ratio of the two sizes at which each shape runs.
const growth = 4

type shape struct {
	name string
	// A description, in which N is the size.
	what string
	// The larger of the two sizes.
	size int
	// The highest acceptable ratio to the peer's CPU time; 0 if the shape is exempt.
	target float64
	// A function that creates the state for a size, and returns the work to be measured.
	prepare func(n int) func()
}

var endpoints []string

func check(err error) {
	if err != nil {
		log.Panic(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

// expect ends the run if a server has done less work than the shape is meant to cause.
func expect(got, want int) {
	if got != want {
		log.Panicf("got %d results instead of %d", got, want)
	}
}

// parallel calls work for each number below count, on the given number of goroutines.
func parallel(workers, count int, work func(int)) {
	var group sync.WaitGroup
	for worker := range workers {
		group.Go(func() {
			for at := worker; at < count; at += workers {
				work(at)
			}
		})
	}
	group.Wait()
}

// repeat returns a function that calls work count times, one call at a time.
func repeat(count int, work func(int)) func() {
	return func() { parallel(1, count, work) }
}

// usage returns the total CPU time of the processes, and the bytes that they have written to disk.
func usage(pids []string) (cpu time.Duration, written int) {
	for _, pid := range pids {
		// The id of a process's CPU clock on Linux; see clock_getcpuclockid(3).
		clock := ^int32(must(strconv.Atoi(pid)))<<3 | 2
		var used unix.Timespec
		check(unix.ClockGettime(clock, &used))
		cpu += time.Duration(used.Nano())
		fields := strings.Fields(string(must(os.ReadFile("/proc/" + pid + "/io"))))
		written += must(strconv.Atoi(fields[slices.Index(fields, "write_bytes:")+1]))
	}
	return cpu, written
}

func measure(it shape, size int, pids []string) {
	work := it.prepare(size)
	// Lets the followers and the background work of the preparation finish.
	time.Sleep(time.Second)
	cpuBefore, writtenBefore := usage(pids)
	work()
	time.Sleep(200 * time.Millisecond)
	cpu, written := usage(pids)
	fmt.Println((cpu-cpuBefore).Seconds()*1000, (written-writtenBefore)/1000)
}

func main() {
	all := slices.Concat(etcdShapes, zooKeeperShapes)
	switch os.Args[1] {
	case "list":
		for _, it := range map[string][]shape{"etcd": etcdShapes, "zookeeper": zooKeeperShapes}[os.Args[2]] {
			fmt.Println(it.name, it.size/growth, it.size, it.target, it.what)
		}
	case "run":
		endpoints = strings.Split(os.Args[4], ",")
		at := slices.IndexFunc(all, func(it shape) bool { return it.name == os.Args[2] })
		measure(all[at], must(strconv.Atoi(os.Args[3])), strings.Split(os.Args[5], ","))
	}
}
