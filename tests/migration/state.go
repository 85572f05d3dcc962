package main

import (
	"fmt"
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

// hashAt is the member's HashKV up to a revision.
func (m *Member) hashAt(revision int64) string {
	response := must(m.cluster.connect(m).HashKV(soon(), m.client, revision))
	return fmt.Sprint("hash ", response.Hash, " above ", response.CompactRevision)
}

// rest is all that a member has but its keys.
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

// state is all that a member has.
func (m *Member) state() string {
	return fmt.Sprint("revision ", m.revision(), "\n", m.hashAt(0), "\n", m.rest())
}

func same(what, expected, found string) {
	only := func(one, other string) []string {
		return slices.DeleteFunc(strings.Split(one, "\n"), func(line string) bool { return slices.Contains(strings.Split(other, "\n"), line) })
	}
	check(expected == found, "%s: %q instead of %q", what, only(found, expected), only(expected, found))
}

// agree checks that all members run and have the same state, and returns it. Nothing may be writing.
func (c *Cluster) agree() string {
	state := c.members[0].state()
	for _, member := range c.members[1:] {
		same("the state of "+member.name, state, member.state())
	}
	return state
}
