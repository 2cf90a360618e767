package tests

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"math"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	. "quorate/tests/etcd/cluster"
)

// gatewayPaths has the paths below /v3 that are not simply the method's name in lower case.
var gatewayPaths = map[string]string{
	"KV/Compact": "kv/compaction", "Cluster/MemberList": "cluster/member/list",

	"Lease/LeaseGrant": "lease/grant", "Lease/LeaseKeepAlive": "lease/keepalive", "Lease/LeaseRevoke": "lease/revoke kv/lease/revoke",
	"Lease/LeaseTimeToLive": "lease/timetolive kv/lease/timetolive", "Lease/LeaseLeases": "lease/leases kv/lease/leases",

	"Auth/AuthEnable": "auth/enable", "Auth/AuthDisable": "auth/disable", "Auth/AuthStatus": "auth/status",
	"Auth/UserAdd": "auth/user/add", "Auth/UserGet": "auth/user/get", "Auth/UserList": "auth/user/list",
	"Auth/UserDelete": "auth/user/delete", "Auth/UserChangePassword": "auth/user/changepw",
	"Auth/UserGrantRole": "auth/user/grant", "Auth/UserRevokeRole": "auth/user/revoke",
	"Auth/RoleAdd": "auth/role/add", "Auth/RoleGet": "auth/role/get", "Auth/RoleList": "auth/role/list",
	"Auth/RoleDelete": "auth/role/delete", "Auth/RoleGrantPermission": "auth/role/grant", "Auth/RoleRevokePermission": "auth/role/revoke",
}

func (c *comparison) gatewayPath(method string) string {
	if paths, ok := gatewayPaths[method]; ok {
		return "/v3/" + pick(c, strings.Fields(paths)...)
	}
	return "/v3/" + strings.ToLower(method)
}

// None of the random names, and no key or value in Base64, consists of digits alone.
var quotedNumber = regexp.MustCompile(`"-?\d+"`)

// json encodes a request in one of the ways that the JSON mapping of Protocol Buffers allows.
func (c *comparison) json(request proto.Message) string {
	options := protojson.MarshalOptions{
		UseProtoNames: c.IntN(2) == 0, UseEnumNumbers: c.IntN(2) == 0, EmitUnpopulated: c.IntN(4) == 0, Multiline: c.IntN(4) == 0,
	}
	text := quotedNumber.ReplaceAllStringFunc(string(Must(options.Marshal(request))), func(number string) string {
		return pick(c, number, strings.Trim(number, `"`))
	})
	switch {
	case proto.Size(request) == 0:
		return pick(c, text, "")
	case c.rarely():
		return `{"unknown": [{"a": "}"}], ` + text[1:]
	}
	return text
}

// A gatewayResponse is one JSON object, or a stream of them.
type gatewayResponse struct {
	// The status and the content type.
	head string
	body io.Closer
	*json.Decoder
}

func (c *comparison) post(ctx context.Context, server int, path, body string) gatewayResponse {
	request := Must(http.NewRequestWithContext(ctx, http.MethodPost, c.urls[server]+path, strings.NewReader(body)))
	if token := c.caller.tokens[server]; token != "" {
		// The choice must be the same for both servers.
		request.Header.Set("Authorization", []string{"", "Bearer "}[len(body)%2]+token)
	}
	response := Must(http.DefaultClient.Do(request))
	decoder := json.NewDecoder(response.Body)
	decoder.UseNumber()
	return gatewayResponse{fmt.Sprintln(response.StatusCode, response.Header.Get("Content-Type")), response.Body, decoder}
}

// next returns nil at the end of the body.
func (r gatewayResponse) next() (object map[string]any) {
	if err := r.Decode(&object); err != io.EOF {
		Must(0, err)
	}
	return object
}

// decodeObject fills response from an object of a unary call or of a stream, or returns the error that the object describes.
func decodeObject(object map[string]any, response proto.Message) error {
	for _, wrapper := range []string{"result", "error"} {
		if inner, ok := object[wrapper].(map[string]any); ok {
			object = inner
		}
	}
	if code, ok := object["code"].(json.Number); ok {
		return status.Error(codes.Code(Must(code.Int64())), fmt.Sprint(object["message"]))
	}
	return protojson.Unmarshal(Must(json.Marshal(object)), response)
}

// masked replaces the values that differ between any two clusters by their types, or all values if everything is true.
func masked(value any, everything bool) any {
	switch value := value.(type) {
	case map[string]any:
		result := map[string]any{}
		for name, field := range value {
			varies := slices.Contains([]string{"cluster_id", "member_id", "raft_term", "token"}, name)
			isRemainingTime := name == "TTL" && value["grantedTTL"] != nil
			result[name] = masked(field, everything || varies || isRemainingTime)
			if list, ok := result[name].([]any); ok && (name == "keys" || name == "leases") {
				slices.SortFunc(list, func(a, b any) int { return strings.Compare(fmt.Sprint(a), fmt.Sprint(b)) })
			}
		}
		return result
	case []any:
		result := []any{}
		for _, item := range value {
			result = append(result, masked(item, everything))
		}
		return result
	}
	if everything {
		return fmt.Sprintf("a %T", value)
	}
	return value
}

