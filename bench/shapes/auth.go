package main

import v3 "go.etcd.io/etcd/client/v3"

func permit(number int) {
	must(etcd().RoleGrantPermission(ctx, "role", key(number), key(number)+"0", v3.PermissionType(v3.PermRead)))
}

// addRole adds a role with that many permissions, and users without a password that have it.
func addRole(permissions, users int) {
	must(etcd().RoleAdd(ctx, "role"))
	parallel(16, permissions, permit)
	parallel(16, users, func(at int) {
		must(etcd().UserAddWithOptions(ctx, key(at), "", &v3.UserAddOptions{NoPassword: true}))
		must(etcd().UserGrantRole(ctx, key(at), "role"))
	})
}

// enableAuth enables authentication, and returns a client whose user has the role.
func enableAuth() *v3.Client {
	for _, name := range []string{"root", "role"} {
		must(etcd().UserAdd(ctx, name, "password"))
		must(etcd().UserGrantRole(ctx, name, name))
	}
	must(etcd().AuthEnable(ctx))
	return must(v3.New(v3.Config{Endpoints: endpoints, Username: "role", Password: "password"}))
}

var authShapes = []shape{
	{"permissions", "grants to a role with N permissions and 10 users", 1000, 0.8, func(n int) func() {
		addRole(n, 10)
		return repeat(20, func(at int) { permit(n + at) })
	}},
	{"users", "grants to a role with N users, and lists of them", 200, 0.8, func(n int) func() {
		addRole(1, n)
		return repeat(20, func(at int) { permit(at); expect(len(must(etcd().UserList(ctx)).Users), n) })
	}},
	{"permitted-gets", "gets by a user with N permissions", 1000, 0.8, func(n int) func() {
		addRole(n, 0)
		client := enableAuth()
		return repeat(500, func(at int) { must(client.Get(ctx, key(n-1-at%n))) })
	}},
	{"logins", "N logins", 12, 1, func(n int) func() {
		addRole(0, 0)
		client := enableAuth()
		return repeat(n, func(int) { must(client.Authenticate(ctx, "role", "password")) })
	}},
}
