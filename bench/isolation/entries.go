package main

// This file measures single entries. A member cannot interrupt one, so no fairness hides its time.

import (
	"context"
	"slices"
	"time"

	"google.golang.org/grpc/status"
)

// An entry is the measurement of one request, in ms.
type entry struct {
	Name     string  `json:"name"`
	Response float64 `json:"response"`
	CPU      float64 `json:"cpu"`
	Error    string  `json:"error"`
}

func measureEntries() (entries []entry) {
	const million, mebibyte, values = 1_000_000, 1 << 20, 31
	c := connect(context.Background(), members[0], 0)
	prepare := func(steps ...action) {
		for _, step := range steps {
			check(step(c, 0))
		}
	}
	cpu := func() float64 { return 1000 * must(members[0].metric("process_cpu_seconds_total")) }
	measure := func(name string, request any) {
		// The work that earlier requests have left in the background should not count.
		time.Sleep(time.Second)
		before, began := cpu(), time.Now()
		message := status.Convert(c.call(request)).Message()
		response := milliseconds(time.Since(began))
		entries = append(entries, entry{name, response, cpu() - before, message})
	}

	// The first checkpoint may have begun before the last put.
	prepare(keys(large, values, mebibyte), checkpoint, checkpoint)
	measure("compare 31 MiB of values in files", txn(all(large).compareValues(1), idleDelete))
	measure("copy 31 MiB of values in files", copies(values))

	prepare(keys(small, million+manyKeys, 16))
	comparisons := slices.Concat(
		some(small, 0, million).compareVersions(1),
		some(small, 0, 1<<20-million).compareVersions(1))
	measure("compare 2^20 keys", txn(comparisons, idleDelete))
	measure("delete 100,000 keys", some(small, million, manyKeys).delete())
	measure("delete 1,000,000 keys", all(small).delete())

	prepare(send(all(large).delete()), longKeys(200))
	measure("delete 200 keys of 1 MB", all(large).delete())
	return entries
}
