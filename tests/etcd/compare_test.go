// Package tests runs quorate-etcd with etcd's own client and programs, and with Kubernetes. See README.md.
package tests

import (
	"bytes"
	"cmp"
	"context"
	"flag"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/proto"

	. "quorate/tests/etcd/cluster"
)

var (
	seed   = flag.Uint64("seed", 1, "the seed of the random requests")
	rounds = flag.Int("rounds", 50, "the number of rounds, each with 100 random requests")
)

// A comparison sends each request to etcd and to quorate-etcd, and requires equal responses.
type comparison struct {
	*testing.T
	*rand.Rand
	servers [2]*grpc.ClientConn
	urls    [2]string
	// With this, calls are sent to the JSON gateway.
	usesGateway         bool
	caller              caller
	revision, compacted int64
	// Both responses to the last call.
	responses [2]proto.Message
	// How often each call has had each result.
	results map[string]int
}

// dial returns a plain connection. That of etcd's client repeats a call whose token is refused.
func dial(t *testing.T, m *Member) *grpc.ClientConn {
	connection := Must(grpc.NewClient(strings.TrimPrefix(m.ClientURL, "http://"), grpc.WithTransportCredentials(insecure.NewCredentials())))
	t.Cleanup(func() { connection.Close() })
	return connection
}

func newComparison(t *testing.T, flags ...string) *comparison {
	c := &comparison{T: t, Rand: rand.New(rand.NewPCG(*seed, 0)), revision: 1, results: map[string]int{}}
	for i, program := range []string{Tool("etcd"), Ours()} {
		cluster := New(t, program, 1, nil, append(flags, "--unsafe-no-fsync", "--max-txn-ops=8")...).Start()
		c.servers[i], c.urls[i] = dial(t, cluster.Members[0]), cluster.Members[0].ClientURL
	}
	return c
}

func (c *comparison) count(call, result string) { c.results[c.caller.kind+call+" "+result]++ }

// requireResults logs all results, and fails if the random requests have missed one of these.
func (c *comparison) requireResults(results ...string) {
	total := 0
	for _, result := range slices.Sorted(maps.Keys(c.results)) {
		c.Logf("%6d %s", c.results[result], result)
		total += c.results[result]
	}
	c.Logf("%6d in all", total)
	for _, result := range results {
		if c.results[result] == 0 {
			c.Errorf("no request has ended as %q", result)
		}
	}
}

func pick[V any](c *comparison, values ...V) V { return values[c.IntN(len(values))] }

func (c *comparison) rarely() bool { return c.IntN(40) == 0 }

// There are at most twelve keys, because etcd's order of equal values is stable only up to that length.
func (c *comparison) key() []byte {
	if c.IntN(150) == 0 {
		return nil
	}
	return []byte(pick(c, "\x00", "a", "a\x00", "a/1", "a/2", "ab", "b", "b/1", "c", "\xff", "\xff\xff"))
}

func (c *comparison) end() []byte {
	return pick(c, nil, nil, nil, []byte{0}, []byte("a0"), []byte("c"), c.key())
}

// endFor returns end, unless the range would be empty and the caller is an ordinary user. Whether etcd permits an empty range
// depends on the shape of its tree of permissions.
func (c *comparison) endFor(key, end []byte) []byte {
	if c.caller.kind == ordinaryUser && bytes.Compare(key, end) >= 0 && string(end) != "\x00" {
		return nil
	}
	return end
}

func (c *comparison) value() []byte {
	return []byte(pick(c, "", "x", "y", "z", strings.Repeat("long", 100)))
}

func (c *comparison) lease() int64 { return pick[int64](c, 1, 2, -1) }

func (c *comparison) someRevision() int64 {
	return pick(c, c.revision, c.revision+1, c.compacted, c.compacted-1, c.revision-c.Int64N(5),
		c.compacted+c.Int64N(c.revision-c.compacted+1))
}

func (c *comparison) sometimes(value int64) int64 { return pick(c, 0, 0, 0, 0, 0, value) }

