package tests

import (
	"bytes"
	"cmp"
	"context"
	"encoding/base64"
	"slices"
	"strings"
	"testing"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"
	"google.golang.org/grpc/metadata"
)

// A caller has a token for each server, or none.
type caller struct {
	// The prefix under which the results of this caller are counted.
	kind   string
	tokens [2]string
}

const (
	anonymous    = "anonymous: "
	badToken     = "bad token: "
	oldToken     = "outdated token: "
	ordinaryUser = "user: "
	rootUser     = "root: "
	unchecked    = "authentication off: "
)

func (c caller) context(ctx context.Context, server int) context.Context {
	if c.tokens[server] == "" {
		return ctx
	}
	return metadata.AppendToOutgoingContext(ctx, "token", c.tokens[server])
}

// An authComparison tracks just enough of the accounts to log in, and to know which tokens are outdated.
type authComparison struct {
	*comparison
	isEnabled bool
	passwords map[string]string
	tokens    map[string][2]string
	outdated  [][2]string
}

var ordinaryUsers = []string{"anna", "ben"}

func newAuthComparison(t *testing.T) *authComparison {
	// No token expires during the test.
	c := newComparison(t, "--bcrypt-cost=4", "--auth-token-ttl=86400")
	return &authComparison{comparison: c, passwords: map[string]string{}, tokens: map[string][2]string{}}
}

func (c *authComparison) user() string {
	return pick(c.comparison, "anna", "anna", "anna", "ben", "ben", "ben", "carl", "root", "")
}

func (c *authComparison) role() string {
	return pick(c.comparison, "r1", "r1", "r1", "r2", "r2", "r2", "r3", "root", "")
}

func (c *authComparison) logIn(user, password string) {
	if c.call("Auth/Authenticate", &pb.AuthenticateRequest{Name: user, Password: password}, &pb.AuthenticateResponse{}) {
		c.tokens[user] = [2]string{c.responses[0].(*pb.AuthenticateResponse).Token, c.responses[1].(*pb.AuthenticateResponse).Token}
	}
}

func (c *authComparison) outdate(users ...string) {
	for _, user := range users {
		if tokens, ok := c.tokens[user]; ok {
			c.outdated = append(c.outdated, tokens)
			delete(c.tokens, user)
		}
	}
}

// become makes the next calls as this user, or anonymously if the login fails.
func (c *authComparison) become(user string) {
	if c.caller = (caller{kind: unchecked}); !c.isEnabled {
		return
	}
	c.caller.kind = anonymous
	if _, ok := c.tokens[user]; !ok {
		c.logIn(user, c.passwords[user])
	}
	if tokens, ok := c.tokens[user]; ok && user == "root" {
		c.caller = caller{rootUser, tokens}
	} else if ok {
		c.caller = caller{ordinaryUser, tokens}
	}
}

func (c *authComparison) becomeAnyone() {
	switch kind := c.IntN(20); {
	case kind < 2:
		c.caller = caller{kind: anonymous}
	case kind < 3:
		token := pick(c.comparison, "wrong", "wrong.1", "a.b.c")
		c.caller = caller{badToken, [2]string{token, token}}
	case kind < 5 && len(c.outdated) > 0:
		c.caller = caller{oldToken, pick(c.comparison, c.outdated[max(0, len(c.outdated)-4):]...)}
	case kind < 16:
		c.become(pick(c.comparison, ordinaryUsers...))
	default:
		c.become("root")
	}
	if !c.isEnabled {
		c.caller.kind = unchecked
	}
}

func (c *authComparison) enable() {
	if c.call("Auth/AuthEnable", &pb.AuthEnableRequest{}, &pb.AuthEnableResponse{}) {
		c.isEnabled = true
	}
}

func (c *authComparison) disable() {
	if c.call("Auth/AuthDisable", &pb.AuthDisableRequest{}, &pb.AuthDisableResponse{}) {
		c.isEnabled = false
		c.outdate("root", "anna", "ben", "carl")
	}
}

func (c *authComparison) password() string {
	return pick(c.comparison, "one", "two", "drei €", strings.Repeat("p", 72))
}

