package tests

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"syscall"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	. "quorate/tests/etcd/cluster"
)

// These tests use plain gRPC, because etcd's client would hide the loss of a token by logging in again.

// patiently makes a call wait until the member listens.
var patiently = grpc.WaitForReady(true)

// logIn returns a context with the user's token. It waits until the member can answer.
func logIn(t *testing.T, m *Member, user, password string) context.Context {
	t.Helper()
	auth, token := pb.NewAuthClient(dial(t, m)), ""
	Eventually(t, "login", func(ctx context.Context) error {
		response, err := auth.Authenticate(ctx, &pb.AuthenticateRequest{Name: user, Password: password}, patiently)
		if errors.Is(err, rpctypes.ErrGRPCAuthFailed) {
			t.Fatalf("%s refuses the password of %s", m.Name, user)
		}
		token = response.GetToken()
		return err
	})
	ctx, cancel := context.WithTimeout(t.Context(), 2*Patience)
	t.Cleanup(cancel)
	return metadata.AppendToOutgoingContext(ctx, "token", token)
}

// requireRead requires that a read ends with this error, which may be nil.
func requireRead(t *testing.T, ctx context.Context, m *Member, key string, want error) {
	t.Helper()
	if _, err := pb.NewKVClient(dial(t, m)).Range(ctx, &pb.RangeRequest{Key: []byte(key)}, patiently); !errors.Is(err, want) {
		t.Errorf("at %s, a read of %s ends with %v instead of %v", m.Name, key, err, want)
	}
}

// administer runs etcdctl as root at one member. Each line is a command.
func administer(t *testing.T, c *Cluster, m *Member, commands string) (output string) {
	t.Helper()
	for command := range strings.Lines(strings.TrimSpace(commands)) {
		output += Run(t, c.Etcdctl([]*Member{m}, append(strings.Fields(command), "--user=root:top")...)...)
	}
	return output
}

const createAccounts = `
	user add root:top
	user grant-role root root
	user add anna:first
	role add app
	role grant-permission app --prefix readwrite app/
	role grant-permission app read shared
	user grant-role anna app
	auth enable`

// describeAccounts lists all that root can see, and the errors for wrong passwords.
func describeAccounts(t *testing.T, c *Cluster) string {
	m := c.Members[0]
	root, auth := logIn(t, m, "root", "top"), pb.NewAuthClient(dial(t, m))
	text := describe(auth.AuthStatus(root, &pb.AuthStatusRequest{}))
	for _, user := range Must(auth.UserList(root, &pb.AuthUserListRequest{})).Users {
		text += fmt.Sprintln(user, describe(auth.UserGet(root, &pb.AuthUserGetRequest{Name: user})))
	}
	for _, role := range Must(auth.RoleList(root, &pb.AuthRoleListRequest{})).Roles {
		text += fmt.Sprintln(role, describe(auth.RoleGet(root, &pb.AuthRoleGetRequest{Role: role})))
	}
	for _, user := range []string{"anna", "machine"} {
		text += fmt.Sprintln(describe(auth.Authenticate(t.Context(), &pb.AuthenticateRequest{Name: user, Password: "wrong"})))
	}
	return text
}

func TestAccountsMoveFromEtcdAndBack(t *testing.T) {
	requireSameAccounts := func(source, restored *Cluster, password string) {
		t.Helper()
		m := restored.Members[0]
		m.Start()
		if difference := firstDifference(describeAccounts(t, source), describeAccounts(t, restored)); difference != "" {
			t.Fatalf("the accounts differ:\n%s", difference)
		}
		anna := logIn(t, m, "anna", password)
		requireRead(t, anna, m, "app/key", nil)
		requireRead(t, anna, m, "other", rpctypes.ErrGRPCPermissionDenied)
		requireRead(t, t.Context(), m, "app/key", rpctypes.ErrGRPCUserEmpty)
	}
	etcd := New(t, Tool("etcd"), 1, nil, "--unsafe-no-fsync", "--bcrypt-cost=4").Start()
	administer(t, etcd, etcd.Members[0], createAccounts+`
		user add machine --no-password
		role add unused
		role grant-permission app --from-key write x`)
	file := saveSnapshot(t, etcd, "--user=root:top")
	requireText(t, Run(t, Ours(), "restore", file, "--data-dir", t.TempDir()), "users: 3, roles: 2")
	ours := importOurs(t, file, 1)
	ours.Members[0].Args = append(ours.Members[0].Args, "--bcrypt-cost=4")
	requireSameAccounts(etcd, ours, "first")

	// etcd must also accept the hashes and the records that we have made.
	administer(t, ours, ours.Members[0], `
		user delete anna
		user add anna:second
		user grant-role anna app
		role grant-permission unused read a c
		user grant-role machine unused`)
	backup := saveSnapshot(t, ours, "--user=root:top")
	requireSameAccounts(ours, restoreEtcd(t, backup), "second")

	// A snapshot must not make the tokens of its source valid elsewhere.
	copied := importOurs(t, backup, 1)
	requireSameAccounts(ours, copied, "second")
	requireRead(t, logIn(t, ours.Members[0], "root", "top"), copied.Members[0], "key", rpctypes.ErrGRPCInvalidAuthToken)
}