func (c *comparison) rangeRequest() *pb.RangeRequest {
	key := c.key()
	r := &pb.RangeRequest{
		Key: key, RangeEnd: c.endFor(key, c.end()), Limit: pick[int64](c, 0, 0, -1, 1, 2, 5), Revision: pick(c, 0, 0, c.someRevision()),
		Serializable: c.IntN(3) == 0, KeysOnly: c.IntN(4) == 0, CountOnly: c.IntN(8) == 0,
	}
	if c.IntN(2) == 0 {
		r.SortOrder, r.SortTarget = pb.RangeRequest_SortOrder(c.IntN(3)), pb.RangeRequest_SortTarget(c.IntN(5))
		r.MinModRevision, r.MaxModRevision = c.sometimes(c.someRevision()), c.sometimes(c.someRevision())
		r.MinCreateRevision, r.MaxCreateRevision = c.sometimes(c.someRevision()), c.sometimes(c.someRevision())
	}
	if c.IntN(150) == 0 {
		r.SortOrder = 7
	}
	return r
}

func (c *comparison) put() *pb.PutRequest {
	r := &pb.PutRequest{Key: c.key(), PrevKv: c.IntN(2) == 0, IgnoreValue: c.IntN(12) == 0, IgnoreLease: c.IntN(12) == 0}
	if !r.IgnoreValue || c.IntN(8) == 0 {
		r.Value = c.value()
	}
	if !r.IgnoreLease || c.IntN(2) == 0 {
		r.Lease = pick(c, 0, 0, c.lease())
	}
	return r
}

func (c *comparison) delete() *pb.DeleteRangeRequest {
	key := c.key()
	return &pb.DeleteRangeRequest{Key: key, RangeEnd: c.endFor(key, pick(c, nil, c.end())), PrevKv: c.IntN(2) == 0}
}

func (c *comparison) compare() *pb.Compare {
	key := c.key()
	r := &pb.Compare{Key: key, RangeEnd: c.endFor(key, pick(c, nil, c.end())), Result: pb.Compare_CompareResult(c.IntN(4))}
	switch r.Target = pb.Compare_CompareTarget(c.IntN(5)); r.Target {
	case pb.Compare_VERSION:
		r.TargetUnion = &pb.Compare_Version{Version: c.Int64N(4)}
	case pb.Compare_CREATE:
		r.TargetUnion = &pb.Compare_CreateRevision{CreateRevision: pick(c, 0, c.someRevision())}
	case pb.Compare_MOD:
		r.TargetUnion = &pb.Compare_ModRevision{ModRevision: pick(c, 0, c.someRevision())}
	case pb.Compare_VALUE:
		r.TargetUnion = &pb.Compare_Value{Value: c.value()}
	case pb.Compare_LEASE:
		r.TargetUnion = &pb.Compare_Lease{Lease: pick(c, 0, c.lease())}
	}
	if c.rarely() {
		r.Target = pb.Compare_CompareTarget(c.IntN(6))
	}
	return r
}

func (c *comparison) txn(depth int) *pb.TxnRequest {
	operations := func() (list []*pb.RequestOp) {
		for range c.IntN(4) {
			op := &pb.RequestOp{}
			switch kind := c.IntN(8); {
			case kind < 3:
				put := c.put()
				// etcd panics if an earlier operation has deleted the key whose value or lease is to be kept.
				if len(list) > 0 || depth > 0 {
					put.IgnoreValue, put.IgnoreLease = false, false
				}
				op.Request = &pb.RequestOp_RequestPut{RequestPut: put}
			case kind == 3:
				op.Request = &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: c.delete()}
			case kind == 4 && depth < 2:
				op.Request = &pb.RequestOp_RequestTxn{RequestTxn: c.txn(depth + 1)}
			case c.IntN(100) > 0:
				op.Request = &pb.RequestOp_RequestRange{RequestRange: c.rangeRequest()}
			}
			list = append(list, op)
		}
		return list
	}
	r := &pb.TxnRequest{Success: operations(), Failure: operations()}
	for range c.IntN(3) {
		r.Compare = append(r.Compare, c.compare())
	}
	// etcd allows an anonymous transaction that names no key. We refuse every anonymous transaction.
	if depth == 0 && c.caller.kind == anonymous && !strings.Contains(r.String(), "key:") {
		r.Compare = append(r.Compare, c.compare())
	}
	return r
}

