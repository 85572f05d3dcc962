// Kubernetes loads a kube-apiserver with lease updates, pod churn and consistent LISTs, all at fixed
// rates. It prints the median and the 99th percentile of each one's latency, in ms. With
// after-write, it prints them for GETs and DELETEs, and needs the leases of an earlier run.
//
//	kubernetes URL SECONDS|after-write
package main

import (
	"crypto/tls"
	"fmt"
	"io"
	"log"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync"
	"time"
)

const (
	leases     = "/apis/coordination.k8s.io/v1/namespaces/default/leases"
	pods       = "/api/v1/namespaces/default/pods"
	configMaps = "/api/v1/namespaces/default/configmaps"
	nodes      = 100
	// The number of GETs, and of DELETEs, that follow a write.
	samples = 100
)

// The server is the benchmark's own, on loopback, with a self-signed certificate.
var client = http.Client{Transport: &http.Transport{
	TLSClientConfig:   &tls.Config{InsecureSkipVerify: true},
	ForceAttemptHTTP2: true,
}}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func call(method, path, body string) {
	request := must(http.NewRequest(method, os.Args[1]+path, strings.NewReader(body)))
	request.Header.Set("Authorization", "Bearer test")
	request.Header.Set("Content-Type", "application/json")
	if method == "PATCH" {
		request.Header.Set("Content-Type", "application/merge-patch+json")
	}
	response := must(client.Do(request))
	defer response.Body.Close()
	if text := must(io.ReadAll(response.Body)); response.StatusCode >= 300 {
		log.Fatalf("%s %s: %s", method, path, text)
	}
}

// pace starts a request at each interval, without waiting for earlier ones, and returns the sorted
// latencies. So a faster server does not get more work.
func pace(interval time.Duration, request func(int)) []time.Duration {
	latencies := make([]time.Duration, must(time.ParseDuration(os.Args[2]+"s"))/interval)
	var requests sync.WaitGroup
	start := time.Now()
	for number := range latencies {
		time.Sleep(time.Until(start.Add(time.Duration(number) * interval)))
		requests.Go(func() {
			began := time.Now()
			request(number)
			latencies[number] = time.Since(began)
		})
	}
	requests.Wait()
	slices.Sort(latencies)
	return latencies
}

func list(int) { call("GET", configMaps, "") }

func renewLease(number int) {
	now := time.Now().UTC().Format("2006-01-02T15:04:05.000000Z")
	call("PATCH", fmt.Sprintf("%s/n%d", leases, number%nodes), fmt.Sprintf(`{"spec": {"renewTime": %q}}`, now))
}

func churnPod(number int) {
	const pod = `{"metadata": {"name": "p%d"}, "spec": {"containers": [{"name": "main", "image": "pause"}]}}`
	call("POST", pods, fmt.Sprintf(pod, number))
	call("DELETE", fmt.Sprintf("%s/p%d", pods, number), "")
}

// afterWrite returns the sorted latencies of requests that each directly follow a lease update.
func afterWrite(method string) []time.Duration {
	latencies := make([]time.Duration, samples)
	for number := range latencies {
		renewLease(number)
		began := time.Now()
		call(method, fmt.Sprintf("%s/sample%d", configMaps, number), "")
		latencies[number] = time.Since(began)
	}
	slices.Sort(latencies)
	return latencies
}

func report(series ...[]time.Duration) {
	for _, it := range series {
		fmt.Print(it[len(it)/2].Seconds()*1000, it[len(it)*99/100].Seconds()*1000, " ")
	}
}

func main() {
	if os.Args[2] == "after-write" {
		for number := range samples {
			call("POST", configMaps, fmt.Sprintf(`{"metadata": {"name": "sample%d"}}`, number))
		}
		report(afterWrite("GET"), afterWrite("DELETE"))
		return
	}
	call("POST", "/api/v1/namespaces/default/serviceaccounts", `{"metadata": {"name": "default"}}`)
	for number := range nodes {
		object := fmt.Sprintf(`{"metadata": {"name": "n%d"}}`, number)
		call("POST", leases, object)
		if number < 10 {
			call("POST", configMaps, object)
		}
	}
	var latencies [3][]time.Duration
	var loads sync.WaitGroup
	// The intervals are prime, so that the loads do not fall into step.
	loads.Go(func() { latencies[0] = pace(47*time.Millisecond, list) })
	loads.Go(func() { latencies[1] = pace(19*time.Millisecond, renewLease) })
	loads.Go(func() { latencies[2] = pace(101*time.Millisecond, churnPod) })
	loads.Wait()
	report(latencies[:]...)
}
