// Tenants floods one kube-apiserver with ConfigMaps, and updates leases through another at a fixed
// rate. For the leases it prints the median and the 99th percentile of the latency in ms, and the
// failures. For the ConfigMaps it prints those created, those over a quota, and the other failures.
//
//	tenants NOISY_URL QUIET_URL SECONDS
package main

import (
	"crypto/rand"
	"crypto/tls"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"log"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

const (
	leases     = "/apis/coordination.k8s.io/v1/namespaces/default/leases"
	configMaps = "/api/v1/namespaces/default/configmaps"
	nodes      = 100
	interval   = 20 * time.Millisecond
	// Each flooder creates its next ConfigMap as soon as it has a response, even an error.
	flooders   = 64
	floodBytes = 100_000
)

// The servers are the benchmark's own, on loopback, with self-signed certificates.
var client = http.Client{Transport: &http.Transport{
	TLSClientConfig:   &tls.Config{InsecureSkipVerify: true},
	ForceAttemptHTTP2: true,
}}

func call(method, url, body string) error {
	request, err := http.NewRequest(method, url, strings.NewReader(body))
	if err != nil {
		return err
	}
	request.Header.Set("Authorization", "Bearer test")
	request.Header.Set("Content-Type", "application/json")
	if method == "PATCH" {
		request.Header.Set("Content-Type", "application/merge-patch+json")
	}
	response, err := client.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	if response.StatusCode >= 300 {
		return errors.New(string(text))
	}
	return err
}

var created, overQuota, refused, failed atomic.Int64

func flood(url string) {
	data := make([]byte, floodBytes*3/4)
	rand.Read(data)
	const configMap = `{"metadata": {"generateName": "flood-"}, "data": {"data": %q}}`
	body := fmt.Sprintf(configMap, base64.StdEncoding.EncodeToString(data))
	for {
		switch err := call("POST", url+configMaps, body); {
		case err == nil:
			created.Add(1)
		case strings.Contains(err.Error(), "quota of the prefix"):
			overQuota.Add(1)
		default:
			refused.Add(1)
		}
	}
}

func renewLease(url string, node int) {
	now := time.Now().UTC().Format("2006-01-02T15:04:05.000000Z")
	patch := fmt.Sprintf(`{"spec": {"renewTime": %q}}`, now)
	if call("PATCH", fmt.Sprintf("%s%s/n%d", url, leases, node), patch) != nil {
		failed.Add(1)
	}
}

func main() {
	noisy, quiet := os.Args[1], os.Args[2]
	duration, err := time.ParseDuration(os.Args[3] + "s")
	for node := 0; node < nodes && err == nil; node++ {
		err = call("POST", quiet+leases, fmt.Sprintf(`{"metadata": {"name": "n%d"}}`, node))
	}
	if err != nil {
		log.Fatal(err)
	}
	// Starting all at once would delay the leases in this program, rather than in the servers.
	for number := range time.Duration(flooders) {
		time.AfterFunc(number*time.Second/flooders, func() { flood(noisy) })
	}
	latencies := make([]float64, duration/interval)
	var requests sync.WaitGroup
	start := time.Now()
	for number := range latencies {
		time.Sleep(time.Until(start.Add(time.Duration(number) * interval)))
		requests.Go(func() {
			began := time.Now()
			renewLease(quiet, number%nodes)
			latencies[number] = time.Since(began).Seconds() * 1000
		})
	}
	requests.Wait()
	slices.Sort(latencies)
	fmt.Println(latencies[len(latencies)/2], latencies[len(latencies)*99/100], failed.Load(),
		created.Load(), overQuota.Load(), refused.Load())
}
