package main

// This file measures the servers' CPU time, and has the arithmetic of the printed figures.

import (
	"log"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"
)

// The unit of the CPU times in /proc.
const clockTick = 10 * time.Millisecond

type cpuTime struct {
	total time.Duration
	// The times of two of Tenure's threads.
	eventLoop, checkpoints time.Duration
}

// measureCPU returns the CPU time that the processes use during `work`: the sum of their totals,
// and for each kind of thread the time of the busiest.
func measureCPU(pids []string, work func()) (used cpuTime) {
	var before []cpuTime
	for _, pid := range pids {
		before = append(before, readCPUTime(pid))
	}
	work()
	for at, pid := range pids {
		after := readCPUTime(pid)
		used.total += after.total - before[at].total
		used.eventLoop = max(used.eventLoop, after.eventLoop-before[at].eventLoop)
		used.checkpoints = max(used.checkpoints, after.checkpoints-before[at].checkpoints)
	}
	return used
}

func readCPUTime(pid string) cpuTime {
	used := cpuTime{total: parseStat(string(must(os.ReadFile("/proc/" + pid + "/stat"))))}
	for _, path := range must(filepath.Glob("/proc/" + pid + "/task/*/stat")) {
		// Another thread may have ended meanwhile.
		stat, err := os.ReadFile(path)
		if err == nil && strings.Contains(string(stat), "(event-loop)") {
			used.eventLoop += parseStat(string(stat))
		}
		if err == nil && strings.Contains(string(stat), "(checkpoints)") {
			used.checkpoints += parseStat(string(stat))
		}
	}
	return used
}

// parseStat returns the sum of the user and the system time; see proc_pid_stat(5).
func parseStat(stat string) time.Duration {
	afterName := strings.Fields(stat[strings.LastIndex(stat, ")")+1:])
	ticks := must(strconv.Atoi(afterName[11])) + must(strconv.Atoi(afterName[12]))
	return time.Duration(ticks) * clockTick
}

// percentile sorts the latencies, and returns the one that `percent` of them are below.
func percentile(latencies []time.Duration, percent int) time.Duration {
	if len(latencies) == 0 {
		log.Fatal("no request was sent in the measured time")
	}
	slices.Sort(latencies)
	return latencies[len(latencies)*percent/100]
}

func milliseconds(duration time.Duration) float64 { return duration.Seconds() * 1e3 }

func microsecondsEach(total time.Duration, count int) float64 {
	return total.Seconds() * 1e6 / float64(count)
}