// Only root sends a password that is too long, because etcd hashes it before it checks the caller, and we do so afterwards.
func (c *authComparison) oddPassword() string {
	if c.caller.kind != rootUser && c.caller.kind != unchecked {
		return ""
	}
	return pick(c.comparison, "", strings.Repeat("p", 73))
}

// Root always gets a usable password, because the test could not continue without one.
func (c *authComparison) addUser(user string) {
	r := &pb.AuthUserAddRequest{Name: user, Password: c.password()}
	switch kind := c.IntN(16); {
	case kind < 1 && user != "root":
		r.Options = &authpb.UserAddOptions{NoPassword: true}
	case kind < 2:
		r.Password = c.oddPassword()
	case kind < 8:
		r.Options = &authpb.UserAddOptions{}
	}
	if c.call("Auth/UserAdd", r, &pb.AuthUserAddResponse{}) {
		c.passwords[user] = r.Password
	}
}

func (c *authComparison) changePassword(user string) {
	password := c.password()
	r := &pb.AuthUserChangePasswordRequest{Name: user, Password: password}
	switch kind := c.IntN(8); {
	case kind == 0 && user != "root":
		password = c.oddPassword()
		r.Password = password
	case kind == 1:
		// The hash is that of this password, with bcrypt's cost 4.
		password, r.Password = "hashed", ""
		r.HashedPassword = base64.StdEncoding.EncodeToString([]byte("$2a$04$1CCyNj3ZcVLxmrhgBBrXNuZ3uarmb18N6CYReG0fuyFLuWhsuf7x."))
	}
	if c.call("Auth/UserChangePassword", r, &pb.AuthUserChangePasswordResponse{}) {
		c.passwords[user] = password
		c.outdate(user)
	}
}

// permission prefers ranges that adjoin, so that some requests need several permissions together.
func (c *authComparison) permission() *authpb.Permission {
	bounds := pick(c.comparison, [][2]string{
		{"\x00", "a"}, {"a", "a0"}, {"a0", "b"}, {"a", "b"}, {"b", "c"}, {"a", "c"}, {"c", "\x00"}, {"b", "\x00"}, {"\x00", "\x00"},
		{"a", ""}, {"a\x00", "b"}, {string(c.key()), ""}, {string(c.key()), string(c.end())},
	}...)
	kind := pick(c.comparison, authpb.Permission_READ, authpb.Permission_WRITE, authpb.Permission_READWRITE, authpb.Permission_READWRITE)
	return &authpb.Permission{PermType: kind, Key: []byte(bounds[0]), RangeEnd: []byte(bounds[1])}
}

// granted asks etcd for the permissions of a role. A role that does not exist has none.
func (c *authComparison) granted(role string) []*authpb.Permission {
	defer func(original caller) { c.caller = original }(c.caller)
	c.become("root")
	response, _ := pb.NewAuthClient(c.servers[0]).RoleGet(c.caller.context(c.Context(), 0), &pb.AuthRoleGetRequest{Role: role})
	return response.GetPerm()
}

func (c *authComparison) grant(role string) {
	r, granted := &pb.AuthRoleGrantPermissionRequest{Name: role, Perm: c.permission()}, c.granted(role)
	first := slices.IndexFunc(granted, func(p *authpb.Permission) bool { return bytes.Equal(p.Key, r.Perm.Key) })
	same := slices.IndexFunc(granted, func(p *authpb.Permission) bool {
		return bytes.Equal(p.Key, r.Perm.Key) && bytes.Equal(p.RangeEnd, r.Perm.RangeEnd)
	})
	// An intended difference: we always replace the permission for the same range. etcd appends a duplicate if another range
	// with the same first key precedes it. Also, etcd's order of such ranges is stable only for up to twelve permissions.
	// The role root hides its permissions, so neither case could be detected there.
	if same > first || len(granted) == 12 || role == "root" || c.rarely() {
		r.Perm = nil
	}
	c.call("Auth/RoleGrantPermission", r, &pb.AuthRoleGrantPermissionResponse{})
}