// canonical prints an object with its fields sorted.
func canonical(value any, masksEverything bool) string {
	return string(Must(json.Marshal(masked(value, masksEverything)))) + "\n"
}

// overHTTP makes a call whose response ends by itself. It returns the text to compare, and decodes the last object.
func (c *comparison) overHTTP(ctx context.Context, server int, path, body string, response proto.Message) (answer string, err error) {
	r := c.post(ctx, server, path, body)
	defer r.body.Close()
	answer = r.head
	for object := r.next(); object != nil; object = r.next() {
		err = decodeObject(object, response)
		describesCluster := path == "/v3/maintenance/status" || path == "/v3/cluster/member/list"
		answer += canonical(object, describesCluster && err == nil)
	}
	return answer, err
}

// watchOverHTTP compares the events of one watcher. changeKeys must leave a caller that may write the watcher's key.
func (c *comparison) watchOverHTTP(request *pb.WatchCreateRequest, changeKeys func()) {
	ctx, cancel := context.WithTimeout(context.Background(), Patience)
	defer cancel()
	watcher, body, response := c.caller, c.json(create(request)), &pb.WatchResponse{}
	var streams [2]gatewayResponse
	var answers [2]string
	for i := range streams {
		streams[i] = c.post(ctx, i, "/v3/watch", body)
		defer streams[i].body.Close()
		created := streams[i].next()
		answers[i] = streams[i].head + canonical(created, false)
		Must(0, decodeObject(created, response))
	}
	c.equal(body, answers)
	c.count("Watch", response.CancelReason)
	if response.Canceled {
		return
	}

	// HTTP/1.1 cannot ask for progress later. So a put and a deletion mark the end, and the filter passes at least one of them.
	changeKeys()
	key := request.Key
	if len(key) == 0 {
		key = []byte{0}
	}
	c.call("KV/Put", &pb.PutRequest{Key: key}, &pb.PutResponse{})
	end := c.revision
	c.call("KV/DeleteRange", &pb.DeleteRangeRequest{Key: key}, &pb.DeleteRangeResponse{})
	if !slices.Contains(request.Filters, pb.WatchCreateRequest_NODELETE) {
		end = c.revision
	}
	c.caller = watcher
	for i, stream := range streams {
		for last := int64(0); last < end; last = response.Events[len(response.Events)-1].Kv.ModRevision {
			object := stream.next()
			if err := decodeObject(object, response); err != nil || len(response.Events) == 0 {
				c.Fatalf("%s sends %v to the watcher %s", c.urls[i], object, body)
			}
			for _, event := range object["result"].(map[string]any)["events"].([]any) {
				answers[i] += canonical(event, false)
				c.count("Watch", "event")
			}
		}
	}
	c.equal(body, answers)
}

// compareBody sends a body as it is. The text of a syntax error comes from the parser, so it is not compared.
func (c *comparison) compareBody(path, body string) {
	var answers [2]string
	for i := range answers {
		r := c.post(c.Context(), i, path, body)
		answers[i] = r.head
		for object := r.next(); object != nil; object = r.next() {
			if object["code"] != nil {
				object["message"] = masked(object["message"], true)
			}
			answers[i] += canonical(object, false)
		}
		r.body.Close()
	}
	c.equal(path+" "+body, answers)
	c.count("literal body", strings.TrimSpace(strings.SplitAfter(answers[1], "\n")[0]))
}

func TestRandomRequestsGetTheSameAnswersFromTheGateway(t *testing.T) {
	c := newAuthComparison(t)
	c.usesGateway = true
	c.requireResults(append(c.run(), rootUser+"Maintenance/Status ", ordinaryUser+"Cluster/MemberList ")...)
}