// describe prints a response without the parts that differ between any two clusters.
func describe(response proto.Message, err error) string {
	if err != nil {
		return fmt.Sprint(status.Code(err), " ", status.Convert(err).Message())
	}
	response = proto.Clone(response)
	if r, ok := response.(interface{ GetHeader() *pb.ResponseHeader }); ok && r.GetHeader() != nil {
		h := r.GetHeader()
		if h.ClusterId == 0 || h.MemberId == 0 || h.RaftTerm == 0 {
			return fmt.Sprint("incomplete header ", h)
		}
		h.ClusterId, h.MemberId, h.RaftTerm = 0, 0, 0
	}
	switch r := response.(type) {
	case *pb.LeaseTimeToLiveResponse:
		slices.SortFunc(r.Keys, bytes.Compare)
		r.TTL = min(r.TTL, 1)
	case *pb.LeaseLeasesResponse:
		slices.SortFunc(r.Leases, func(a, b *pb.LeaseStatus) int { return cmp.Compare(a.ID, b.ID) })
	case *pb.AuthenticateResponse:
		r.Token = fmt.Sprint(r.Token != "")
	case *pb.StatusResponse, *pb.MemberListResponse, *pb.HashKVResponse:
		return "a description of the cluster"
	}
	return prototext.MarshalOptions{EmitUnknown: true}.Format(response)
}

// firstDifference shows both texts around the first byte at which they differ. It is empty if they are equal.
func firstDifference(a, b string) string {
	for i := range max(len(a), len(b)) {
		if i >= len(a) || i >= len(b) || a[i] != b[i] {
			return fmt.Sprintf("%.800q\n%.800q", a[max(0, i-400):], b[max(0, i-400):])
		}
	}
	return ""
}

func (c *comparison) equal(request any, answers [2]string) {
	if difference := firstDifference(answers[0], answers[1]); difference != "" {
		c.Fatalf("at revision %d, compacted %d, etcd and we differ: %s%v\n%s", c.revision, c.compacted, c.caller.kind, request, difference)
	}
}

// overGRPC makes a unary call, or one that joins the responses of a stream.
func (c *comparison) overGRPC(ctx context.Context, server int, method string, request, response proto.Message) error {
	ctx = c.caller.context(ctx, server)
	if method != "KV/RangeStream" {
		service, _, _ := strings.Cut(method, "/")
		prefix := cmp.Or(map[string]string{"Lock": "/v3lockpb.", "Election": "/v3electionpb."}[service], "/etcdserverpb.")
		return c.servers[server].Invoke(ctx, prefix+method, request, response)
	}
	stream := Must(pb.NewKVClient(c.servers[server]).RangeStream(ctx, request.(*pb.RangeRequest)))
	chunk, err := stream.Recv()
	for ; err == nil; chunk, err = stream.Recv() {
		proto.Merge(response, chunk.RangeResponse)
	}
	if err == io.EOF {
		return nil
	}
	return err
}

// call sends a request to both servers, and returns whether it has succeeded.
func (c *comparison) call(method string, request, response proto.Message) bool {
	var answers [2]string
	var err error
	target, text := method, fmt.Sprint(request)
	if c.usesGateway {
		target, text = c.gatewayPath(method), c.json(request)
	}
	for i := range c.servers {
		proto.Reset(response)
		ctx, cancel := context.WithTimeout(context.Background(), Patience)
		if c.usesGateway {
			answers[i], err = c.overHTTP(ctx, i, target, text, response)
		} else {
			err = c.overGRPC(ctx, i, method, request, response)
			answers[i] = describe(response, err)
		}
		cancel()
		// In these services, etcd replaces the code of every error by Unknown. We keep the code.
		if err != nil && (strings.HasPrefix(method, "Lock/") || strings.HasPrefix(method, "Election/")) {
			answers[i] = status.Convert(err).Message()
		}
		c.responses[i] = proto.Clone(response)
	}
	c.equal(target+" "+text, answers)
	c.count(method, status.Convert(err).Message())
	c.revision = max(c.revision, response.(interface{ GetHeader() *pb.ResponseHeader }).GetHeader().GetRevision())
	return err == nil
}

