package judges

import (
	"context"
	"encoding/hex"
	"errors"
	"flag"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"net"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/tests/v3/robustness/model"
	"go.etcd.io/etcd/tests/v3/robustness/report"
	"go.etcd.io/etcd/tests/v3/robustness/validate"
	"go.uber.org/zap"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	. "quorate/tests/etcd/cluster"
)

var writesMin = flag.Int("writes", 5000, "the least number of judged transactions, for each kind of load")

// A link carries one member's connections to another one. While it is cut, their bytes are held back.
type link struct {
	from, to *Member
	cut      sync.RWMutex
}

type gate struct {
	link *link
	io.Writer
}

func (g gate) Write(data []byte) (int, error) {
	g.link.cut.RLock()
	g.link.cut.RUnlock()
	return g.Writer.Write(data)
}

func (l *link) listen(t *testing.T) string {
	listener := Must(net.Listen("tcp", Address()))
	t.Cleanup(func() { listener.Close() })
	forward := func(to, from net.Conn) {
		_, _ = io.Copy(gate{l, to}, from) // Connections break whenever a member is killed.
		to.Close()
	}
	go func() {
		for in, err := listener.Accept(); err == nil; in, err = listener.Accept() {
			out, err := net.Dial("tcp", strings.TrimPrefix(l.to.PeerURL, "http://"))
			if err != nil {
				in.Close()
				continue
			}
			go forward(out, in)
			go forward(in, out)
		}
	}()
	return "http://" + listener.Addr().String()
}

// startCluster starts members that reach each other only through links, and log each command that they apply.
func startCluster(t *testing.T) (*Cluster, []*link) {
	c := New(t, Ours(), 3, nil, "--heartbeat-interval=30", "--election-timeout=300", "--watch-progress-notify-interval=100ms")
	var links []*link
	for _, from := range c.Members {
		peers := []string{from.Name + "=" + from.PeerURL}
		for _, to := range c.Members {
			if to != from {
				l := &link{from: from, to: to}
				links, peers = append(links, l), append(peers, to.Name+"="+l.listen(t))
			}
		}
		from.Args = append(from.Args, "--initial-cluster="+strings.Join(peers, ","))
		from.Env = []string{"QUORATE_LOG=warn,commands=trace"}
	}
	return c.Start(), links
}

// injectFault causes the next kind of fault, and repairs it.
func injectFault(c *Cluster, links []*link, faults map[string]int) {
	total := 0
	for _, count := range faults {
		total += count
	}
	leader := c.Leader()
	follower := c.Members[(slices.Index(c.Members, leader)+1+rand.IntN(2))%3]
	pause := func() { time.Sleep(300*time.Millisecond + rand.N(900*time.Millisecond)) }
	kill := func(members ...*Member) {
		for _, m := range members {
			m.Signal(syscall.SIGKILL)
		}
		pause()
		for _, m := range members {
			m.Start()
		}
	}
	cut := func(isCut func(a, b *Member) bool) {
		for _, l := range links {
			if isCut(l.from, l.to) || isCut(l.to, l.from) {
				l.cut.Lock()
				defer l.cut.Unlock()
			}
		}
		pause()
	}
	kinds := []struct {
		name   string
		inject func()
	}{
		{"leader killed", func() { kill(leader) }},
		{"leader isolated", func() { cut(func(a, _ *Member) bool { return a == leader }) }},
		{"follower killed", func() { kill(follower) }},
		{"follower isolated", func() { cut(func(a, _ *Member) bool { return a == follower }) }},
		{"all killed", func() { kill(c.Members...) }},
		{"one link cut", func() { cut(func(a, b *Member) bool { return a == leader && b == follower }) }},
	}
	kind := kinds[total%len(kinds)]
	kind.inject()
	faults[kind.name]++
	c.AwaitReady(c.Members...)
}

func operations(ops []*pb.RequestOp) (list []model.EtcdOperation) {
	for _, op := range ops {
		if r := op.GetRequestRange(); r != nil {
			options := model.RangeOptions{Start: string(r.Key), End: string(r.RangeEnd), Limit: r.Limit, KeysOnly: r.KeysOnly}
			list = append(list, model.EtcdOperation{Type: model.RangeOperation, Range: options})
		} else if r := op.GetRequestPut(); r != nil {
			options := model.PutOptions{Key: string(r.Key), Value: model.ToValueOrHash(string(r.Value)), LeaseID: r.Lease}
			list = append(list, model.EtcdOperation{Type: model.PutOperation, Put: options})
		} else {
			options := model.DeleteOptions{Key: string(op.GetRequestDeleteRange().Key)}
			list = append(list, model.EtcdOperation{Type: model.DeleteOperation, Delete: options})
		}
	}
	return list
}

// request translates a Command of crates/etcd/core/proto/log.proto. It returns nil for those that clients cannot observe.
func request(command []byte) *model.EtcdRequest {
	field, _, length := protowire.ConsumeTag(command)
	number, _ := protowire.ConsumeVarint(command[length:])
	message, _ := protowire.ConsumeBytes(command[length:])
	switch field {
	case 1:
		var txn pb.TxnRequest
		Must(0, proto.Unmarshal(message, &txn))
		r := &model.TxnRequest{OperationsOnSuccess: operations(txn.Success), OperationsOnFailure: operations(txn.Failure)}
		for _, c := range txn.Compare {
			condition := model.EtcdCondition{Key: string(c.Key), ExpectedRevision: c.GetModRevision(), ExpectedVersion: c.GetVersion()}
			r.Conditions = append(r.Conditions, condition)
		}
		return &model.EtcdRequest{Type: model.Txn, Txn: r}
	case 2:
		return &model.EtcdRequest{Type: model.Compact, Compact: &model.CompactRequest{Revision: int64(number)}}
	case 4:
		var grant pb.LeaseGrantRequest
		Must(0, proto.Unmarshal(message, &grant))
		return &model.EtcdRequest{Type: model.LeaseGrant, LeaseGrant: &model.LeaseGrantRequest{LeaseID: grant.ID}}
	case 5:
		return &model.EtcdRequest{Type: model.LeaseRevoke, LeaseRevoke: &model.LeaseRevokeRequest{LeaseID: int64(number)}}
	case 3, 8:
		return nil
	}
	panic(fmt.Sprint("unexpected command ", field))
}

