// Pkits compares Tenure's certificate verifier with Go's on NIST's Public Key Interoperability Test
// Suite. tests/etcd/test_certificates.py runs it.
//
// Usage: pkits CERTS_DIRECTORY VERIFY_PROGRAM. Temporary files are written to the working
// directory.
package main

import (
	"bytes"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"log"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

// now is the Unix time at which chains are verified. The suite's certificates are valid from 2010
// to 2030.
const now = 1600000000

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func write(name string, chain ...*x509.Certificate) {
	var text []byte
	for _, it := range chain {
		text = append(text, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: it.Raw})...)
	}
	must(0, os.WriteFile(name, text, 0o600))
}

func main() {
	var leaves []string
	var authorities []*x509.Certificate
	all, roots := map[string]*x509.Certificate{}, x509.NewCertPool()
	for _, path := range must(filepath.Glob(os.Args[1] + "/*.crt")) {
		name, der := strings.TrimSuffix(filepath.Base(path), ".crt"), must(os.ReadFile(path))
		parsed, err := x509.ParseCertificate(der)
		if err != nil {
			parsed = &x509.Certificate{Raw: der}
		}
		all[name] = parsed
		if strings.HasSuffix(name, "EE") {
			leaves = append(leaves, name)
		} else if name != "TrustAnchorRootCertificate" {
			authorities = append(authorities, parsed)
		}
	}
	roots.AddCert(all["TrustAnchorRootCertificate"])
	write("root", all["TrustAnchorRootCertificate"])

	// A leaf's chain consists of all certificates that can be reached from it by issuer names.
	byGo := map[string]bool{}
	for _, name := range leaves {
		chain, pool := []*x509.Certificate{all[name]}, x509.NewCertPool()
		for at := 0; at < len(chain); at++ {
			for _, it := range authorities {
				if it.RawSubject != nil && bytes.Equal(it.RawSubject, chain[at].RawIssuer) && !slices.Contains(chain, it) {
					chain = append(chain, it)
					pool.AddCert(it)
				}
			}
		}
		write(name, chain...)
		_, err := chain[0].Verify(x509.VerifyOptions{Roots: roots, Intermediates: pool, CurrentTime: time.Unix(now, 0),
			KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}})
		byGo[name] = err == nil
	}

	verify := exec.Command(os.Args[2], append([]string{"root"}, leaves...)...)
	verify.Env = []string{fmt.Sprint("NOW=", now)}
	counts := map[string]int{}
	for line := range strings.Lines(string(must(verify.Output()))) {
		fields := strings.Split(strings.TrimSpace(line), "\t")
		name, accepted, strictly := fields[0], fields[1] == "accepted", fields[2] == "accepted"
		switch {
		case accepted && byGo[name] && strictly:
			counts["accepted"]++
		case accepted && byGo[name]:
			counts["accepted by the fallback"]++
		case !accepted && !strictly && !byGo[name]:
			counts["refused"]++
		case !strictly && strings.Contains(fields[1], "policy constraints"):
			counts["refused for policy constraints, which Go evaluates"]++
		default:
			counts["DIFFERENT"]++
			fmt.Printf("Go accepts: %v; Tenure: %s", byGo[name], line)
		}
		counts["all"]++
	}
	fmt.Println(counts)
	if counts["DIFFERENT"] > 0 || counts["all"] != len(leaves) || len(leaves) < 200 {
		os.Exit(1)
	}
}