func (c *authComparison) revoke(role string) {
	p := pick(c.comparison, append(c.granted(role), c.permission())...)
	r := &pb.AuthRoleRevokePermissionRequest{Role: role, Key: p.Key, RangeEnd: p.RangeEnd}
	c.call("Auth/RoleRevokePermission", r, &pb.AuthRoleRevokePermissionResponse{})
}

func (c *authComparison) grantRole(user, role string) {
	c.call("Auth/UserGrantRole", &pb.AuthUserGrantRoleRequest{User: user, Role: role}, &pb.AuthUserGrantRoleResponse{})
}

func (c *authComparison) randomAuthCall() {
	switch user, role := c.user(), c.role(); c.IntN(20) {
	case 0:
		c.enable()
	case 1:
		c.disable()
	case 2:
		c.call("Auth/AuthStatus", &pb.AuthStatusRequest{}, &pb.AuthStatusResponse{})
	case 3:
		c.logIn(user, pick(c.comparison, c.passwords[user], c.password()))
	case 4:
		c.addUser(user)
	case 5:
		c.changePassword(user)
	case 6:
		if c.call("Auth/UserDelete", &pb.AuthUserDeleteRequest{Name: user}, &pb.AuthUserDeleteResponse{}) {
			c.outdate(user)
		}
	case 7:
		// etcd takes the empty name for that of the anonymous caller, and looks it up. We refuse that caller.
		if c.caller.kind == anonymous {
			user = cmp.Or(user, "anna")
		}
		c.call("Auth/UserGet", &pb.AuthUserGetRequest{Name: user}, &pb.AuthUserGetResponse{})
	case 8:
		c.call("Auth/UserList", &pb.AuthUserListRequest{}, &pb.AuthUserListResponse{})
	case 9:
		c.grantRole(user, role)
	case 10:
		c.call("Auth/UserRevokeRole", &pb.AuthUserRevokeRoleRequest{Name: user, Role: role}, &pb.AuthUserRevokeRoleResponse{})
	case 11:
		c.call("Auth/RoleAdd", &pb.AuthRoleAddRequest{Name: role}, &pb.AuthRoleAddResponse{})
	case 12:
		c.call("Auth/RoleDelete", &pb.AuthRoleDeleteRequest{Role: role}, &pb.AuthRoleDeleteResponse{})
	case 13, 14:
		c.call("Auth/RoleGet", &pb.AuthRoleGetRequest{Role: role}, &pb.AuthRoleGetResponse{})
	case 15:
		c.call("Auth/RoleList", &pb.AuthRoleListRequest{}, &pb.AuthRoleListResponse{})
	case 16, 17:
		c.grant(role)
	default:
		c.revoke(role)
	}
}

func (c *authComparison) randomMaintenanceCall() {
	switch c.IntN(5) {
	case 0:
		c.call("Maintenance/Status", &pb.StatusRequest{}, &pb.StatusResponse{})
	case 1:
		c.call("Cluster/MemberList", &pb.MemberListRequest{Linearizable: c.IntN(2) == 0}, &pb.MemberListResponse{})
	case 2:
		c.call("Maintenance/Alarm", &pb.AlarmRequest{}, &pb.AlarmResponse{})
	default:
		// A compaction must not end at a transaction; see round.
		original := c.caller
		c.become("root")
		c.call("KV/Put", &pb.PutRequest{Key: []byte("b")}, &pb.PutResponse{})
		c.caller = original
		if c.call("KV/Compact", &pb.CompactionRequest{Revision: c.revision, Physical: true}, &pb.CompactionResponse{}) {
			c.compacted = c.revision
		}
	}
}

