package main

// This file has the scenarios with unusual data directories and flags that etcd accepts at startup.

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
)

// absentFounder migrates a cluster in which one founder has never started. Such a cluster has no
// version, because etcd sets it only after it has reached all members. It needs three members.
func absentFounder(c *Cluster) {
	all := c.members
	for _, member := range all[1:] {
		member.start(false)
	}
	for _, member := range all[1:] {
		member.awaitReady()
	}
	must(c.connect(all[1]).Put(soon(), "key", "the value"))
	state := all[1].keys()
	if c.isOld() {
		c.signalAll(syscall.SIGTERM)
	}
	for _, member := range all[1:] {
		member.stop(syscall.SIGTERM)
		check(strings.Contains(member.migrate("check"), "It can be taken over"), "the check fails")
		member.start(true)
		if !c.isOld() {
			member.awaitReady()
		}
	}
	for _, member := range all[1:] {
		member.awaitReady()
		same("the keys of "+member.name, state, member.keys())
	}
}

// withoutSnapFiles takes over a directory that lacks the .snap files and the first WAL segment.
// etcd starts on such a directory from 3.7 on.
func withoutSnapFiles(c *Cluster) {
	c.members = c.members[:1]
	c.flags = append(c.flags, "--snapshot-count", "10")
	c.begin()
	member, client := c.members[0], c.connect()
	for number := range 120 {
		must(client.Put(soon(), "key", strings.Repeat(fmt.Sprint(number%10), 700_000)))
	}
	state := c.agree()
	member.stop(syscall.SIGKILL)
	segments := must(filepath.Glob(member.dataDir + "/member/wal/*.wal"))
	check(len(segments) > 1, "the WAL has one segment")
	for _, path := range append(must(filepath.Glob(member.dataDir+"/member/snap/*.snap")), segments[0]) {
		must(0, os.Remove(path))
	}
	if c.version >= "3.7" {
		// Run etcd on a copy, since it writes a new file.
		original := member.dataDir
		member.dataDir += ".copy"
		output("cp", "-a", original, member.dataDir)
		c.startAll(false)
		same("etcd", state, c.agree())
		member.stop(syscall.SIGKILL)
		member.dataDir = original
	}
	c.startAll(true)
	same("Tenure", state, c.agree())
}

// oldFlags checks that Tenure knows each flag that this version of etcd lists. It then runs both
// servers with some flags that etcd 3.7 has dropped.
func oldFlags(c *Cluster) {
	help, _ := exec.Command(*etcdBinary, "--help").CombinedOutput()
	listed := regexp.MustCompile(`(?m)^\s+(--[a-z0-9-]+)`).FindAllStringSubmatch(string(help), -1)
	check(len(listed) > 50, "etcd lists %d flags", len(listed))
	var unknown []string
	for _, match := range listed {
		isUnknown := func(program string, words ...string) bool {
			said, _ := exec.Command(program, append(words, match[1]+"=0", "--version")...).CombinedOutput()
			return strings.Contains(string(said), "flag provided but not defined")
		}
		if isUnknown(*tenureBinary, "serve") && !isUnknown(*etcdBinary) {
			unknown = append(unknown, match[1])
		}
	}
	check(len(unknown) == 0, "Tenure does not know %v", unknown)
	if c.version < "3.6" {
		c.flags = append(c.flags, "--enable-v2=false", "--proxy=off")
	}
	if c.version < "3.7" {
		c.flags = append(c.flags, "--experimental-enable-lease-checkpoint", "--experimental-peer-skip-client-san-verification")
	}
	c.begin()
	state := c.agree()
	c.signalAll(syscall.SIGTERM)
	c.startAll(true)
	same("Tenure", state, c.agree())
}

// cleanup checks that `tenure migrate cleanup` removes etcd's backup and temporary files, and that
// it rejects another member's WAL directory. It needs at least two members.
func cleanup(c *Cluster) {
	c.hasWalDir = true
	c.begin()
	c.signalAll(syscall.SIGTERM)
	member, other := c.members[0], c.members[1]
	// Create the files that an interrupted defragmentation and snapshot transfer leave behind.
	for _, name := range []string{"db.tmp.2938475610", "tmp1029384756"} {
		must(0, os.WriteFile(filepath.Join(member.dataDir, "member", "snap", name), []byte("etcd"), 0o600))
	}
	c.startAll(true)
	said, err := exec.Command(*tenureBinary, append([]string{"migrate", "cleanup", member.dataDir}, other.walFlags()...)...).CombinedOutput()
	check(err != nil && strings.Contains(string(said), "check --wal-dir"), "with another member's --wal-dir: %s", said)
	for _, pattern := range []string{other.dataDir + ".wal/etcd-backup/*.wal", member.dataDir + "/member/snap/etcd-backup/db"} {
		check(len(must(filepath.Glob(pattern))) > 0, "%s was removed", pattern)
	}
	member.migrate("cleanup")
	left := output("find", member.dataDir, member.dataDir+".wal", "-name", "*tmp*", "-o", "-name", "etcd-backup")
	check(left == "", "these are left: %s", left)
}