func TestTokensWorkAtEveryMemberAfterACatchUpAndARestart(t *testing.T) {
	c := New(t, Ours(), 3, nil, "--bcrypt-cost=4", "--auth-token-ttl=86400", "--election-timeout=3000").Start()
	first, behind := c.Members[0], c.Members[2]
	behind.Signal(syscall.SIGKILL)
	client := c.Client(c.Members[:2]...)
	put(t, client, "app/key", "")
	administer(t, c, first, createAccounts+"\nuser add ben:first")
	anna, ben := logIn(t, first, "anna", "first"), logIn(t, c.Members[1], "ben", "first")
	administer(t, c, first, "user delete ben\nuser add ben:second\nuser grant-role ben app")

	// The log keeps at most 32 MiB, so the third member gets the accounts only from an image.
	kv := pb.NewKVClient(dial(t, first))
	for range 50 {
		Must(kv.Put(anna, &pb.PutRequest{Key: []byte("app/large"), Value: make([]byte, 1<<20)}))
	}
	behind.Start().AwaitOutput("image imported")

	requireRights := func() {
		t.Helper()
		for i, m := range c.Members {
			newBen := logIn(t, m, "ben", "second")
			requireRead(t, newBen, c.Members[(i+1)%3], "shared", nil)
			requireRead(t, anna, m, "app/key", nil)
			requireRead(t, anna, m, "other", rpctypes.ErrGRPCPermissionDenied)
			requireRead(t, ben, m, "app/key", rpctypes.ErrGRPCInvalidAuthToken)
			requireRead(t, t.Context(), m, "app/key", rpctypes.ErrGRPCUserEmpty)
		}
	}
	requireRights()
	for _, m := range c.Members {
		m.Signal(syscall.SIGKILL)
	}
	for _, m := range c.Members {
		m.Start()
	}
	requireRights()
}

func TestRevokingAPermissionEndsAWatcherOnAFollower(t *testing.T) {
	c := New(t, Ours(), 3, nil, "--bcrypt-cost=4", "--election-timeout=3000").Start()
	leader := c.Leader()
	follower := c.Members[(slices.Index(c.Members, leader)+1)%3]
	administer(t, c, leader, createAccounts)
	stream := Must(pb.NewWatchClient(dial(t, follower)).Watch(logIn(t, follower, "anna", "first")))
	const revoked, kept = 1, 2
	for id, key := range map[int64]string{revoked: "app/key", kept: "shared"} {
		Must(0, stream.Send(create(&pb.WatchCreateRequest{Key: []byte(key), WatchId: id})))
		if r := Must(stream.Recv()); !r.Created || r.Canceled {
			t.Fatalf("the watcher of %s gets %v", key, r)
		}
	}
	administer(t, c, leader, "put app/key before")
	if r := Must(stream.Recv()); r.WatchId != revoked || len(r.Events) != 1 {
		t.Fatalf("the first response is %v", r)
	}

	administer(t, c, leader, "role revoke-permission app --prefix app/\nput app/key secret")
	if r := Must(stream.Recv()); r.WatchId != revoked || !r.Canceled || len(r.Events) > 0 || r.CancelReason != rpctypes.ErrGRPCPermissionDenied.Error() {
		t.Fatalf("the response after the revocation is %v", r)
	}
	administer(t, c, leader, "put shared after")
	if r := Must(stream.Recv()); r.WatchId != kept || len(r.Events) != 1 {
		t.Fatalf("the other watcher of the stream gets %v", r)
	}
}