// useLease first has root attach a key, because the rights to a lease are those to its keys.
func (c *authComparison) useLease() {
	original, lease := c.caller, c.lease()
	c.become("root")
	c.call("Lease/LeaseGrant", &pb.LeaseGrantRequest{ID: lease, TTL: 86400}, &pb.LeaseGrantResponse{})
	c.call("KV/Put", &pb.PutRequest{Key: c.key(), Lease: lease}, &pb.PutResponse{})
	c.caller = original
	c.call("Lease/LeaseKeepAlive", &pb.LeaseKeepAliveRequest{ID: lease}, &pb.LeaseKeepAliveResponse{})
	c.call("Lease/LeaseTimeToLive", &pb.LeaseTimeToLiveRequest{ID: lease, Keys: true}, &pb.LeaseTimeToLiveResponse{})
	c.call("Lease/LeaseLeases", &pb.LeaseLeasesRequest{}, &pb.LeaseLeasesResponse{})
	if c.IntN(2) == 0 {
		c.call("Lease/LeaseRevoke", &pb.LeaseRevokeRequest{ID: lease}, &pb.LeaseRevokeResponse{})
	}
}

// contendAlone takes a lock or wins an election. Root then deletes the key, so that no later call has to wait.
func (c *authComparison) contendAlone() {
	name, lease := []byte("a/contest"), c.lease()
	if c.IntN(4) > 0 {
		c.call("Lease/LeaseGrant", &pb.LeaseGrantRequest{ID: lease, TTL: 86400}, &pb.LeaseGrantResponse{})
	}
	if c.IntN(2) == 0 {
		locked := &v3lockpb.LockResponse{}
		for range 1 + c.IntN(2) {
			c.call("Lock/Lock", &v3lockpb.LockRequest{Name: name, Lease: lease}, locked)
		}
		if c.IntN(2) == 0 {
			c.becomeAnyone()
		}
		c.call("Lock/Unlock", &v3lockpb.UnlockRequest{Key: locked.Key}, &v3lockpb.UnlockResponse{})
	} else {
		// If a second campaign changed the value, etcd's header would have the revision before that change, and ours the next.
		won, value := &v3electionpb.CampaignResponse{}, c.value()
		for range 1 + c.IntN(2) {
			c.call("Election/Campaign", &v3electionpb.CampaignRequest{Name: name, Lease: lease, Value: value}, won)
		}
		for range 4 {
			switch c.IntN(6) {
			case 0:
				c.becomeAnyone()
			case 1, 2:
				c.call("Election/Proclaim", &v3electionpb.ProclaimRequest{Leader: won.Leader, Value: c.value()}, &v3electionpb.ProclaimResponse{})
			case 3, 4:
				c.call("Election/Leader", &v3electionpb.LeaderRequest{Name: name}, &v3electionpb.LeaderResponse{})
			default:
				c.call("Election/Resign", &v3electionpb.ResignRequest{Leader: won.Leader}, &v3electionpb.ResignResponse{})
			}
		}
	}
	c.become("root")
	c.call("KV/DeleteRange", &pb.DeleteRangeRequest{Key: name, RangeEnd: []byte("a/d"), PrevKv: true}, &pb.DeleteRangeResponse{})
}

// watch creates watchers as the current caller. If one is allowed, its events are compared while anyone changes keys.
//
// The accounts do not change meanwhile, because of an intended difference: we cancel a watcher whose client loses the right to
// read, also an anonymous one when authentication is enabled. etcd checks a watcher only when it is created.
func (c *authComparison) watch() {
	watcher, calls := c.caller, c.IntN(6)
	changeKeys := func() {
		for range calls {
			c.becomeAnyone()
			c.randomCall()
		}
		c.become("root")
	}
	request := func() *pb.WatchCreateRequest {
		r := c.watcher()
		r.StartRevision = min(r.StartRevision, c.revision) // There is no progress before a watcher has started.
		return r
	}
	if c.usesGateway {
		c.watchOverHTTP(request(), changeKeys)
		return
	}
	c.watching(func(both func(*pb.WatchRequest, func(*pb.WatchResponse) bool)) {
		// The progress is awaited only if both servers have a watcher. Otherwise, the comparison fails without a wait.
		isRunning := false
		for range 2 {
			accepted := 0
			both(create(request()), func(r *pb.WatchResponse) bool {
				if r.Created && !r.Canceled {
					accepted++
				}
				return r.Created
			})
			isRunning = isRunning || accepted == 2
		}
		if isRunning {
			changeKeys()
			c.caller = watcher
			c.awaitProgress(both)
		}
	})
}

