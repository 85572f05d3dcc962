package main

import (
	"errors"
	"fmt"
	"hash/crc32"
	"slices"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	etcd "go.etcd.io/etcd/client/v3"
)

func grant(id etcd.LeaseID) *pb.LeaseGrantRequest {
	return &pb.LeaseGrantRequest{ID: int64(id), TTL: 3000}
}

// raise raises the NOSPACE alarm.
func raise(client *etcd.Client) {
	request := &pb.AlarmRequest{Action: pb.AlarmRequest_ACTIVATE, MemberID: 7, Alarm: pb.AlarmType_NOSPACE}
	must(pb.NewMaintenanceClient(client.ActiveConnection()).Alarm(soon(), request))
}

// hashAt returns the member's HashKV up to a revision, and its compaction revision, as text.
func (m *Member) hashAt(revision int64) string {
	response := must(m.cluster.connect(m).HashKV(soon(), m.client, revision))
	return fmt.Sprint("hash ", response.Hash, " above ", response.CompactRevision)
}

// rest returns the member's state apart from its keys, as sorted lines: the cluster id, members,
// leases, users, roles, alarms and auth status.
func (m *Member) rest() string {
	client := m.cluster.connect(m)
	header := must(client.Get(soon(), "ready")).Header
	var lines []string
	add := func(values ...any) { lines = append(lines, strings.TrimSpace(fmt.Sprintln(values...))) }
	add("cluster", header.ClusterId)
	for _, member := range must(client.MemberList(soon())).Members {
		add("member", member.ID, member.Name, member.PeerURLs, member.ClientURLs, member.IsLearner)
		check(member.Name != m.name || member.ID == header.MemberId, "%s has the id of another member", m.name)
	}
	for _, lease := range must(client.Leases(soon())).Leases {
		status := must(client.TimeToLive(soon(), lease.ID, etcd.WithAttachedKeys()))
		add("lease", lease.ID, status.GrantedTTL, len(status.Keys))
	}
	for _, user := range must(client.UserList(soon())).Users {
		add("user", user, must(client.UserGet(soon(), user)).Roles)
	}
	for _, role := range must(client.RoleList(soon())).Roles {
		for _, permission := range must(client.RoleGet(soon(), role)).Perm {
			add("role", role, permission.PermType, string(permission.Key), string(permission.RangeEnd))
		}
	}
	for _, alarm := range must(client.AlarmList(soon())).Alarms {
		add("alarm", alarm.MemberID, alarm.Alarm)
	}
	if !m.cluster.isOld() {
		status := must(client.AuthStatus(soon()))
		add("auth", status.Enabled, status.AuthRevision)
	}
	slices.Sort(lines)
	return strings.Join(lines, "\n")
}

func (m *Member) revision() int64 {
	return must(m.cluster.connect(m).Get(soon(), "ready")).Header.Revision
}

// keys returns the member's revision and a hash of its keys, as text. The hash is HashKV, except
// after a compaction at revision 0: etcd's HashKV is then that of the empty store, so the pairs are
// read and hashed instead.
func (m *Member) keys() string {
	revision := m.revision()
	if !m.cluster.compactsAtZero {
		return fmt.Sprint("revision ", revision, "\n", m.hashAt(0))
	}
	pairs := must(m.cluster.connect(m).Get(soon(), "", etcd.WithPrefix())).Kvs
	return fmt.Sprint("revision ", revision, "\npairs ", crc32.ChecksumIEEE(fmt.Append(nil, pairs)))
}

// state returns the member's whole state as text.
func (m *Member) state() string { return m.keys() + "\n" + m.rest() }

func same(what, expected, found string) {
	only := func(one, other string) []string {
		return slices.DeleteFunc(strings.Split(one, "\n"), func(line string) bool { return slices.Contains(strings.Split(other, "\n"), line) })
	}
	check(expected == found, "%s: %q instead of %q", what, only(found, expected), only(expected, found))
}

// compare returns an error unless all members respond and respect returns the same text for each.
func (c *Cluster) compare(respect func(*Member) string) (err error) {
	for _, member := range c.members {
		check(member.isRunning(), "%s has exited", member.name)
	}
	defer func() {
		switch problem := recover().(type) {
		case nil:
		case failure:
			err = errors.New(string(problem))
		default:
			panic(problem)
		}
	}()
	first := respect(c.members[0])
	for _, member := range c.members[1:] {
		same("the state of "+member.name, first, respect(member))
	}
	return nil
}

// agree checks that all members run and have the same state, and returns that state. No writes may
// be in progress.
func (c *Cluster) agree() (state string) {
	compare := func() error {
		return c.compare(func(member *Member) string {
			state = member.state()
			return state
		})
	}
	if c.isUnusual {
		// A member may still be waiting for the snapshot that repairs its state.
		eventually("the members agree", compare)
	} else {
		must(0, compare())
	}
	return state
}