func (c *comparison) randomCall() {
	switch kind := c.IntN(100); {
	case kind < 20, kind < 26 && c.usesGateway: // The gateway has no path for RangeStream.
		c.call("KV/Range", c.rangeRequest(), &pb.RangeResponse{})
	case kind < 26:
		r := c.rangeRequest()
		if r.SortOrder == pb.RangeRequest_NONE {
			r.SortTarget = pb.RangeRequest_KEY // etcd would sort each of its chunks separately.
		}
		c.call("KV/RangeStream", r, &pb.RangeResponse{})
	case kind < 48:
		c.call("KV/Put", c.put(), &pb.PutResponse{})
	case kind < 53:
		c.call("KV/DeleteRange", c.delete(), &pb.DeleteRangeResponse{})
	case kind < 88:
		c.call("KV/Txn", c.txn(0), &pb.TxnResponse{})
	case kind < 93:
		c.call("Lease/LeaseGrant", &pb.LeaseGrantRequest{ID: c.lease(), TTL: pick[int64](c, 86400, 9e9, 9e9+1)}, &pb.LeaseGrantResponse{})
	case kind < 95:
		c.call("Lease/LeaseRevoke", &pb.LeaseRevokeRequest{ID: c.lease()}, &pb.LeaseRevokeResponse{})
	case kind < 97:
		c.call("Lease/LeaseTimeToLive", &pb.LeaseTimeToLiveRequest{ID: c.lease(), Keys: c.IntN(4) > 0}, &pb.LeaseTimeToLiveResponse{})
	case kind < 99:
		c.call("Lease/LeaseKeepAlive", &pb.LeaseKeepAliveRequest{ID: c.lease()}, &pb.LeaseKeepAliveResponse{})
	default:
		c.call("Lease/LeaseLeases", &pb.LeaseLeasesRequest{}, &pb.LeaseLeasesResponse{})
	}
}

// A watchStream records what each watcher receives. How events are grouped into responses depends on timing.
type watchStream struct {
	pb.Watch_WatchClient
	responses chan *pb.WatchResponse
	received  map[int64]string
}

func (c *comparison) openWatch(ctx context.Context, server int) *watchStream {
	stream := Must(pb.NewWatchClient(c.servers[server]).Watch(c.caller.context(ctx, server)))
	s := &watchStream{stream, make(chan *pb.WatchResponse, 10000), map[int64]string{}}
	go func() {
		defer close(s.responses)
		for r, err := s.Recv(); err == nil; r, err = s.Recv() {
			s.responses <- r
		}
	}()
	return s
}

// await sends a request, and records responses until one is the last. A request for progress is repeated.
func (s *watchStream) await(c *comparison, request *pb.WatchRequest, isLast func(*pb.WatchResponse) bool) {
	if request != nil {
		Must(0, s.Send(request))
	}
	for {
		select {
		case r := <-s.responses:
			if r == nil {
				c.Fatalf("the stream has ended after %v: %v", request, s.received)
			}
			for _, event := range r.Events {
				s.received[r.WatchId] += describe(event, nil) + "\n"
				c.count("Watch", "event")
			}
			if r.Created || r.Canceled {
				s.received[r.WatchId] += describe(r, nil) + "\n"
				c.count("Watch", r.CancelReason)
			}
			if isLast(r) {
				return
			}
		case <-time.After(20 * time.Millisecond):
			if request.GetProgressRequest() != nil {
				Must(0, s.Send(request))
			}
		}
	}
}

func create(r *pb.WatchCreateRequest) *pb.WatchRequest {
	return &pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: r}}
}

func isCreated(r *pb.WatchResponse) bool  { return r.Created }
func isCanceled(r *pb.WatchResponse) bool { return r.Canceled }

// watching runs body with a stream to each server, and compares what their watchers have received.
func (c *comparison) watching(body func(both func(*pb.WatchRequest, func(*pb.WatchResponse) bool))) {
	ctx, cancel := context.WithTimeout(context.Background(), Patience)
	defer cancel()
	streams := [2]*watchStream{c.openWatch(ctx, 0), c.openWatch(ctx, 1)}
	var requests []*pb.WatchRequest
	body(func(request *pb.WatchRequest, isLast func(*pb.WatchResponse) bool) {
		requests = append(requests, request)
		streams[0].await(c, request, isLast)
		streams[1].await(c, request, isLast)
	})
	c.equal(requests, [2]string{fmt.Sprint(streams[0].received), fmt.Sprint(streams[1].received)})
}