func TestTheGatewayAcceptsAndRefusesTheSameBodiesAsEtcd(t *testing.T) {
	c := newComparison(t)
	c.usesGateway = true
	c.call("KV/Put", &pb.PutRequest{Key: []byte("a"), Value: []byte("x")}, &pb.PutResponse{})
	c.call("KV/Put", &pb.PutRequest{Key: []byte("\xff\xff"), Value: bytes.Repeat([]byte("x"), 1_400_000)}, &pb.PutResponse{})
	c.call("KV/Put", &pb.PutRequest{Key: []byte("a"), Value: make([]byte, 1_600_000)}, &pb.PutResponse{})
	// No body repeats a field: etcd refuses that, and we use the last value.
	for _, body := range []string{
		``, ` `, `{`, `}`, `[]`, `null`, `7`, `"a"`, `key=a`, `{"key"}`, `{"key": "YQ==",}`, `{'key': 'YQ=='}`,
		`{"key": "YQ=="} {"key": "Yg=="}`, `{"key": "YQ=="} rest`, `{"Key": "YQ=="}`,
		`{"key": "YQ"}`, `{"key": "//8="}`, `{"key": "__8="}`, `{"key": "!"}`, `{"key": "Y"}`, `{"key": 1}`, `{"key": null}`, `{"key": ["YQ=="]}`,
	} {
		c.compareBody("/v3/kv/range", body)
	}
	for _, field := range []string{
		`"limit": 1.0`, `"limit": 1e2`, `"limit": 1.5`, `"limit": "x"`, `"limit": ""`, `"limit": null`, `"limit": true`,
		`"limit": 9223372036854775808`, `"keys_only": "true"`, `"keys_only": 1`, `"keys_only": null`,
		`"sort_order": "DESCEND"`, `"sort_order": "descend"`, `"sort_order": "1"`, `"sort_order": 9`, `"sort_order": null`,
	} {
		c.compareBody("/v3/kv/range", `{"key": "YQ==", `+field+`}`)
	}
	for _, body := range []string{
		`{"success": {}}`, `{"success": null}`, `{"success": [null]}`, `{"success": [{}]}`,
		`{"compare": [{"key": "YQ==", "version": 1, "mod_revision": 1}]}`,
		`{"success": [{"request_range": {"key": "YQ=="}, "request_put": null}]}`,
	} {
		c.compareBody("/v3/kv/txn", body)
	}
	c.compareBody("/v3beta/kv/range", `{"key": "YQ=="}`)

	// A float64 cannot hold this id.
	lease := fmt.Sprintf(`{"ID": %d, "TTL": 86400}`, math.MaxInt64-1)
	c.compareBody("/v3/lease/grant", lease)
	c.compareBody("/v3/lease/keepalive", lease+"\n"+`{"ID": 5}`+lease)
	c.requireResults("literal body 200 application/json", "literal body 400 application/json")
}

func TestTheGatewayReportsAlarmsAndLeadersAsEtcdDoes(t *testing.T) {
	c := newComparison(t)
	c.usesGateway = true
	c.call("Maintenance/Status", &pb.StatusRequest{}, &pb.StatusResponse{})
	c.call("Cluster/MemberList", &pb.MemberListRequest{}, &pb.MemberListResponse{})
	for _, action := range []pb.AlarmRequest_AlarmAction{pb.AlarmRequest_ACTIVATE, pb.AlarmRequest_DEACTIVATE} {
		c.call("Maintenance/Alarm", &pb.AlarmRequest{Action: action, MemberID: 1, Alarm: pb.AlarmType_NOSPACE}, &pb.AlarmResponse{})
		c.call("Maintenance/Alarm", &pb.AlarmRequest{}, &pb.AlarmResponse{})
		c.call("Maintenance/Status", &pb.StatusRequest{}, &pb.StatusResponse{})
		c.call("KV/Put", &pb.PutRequest{Key: []byte("a")}, &pb.PutResponse{})
	}

	name, won := []byte("election"), &v3electionpb.CampaignResponse{}
	c.call("Lease/LeaseGrant", &pb.LeaseGrantRequest{ID: 1, TTL: 86400}, &pb.LeaseGrantResponse{})
	campaign := func() {
		c.call("Election/Campaign", &v3electionpb.CampaignRequest{Name: name, Lease: 1, Value: []byte("first")}, won)
	}
	campaign()
	ctx, cancel := context.WithTimeout(t.Context(), Patience)
	defer cancel()
	body := c.json(&v3electionpb.LeaderRequest{Name: name})
	streams := [2]gatewayResponse{c.post(ctx, 0, "/v3/election/observe", body), c.post(ctx, 1, "/v3/election/observe", body)}
	observe := func() {
		c.equal("observe", [2]string{streams[0].head + canonical(streams[0].next(), false), streams[1].head + canonical(streams[1].next(), false)})
	}
	observe()
	c.call("Election/Proclaim", &v3electionpb.ProclaimRequest{Leader: won.Leader, Value: []byte("second")}, &v3electionpb.ProclaimResponse{})
	observe()
	c.call("Election/Resign", &v3electionpb.ResignRequest{Leader: won.Leader}, &v3electionpb.ResignResponse{})
	campaign()
	observe()
	c.requireResults("KV/Put ", "KV/Put etcdserver: mvcc: database space exceeded", "Election/Proclaim ", "Election/Resign ")
}