// repair adds what the random calls may have removed, so that users keep having some rights but not all.
func (c *authComparison) repair() {
	c.become("root")
	for _, user := range append(ordinaryUsers, "root") {
		c.addUser(user)
	}
	c.grantRole("root", "root")
	for _, role := range []string{"r1", "r2"} {
		c.call("Auth/RoleAdd", &pb.AuthRoleAddRequest{Name: role}, &pb.AuthRoleAddResponse{})
		c.grant(role)
		c.grantRole(pick(c.comparison, ordinaryUsers...), role)
	}
	for _, user := range ordinaryUsers {
		c.call("Auth/UserRevokeRole", &pb.AuthUserRevokeRoleRequest{Name: user, Role: "root"}, &pb.AuthUserRevokeRoleResponse{})
	}
	c.call("Lease/LeaseGrant", &pb.LeaseGrantRequest{ID: c.lease(), TTL: 86400}, &pb.LeaseGrantResponse{})
	c.enable()
}

func (c *authComparison) round() {
	for range 100 {
		c.becomeAnyone()
		switch kind := c.IntN(100); {
		case kind < 5:
			c.become("root")
			c.randomAuthCall()
		case kind < 30:
			c.randomAuthCall()
		case kind < 35:
			c.randomMaintenanceCall()
		case kind < 39:
			c.contendAlone()
		case kind < 44:
			c.watch()
		case kind < 48:
			c.useLease()
		default:
			c.randomCall()
		}
	}
}

// run begins without any accounts, and returns the results that it must have reached.
func (c *authComparison) run() (required []string) {
	c.become("root")
	c.enable()
	c.addUser("root")
	c.enable()
	for range *rounds {
		c.round()
		c.repair()
	}

	const denied, invalid, empty = "etcdserver: permission denied", "etcdserver: invalid auth token", "etcdserver: user name is empty"
	for _, call := range strings.Fields(`KV/Range KV/Put KV/DeleteRange KV/Txn Lease/LeaseRevoke Lease/LeaseKeepAlive
		Lease/LeaseTimeToLive Lease/LeaseLeases Auth/UserGet Auth/RoleGet Lock/Lock Election/Campaign`) {
		required = append(required, ordinaryUser+call+" ", ordinaryUser+call+" "+denied)
	}
	for _, call := range strings.Fields(`KV/Compact Auth/AuthEnable Auth/AuthDisable Auth/UserAdd Auth/UserChangePassword
		Auth/UserDelete Auth/UserList Auth/UserGrantRole Auth/UserRevokeRole Auth/RoleAdd Auth/RoleDelete Auth/RoleList
		Auth/RoleGrantPermission Auth/RoleRevokePermission`) {
		required = append(required, rootUser+call+" ", ordinaryUser+call+" "+denied)
	}
	for _, call := range []string{"KV/Range ", "KV/Put ", "KV/Txn "} {
		required = append(required, anonymous+call+empty, badToken+call+invalid, oldToken+call+invalid, unchecked+call)
	}
	return append(required,
		ordinaryUser+"Watch event", ordinaryUser+"Watch rpc error: code = PermissionDenied desc = "+denied,
		anonymous+"Watch rpc error: code = InvalidArgument desc = "+empty, oldToken+"Watch rpc error: code = Unauthenticated desc = "+invalid,
		anonymous+"Auth/Authenticate ", ordinaryUser+"Auth/Authenticate etcdserver: authentication failed, invalid user ID or password",
		unchecked+"Auth/AuthEnable etcdserver: root user does not exist", unchecked+"Auth/AuthEnable ",
		ordinaryUser+"Lock/Unlock ", ordinaryUser+"Election/Proclaim ", ordinaryUser+"Election/Leader ", ordinaryUser+"Election/Resign ",
	)
}

func TestRandomCallersHaveTheSameRightsAsInEtcd(t *testing.T) {
	c := newAuthComparison(t)
	c.requireResults(append(c.run(), ordinaryUser+"KV/RangeStream ", ordinaryUser+"KV/RangeStream etcdserver: permission denied")...)
}