func (c *comparison) watcher() *pb.WatchCreateRequest {
	key := c.key()
	r := &pb.WatchCreateRequest{
		Key: key, RangeEnd: c.endFor(key, c.end()), PrevKv: c.IntN(2) == 0, Fragment: c.IntN(2) == 0, WatchId: c.sometimes(c.Int64N(4)),
		StartRevision: pick(c, 0, -1, c.compacted, c.revision+3, max(c.compacted, c.someRevision())),
	}
	if c.IntN(3) == 0 {
		r.Filters = append(r.Filters, pb.WatchCreateRequest_FilterType(c.IntN(3)))
	}
	return r
}

// awaitProgress records the events up to the current revision. The stream must have a watcher.
func (c *comparison) awaitProgress(both func(*pb.WatchRequest, func(*pb.WatchResponse) bool)) {
	progress := &pb.WatchRequest{RequestUnion: &pb.WatchRequest_ProgressRequest{ProgressRequest: &pb.WatchProgressRequest{}}}
	both(progress, func(r *pb.WatchResponse) bool { return r.WatchId == -1 && r.Header.Revision == c.revision })
}

func (c *comparison) round() {
	c.watching(func(both func(*pb.WatchRequest, func(*pb.WatchResponse) bool)) {
		both(create(&pb.WatchCreateRequest{Key: []byte{0}, RangeEnd: []byte{0}, PrevKv: true}), isCreated)
		for range 8 {
			both(create(c.watcher()), isCreated)
		}
		for range 100 {
			c.randomCall()
		}
		// The watchers that start in the future must have started, or there is no progress.
		for range 3 {
			c.call("KV/Put", &pb.PutRequest{Key: []byte("a"), Value: c.value()}, &pb.PutResponse{})
		}
		c.awaitProgress(both)
		both(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CancelRequest{CancelRequest: &pb.WatchCancelRequest{}}}, isCanceled)
	})

	// The compacted revision is not a transaction. If one changed a key twice, etcd would drop one of its events.
	c.call("KV/Put", c.put(), &pb.PutResponse{})
	c.call("KV/Put", &pb.PutRequest{Key: []byte("b")}, &pb.PutResponse{})
	c.call("KV/DeleteRange", c.delete(), &pb.DeleteRangeResponse{})
	target := c.revision
	for range c.IntN(20) {
		c.randomCall()
	}
	target = pick(c, target, target, target, c.compacted, c.compacted-1, c.revision+1)
	if c.call("KV/Compact", &pb.CompactionRequest{Revision: target, Physical: c.IntN(2) == 0}, &pb.CompactionResponse{}) {
		c.compacted = target
	}
	if c.compacted > 1 {
		c.watching(func(both func(*pb.WatchRequest, func(*pb.WatchResponse) bool)) {
			both(create(&pb.WatchCreateRequest{Key: []byte("a"), StartRevision: c.compacted - 1}), isCanceled)
		})
	}
}

func TestRandomRequestsGetTheSameAnswersAsFromEtcd(t *testing.T) {
	c := newComparison(t)
	for range *rounds {
		c.round()
	}
	c.call("KV/Put", &pb.PutRequest{Key: []byte("large"), Value: make([]byte, 1_400_000)}, &pb.PutResponse{})
	c.call("KV/Put", &pb.PutRequest{Key: []byte("large"), Value: make([]byte, 1_600_000)}, &pb.PutResponse{})
	c.call("KV/Put", &pb.PutRequest{Key: bytes.Repeat([]byte("k"), 65_000)}, &pb.PutResponse{})
	for _, end := range [][]byte{nil, bytes.Repeat([]byte("k"), 100_001), bytes.Repeat([]byte("z"), 100_000)} {
		c.call("KV/Range", &pb.RangeRequest{Key: bytes.Repeat([]byte("k"), 100_000), RangeEnd: end}, &pb.RangeResponse{})
	}
	c.call("KV/RangeStream", &pb.RangeRequest{Key: []byte{0}, RangeEnd: []byte{0}}, &pb.RangeResponse{})
	c.call("Lease/LeaseGrant", &pb.LeaseGrantRequest{ID: 9, TTL: 0}, &pb.LeaseGrantResponse{})

	c.requireResults(
		"KV/Txn ", "KV/Compact ", "Watch event", "KV/Txn etcdserver: duplicate key given in txn request",
		"KV/Txn etcdserver: requested lease not found", "KV/Range etcdserver: mvcc: required revision has been compacted",
	)
}