// persisted merges the commands that the members have logged. They must agree on each index.
func persisted(t *testing.T, c *Cluster) (requests []model.EtcdRequest) {
	commands := map[int]string{}
	for _, m := range c.Members {
		for _, line := range regexp.MustCompile(`commands: (\d+) (\w+)\n`).FindAllStringSubmatch(m.Output(), -1) {
			index := Must(strconv.Atoi(line[1]))
			if other, ok := commands[index]; ok && other != line[2] {
				t.Fatalf("two commands were applied at index %d", index)
			}
			commands[index] = line[2]
		}
	}
	for _, index := range slices.Sorted(maps.Keys(commands)) {
		if r := request(Must(hex.DecodeString(commands[index]))); r != nil {
			requests = append(requests, *r)
		}
	}
	return requests
}

// judge returns the checks of etcd's validation that have failed or were skipped.
func judge(dir string, requests []model.EtcdRequest) (failures []string) {
	config := validate.Config{ExpectRevisionUnique: Must(report.LoadTrafficDetail(dir)).ExpectUniqueRevision}
	got := validate.ValidateAndReturnVisualize(zap.NewNop(), config, Must(report.LoadClientReports(dir)), requests, 5*time.Minute)
	for name, result := range map[string]validate.Result{
		"assumptions": got.Assumptions, "linearizability": got.Linearization.Result, "watches": got.Watch, "reads in the past": got.Serializable,
	} {
		if result.Status != validate.Success {
			failures = append(failures, fmt.Sprintf("%s: %q %s", name, result.Status, result.Message))
		}
	}
	return failures
}

// keepsSending waits until the next fault is due, and reports whether the load still sends requests then.
func keepsSending(traffic *Process) bool {
	select {
	case <-traffic.Done():
		return false
	case <-time.After(1500 * time.Millisecond):
		return !strings.Contains(traffic.Output(), "Finished simulating")
	}
}

// writeIfFullyCompacted lets the load end after a compaction at the latest revision. A watcher that was behind then restarts
// at the next revision and waits for a response, but neither etcd nor our server reports progress before that revision exists.
// An unconditional write would hide a server that holds its last events back.
func writeIfFullyCompacted(t *testing.T, c *Cluster) {
	client := c.Client()
	Eventually(t, "the final write", func(ctx context.Context) error {
		latest, err := client.Get(ctx, "end")
		if err != nil {
			return err
		}
		_, err = client.Get(ctx, "end", clientv3.WithRev(latest.Header.Revision-1))
		if errors.Is(err, rpctypes.ErrCompacted) {
			t.Log("the load has ended with a compaction at the latest revision")
			_, err = client.Put(ctx, "end", fmt.Sprint("after ", latest.Header.Revision))
		}
		return err
	})
}

// Each round lasts 5 to 15 seconds, and etcd's program picks the kind of load at random.
func TestEtcdRobustness(t *testing.T) {
	writes, faults := map[string]int{}, map[string]int{}
	for round := 0; min(writes["etcd"], writes["kubernetes"]) < *writesMin && !t.Failed(); round++ {
		if round == 200 {
			t.Fatalf("too few writes succeed on this machine: %v", writes)
		}
		t.Run(fmt.Sprint(round), func(t *testing.T) {
			c, links := startCluster(t)
			dir := filepath.Join(t.TempDir(), "report")
			traffic := NewProcess(t, Tool("traffic"))
			traffic.Env = []string{
				"ETCD_ROBUSTNESS_ENDPOINTS=" + strings.ReplaceAll(strings.Join(c.Endpoints(), ","), "http://", ""),
				"ETCD_ROBUSTNESS_DATA_PATHS=" + strings.Join([]string{t.TempDir(), t.TempDir(), t.TempDir()}, ","),
				"ETCD_ROBUSTNESS_REPORT_PATH=" + dir,
			}
			traffic.Start()
			for began := time.Now(); keepsSending(traffic); injectFault(c, links, faults) {
				if time.Since(began) > Patience {
					t.Fatalf("the load does not end")
				}
			}
			writeIfFullyCompacted(t, c)
			if traffic.Wait() != 0 {
				t.Fatalf("the load has failed")
			}
			c.AwaitReady(c.Members...)
			requests := persisted(t, c)
			if failures := judge(dir, requests); failures != nil {
				t.Fatal(failures)
			}
			if round == 0 && judge(dir, requests[len(requests)/2:]) == nil {
				t.Fatalf("the validation passes although half of the log is missing")
			}
			kind := regexp.MustCompile(`"Type":"(\w+)"`).FindStringSubmatch(traffic.Output())[1]
			for _, r := range requests {
				if r.Type == model.Txn {
					writes[kind]++
				}
			}
			t.Log("judged transactions:", writes, "faults:", faults)
		})
	}
}
